// Observes what becomes of a response, where Node.js has no event for it.

import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Socket } from "node:net";

/** Calls `listener` with the arguments of each call of a method, after that call. */
export function afterCall<Method extends string>(
  target: Record<Method, (...args: never[]) => unknown>,
  method: Method,
  listener: (...args: unknown[]) => void,
): void {
  const original = target[method].bind(target) as (...args: unknown[]) => unknown;
  Object.assign(target, {
    [method]: (...args: unknown[]) => {
      const result = original(...args);
      listener(...args);
      return result;
    },
  });
}

/**
 * Calls `listener` once, when the status is known and before the caller can see it. `given` are the
 * headers that were passed to `writeHead`.
 */
export function afterHead(
  response: ServerResponse,
  listener: (status: number, given?: OutgoingHttpHeaders) => void,
): void {
  let isKnown = false;
  const handleStatus = (status: number, given?: OutgoingHttpHeaders) => {
    if (isKnown) return;
    isKnown = true;
    listener(status, given);
  };
  afterCall(response, "writeHead", (...args) => handleStatus(response.statusCode, headersIn(args)));
  // A response whose caller has left ends without a head.
  afterCall(response, "end", () => handleStatus(response.statusCode));
  afterHandshake(response, handleStatus);
}

/** The object of headers among the arguments of `writeHead`. */
export function headersIn(args: unknown[]): OutgoingHttpHeaders | undefined {
  const last = args[args.length - 1];
  const isObject = typeof last === "object" && last !== null && !Array.isArray(last);
  return isObject ? (last as OutgoingHttpHeaders) : undefined;
}

/** Returns a function that tells how many bytes of the body the application has written. */
export function countBody(response: ServerResponse): () => number {
  let bytes = 0;
  afterCall(response, "write", (chunk, encoding) => (bytes += bytesOf(chunk, encoding)));
  const end = response.end.bind(response) as (...args: unknown[]) => ServerResponse;
  const endAndCount = (...args: unknown[]) => {
    // In HTTP/2, `end` passes its chunk to `write`, which must not count it again.
    const total = bytes + bytesOf(args[0], args[1]);
    const result = end(...args);
    bytes = total;
    return result;
  };
  // The function has a name of its own for the same reason as that of `addLines`.
  response.end = endAndCount;
  return () => bytes;
}

/** The size of what the arguments of `write` or `end` add to a body. */
export function bytesOf(chunk: unknown, encoding: unknown): number {
  if (typeof chunk !== "string") return chunk instanceof Uint8Array ? chunk.length : 0;
  return Buffer.byteLength(
    chunk,
    typeof encoding === "string" ? (encoding as BufferEncoding) : "utf8",
  );
}

/** Whether the server has closed an HTTP/1 connection in the middle of a body, and not the caller. */
export function isBrokenOff(response: ServerResponse, socket: Socket): boolean {
  if (response.req.httpVersionMajor !== 1 || !response.headersSent || response.writableEnded)
    return false;
  return !socket.readableEnded && (!socket.errored || socket.errored === response.errored);
}

/**
 * Calls `listener` with the status if a WebSocket library answers a handshake. Such a library writes
 * to the socket, so `response` does not learn of it.
 */
export function afterHandshake(response: ServerResponse, listener: (status: number) => void): void {
  const request = response.req;
  if (!isUpgrade(request)) return;
  if (isFromExpressWs(request)) {
    listener(101);
    return;
  }
  let isAnswered = false;
  const handleChunk = (chunk: unknown) => {
    if (isAnswered || response.headersSent) return;
    isAnswered = true;
    const status = /^HTTP\/1\.1 (\d{3})/.exec(String(chunk))?.[1];
    if (status !== undefined) listener(Number(status));
  };
  afterCall(request.socket, "write", handleChunk);
  afterCall(request.socket, "end", handleChunk);
}

/** express-ws accepts each handshake before it runs any middleware. */
export function isFromExpressWs(request: IncomingMessage): boolean {
  return isUpgrade(request) && "wsHandled" in request;
}

/** Waits for `ms`, or until the caller leaves. Returns whether the caller is still there. */
export async function waitWithCaller(
  ms: number,
  socket: Socket,
  response: ServerResponse,
): Promise<boolean> {
  // Node.js keeps the socket of a handshake open after its caller has closed it.
  const hasLeft = () => socket.destroyed || (isUpgrade(response.req) && socket.readableEnded);
  if (hasLeft()) return false;
  await new Promise<void>((resolve) => {
    const end = () => {
      clearTimeout(timer);
      response.off("close", end);
      resolve();
    };
    const timer = setTimeout(end, Math.min(ms, TIMER_MS_MAX));
    response.on("close", end);
  });
  return !hasLeft();
}

/** Whether the server has passed `request` to its listeners for `upgrade`. */
function isUpgrade(request: IncomingMessage): boolean {
  return (request as { upgrade?: boolean }).upgrade === true;
}

/** A longer timer fires at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
