import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
/** Calls `listener` with the arguments of each call of a method, after that call. */
export declare function afterCall<Method extends string>(target: Record<Method, (...args: never[]) => unknown>, method: Method, listener: (...args: unknown[]) => void): void;
/**
 * Calls `listener` with the status if a WebSocket library answers a handshake. Such a library writes
 * to the socket, so `response` does not learn of it.
 */
export declare function afterHandshake(response: ServerResponse, listener: (status: number) => void): void;
/** express-ws accepts each handshake before it runs any middleware. */
export declare function isFromExpressWs(request: IncomingMessage): boolean;
/** Waits for `ms`, or until the caller leaves. Returns whether the caller is still there. */
export declare function waitWithCaller(ms: number, socket: Socket, response: ServerResponse): Promise<boolean>;
