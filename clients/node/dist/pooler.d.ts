import type { Failover, Outcome } from "./failover.js";
import type { EncodedCheck } from "./request.js";
import { CheckError } from "./types.js";
export declare class Pooler {
    #private;
    constructor(failover: Failover);
    /** Like {@link Failover.send}. The time-out starts with the end of the turn. */
    send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome | CheckError>;
}
