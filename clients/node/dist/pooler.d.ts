import type { Forwarded } from "./reply.js";
import type { EncodedCheck } from "./request.js";
import { type Delivery, type Sender } from "./sender.js";
import { type Answer, CheckError } from "./types.js";
/** Waits for the answer to one check. Only a forwarded request can get a `Forwarded`. */
export interface Caller {
    resolve: (answer: Answer | Forwarded) => void;
    reject: (error: CheckError) => void;
}
type ResultOf = (delivery: Delivery, index: number, check: EncodedCheck) => Answer | Forwarded | CheckError;
export declare class Pooler {
    #private;
    constructor(sender: Sender, resultOf: ResultOf, nowMs: () => number);
    /**
     * Sends a call. If it `mayShare` a frame and others are in progress, it waits for the end of the
     * turn, where its time-out starts. A single caller never waits.
     */
    send(check: EncodedCheck, caller: Caller, mayShare: boolean): void;
    /** Sends the calls that wait, so that no later frame overtakes them. */
    flush(): void;
    /** A deferred check delays its whole frame, so calls go alone while the node defers some. */
    handleNotice(waitMs: number): void;
}
export {};
