import type { Reply } from "./reply.js";
import { type EncodedCheck } from "./request.js";
import type { CheckError, Silence } from "./types.js";
/** How a frame ended. */
export type Outcome = Reply | Silence;
/** Sends frames to one address. */
export interface Channel {
    /** Never rejects. Only a notice, a blocked event loop or `grace` extends the time-out. */
    send(checks: readonly EncodedCheck[], timeoutMs: number, grace?: Grace): Promise<Outcome>;
    /** Whether it connects in rounds. A broken link then says nothing about the next one. */
    readonly hasRounds?: boolean;
    /** Whether a round has succeeded after its callers gave up. That ends the backoff. */
    readonly hasRecovered?: boolean;
    /** Why the last round failed, if a credential was the cause. */
    readonly refusal?: CheckError | undefined;
}
/** Lets a frame wait for a round before its time-out starts. The channel adds that wait. */
export interface Grace {
    waitedMs: number;
}
export declare class Failover {
    #private;
    /** `channels` are in order of preference. `random` returns a number from 0 to 1. */
    constructor(channels: readonly Channel[], nowMs: () => number, random: () => number);
    get isList(): boolean;
    /** Lets the next frame try every address. */
    endBackoffs(): void;
    /** Sends a frame to the first address that is up. At most one node can spend its cost. */
    send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome | CheckError>;
}
export declare function mayHaveSpent(silence: Silence): boolean;
/** The frame that tests an address. It spends nothing, and the node may not defer it. */
export declare const TEST: EncodedCheck[];
