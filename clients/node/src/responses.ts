// The headers and the responses that the middleware sends for an answer.

import { validateHeaderName, validateHeaderValue } from "node:http";
import type { Answer } from "./types.js";

export type Headers = Record<string, string>;

/** A response in place of the application's. */
export interface Refusal {
  status: number;
  headers: Headers;
  body?: Buffer;
}

/** The application's own response to a denial. */
export interface OwnRefusal {
  /** From 200 to 599. The default is 429. */
  status?: number | undefined;
  /** They replace the middleware's headers of the same names. */
  headers?: Readonly<Headers> | undefined;
  /** Text, bytes, or an object to send as JSON. */
  body?: string | Uint8Array | object | undefined;
}

/** Adds the headers that the application's `own` refusal lacks. Throws if it is invalid. */
export function completeRefusal(own: OwnRefusal, standard: Refusal): Refusal {
  const { status = standard.status, headers: named = {}, body = "", ...unknown } = own;
  if (Object.keys(unknown).length > 0) throw new TypeError("return { status, headers, body }");
  if (!(Number.isInteger(status) && status >= 200 && status <= 599))
    throw new RangeError(`the status \`${status}\` is invalid; give 200 to 599`);
  const isJson = typeof body !== "string" && !(body instanceof Uint8Array);
  const headers: Headers = {};
  for (const [name, value] of Object.entries(standard.headers)) headers[name.toLowerCase()] = value;
  headers["content-type"] = `${isJson ? "application/json" : "text/plain"}; charset=utf-8`;
  for (const [name, value] of Object.entries(named)) {
    validateHeaderName(name);
    validateHeaderValue(name, value);
    const lower = name.toLowerCase();
    headers[lower] = lower === "vary" && headers.vary ? `${value}, ${headers.vary}` : value;
  }
  return { status, headers, body: Buffer.from(isJson ? JSON.stringify(body) : body) };
}

/** The response to a denial, with those rate limit headers. */
export function refuseAnswer(answer: Answer, limitHeaders: Headers): Refusal {
  const headers = { ...limitHeaders };
  if (answer.retryAfterMs !== null) {
    headers["Retry-After"] = String(Math.max(toSeconds(answer.retryAfterMs), 1));
  }
  const isUndecided = answer.silence !== null && answer.limitName === "";
  return refuse(headers, isUndecided ? UNAVAILABLE : denial(answer));
}

/** The response to a request that cannot become a check. */
export function refuseUnfit(detail: string): Refusal {
  return refuse({}, { type: BLANK, title: "Bad Request", status: 400, detail });
}

/** The rate limit headers. An answer of the policy has none. */
export function rateLimitHeaders(answer: Answer): Headers {
  const headers: Headers = {};
  if (answer.silence !== null || answer.hidesQuota) return headers;
  if (answer.limit !== null && answer.remaining !== null) {
    headers["X-RateLimit-Limit"] = String(answer.limit);
    headers["X-RateLimit-Remaining"] = String(answer.remaining);
    if (answer.resetAtMs !== null)
      headers["X-RateLimit-Reset"] = String(toSeconds(answer.resetAtMs));
  }
  if (answer.headers?.rateLimit) headers.RateLimit = answer.headers.rateLimit;
  if (answer.headers?.rateLimitPolicy) headers["RateLimit-Policy"] = answer.headers.rateLimitPolicy;
  return headers;
}

/** A body of the type `application/problem+json` (RFC 9457). */
interface Problem extends Record<string, unknown> {
  type: string;
  title: string;
  status: number;
  detail: string;
}

/** The body that the node's `GET /v1/auth` sends for the same denial. */
function denial({ limitName, retryAfterMs, ...answer }: Answer): Problem {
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

function refuse(headers: Headers, problem: Problem): Refusal {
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

function toSeconds(ms: number): number {
  return Math.ceil(ms / 1000);
}

const BLANK = "about:blank";
const QUOTA_EXCEEDED = {
  type: "https://iana.org/assignments/http-problem-types#quota-exceeded",
  title: "Request cannot be satisfied as assigned quota has been exceeded",
};
const UNAVAILABLE: Problem = {
  type: BLANK,
  title: "Service Unavailable",
  status: 503,
  detail: "the rate limiter does not answer",
};
