// The headers and the responses that the middleware sends for an answer.

import { type ServerResponse, validateHeaderName, validateHeaderValue } from "node:http";
import type { Answer } from "./types.js";
import { headersIn } from "./watch.js";

export type Headers = Record<string, string>;

/** A response in place of the application's. */
export interface Refusal {
  status: number;
  headers: Headers;
  body?: Buffer;
}

/** The application's own response to a denial. */
export interface OwnRefusal {
  /** From 200 to 599. The default is that of the standard refusal, which is usually 429. */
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

/** The response to a denial. */
export function refuseAnswer(answer: Answer, status: number): Refusal {
  const headers: Headers = {};
  if (answer.retryAfterMs !== null) {
    headers["Retry-After"] = String(Math.max(Math.ceil(answer.retryAfterMs / 1000), 1));
  }
  return refuse(headers, isUndecided(answer) ? UNAVAILABLE : denial(answer, status));
}

/** Whether no limit has decided, not even a local one. */
export function isUndecided(answer: Answer): boolean {
  return answer.silence !== null && answer.limitName === "";
}

/** The response to a request that the node cannot read, or that does not fit in a frame. */
export function refuseUnfit(status: 400 | 431, detail: string): Refusal {
  const title = status === 400 ? "Bad Request" : "Request Header Fields Too Large";
  return refuse({}, { type: BLANK, title, status, detail });
}

/**
 * Adds the node's `lines` when the head is written, unless the application or an inner middleware
 * has set a header of the same family by then. A mix would describe no real quota.
 */
export function addLines(response: ServerResponse, lines: string[]): void {
  // eslint-disable-next-line @typescript-eslint/unbound-method -- It is applied to `response`.
  const writeHead = response.writeHead as (...args: unknown[]) => ServerResponse;
  const writeWithLines = (...args: unknown[]) => {
    if (response.headersSent) return writeHead.apply(response, args);
    const given = headersIn(args);
    const taken: string[] = [];
    for (const name of response.getHeaderNames()) noteFamily(name, taken);
    for (const name in given) noteFamily(name, taken);
    // In a profile, `setHeader` costs more than a copy of the headers that fastify gives.
    const all = given && Object.assign({}, given);
    for (let at = 0; at < lines.length; at += 2) {
      const name = lines[at] ?? "";
      if (taken.length > 0 && taken.includes(familyOf(name))) continue;
      if (all) all[name] = lines[at + 1];
      else response.setHeader(name, lines[at + 1] ?? "");
    }
    if (all) args[args.length - 1] = all;
    return writeHead.apply(response, args);
  };
  // V8 allocates a function in the old generation if its literal is assigned to a property. It would
  // keep the whole response alive until the next full collection.
  response.writeHead = writeWithLines;
}

function noteFamily(name: string, families: string[]): void {
  if (/ratelimit/i.test(name)) families.push(familyOf(name.toLowerCase()));
}

function familyOf(name: string): string {
  if (name.startsWith("x-ratelimit-")) return "x-ratelimit-*";
  return /^ratelimit-(?:limit|remaining|reset)$/.test(name) ? "ratelimit-*" : name;
}

/** A body of the type `application/problem+json` (RFC 9457). */
interface Problem extends Record<string, unknown> {
  type: string;
  title: string;
  status: number;
  detail: string;
}

/** The body that the node's `GET /v1/auth` sends for the same denial. */
function denial({ limitName, retryAfterMs, ...answer }: Answer, status: number): Problem {
  const reason = answer.reason ?? "unknown";
  const isQuota = ["limit", "share", "isolated", "full"].includes(reason);
  const subject = limitName === "" ? "denied" : `denied by \`${limitName}\``;
  const retry = retryAfterMs === null ? "no wait helps" : `it would pass in ${retryAfterMs} ms`;
  const violated = answer.details.filter((detail) => !detail.shadow && !detail.allowed);
  return {
    ...(isQuota ? QUOTA_EXCEEDED : { type: BLANK, title: "Request is denied" }),
    status,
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
