"use strict";
// Chooses the address for each frame, and backs off from silent ones (docs/connect/clients.md).
// This module owns no socket or clock.
Object.defineProperty(exports, "__esModule", { value: true });
exports.TEST = exports.Failover = void 0;
exports.mayHaveSpent = mayHaveSpent;
const request_js_1 = require("./request.js");
class Failover {
    #routes;
    #nowMs;
    #random;
    /** `channels` are in order of preference. `random` returns a number from 0 to 1. */
    constructor(channels, nowMs, random) {
        const down = { isUp: false, testsInFlight: 0, failures: 0, retryAtMs: -Infinity };
        this.#routes = channels.map((channel) => ({ channel, ...down }));
        this.#nowMs = nowMs;
        this.#random = random;
    }
    get isList() {
        return this.#routes.length > 1;
    }
    /** Lets the next frame try every address. */
    endBackoffs() {
        for (const route of this.#routes)
            route.retryAtMs = -Infinity;
    }
    /** Sends a frame to the first address that is up. At most one node can spend its cost. */
    async send(checks, timeoutMs) {
        const budget = { leftMs: timeoutMs, waitedMs: 0 };
        let cause = "unreachable";
        for (const route of this.#routes) {
            if (budget.leftMs <= 0)
                break;
            if (!route.isUp && route.channel.hasRecovered)
                route.retryAtMs = -Infinity;
            if (!route.isUp && this.#nowMs() < route.retryAtMs)
                continue;
            if (!route.isUp && this.isList) {
                if (route.testsInFlight > 0 && this.#hasRouteUpAfter(route))
                    continue;
                route.testsInFlight++;
                const tested = await this.#attempt(route, exports.TEST, budget);
                route.testsInFlight--;
                if (typeof tested === "string") {
                    // The frame itself was not sent, so its cause must not say that it may have been spent.
                    if (!mayHaveSpent(tested))
                        cause = tested;
                    continue;
                }
            }
            const outcome = await this.#attempt(route, checks, budget);
            if (typeof outcome !== "string" || mayHaveSpent(outcome))
                return outcome;
            cause = outcome;
        }
        return this.#routes.find(({ channel }) => channel.refusal)?.channel.refusal ?? cause;
    }
    /** An earlier route cannot take the frame, even if a late reply has marked it up. */
    #hasRouteUpAfter(route) {
        return this.#routes.slice(this.#routes.indexOf(route) + 1).some((it) => it.isUp);
    }
    async #attempt(route, checks, budget) {
        const isTest = checks === exports.TEST;
        const wasUp = route.isUp;
        const allottedMs = isTest ? budget.leftMs / 2 : budget.leftMs;
        const startMs = this.#nowMs();
        const grace = isTest && this.#hasRouteUpAfter(route) ? undefined : budget;
        budget.waitedMs = 0;
        const outcome = await route.channel.send(checks, allottedMs, grace);
        // Any time beyond the allotted one went to a blocked event loop, which says nothing of a node.
        budget.leftMs -= Math.min(this.#nowMs() - startMs - budget.waitedMs, allottedMs);
        route.isUp = typeof outcome !== "string";
        const isBroken = outcome === "lost" || outcome === "garbled";
        if (route.isUp) {
            route.failures = 0;
            route.retryAtMs = -Infinity;
        }
        else if (isTest ||
            outcome === "unreachable" ||
            (isBroken && !wasUp && !route.channel.hasRounds)) {
            this.#backOff(route);
        }
        return outcome;
    }
    #backOff(route) {
        const nowMs = this.#nowMs();
        // Frames that fail together count once.
        if (nowMs < route.retryAtMs)
            return;
        const ceilingMs = Math.min(BACKOFF_MS_MIN * 2 ** ++route.failures, BACKOFF_MS_MAX);
        route.retryAtMs = nowMs + BACKOFF_MS_MIN + this.#random() * (ceilingMs - BACKOFF_MS_MIN);
    }
}
exports.Failover = Failover;
function mayHaveSpent(silence) {
    return silence === "timed_out" || silence === "lost" || silence === "garbled";
}
/** The frame that tests an address. It spends nothing, and the node may not defer it. */
exports.TEST = [(0, request_js_1.encodeCheck)({ op: "peek", key: "-" }, 0)];
const BACKOFF_MS_MIN = 10;
const BACKOFF_MS_MAX = 1000;
