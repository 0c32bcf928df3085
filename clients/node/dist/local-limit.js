"use strict";
// The token bucket that decides while no node answers. This module reads no clock.
Object.defineProperty(exports, "__esModule", { value: true });
exports.LocalLimit = void 0;
const node_crypto_1 = require("node:crypto");
const caller_js_1 = require("./caller.js");
/**
 * A limit named `local` that counts the unit `requests` for each key, in this process only. It
 * admits `count` at once, and `count` more in every `periodMs`. The key `-` has a bucket for each
 * address in the attribute `ip`.
 *
 * It tracks up to 100,000 keys whose buckets are not full. Further keys share one bucket.
 */
class LocalLimit {
    // A unit is `periodMs` ticks and a millisecond is `count` ticks, so all arithmetic is exact.
    #ticksPerUnit;
    #ticksPerMs;
    /** The tick at which each bucket is full again. */
    #fullAt = new Map();
    #sweep = this.#fullAt.entries();
    /** @throws {RangeError} unless both values are whole numbers above zero. */
    constructor({ count, periodMs }) {
        for (const [name, value] of Object.entries({ count, periodMs })) {
            if (!Number.isSafeInteger(value) || value < 1) {
                throw new RangeError(`${name} \`${value}\` is invalid; give a whole number above zero`);
            }
        }
        this.#ticksPerUnit = BigInt(periodMs);
        this.#ticksPerMs = BigInt(count);
    }
    /**
     * `ip` is the attribute of that name. It selects the bucket of a caller without a key.
     *
     * @internal
     */
    decide(op, key, requests, nowMs, ip) {
        const now = BigInt(Math.floor(nowMs)) * this.#ticksPerMs;
        this.#dropFullBuckets(now);
        const bucket = this.#bucketOf(key, ip);
        const capacity = this.#ticksPerMs * this.#ticksPerUnit;
        const cost = BigInt(requests) * this.#ticksPerUnit;
        const before = clamp((this.#fullAt.get(bucket) ?? now) - now, 2n * capacity);
        const lacking = before + cost - capacity;
        const allowed = op === "debit" || op === "refund" || lacking <= 0n;
        const change = op === "refund" ? -cost : cost;
        // Debt ends at one burst below zero.
        const used = allowed && op !== "peek" ? clamp(before + change, 2n * capacity) : before;
        if (used !== before)
            this.#fullAt.set(bucket, now + used);
        return {
            allowed,
            limitName: "local",
            reason: allowed ? "ok" : "limit",
            limit: Number(this.#ticksPerMs),
            remaining: Number(clamp(capacity - used, capacity) / this.#ticksPerUnit),
            resetAfterMs: this.#toMs(used),
            retryAfterMs: allowed ? 0 : cost > capacity ? null : this.#toMs(lacking),
            delayMs: 0,
        };
    }
    /** Visits more buckets than a call can add, so that no call has to scan the table. */
    #dropFullBuckets(now) {
        for (let visits = 0; visits < SWEEP_VISITS; visits++) {
            const { done, value } = this.#sweep.next();
            if (done)
                this.#sweep = this.#fullAt.entries();
            else if (value[1] <= now)
                this.#fullAt.delete(value[0]);
        }
    }
    #bucketOf(key, ip) {
        const name = ip !== undefined && key.equals(NO_KEY)
            ? ADDRESS_MARK + nameOf(Buffer.from((0, caller_js_1.addressKey)(Buffer.from(ip).toString())))
            : nameOf(key);
        return this.#fullAt.size < KEYS_MAX || this.#fullAt.has(name) ? name : SHARED_BUCKET;
    }
    #toMs(ticks) {
        return Number((ticks + this.#ticksPerMs - 1n) / this.#ticksPerMs);
    }
}
exports.LocalLimit = LocalLimit;
/** A digest bounds the memory of a long key. Its 64 digits are longer than any plain name. */
function nameOf(key) {
    return key.length < 64 ? key.toString("latin1") : (0, node_crypto_1.createHash)("sha256").update(key).digest("hex");
}
function clamp(value, max) {
    return value < 0n ? 0n : value > max ? max : value;
}
const KEYS_MAX = 100_000;
const SWEEP_VISITS = 4;
/** No key is empty. */
const SHARED_BUCKET = "";
const NO_KEY = Buffer.from("-");
/** No byte of a key decodes to it. */
const ADDRESS_MARK = "\u0100";
