"use strict";
// A time limit for work that needs several turns of the event loop, such as a handshake.
Object.defineProperty(exports, "__esModule", { value: true });
exports.within = within;
/**
 * Waits for `work`, which must not reject, or returns `undefined` after `ms`. It does not keep the
 * process alive.
 *
 * It counts the time in steps. A blocked event loop says nothing of a node, and costs only one.
 */
function within(ms, work) {
    return new Promise((resolve) => {
        let steps = Math.max(Math.ceil(ms / STEP_MS_MAX), 1);
        const end = (result) => {
            clearInterval(timer);
            resolve(result);
        };
        const timer = setInterval(() => {
            if (--steps === 0)
                end();
        }, Math.max(ms / steps, 1)).unref();
        void work.then(end);
    });
}
const STEP_MS_MAX = 100;
