"use strict";
// The headers and the responses that the middleware sends for an answer.
Object.defineProperty(exports, "__esModule", { value: true });
exports.completeRefusal = completeRefusal;
exports.refuseAnswer = refuseAnswer;
exports.refuseUnfit = refuseUnfit;
exports.rateLimitHeaders = rateLimitHeaders;
const node_http_1 = require("node:http");
/** Adds the headers that the application's `own` refusal lacks. Throws if it is invalid. */
function completeRefusal(own, standard) {
    const { status = standard.status, headers: named = {}, body = "", ...unknown } = own;
    if (Object.keys(unknown).length > 0)
        throw new TypeError("return { status, headers, body }");
    if (!(Number.isInteger(status) && status >= 200 && status <= 599))
        throw new RangeError(`the status \`${status}\` is invalid; give 200 to 599`);
    const isJson = typeof body !== "string" && !(body instanceof Uint8Array);
    const headers = {};
    for (const [name, value] of Object.entries(standard.headers))
        headers[name.toLowerCase()] = value;
    headers["content-type"] = `${isJson ? "application/json" : "text/plain"}; charset=utf-8`;
    for (const [name, value] of Object.entries(named)) {
        (0, node_http_1.validateHeaderName)(name);
        (0, node_http_1.validateHeaderValue)(name, value);
        const lower = name.toLowerCase();
        headers[lower] = lower === "vary" && headers.vary ? `${value}, ${headers.vary}` : value;
    }
    return { status, headers, body: Buffer.from(isJson ? JSON.stringify(body) : body) };
}
/** The response to a denial, with those rate limit headers. */
function refuseAnswer(answer, limitHeaders) {
    const headers = { ...limitHeaders };
    if (answer.retryAfterMs !== null) {
        headers["Retry-After"] = String(Math.max(toSeconds(answer.retryAfterMs), 1));
    }
    const isUndecided = answer.silence !== null && answer.limitName === "";
    return refuse(headers, isUndecided ? UNAVAILABLE : denial(answer));
}
/** The response to a request that cannot become a check. */
function refuseUnfit(detail) {
    return refuse({}, { type: BLANK, title: "Bad Request", status: 400, detail });
}
/** The rate limit headers. An answer of the policy has none. */
function rateLimitHeaders(answer) {
    const headers = {};
    if (answer.silence !== null || answer.hidesQuota)
        return headers;
    if (answer.limit !== null && answer.remaining !== null) {
        headers["X-RateLimit-Limit"] = String(answer.limit);
        headers["X-RateLimit-Remaining"] = String(answer.remaining);
        if (answer.resetAtMs !== null)
            headers["X-RateLimit-Reset"] = String(toSeconds(answer.resetAtMs));
    }
    if (answer.headers?.rateLimit)
        headers.RateLimit = answer.headers.rateLimit;
    if (answer.headers?.rateLimitPolicy)
        headers["RateLimit-Policy"] = answer.headers.rateLimitPolicy;
    return headers;
}
/** The body that the node's `GET /v1/auth` sends for the same denial. */
function denial({ limitName, retryAfterMs, ...answer }) {
    const reason = answer.reason ?? "unknown";
    const isQuota = ["limit", "share", "isolated", "full"].includes(reason);
    const subject = limitName === "" ? "denied" : `denied by \`${limitName}\``;
    const retry = retryAfterMs === null ? "no wait helps" : `it would pass in ${retryAfterMs} ms`;
    const violated = answer.details.filter((detail) => !detail.shadow && !detail.allowed);
    return {
        ...(isQuota ? QUOTA_EXCEEDED : { type: BLANK, title: "Request is denied" }),
        status: 429,
        detail: `${subject} (${reason}); ${retry}`,
        "violated-policies": violated.map((detail) => detail.limitName),
        limit_name: limitName,
        limit: answer.limit,
        remaining: answer.remaining,
        reset_after_ms: answer.resetAfterMs,
        retry_after_ms: retryAfterMs,
        reason,
    };
}
function refuse(headers, problem) {
    return {
        status: problem.status,
        headers: {
            ...headers,
            "Cache-Control": "no-store",
            "Content-Type": "application/problem+json",
        },
        body: Buffer.from(JSON.stringify(problem)),
    };
}
function toSeconds(ms) {
    return Math.ceil(ms / 1000);
}
const BLANK = "about:blank";
const QUOTA_EXCEEDED = {
    type: "https://iana.org/assignments/http-problem-types#quota-exceeded",
    title: "Request cannot be satisfied as assigned quota has been exceeded",
};
const UNAVAILABLE = {
    type: BLANK,
    title: "Service Unavailable",
    status: 503,
    detail: "the rate limiter does not answer",
};
