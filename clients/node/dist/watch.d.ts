import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Socket } from "node:net";
/** Calls `listener` with the arguments of each call of a method, after that call. */
export declare function afterCall<Method extends string>(target: Record<Method, (...args: never[]) => unknown>, method: Method, listener: (...args: unknown[]) => void): void;
/**
 * Calls `listener` once, when the status is known and before the caller can see it. `given` are the
 * headers that were passed to `writeHead`.
 */
export declare function afterHead(response: ServerResponse, listener: (status: number, given?: OutgoingHttpHeaders) => void): void;
/** The object of headers among the arguments of `writeHead`. */
export declare function headersIn(args: unknown[]): OutgoingHttpHeaders | undefined;
/** Returns a function that tells how many bytes of the body the application has written. */
export declare function countBody(response: ServerResponse): () => number;
/** The size of what the arguments of `write` or `end` add to a body. */
export declare function bytesOf(chunk: unknown, encoding: unknown): number;
/** Whether the server has closed an HTTP/1 connection in the middle of a body, and not the caller. */
export declare function isBrokenOff(response: ServerResponse, socket: Socket): boolean;
/**
 * Calls `listener` with the status if a WebSocket library answers a handshake. Such a library writes
 * to the socket, so `response` does not learn of it.
 */
export declare function afterHandshake(response: ServerResponse, listener: (status: number) => void): void;
/** express-ws accepts each handshake before it runs any middleware. */
export declare function isFromExpressWs(request: IncomingMessage): boolean;
/** Waits for `ms`, or until the caller leaves. Returns whether the caller is still there. */
export declare function waitWithCaller(ms: number, socket: Socket, response: ServerResponse): Promise<boolean>;
