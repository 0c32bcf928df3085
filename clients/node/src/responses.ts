// The headers and the responses that the middleware sends for an answer.

import type { Answer } from "./types.js";

export type Headers = Record<string, string>;

/** A response in place of the application's. */
export interface Refusal {
  status: number;
  headers: Headers;
  body?: Buffer;
}

/** The response to a denial. */
export function refuseAnswer(answer: Answer): Refusal {
  const headers = rateLimitHeaders(answer);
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
  if (answer.silence !== null) return headers;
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
