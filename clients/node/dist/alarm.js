"use strict";
// One timer for many deadlines. In a profile, a timer for each frame took a quarter of the time that
// a single call spends in JavaScript.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Alarm = void 0;
class Alarm {
    #nowMs;
    #ring;
    #timer;
    #atMs = Infinity;
    /** `ring` may come before any deadline, and must set the alarm again for those that remain. */
    constructor(nowMs, ring) {
        this.#nowMs = nowMs;
        this.#ring = ring;
    }
    /** Rings at `deadlineMs` or earlier, and keeps the process alive until then. */
    set(deadlineMs) {
        if (deadlineMs >= this.#atMs) {
            this.#timer?.ref();
            return;
        }
        clearTimeout(this.#timer);
        this.#atMs = deadlineMs;
        const waitMs = Math.max(Math.ceil(deadlineMs - this.#nowMs()), 1);
        this.#timer = setTimeout(() => {
            this.#atMs = Infinity;
            this.#ring();
        }, waitMs);
    }
    /** Lets the process end, because no deadline remains. The timer stays for the next one. */
    release() {
        this.#timer?.unref();
    }
}
exports.Alarm = Alarm;
