"use strict";
// The handle that `reserve` returns. It only remembers; its client does the sending.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Reservation = void 0;
/// <reference lib="esnext.disposable" preserve="true" />
const request_js_1 = require("./request.js");
/**
 * The result of a reserve, whether allowed or denied.
 *
 * `await using` releases it at the end of the block, unless {@link commit} or {@link release} was
 * called. After a commit whose cost was invalid, a release charges what was granted. Without an
 * {@link id}, its calls send nothing and have the outcome `unknown`.
 */
class Reservation {
    #send;
    #ttlMs;
    #isSettled = false;
    #wasUsed = false;
    /** The decision, as for a check. */
    answer;
    /** 32 hexadecimal digits that settle it on any node. `null` unless a node allowed it. */
    id;
    /** The amount for each unit of the cost. It is empty if denied. A policy grants the estimate. */
    granted;
    /** @internal */
    constructor(fields, send) {
        this.answer = fields.answer;
        this.id = fields.id;
        this.granted = fields.granted;
        this.#ttlMs = fields.ttlMs;
        this.#send = send;
    }
    /** Whether the request may proceed. */
    get allowed() {
        return this.answer.allowed;
    }
    /** The time to live, from the reserve or the latest renewal. `null` as for {@link id}. */
    get ttlMs() {
        return this.#ttlMs;
    }
    /** Charges the real cost and frees the slots. An omitted unit costs what was granted. */
    commit(cost) {
        return this.#settle({ op: "commit", cost });
    }
    /** Returns all units and frees the slots. */
    release() {
        return this.#settle({ op: "release" });
    }
    /** Keeps it open for `ttlMs` from now, or else for its last time to live. */
    renew(ttlMs) {
        return this.#settle({ op: "renew", ttlMs });
    }
    /** Releases it, unless {@link commit} or {@link release} was called. Needs Node.js 20.5. */
    async [Symbol.asyncDispose]() {
        if (!this.#isSettled)
            await this.release();
    }
    async #settle(wanted) {
        // A commit says that the call has run, even if its cost is invalid. It then costs the grant.
        this.#wasUsed ||= wanted.op === "commit";
        const isOwed = wanted.op === "release" && this.#wasUsed && !this.#isSettled;
        const settlement = isOwed ? { op: "commit" } : wanted;
        // Invalid arguments are an error without an id too, so an outage hides no mistake.
        const encoded = (0, request_js_1.encodeSettlement)(this.id ?? "0".repeat(32), settlement);
        // The attempt counts. A release after an unanswered commit could make the call free.
        this.#isSettled ||= settlement.op !== "renew";
        if (this.id === null)
            return { accepted: false, outcome: "unknown", ttlMs: null, silence: null };
        const settled = await this.#send(encoded, settlement.op);
        this.#ttlMs = settled.ttlMs ?? this.#ttlMs;
        return settled;
    }
}
exports.Reservation = Reservation;
