"use strict";
// The entry point `rlnode/express`, for express 4 and 5.
Object.defineProperty(exports, "__esModule", { value: true });
exports.fallbacks = exports.credentialErrors = void 0;
exports.rateLimit = rateLimit;
const client_js_1 = require("./client.js");
const middleware_js_1 = require("./middleware.js");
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
        // Unlike `originalUrl`, this is what the router matches, after its parsing and any rewrite.
        const target = (request.baseUrl + request.path).toLowerCase();
        gate
            .rule(request, { raw: response, getHeaders: () => response.getHeaders() }, target)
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
