import type { FastifyPluginCallback, FastifyRequest } from "fastify";
import { type LimitOptions } from "./middleware.js";
import type { Answer } from "./types.js";
export { credentialErrors, fallbacks } from "./middleware.js";
export type { OutcomeOptions } from "./outcome.js";
export type { OwnRefusal } from "./responses.js";
declare module "fastify" {
    interface FastifyRequest {
        /** The answer to this request's check, unless it was skipped. */
        rlnode: Answer | undefined;
    }
}
/** The settings of {@link rateLimit}. */
export interface RateLimitOptions extends LimitOptions<FastifyRequest> {
    /**
     * When to check. The default, `"onRequest"`, denies before the body is read. Use `"preHandler"`
     * if the key or the cost depends on the body.
     */
    hook?: "onRequest" | "preHandler" | undefined;
}
/**
 * A plugin that checks each request of the context that registers it, sets the rate limit headers
 * and answers denials. It closes its client with the server, unless the options supply one.
 */
export declare const rateLimit: FastifyPluginCallback<RateLimitOptions>;
