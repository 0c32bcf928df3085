// The entry point `rlnode/express`, for express 4 and 5.

import { type IncomingMessage, type RequestListener, ServerResponse } from "node:http";
import type { Server, Socket } from "node:net";
import type { Duplex } from "node:stream";
import type { Request, RequestHandler } from "express";
import type { Route } from "./checks.js";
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

/** Returns middleware that checks each request, sets the rate limit headers and answers denials. */
export function rateLimit(options: RateLimitOptions = {}): RequestHandler {
  const gate = new Gate(options.client ?? new Client(), options);
  return (request, response, next) => {
    makeDictionary(request);
    gate
      .rule(request, { raw: response, getHeaders: () => response.getHeaders() }, routeOf(request))
      .then(({ answer, refusal }) => {
        request.rlnode = answer;
        // Other middleware, such as a time-out, may have responded during the wait.
        if (response.headersSent) return;
        for (const [name, value] of Object.entries(refusal?.headers ?? {}))
          response.setHeader(name, value);
        if (refusal) response.status(refusal.status).end(refusal.body);
        else next();
      })
      .catch(next);
  };
}

/** Unlike `originalUrl`, this is what the router matches, after its parsing and any rewrite. */
function routeOf(request: Request): Route {
  const { baseUrl, path: rest, url } = request;
  // A mount that takes the whole path leaves a slash, even if the caller has sent none.
  const isWhole =
    rest === "/" && baseUrl !== "" && !/^[^?#]*\/(?:[?#]|$)/.test(request.originalUrl);
  const path = isWhole ? baseUrl : baseUrl + rest;
  const query = /^[^?#]*(\?[^#]*)/.exec(url)?.[1] ?? "";
  // express-ws appends a segment to the path that the caller has sent.
  const isAppended = path.endsWith(EXPRESS_WS_SUFFIX) && isFromExpressWs(request);
  const otherPaths = isAppended ? [path.slice(0, -EXPRESS_WS_SUFFIX.length)] : [];
  return { path, query, otherPaths };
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
 * `request.socket`. A request with a body is served without its upgrade. Any response closes the
 * connection.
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
    const { "content-length": length = 0, "transfer-encoding": coding } = request.headers;
    const hasBody = Number(length) > 0 || coding !== undefined;
    if (hasBody && !PARSES_UPGRADE_BODY) {
      response.detachSocket(socket);
      serveWithoutUpgrade(request, socket);
      return;
    }
    socket.on("drain", () => response.emit("drain"));
    response.once("finish", () => socket.destroySoon());
    // The parsers of express skip the body of an upgrade.
    if (hasBody) Object.assign(request, { upgrade: false });
    app(request, response);
  };
}

/**
 * An older Node.js does not parse the body of a request that offers an upgrade, as Java's client does
 * with `h2c`. The server therefore reads the request again, without that offer.
 */
function serveWithoutUpgrade(request: IncomingMessage, socket: Socket & { server?: Server }): void {
  const { method = "", url = "", httpVersion, rawHeaders } = request;
  let head = `${method} ${url} HTTP/${httpVersion}\r\nConnection: close\r\n`;
  for (let at = 0; at < rawHeaders.length; at += 2) {
    const [name = "", value = ""] = rawHeaders.slice(at, at + 2);
    if (!/^(?:upgrade|connection)$/i.test(name)) head += `${name}: ${value}\r\n`;
  }
  socket.unshift(Buffer.from(`${head}\r\n`, "latin1"));
  socket.server?.emit("encrypted" in socket ? "secureConnection" : "connection", socket);
}

const EXPRESS_WS_SUFFIX = ".websocket";
const PARSES_UPGRADE_BODY = parseInt(process.versions.node) >= 26;
