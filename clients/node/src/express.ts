// The entry point `rlnode/express`, for express 4 and 5.

import { type IncomingMessage, type RequestListener, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { Request, RequestHandler } from "express";
import { Client } from "./client.js";
import { Gate, type LimitOptions } from "./middleware.js";
import type { Answer } from "./types.js";
import { isFromExpressWs } from "./watch.js";

export { credentialErrors, fallbacks } from "./middleware.js";
export type { OutcomeOptions } from "./outcome.js";
export type { OwnRefusal } from "./responses.js";

declare global {
  // eslint-disable-next-line @typescript-eslint/no-namespace -- express is extended only this way.
  namespace Express {
    interface Request {
      /** The answer to this request's check, unless it was skipped. */
      rlnode?: Answer | undefined;
    }
  }
}

/** The settings of {@link rateLimit}. */
export type RateLimitOptions = LimitOptions<Request>;

/**
 * Returns middleware that checks each request, sets the rate limit headers and answers denials.
 *
 * The default endpoint is in lower case, because each express router ignores case by default,
 * whatever the settings of its application.
 */
export function rateLimit(options: RateLimitOptions = {}): RequestHandler {
  const gate = new Gate(options.client ?? new Client(), options, true);
  return (request, response, next) => {
    makeDictionary(request);
    // Unlike `originalUrl`, this is what the router matches, after its parsing and any rewrite.
    const target = (request.baseUrl + request.path).toLowerCase();
    // express-ws appends a segment to the path that the caller has sent.
    const isAppended = target.endsWith(EXPRESS_WS_SUFFIX) && isFromExpressWs(request);
    const others = isAppended ? [target.slice(0, -EXPRESS_WS_SUFFIX.length)] : [];
    gate
      .rule(request, { raw: response, getHeaders: () => response.getHeaders() }, target, ...others)
      .then(({ answer, headers, refusal, handleResponse }) => {
        request.rlnode = answer;
        // Other middleware, such as a time-out, may have responded during the wait.
        if (response.headersSent) return;
        for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
        if (handleResponse)
          response.once("finish", () => handleResponse(response.statusCode, response.getHeaders()));
        if (refusal) response.status(refusal.status).end(refusal.body);
        else next();
      })
      .catch(next);
  };
}

/**
 * express replaces the prototype of each request, which then gets a new hidden class in V8 with every
 * added property. The first use of each property thus misses V8's caches, and those misses were most of
 * this middleware's CPU time. A deletion turns the request into a dictionary, whose class is shared.
 */
function makeDictionary(request: Partial<Request>): void {
  const { baseUrl } = request;
  delete request.baseUrl;
  request.baseUrl = baseUrl;
}

/**
 * Returns a listener for a server's event `upgrade`, which passes each WebSocket handshake through
 * the middleware and routes of `app`. A route recognises it by `request.upgrade`, and accepts it on
 * `request.socket`. Any response closes the connection.
 */
export function routeUpgrades(
  app: RequestListener,
): (request: IncomingMessage, socket: Duplex, head: Buffer) => void {
  return (request, _socket, head) => {
    const { socket } = request;
    // Node.js has removed its own listener, so a reset would end the process.
    socket.on("error", () => socket.destroy());
    if (head.length > 0) socket.unshift(head);
    const response = new ServerResponse(request);
    response.shouldKeepAlive = false;
    try {
      response.assignSocket(socket);
    } catch {
      // The caller has pipelined the handshake behind a request whose response has the socket.
      socket.destroy();
      return;
    }
    socket.on("drain", () => response.emit("drain"));
    response.once("finish", () => socket.destroySoon());
    app(request, response);
  };
}

const EXPRESS_WS_SUFFIX = ".websocket";
