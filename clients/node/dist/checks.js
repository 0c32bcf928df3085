"use strict";
// Adds the check that the options describe to an HTTP request
// (docs/connect/middleware.md#the-check).
Object.defineProperty(exports, "__esModule", { value: true });
exports.CheckReader = void 0;
exports.isSameCheck = isSameCheck;
exports.localKeyOf = localKeyOf;
exports.isEmpty = isEmpty;
const node_util_1 = require("node:util");
const caller_js_1 = require("./caller.js");
const forward_js_1 = require("./forward.js");
class CheckReader {
    #sources;
    #keyHeader;
    #hasFunctions;
    constructor(sources) {
        const { key, endpoint, attributes, cost } = sources;
        this.#sources = sources;
        this.#keyHeader = key && typeof key !== "function" ? key.header.toLowerCase() : "";
        this.#hasFunctions = typeof key === "function" || [endpoint, attributes, cost].some(Boolean);
    }
    /**
     * Only the application's functions make the result a promise, because each `await` shows in the
     * profile of a request.
     */
    read(request, route, isPreflight) {
        const address = (0, caller_js_1.addressOf)(request) ?? "";
        const complete = (own) => {
            const claim = this.#keyHeader === "" ? undefined : request.headers[this.#keyHeader];
            const missing = this.#sources.key === undefined || isPreflight ? "" : NO_KEY;
            const key = claim !== undefined ? "" : isEmpty(own.key) ? missing : own.key;
            return {
                key,
                keyHeader: claim === undefined ? "" : this.#keyHeader,
                localKey: claim === undefined ? key : localKeyOf(this.#keyHeader, String(claim)),
                endpoint: own.endpoint ?? "",
                attributes: own.attributes,
                cost: own.cost,
                details: true,
                method: request.method,
                path: route.path,
                query: route.query,
                address,
                notes: route.otherPaths.map((it) => ["path", it]),
                request,
            };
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
}
exports.CheckReader = CheckReader;
/** Whether two middlewares describe the same check of a request, apart from its path. */
function isSameCheck(outer, inner) {
    const partsOf = (it) => [
        [it.localKey, isCredential(it.keyHeader), it.address, it.query, { ...it.attributes }, it.cost],
        isEmpty(it.endpoint) ? { method: it.method } : it.endpoint,
    ];
    if (!(0, node_util_1.isDeepStrictEqual)(partsOf(outer), partsOf(inner)))
        return false;
    // Middleware in between may have put a verified user in place of the caller's claim.
    const { sent, keyHeader } = outer;
    return !sent || (0, node_util_1.isDeepStrictEqual)(sent.lines, (0, forward_js_1.chooseLines)(inner.request, sent.list, keyHeader));
}
/** Each spelling of one credential would otherwise have a bucket in a local limit. */
function localKeyOf(name, value) {
    const token = isCredential(name) ? CREDENTIAL.exec(value)?.[1] : undefined;
    return token ?? (value.trim() || NO_KEY);
}
/** Whether the node drops a scheme from this header. */
function isCredential(name) {
    return name.endsWith("authorization");
}
/** A value of another type is not empty, so that the check refuses it. */
function isEmpty(value) {
    return value === null || value === undefined || value.length === 0;
}
const NO_KEY = "-";
const CREDENTIAL = /^(?:bearer|token|basic)\s+(?:token=)?"?([^\s,;"]+)/i;
