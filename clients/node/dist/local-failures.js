"use strict";
// Counts failed requests while no node answers (docs/connect/middleware.md#overload-and-outages).
// The caller passes in the time.
Object.defineProperty(exports, "__esModule", { value: true });
exports.ENTRIES_MAX = exports.LocalFailures = void 0;
exports.entryName = entryName;
const node_querystring_1 = require("node:querystring");
/** The recent failures of each address at each endpoint. */
class LocalFailures {
    /** They are in the order in which they end. */
    #entries = new Map();
    /** Counts a failure under a name from {@link entryName}. A full table drops its oldest entry. */
    add(name, nowMs) {
        const entry = this.#entries.get(name);
        if (entry && nowMs < entry.endsAtMs) {
            entry.count++;
            return;
        }
        this.#entries.delete(name);
        const [oldest = name] = this.#entries.keys();
        if (this.#entries.size === exports.ENTRIES_MAX)
            this.#entries.delete(oldest);
        this.#entries.set(name, { count: 1, endsAtMs: nowMs + PERIOD_MS });
    }
    /** Returns a denial if `name` has used up its failures. */
    denial(name, nowMs) {
        const entry = this.#entries.get(name);
        if (!entry || entry.count < FAILURES_MAX || nowMs >= entry.endsAtMs)
            return undefined;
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
exports.LocalFailures = LocalFailures;
/** Names an entry. Routers may ignore escapes, case and extra slashes, so the name does too. */
function entryName(addressKey, endpoint) {
    const folded = (0, node_querystring_1.unescape)(Buffer.from(endpoint).toString()).toLowerCase().replace(/\/+/g, "/");
    const path = Buffer.from(folded.replace(/\/$/, "")).toString("latin1", 0, PART_BYTES_MAX);
    // A framework that trusts its proxy takes any text for an address.
    const address = Buffer.from(addressKey).toString("latin1", 0, PART_BYTES_MAX);
    return `${address}\n${path}`;
}
const FAILURES_MAX = 5;
const PERIOD_MS = 60_000;
/** With the bound on a name, the table stays within a few megabytes. */
exports.ENTRIES_MAX = 10_000;
const PART_BYTES_MAX = 256;
