// Remembers the application's answers to preflights (docs/connect/middleware.md#browsers). The
// caller passes in the time.

import type { IncomingHttpHeaders } from "node:http";
import type { Headers, Refusal } from "./responses.js";

/** What a preflight asks about, or what the request after it does. */
export interface CrossOriginCall {
  key: string;
  /** The headers that a preflight asks about. Applications often answer with just these. */
  headers: string;
  isPreflight: boolean;
}

/** The headers of the application's response, with names in lower case. */
export type OwnHeaders = Record<string, number | string | string[] | undefined>;

/** Returns `undefined` for a request without an origin. */
export function crossOriginCall(
  method: string,
  headers: IncomingHttpHeaders,
  path: string,
): CrossOriginCall | undefined {
  if (!headers.origin) return undefined;
  const asked = method === "OPTIONS" ? (headers["access-control-request-method"] ?? "") : "";
  const host = headers.host ?? headers[":authority"];
  const key = JSON.stringify([headers.origin, host, path, asked === "" ? method : asked]);
  const named = asked === "" ? "" : (headers["access-control-request-headers"] ?? "");
  return { key, headers: named, isPreflight: asked !== "" };
}

export class PreflightMemory {
  readonly #answers = new Map<string, { untilMs: number; headers: Headers }>();

  /** Notes how the application has answered the preflight `call`. */
  remember(call: CrossOriginCall, status: number, own: OwnHeaders, nowMs: number): void {
    const kept = Object.entries(own).filter(([name]) => /^access-control-|^vary$/.test(name));
    const headers = Object.fromEntries(kept.map(([name, value]) => [name, String(value)]));
    const bytes = call.key.length + call.headers.length + JSON.stringify(headers).length;
    const isKept = status >= 200 && status <= 299 && ORIGIN in headers && bytes <= ANSWER_BYTES_MAX;
    // The request after the preflight does not repeat its list of headers.
    for (const key of [call.key + call.headers, call.key]) {
      this.#answers.delete(key);
      if (!isKept) continue;
      if (this.#answers.size >= ANSWERS_MAX) this.#answers.clear();
      this.#answers.set(key, { untilMs: nowMs + KEPT_MS, headers });
    }
  }

  /** If the application has allowed `call`, repeats that answer or lets the page read `refusal`. */
  adapt(call: CrossOriginCall, refusal: Refusal, nowMs: number): Refusal {
    const answer = this.#answers.get(call.key + call.headers);
    if (answer === undefined || nowMs >= answer.untilMs) return refusal;
    if (call.isPreflight) return { status: 204, headers: answer.headers };
    const allowed = Object.entries(answer.headers).filter(([name]) => REPEATED.includes(name));
    const added = { vary: "Origin", "access-control-expose-headers": EXPOSED };
    return {
      ...refusal,
      headers: { ...refusal.headers, ...Object.fromEntries(allowed), ...added },
    };
  }
}

export const ANSWERS_MAX = 1024;
export const KEPT_MS = 600_000;
const ANSWER_BYTES_MAX = 2048;
const ORIGIN = "access-control-allow-origin";
const REPEATED = [ORIGIN, "access-control-allow-credentials"];
const EXPOSED =
  "Retry-After, RateLimit, RateLimit-Policy, X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset";
