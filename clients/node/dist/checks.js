"use strict";
// Turns an HTTP request into its checks (docs/connect/middleware.md#the-check).
Object.defineProperty(exports, "__esModule", { value: true });
exports.CheckReader = void 0;
const caller_js_1 = require("./caller.js");
const header_key_js_1 = require("./header-key.js");
const path_js_1 = require("./path.js");
const request_js_1 = require("./request.js");
class CheckReader {
    #sources;
    #keyHeader;
    #hasFunctions;
    #pathIgnores;
    /** `ignoresCase` describes the router. Any router may ignore a trailing slash. */
    constructor(sources, ignoresCase) {
        const { key, endpoint, attributes, cost } = sources;
        this.#sources = sources;
        this.#keyHeader = key && typeof key !== "function" ? key.header.toLowerCase() : undefined;
        this.#hasFunctions = typeof key === "function" || [endpoint, attributes, cost].some(Boolean);
        this.#pathIgnores = ignoresCase ? "case,slash" : "slash";
    }
    /**
     * Returns a check for each reading of the path. Only the application's functions make that a
     * promise, because each `await` shows in the profile of a request.
     */
    read(request, targets, isPreflight) {
        const ip = (0, caller_js_1.addressOf)(request);
        const complete = (own) => {
            let key = this.#keyHeader === undefined ? own.key : (0, header_key_js_1.headerKey)(request, this.#keyHeader);
            if (isEmpty(key) && ip && (this.#sources.key === undefined || isPreflight))
                key = (0, caller_js_1.addressKey)(ip);
            const endpoints = own.endpoint == null ? endpointsOf(request.method, targets) : [own.endpoint];
            const attributes = this.#attributesOf(ip, own);
            return endpoints.map((endpoint) => ({
                key: isEmpty(key) ? "-" : key,
                endpoint,
                attributes,
                cost: own.cost,
                details: true,
                headers: true,
            }));
        };
        return this.#hasFunctions ? this.#callFunctions(request).then(complete) : complete({});
    }
    async #callFunctions(request) {
        const { key, endpoint, attributes, cost } = this.#sources;
        return {
            key: typeof key === "function" ? await key(request) : undefined,
            endpoint: endpoint && (await endpoint(request)),
            attributes: attributes && (await attributes(request)),
            cost: cost && (await cost(request)),
        };
    }
    #attributesOf(ip, own) {
        const attributes = ip ? { ip } : {};
        if (own.attributes)
            Object.assign(attributes, own.attributes);
        if (own.endpoint == null && Object.keys(attributes).length < request_js_1.ATTRIBUTES_MAX)
            attributes["path-ignores"] ??= this.#pathIgnores;
        return attributes;
    }
}
exports.CheckReader = CheckReader;
function endpointsOf(method, targets) {
    const endpoints = [];
    for (const target of targets)
        endpoints.push(...(0, path_js_1.routedEndpoints)(method, target));
    return endpoints;
}
/** A value of another type is not empty, so that the check refuses it. */
function isEmpty(key) {
    return key === null || key === undefined || key.length === 0;
}
