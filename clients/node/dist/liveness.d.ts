import type { Silence } from "./types.js";
/** It counts unanswered probes instead of time, so that a stalled process does not blame the node. */
export declare class Liveness {
    #private;
    /** It grows with each sign of life. */
    signs: number;
    /** Whether the policy has answered since the last sign of life. */
    isSilent: boolean;
    /** Whether the last sign of life was the silence `overloaded`. */
    isOverloaded: boolean;
    get isOutage(): boolean;
    handleSignOfLife(silence?: "overloaded"): void;
    /**
     * Returns whether a frame calls for probes. They find out if the node is slow or this process, or
     * if a distant node is back.
     */
    handleFrame(nowMs: number, isPatient: boolean, calls: number): boolean;
    /** Whether the caller must run a series of probes, and then call {@link endProbes}. */
    pollProbes(nowMs: number): boolean;
    endProbes(): void;
    /** `silence` is absent if a node has answered. */
    handleProbe(sentAtMs: number, nowMs: number, silence: Silence | undefined): void;
}
/** The time-out of a probe, and the least time between two. A slower answer is no sign of life. */
export declare const PROBE_MS = 50;
/** What a frame adds to the default time-out. With the probes, a frozen node costs about a second. */
export declare const PATIENCE_MS = 400;
export declare const STRICT_PATIENCE_MS = 1000;
