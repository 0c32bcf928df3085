// Reports a response to the node, whose limits may count it by its status or its bytes
// (crates/wire/client-protocol.md#report).

import type { Client } from "./client.js";
import { encodeReport } from "./forward.js";
import type { Reply } from "./outcome.js";
import type { WantedReports } from "./reply.js";
import { afterHead, countBody } from "./watch.js";

/**
 * Sends the report of the head before the head itself, but does not await the node's reply. Only
 * fastify's hook `onSend` could wait. It would leave `reply.sent` false meanwhile, so a handler would
 * run after an async hook that has refused its request without returning the reply.
 */
export function reportResponse(client: Client, wanted: WantedReports, reply: Reply): void {
  const { token, statuses, needsBytes } = wanted;
  const response = reply.raw;
  afterHead(response, (status, given) => {
    const grpcStatus = given?.[GRPC_STATUS] ?? reply.getHeaders()[GRPC_STATUS];
    if (grpcStatus === undefined && statuses.length > 0 && !statuses.includes(status)) return;
    client.report(encodeReport(token, status, 0, grpcStatus?.toString().slice(0, GRPC_CHARS_MAX)));
  });
  if (!needsBytes || response.req.method === "HEAD") return;
  const bodyBytes = countBody(response);
  response.once("close", () => {
    const status = response.statusCode;
    // Node.js drops the body of these statuses.
    if (bodyBytes() > 0 && status !== 204 && status !== 304)
      client.report(encodeReport(token, status, bodyBytes()));
  });
}

const GRPC_STATUS = "grpc-status";
/** A valid status has two digits at most. The bound keeps any report within a frame. */
const GRPC_CHARS_MAX = 64;
