import { type Failover, type Outcome } from "./failover.js";
import { type EncodedCheck } from "./request.js";
import { CheckError, type Silence } from "./types.js";
/** A frame whose answer a flood may have cost. It is denied under every policy. */
export declare class Overload {
    readonly silence: Silence;
    constructor(silence: Silence);
}
export type Delivery = Outcome | Overload | CheckError;
/**
 * Neither a fixed time-out nor a slow node leaves a `strict` reserve to the policy, and it may be
 * repeated.
 */
export type Manner = "plain" | "strict";
export declare class Sender {
    #private;
    constructor(failover: Failover, timeoutMs: number, isFixed: boolean, nowMs: () => number);
    /** The calls in progress. */
    get calls(): number;
    /** Waits for a place for each of the `calls` that share a frame, and sends that frame. */
    send(checks: readonly EncodedCheck[], manner: Manner, calls?: number): Promise<Delivery>;
    /** Settlements have places of their own, which a flood of checks cannot take. */
    settle(settlement: EncodedCheck): Promise<Outcome | CheckError>;
    /** Ends the running probes, which would open the sockets again. */
    close(): void;
    /** After a `silence`, waits for a sign of life or an outage. */
    isDown(silence: Silence): Promise<boolean>;
}
/** It bounds the memory of waiting calls. Few servers hold more connections. */
export declare const CALLS_MAX = 65536;
