"use strict";
// Greets the addresses of a round with staggered attempts, like Happy Eyeballs (RFC 8305).
//
// A client cannot tell a frozen node from a busy one. So it soon tries the next address, but keeps
// its place in the queue of the silent one. If it left, a storm of reconnections would never end.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Race = void 0;
const types_js_1 = require("./types.js");
const within_js_1 = require("./within.js");
class Race {
    #settings;
    #attemptMs;
    #waiting;
    #open = new Set();
    /** These get further attempts while others are open, so a frozen node hides none that is back. */
    #failed = [];
    #cutShort = new Set();
    #failure = "failed";
    #wake;
    constructor(ips, settings) {
        this.#settings = settings;
        this.#attemptMs = settings.followsFailure ? PATIENT_ATTEMPT_MS : ATTEMPT_MS;
        this.#waiting = ips;
    }
    /** Waits for a welcome, or until no attempt is open. A refusal outranks other failures. */
    async run() {
        const { signal, nowMs, adopt } = this.#settings;
        const retriesEndMs = nowMs() + this.#attemptMs;
        signal.addEventListener("abort", () => this.#close());
        this.#beginNext();
        while (this.#open.size > 0) {
            const ended = [...this.#open].find((it) => it.greeting);
            if (ended?.greeting) {
                this.#open.delete(ended);
                if (ended.greeting === "welcomed") {
                    adopt(ended.ip, ended.link);
                    this.#close();
                    return "welcomed";
                }
                this.#handleFailure(ended, ended.greeting);
                this.#beginNext();
            }
            else if (!(await (0, within_js_1.within)(STAGGER_MS, this.#nextEvent()))) {
                if (nowMs() < retriesEndMs)
                    this.#waiting.push(...this.#failed.splice(0));
                this.#beginNext();
            }
        }
        return this.#failure;
    }
    #nextEvent() {
        return new Promise((resolve) => (this.#wake = () => resolve(true)));
    }
    #beginNext() {
        const ip = this.#waiting.shift();
        if (ip === undefined || this.#settings.signal.aborted)
            return;
        let handleGreeting;
        const greeted = new Promise((resolve) => (handleGreeting = resolve));
        const link = this.#settings.open(ip, { handleGreeting, handleProgress: () => this.#wake?.() });
        const attempt = { ip, link };
        this.#open.add(attempt);
        void (0, within_js_1.within)(this.#attemptMs, greeted).then((greeting) => {
            attempt.greeting = greeting ?? "failed";
            this.#wake?.();
        });
    }
    #handleFailure({ ip, link }, failure) {
        link.close();
        // A restart ends the handshakes of the old process, and a second attempt reaches the new one.
        if (failure === "cut_short" && !this.#cutShort.has(ip)) {
            this.#cutShort.add(ip);
            this.#waiting.unshift(ip);
        }
        else if (!(failure instanceof types_js_1.CheckError)) {
            this.#failed.push(ip);
        }
        if (!(this.#failure instanceof types_js_1.CheckError))
            this.#failure = failure;
    }
    #close() {
        for (const { link } of this.#open)
            link.close();
        this.#open.clear();
    }
}
exports.Race = Race;
/** The next attempt begins after this long without progress. Two frozen hosts fit in the grace. */
const STAGGER_MS = 400;
/** It covers a lost SYN. With the stagger, it bounds the open attempts. */
const ATTEMPT_MS = 3000;
/** After a failed round, the client waits longer than a node does for a handshake. */
const PATIENT_ATTEMPT_MS = 6000;
