"use strict";
// Remembers the application's answers to preflights (docs/connect/middleware.md#browsers). The
// caller passes in the time.
Object.defineProperty(exports, "__esModule", { value: true });
exports.KEPT_MS = exports.ANSWERS_MAX = exports.PreflightMemory = void 0;
exports.crossOriginCall = crossOriginCall;
/** Returns `undefined` for a request without an origin. */
function crossOriginCall(method, headers, path) {
    if (!headers.origin)
        return undefined;
    const asked = method === "OPTIONS" ? (headers["access-control-request-method"] ?? "") : "";
    const host = headers.host ?? headers[":authority"];
    const key = JSON.stringify([headers.origin, host, path, asked === "" ? method : asked]);
    const named = asked === "" ? "" : (headers["access-control-request-headers"] ?? "");
    return { key, headers: named, isPreflight: asked !== "" };
}
class PreflightMemory {
    #answers = new Map();
    /** Notes how the application has answered the preflight `call`. */
    remember(call, status, own, nowMs) {
        const kept = Object.entries(own).filter(([name]) => /^access-control-|^vary$/.test(name));
        const headers = Object.fromEntries(kept.map(([name, value]) => [name, String(value)]));
        const bytes = call.key.length + call.headers.length + JSON.stringify(headers).length;
        const isKept = status >= 200 && status <= 299 && ORIGIN in headers && bytes <= ANSWER_BYTES_MAX;
        // The request after the preflight does not repeat its list of headers.
        for (const key of [call.key + call.headers, call.key]) {
            this.#answers.delete(key);
            if (!isKept)
                continue;
            if (this.#answers.size >= exports.ANSWERS_MAX)
                this.#answers.clear();
            this.#answers.set(key, { untilMs: nowMs + exports.KEPT_MS, headers });
        }
    }
    /** If the application has allowed `call`, repeats that answer or lets the page read `refusal`. */
    adapt(call, refusal, nowMs) {
        const answer = this.#answers.get(call.key + call.headers);
        if (answer === undefined || nowMs >= answer.untilMs)
            return refusal;
        if (call.isPreflight)
            return { status: 204, headers: answer.headers };
        const allowed = Object.entries(answer.headers).filter(([name]) => REPEATED.includes(name));
        const added = { vary: "Origin", "access-control-expose-headers": EXPOSED };
        return {
            ...refusal,
            headers: { ...refusal.headers, ...Object.fromEntries(allowed), ...added },
        };
    }
}
exports.PreflightMemory = PreflightMemory;
exports.ANSWERS_MAX = 1024;
exports.KEPT_MS = 600_000;
const ANSWER_BYTES_MAX = 2048;
const ORIGIN = "access-control-allow-origin";
const REPEATED = [ORIGIN, "access-control-allow-credentials"];
const EXPOSED = "Retry-After, RateLimit, RateLimit-Policy, X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset";
