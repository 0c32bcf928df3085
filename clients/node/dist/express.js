"use strict";
// The entry point `rlnode/express`, for express 4 and 5.
Object.defineProperty(exports, "__esModule", { value: true });
exports.fallbacks = exports.credentialErrors = void 0;
exports.rateLimit = rateLimit;
exports.routeUpgrades = routeUpgrades;
const node_http_1 = require("node:http");
const client_js_1 = require("./client.js");
const middleware_js_1 = require("./middleware.js");
const watch_js_1 = require("./watch.js");
var middleware_js_2 = require("./middleware.js");
Object.defineProperty(exports, "credentialErrors", { enumerable: true, get: function () { return middleware_js_2.credentialErrors; } });
Object.defineProperty(exports, "fallbacks", { enumerable: true, get: function () { return middleware_js_2.fallbacks; } });
/**
 * Returns middleware that checks each request, sets the rate limit headers and answers denials.
 *
 * The default endpoint is in lower case, because each express router ignores case by default,
 * whatever the settings of its application.
 */
function rateLimit(options = {}) {
    const gate = new middleware_js_1.Gate(options.client ?? new client_js_1.Client(), options, true);
    return (request, response, next) => {
        makeDictionary(request);
        // Unlike `originalUrl`, this is what the router matches, after its parsing and any rewrite.
        const target = (request.baseUrl + request.path).toLowerCase();
        // express-ws appends a segment to the path that the caller has sent.
        const isAppended = target.endsWith(EXPRESS_WS_SUFFIX) && (0, watch_js_1.isFromExpressWs)(request);
        const others = isAppended ? [target.slice(0, -EXPRESS_WS_SUFFIX.length)] : [];
        gate
            .rule(request, { raw: response, getHeaders: () => response.getHeaders() }, target, ...others)
            .then(({ answer, headers, refusal, handleResponse }) => {
            request.rlnode = answer;
            // Other middleware, such as a time-out, may have responded during the wait.
            if (response.headersSent)
                return;
            for (const [name, value] of Object.entries(headers))
                response.setHeader(name, value);
            if (handleResponse)
                response.once("finish", () => handleResponse(response.statusCode, response.getHeaders()));
            if (refusal)
                response.status(refusal.status).end(refusal.body);
            else
                next();
        })
            .catch(next);
    };
}
/**
 * express replaces the prototype of each request, which then gets a new hidden class in V8 with every
 * added property. The first use of each property thus misses V8's caches, and those misses were most of
 * this middleware's CPU time. A deletion turns the request into a dictionary, whose class is shared.
 */
function makeDictionary(request) {
    const { baseUrl } = request;
    delete request.baseUrl;
    request.baseUrl = baseUrl;
}
/**
 * Returns a listener for a server's event `upgrade`, which passes each WebSocket handshake through
 * the middleware and routes of `app`. A route recognises it by `request.upgrade`, and accepts it on
 * `request.socket`. Any response closes the connection.
 */
function routeUpgrades(app) {
    return (request, _socket, head) => {
        const { socket } = request;
        // Node.js has removed its own listener, so a reset would end the process.
        socket.on("error", () => socket.destroy());
        if (head.length > 0)
            socket.unshift(head);
        const response = new node_http_1.ServerResponse(request);
        response.shouldKeepAlive = false;
        try {
            response.assignSocket(socket);
        }
        catch {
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
