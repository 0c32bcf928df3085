"use strict";
// Puts the checks of one turn of the event loop into one frame. A datagram for each would cost the
// application more CPU time than all the rest of its middleware.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Pooler = void 0;
const types_js_1 = require("./types.js");
class Pooler {
    #failover;
    #pool;
    constructor(failover) {
        this.#failover = failover;
    }
    /** Like {@link Failover.send}. The time-out starts with the end of the turn. */
    send(checks, timeoutMs) {
        const [check] = checks;
        if (check === undefined || checks.length > 1 || check.record.length > RECORD_BYTES_MAX)
            return this.#failover.send(checks, timeoutMs);
        if (this.#pool?.timeoutMs !== timeoutMs || this.#pool.checks.length === CHECKS_MAX) {
            const pool = (this.#pool = { checks: [], callers: [], timeoutMs });
            setImmediate(() => void this.#flush(pool));
        }
        const pool = this.#pool;
        pool.checks.push(check);
        return new Promise((resolve) => pool.callers.push(resolve));
    }
    async #flush(pool) {
        if (this.#pool === pool)
            this.#pool = undefined;
        const outcome = await this.#failover.send(pool.checks, pool.timeoutMs);
        const isShared = typeof outcome === "string" || outcome instanceof types_js_1.CheckError || outcome.kind === "error";
        for (const [at, resolve] of pool.callers.entries())
            resolve(isShared ? outcome : { kind: "answers", answers: outcome.answers.slice(at, at + 1) });
    }
}
exports.Pooler = Pooler;
/** The reply then has 4 KiB for the details and headers of each. */
const CHECKS_MAX = 16;
/** A pool of such records fits a frame. */
const RECORD_BYTES_MAX = 2048;
