import type { Client } from "./client.js";
import type { Reply } from "./outcome.js";
import type { WantedReports } from "./reply.js";
/**
 * Sends the report of the head before the head itself, but does not await the node's reply. Only
 * fastify's hook `onSend` could wait. It would leave `reply.sent` false meanwhile, so a handler would
 * run after an async hook that has refused its request without returning the reply.
 */
export declare function reportResponse(client: Client, wanted: WantedReports, reply: Reply): void;
