"use strict";
// Tells an outage from an overloaded client (docs/connect/clients.md#overload-and-outages). This
// module owns no socket or clock.
Object.defineProperty(exports, "__esModule", { value: true });
exports.STRICT_PATIENCE_MS = exports.PATIENCE_MS = exports.PROBE_MS = exports.Liveness = void 0;
/** It counts unanswered probes instead of time, so that a stalled process does not blame the node. */
class Liveness {
    /** It grows with each sign of life. */
    signs = 0;
    /** Whether the policy has answered since the last sign of life. */
    isSilent = false;
    /** Whether the last sign of life was the silence `overloaded`. */
    isOverloaded = false;
    #failedProbes = 0;
    #isProbing = false;
    #probeAtMs = -Infinity;
    #callsSinceProbe = 0;
    /** When the first patient frame since the last sign of life was sent. */
    #askedAtMs = Infinity;
    get isOutage() {
        return this.#failedProbes >= PROBES_MAX;
    }
    handleSignOfLife(silence) {
        this.isOverloaded = silence !== undefined;
        this.signs++;
        this.isSilent = false;
        this.#failedProbes = 0;
        this.#askedAtMs = Infinity;
    }
    /**
     * Returns whether a frame calls for probes. They find out if the node is slow or this process, or
     * if a distant node is back.
     */
    handleFrame(nowMs, isPatient, calls) {
        if (this.isOutage)
            return (this.#callsSinceProbe += calls) >= OUTAGE_CALLS_PER_PROBE;
        if (isPatient)
            this.#askedAtMs = Math.min(this.#askedAtMs, nowMs);
        return isPatient && nowMs - this.#askedAtMs > exports.PROBE_MS;
    }
    /** Whether the caller must run a series of probes, and then call {@link endProbes}. */
    pollProbes(nowMs) {
        const gapMs = this.isOutage ? OUTAGE_PROBE_GAP_MS : 0;
        if (this.#isProbing || nowMs < this.#probeAtMs + gapMs)
            return false;
        this.#isProbing = true;
        this.#callsSinceProbe = 0;
        return true;
    }
    endProbes() {
        this.#isProbing = false;
    }
    /** `silence` is absent if a node has answered. */
    handleProbe(sentAtMs, nowMs, silence) {
        this.#probeAtMs = sentAtMs + exports.PROBE_MS;
        const isLate = silence === "unreachable" && nowMs - sentAtMs > REFUSAL_MS_MAX;
        if (silence === undefined || silence === "overloaded")
            this.handleSignOfLife(silence);
        else if (silence === "timed_out" || isLate)
            this.#failedProbes++;
        else
            this.#failedProbes = PROBES_MAX;
    }
}
exports.Liveness = Liveness;
/** The time-out of a probe, and the least time between two. A slower answer is no sign of life. */
exports.PROBE_MS = 50;
/** What a frame adds to the default time-out. With the probes, a frozen node costs about a second. */
exports.PATIENCE_MS = 400;
exports.STRICT_PATIENCE_MS = 1000;
const PROBES_MAX = 16;
/**
 * In an outage, a probe needs this many calls and this long since the last one, so that a dead node
 * gets few connections.
 */
const OUTAGE_CALLS_PER_PROBE = 16;
const OUTAGE_PROBE_GAP_MS = 500;
/** A probe that took longer to find no node has waited for a connection or for a test. */
const REFUSAL_MS_MAX = exports.PROBE_MS / 4;
