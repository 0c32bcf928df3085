"use strict";
// Sends frames so that no flood leaves them to the policy
// (docs/connect/clients.md#overload-and-outages).
Object.defineProperty(exports, "__esModule", { value: true });
exports.CALLS_MAX = exports.Sender = exports.Overload = void 0;
const promises_1 = require("node:timers/promises");
const failover_js_1 = require("./failover.js");
const liveness_js_1 = require("./liveness.js");
const request_js_1 = require("./request.js");
const types_js_1 = require("./types.js");
/** A frame whose answer a flood may have cost. It is denied under every policy. */
class Overload {
    silence;
    constructor(silence) {
        this.silence = silence;
    }
}
exports.Overload = Overload;
class Sender {
    #failover;
    #timeoutMs;
    #isTimeoutFixed;
    #nowMs;
    #liveness = new liveness_js_1.Liveness();
    /** The frames that wait for places, oldest first. `shift` would copy a long array. */
    #waiting;
    #calls = 0;
    #freePlaces;
    #settlements = 0;
    #isFirstCall = true;
    #closes = 0;
    constructor(failover, timeoutMs, isFixed, nowMs) {
        this.#failover = failover;
        this.#timeoutMs = timeoutMs;
        this.#isTimeoutFixed = isFixed;
        this.#freePlaces = isFixed ? CALLS_IN_FLIGHT_MAX : PLACES;
        this.#nowMs = nowMs;
    }
    /** The calls in progress. */
    get calls() {
        return this.#calls;
    }
    /** Waits for a place for each of the `calls` that share a frame, and sends that frame. */
    async send(checks, manner, calls = 1) {
        if (this.#calls + calls > exports.CALLS_MAX) {
            return new types_js_1.CheckError("busy", `\`${exports.CALLS_MAX}\` calls are in progress; await some first`);
        }
        const isGuarded = manner === "strict" || !(this.#isTimeoutFixed || this.#isFirstCall);
        this.#isFirstCall = false;
        this.#calls += calls;
        const mustWait = this.#waiting !== undefined || calls > this.#freePlaces;
        let isLoaded = manner === "strict" || this.#calls >= LOADED_CALLS_MIN;
        try {
            if (mustWait)
                await this.#awaitTurn(calls);
            else
                this.#freePlaces -= calls;
            // In a list, the usual time-out is what causes fail-over.
            const outcome = mustWait && this.#liveness.isSilent
                ? "not_asked"
                : await this.#attempt(checks, manner, isGuarded && !this.#failover.isList, calls);
            if (typeof outcome !== "string")
                return outcome;
            isLoaded ||= this.#calls >= LOADED_CALLS_MIN;
            const delivery = isGuarded ? await this.#recover(checks, outcome, manner, isLoaded) : outcome;
            if (typeof delivery === "string")
                this.#liveness.isSilent = true;
            return delivery;
        }
        finally {
            this.#calls -= calls;
            this.#freePlaces += calls;
            this.#passTurns();
        }
    }
    /** Settlements have places of their own, which a flood of checks cannot take. */
    async settle(settlement) {
        if (this.#settlements === CALLS_IN_FLIGHT_MAX)
            return "overloaded";
        this.#settlements++;
        try {
            return await this.#attempt([settlement], "plain", false);
        }
        finally {
            this.#settlements--;
        }
    }
    /** Ends the running probes, which would open the sockets again. */
    close() {
        this.#closes++;
    }
    /** After a `silence`, waits for a sign of life or an outage. */
    async isDown(silence) {
        const liveness = this.#liveness;
        const signs = liveness.signs;
        if (silence === "overloaded")
            liveness.handleSignOfLife(silence);
        while (liveness.signs === signs && !liveness.isOutage) {
            await (liveness.pollProbes(this.#nowMs()) ? this.#probe() : (0, promises_1.setTimeout)(PAUSE_MS));
        }
        return liveness.isOutage;
    }
    /** Asks a living node once more, without spending a cost twice. */
    async #recover(checks, silence, manner, isLoaded) {
        if (await this.isDown(silence))
            return silence;
        // A peek could deny a check for its own spending, which only a flood justifies.
        if ((0, failover_js_1.mayHaveSpent)(silence) && !isLoaded)
            return silence;
        const isRepeatable = !(0, failover_js_1.mayHaveSpent)(silence) || manner === "strict";
        const repeated = isRepeatable ? checks : (0, request_js_1.asPeeks)(checks);
        if (repeated === undefined)
            return new Overload(silence);
        const outcome = await this.#attempt(repeated, manner, true);
        if (typeof outcome !== "string")
            return outcome;
        const cause = (0, failover_js_1.mayHaveSpent)(silence) ? silence : outcome;
        if (await this.isDown(outcome))
            return cause;
        const isShort = outcome === "overloaded" || (!(0, failover_js_1.mayHaveSpent)(outcome) && this.#liveness.isOverloaded);
        return isLoaded || isShort ? new Overload(cause) : cause;
    }
    async #attempt(checks, manner, mayWait, calls = 1) {
        const liveness = this.#liveness;
        const sentAtMs = this.#nowMs();
        const isStrict = manner === "strict";
        const isPatient = mayWait && !this.#isTimeoutFixed && !liveness.isOutage;
        if (liveness.handleFrame(sentAtMs, isPatient, calls) && liveness.pollProbes(sentAtMs))
            void this.#probe();
        const patienceMs = isStrict ? liveness_js_1.STRICT_PATIENCE_MS : liveness_js_1.PATIENCE_MS;
        const outcome = await this.#failover.send(checks, this.#timeoutMs + (isPatient ? patienceMs : 0));
        const isTimely = !isPatient || isStrict || this.#nowMs() - sentAtMs <= liveness_js_1.PROBE_MS;
        if (isTimely && silenceOf(outcome) === undefined)
            liveness.handleSignOfLife();
        return outcome;
    }
    /** Probes until a sign of life or an outage, whether or not a call waits for that. */
    async #probe() {
        const liveness = this.#liveness;
        const signs = liveness.signs;
        const closes = this.#closes;
        while (this.#closes === closes) {
            const sentAtMs = this.#nowMs();
            this.#failover.endBackoffs();
            const outcome = await this.#failover.send([...failover_js_1.TEST], liveness_js_1.PROBE_MS);
            liveness.handleProbe(sentAtMs, this.#nowMs(), silenceOf(outcome));
            if (liveness.signs !== signs || liveness.isOutage)
                break;
            await (0, promises_1.setTimeout)(Math.max(sentAtMs + liveness_js_1.PROBE_MS - this.#nowMs(), 0));
        }
        liveness.endProbes();
    }
    #awaitTurn(calls) {
        return new Promise((begin) => {
            const turn = { calls, begin };
            if (this.#waiting)
                this.#waiting.last.next = turn;
            this.#waiting = { first: this.#waiting?.first ?? turn, last: turn };
        });
    }
    #passTurns() {
        while (this.#waiting && this.#waiting.first.calls <= this.#freePlaces) {
            const { first, last } = this.#waiting;
            this.#waiting = first.next && { first: first.next, last };
            this.#freePlaces -= first.calls;
            first.begin();
        }
    }
}
exports.Sender = Sender;
function silenceOf(outcome) {
    if (outcome instanceof types_js_1.CheckError)
        return "unreachable";
    return typeof outcome === "string" ? outcome : undefined;
}
/** A UDP socket of Linux holds this many usual frames, even with the default `rmem_max`. */
const PLACES = 256;
/** The places under a fixed time-out, and those of settlements. */
const CALLS_IN_FLIGHT_MAX = 1024;
/** It bounds the memory of waiting calls. Few servers hold more connections. */
exports.CALLS_MAX = 65_536;
/** With fewer calls in progress, no flood can be the reason for a missing answer. */
const LOADED_CALLS_MIN = 16;
/** How often a call looks at the result of another call's probes. */
const PAUSE_MS = 10;
