"use strict";
// The entry point `rlnode/fastify`, for fastify 5.
Object.defineProperty(exports, "__esModule", { value: true });
exports.rateLimit = exports.fallbacks = exports.credentialErrors = void 0;
const node_querystring_1 = require("node:querystring");
const client_js_1 = require("./client.js");
const middleware_js_1 = require("./middleware.js");
var middleware_js_2 = require("./middleware.js");
Object.defineProperty(exports, "credentialErrors", { enumerable: true, get: function () { return middleware_js_2.credentialErrors; } });
Object.defineProperty(exports, "fallbacks", { enumerable: true, get: function () { return middleware_js_2.fallbacks; } });
/**
 * A plugin that checks each request of the context that registers it, sets the rate limit headers
 * and answers denials. It closes its client with the server, unless the options supply one.
 */
const rateLimit = (app, options, done) => {
    const routeOf = routerView(app.initialConfig);
    let client, gate;
    try {
        client = options.client ?? new client_js_1.Client();
        gate = new middleware_js_1.Gate(client, options);
    }
    catch (error) {
        done(error);
        return;
    }
    if (client !== options.client)
        app.addHook("onClose", () => client.close());
    for (const name of ["rlnode", middleware_js_1.PASSED])
        if (!app.hasRequestDecorator(name))
            app.decorateRequest(name);
    if (options.outcome) {
        app.addHook("onError", (request, reply, error, next) => {
            // A handler may throw in order to answer 4xx. Such a response counts by its status.
            const status = error?.statusCode ?? reply.statusCode;
            if (status < 400 || status > 499)
                (0, middleware_js_1.handleException)(request);
            next();
        });
    }
    // With a callback, the handler runs only after `next`, however long a denial takes to send.
    const hook = (request, reply, next) => {
        gate
            .rule(request, reply, routeOf(request))
            .then(({ answer, refusal }) => {
            request.rlnode = answer;
            if (refusal)
                reply.code(refusal.status).headers(refusal.headers).send(refusal.body);
            else
                next();
        })
            .catch(next);
    };
    if (options.hook === "preHandler")
        app.addHook("preHandler", hook);
    else
        app.addHook("onRequest", hook);
    done();
};
exports.rateLimit = rateLimit;
// These marks do the work of `fastify-plugin`: the hook applies to the registering context.
Object.assign(exports.rateLimit, {
    [Symbol.for("skip-override")]: true,
    [Symbol.for("plugin-meta")]: { name: "rlnode", fastify: "5.x" },
});
/** Returns a function that splits a request's URL as the router does. */
function routerView(config) {
    // The router's settings have two places, and the unused one may report the defaults.
    const places = [
        config,
        config.routerOptions ?? {},
    ];
    const ignoresCase = places.some((place) => place.caseSensitive === false);
    const delimiter = places.some((place) => place.useSemicolonDelimiter) ? /[?#;]/ : /[?#]/;
    return ({ url, params }) => {
        // The router drops the scheme and the host first, whatever delimiters the host contains.
        const relative = url.startsWith("/") ? url : url.replace(/^https?:\/\/[^/?#]*(?=\/)/i, "");
        const end = relative.search(delimiter);
        const path = end < 0 ? relative : relative.slice(0, end);
        const otherPaths = withEmptyParameters(path, params);
        // The node ignores only the case of ASCII, but this router also takes the Kelvin sign for `k`.
        if (ignoresCase && /%[89a-f]|[^ -~]/i.test(path))
            otherPaths.push(inLowerCase(path));
        return { path, query: end < 0 ? "" : `?${relative.slice(end + 1)}`, otherPaths };
    };
}
/** The router takes empty segments for a parameter, but the normal form would drop them. */
function withEmptyParameters(target, params) {
    if (target === "/" || !(target.endsWith("/") || target.includes("//")))
        return [];
    const isEmpty = (value) => typeof value === "string" && /^\/*$/.test(value);
    const isFilled = Object.values(params ?? {}).some(isEmpty);
    const inner = target.replace(/(?<!^https?:)\/(?=\/)/gi, "/-");
    // A trailing slash may end the route, or precede its last parameter.
    const readings = new Set([inner, inner.replace(/\/$/, "/-")]);
    return isFilled ? [...readings].filter((it) => it !== target) : [];
}
function inLowerCase(path) {
    const decoded = path.replace(/(?:%[89a-f][\da-f])+/gi, (it) => (0, node_querystring_1.unescape)(it));
    return decoded.toLowerCase().replace(/[^ -~]+/g, (it) => (0, node_querystring_1.escape)(it));
}
