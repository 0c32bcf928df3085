// Counts failed requests while no node answers (docs/connect/middleware.md#overload-and-outages).
// The caller passes in the time.

import { unescape } from "node:querystring";
import type { Bytes, Verdict } from "./types.js";

/** The recent failures of each address at each endpoint. */
export class LocalFailures {
  /** They are in the order in which they end. */
  readonly #entries = new Map<string, { count: number; endsAtMs: number }>();

  /** Counts a failure under a name from {@link entryName}. A full table drops its oldest entry. */
  add(name: string, nowMs: number): void {
    const entry = this.#entries.get(name);
    if (entry && nowMs < entry.endsAtMs) {
      entry.count++;
      return;
    }
    this.#entries.delete(name);
    const [oldest = name] = this.#entries.keys();
    if (this.#entries.size === ENTRIES_MAX) this.#entries.delete(oldest);
    this.#entries.set(name, { count: 1, endsAtMs: nowMs + PERIOD_MS });
  }

  /** Returns a denial if `name` has used up its failures. */
  denial(name: string, nowMs: number): Verdict | undefined {
    const entry = this.#entries.get(name);
    if (!entry || entry.count < FAILURES_MAX || nowMs >= entry.endsAtMs) return undefined;
    const waitMs = Math.ceil(entry.endsAtMs - nowMs);
    return {
      allowed: false,
      limitName: "local",
      reason: "limit",
      limit: FAILURES_MAX,
      remaining: 0,
      resetAfterMs: waitMs,
      retryAfterMs: waitMs,
      delayMs: 0,
    };
  }
}

/** Names an entry. Routers may ignore escapes, case and extra slashes, so the name does too. */
export function entryName(addressKey: string, endpoint: Bytes): string {
  const folded = unescape(Buffer.from(endpoint).toString()).toLowerCase().replace(/\/+/g, "/");
  const path = Buffer.from(folded.replace(/\/$/, "")).toString("latin1", 0, PART_BYTES_MAX);
  // A framework that trusts its proxy takes any text for an address.
  const address = Buffer.from(addressKey).toString("latin1", 0, PART_BYTES_MAX);
  return `${address}\n${path}`;
}

const FAILURES_MAX = 5;
const PERIOD_MS = 60_000;
/** With the bound on a name, the table stays within a few megabytes. */
export const ENTRIES_MAX = 10_000;
const PART_BYTES_MAX = 256;
