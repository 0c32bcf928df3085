import { type IncomingMessage, type RequestListener } from "node:http";
import type { Duplex } from "node:stream";
import type { Request, RequestHandler } from "express";
import { type LimitOptions } from "./middleware.js";
import type { Answer } from "./types.js";
export { credentialErrors, fallbacks } from "./middleware.js";
export type { OutcomeOptions } from "./outcome.js";
export type { OwnRefusal } from "./responses.js";
declare global {
    namespace Express {
        interface Request {
            /** The answer to this request's check, unless it was skipped. */
            rlnode?: Answer | undefined;
        }
    }
}
/** The settings of {@link rateLimit}. */
export type RateLimitOptions = LimitOptions<Request>;
/** Returns middleware that checks each request, sets the rate limit headers and answers denials. */
export declare function rateLimit(options?: RateLimitOptions): RequestHandler;
/**
 * Returns a listener for a server's event `upgrade`, which passes each WebSocket handshake through
 * the middleware and routes of `app`. A route recognises it by `request.upgrade`, and accepts it on
 * `request.socket`. A request with a body is served without its upgrade. Any response closes the
 * connection.
 */
export declare function routeUpgrades(app: RequestListener): (request: IncomingMessage, socket: Duplex, head: Buffer) => void;
