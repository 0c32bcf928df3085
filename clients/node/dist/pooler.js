"use strict";
// Puts the calls of one turn of the event loop into one frame. A frame for each would cost the
// application more CPU time than all the rest of a call.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Pooler = void 0;
const sender_js_1 = require("./sender.js");
const types_js_1 = require("./types.js");
class Pooler {
    #sender;
    #resultOf;
    #nowMs;
    #checks = [];
    #callers = [];
    #bytes = 0;
    #isFlushDue = false;
    #pausedUntilMs;
    constructor(sender, resultOf, nowMs) {
        this.#sender = sender;
        this.#resultOf = resultOf;
        this.#nowMs = nowMs;
    }
    /**
     * Sends a call. If it `mayShare` a frame and others are in progress, it waits for the end of the
     * turn, where its time-out starts. A single caller never waits.
     */
    send(check, caller, mayShare) {
        const calls = this.#sender.calls + this.#checks.length;
        const waits = mayShare && calls > 0 && calls < sender_js_1.CALLS_MAX && !this.#isPaused();
        const bytes = Math.max(check.record.length, check.wantsDetails ? DETAILED_BYTES : PLAIN_BYTES);
        if (!waits || this.#bytes + bytes > POOL_BYTES_MAX)
            this.flush();
        this.#checks.push(check);
        this.#callers.push(caller);
        this.#bytes += bytes;
        if (!waits)
            this.flush();
        else if (!this.#isFlushDue)
            this.#flushAfterTurn();
    }
    /** Sends the calls that wait, so that no later frame overtakes them. */
    flush() {
        const checks = this.#checks;
        const callers = this.#callers;
        if (checks.length === 0)
            return;
        this.#checks = [];
        this.#callers = [];
        this.#bytes = 0;
        void this.#sender.send(checks, "plain", checks.length).then((delivery) => {
            checks.forEach((check, at) => {
                const result = this.#resultOf(delivery, at, check);
                if (result instanceof types_js_1.CheckError)
                    callers[at]?.reject(result);
                else
                    callers[at]?.resolve(result);
            });
        });
    }
    /** A deferred check delays its whole frame, so calls go alone while the node defers some. */
    handleNotice(waitMs) {
        this.#pausedUntilMs = Math.max(this.#pausedUntilMs ?? 0, this.#nowMs() + waitMs + PAUSE_MS);
    }
    #isPaused() {
        if (this.#pausedUntilMs !== undefined && this.#nowMs() >= this.#pausedUntilMs)
            this.#pausedUntilMs = undefined;
        return this.#pausedUntilMs !== undefined;
    }
    #flushAfterTurn() {
        this.#isFlushDue = true;
        setImmediate(() => {
            this.#isFlushDue = false;
            this.flush();
        });
    }
}
exports.Pooler = Pooler;
/** Each check takes room for its record or its answer, whichever is larger. Both then fit a frame. */
const POOL_BYTES_MAX = 64_000;
/**
 * It covers the details of about 50 limits, and the headers. It also keeps a frame with a forwarded
 * request below the 64 records that such a frame may have.
 */
const DETAILED_BYTES = 4000;
/** It covers the headers. */
const PLAIN_BYTES = 1000;
/** How long calls still go alone after the wait that a node has announced. */
const PAUSE_MS = 100;
