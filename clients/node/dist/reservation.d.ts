/// <reference lib="esnext.disposable" preserve="true" />
import type { Answer, Cost, Settled } from "./types.js";
/**
 * The result of a reserve, whether allowed or denied.
 *
 * `await using` releases it at the end of the block, unless {@link commit} or {@link release} was
 * called. After a commit whose cost was invalid, a release charges what was granted. Without an
 * {@link id}, its calls send nothing and have the outcome `unknown`.
 */
export declare class Reservation implements AsyncDisposable {
    #private;
    /** The decision, as for a check. */
    readonly answer: Answer;
    /** 32 hexadecimal digits that settle it on any node. `null` unless a node allowed it. */
    readonly id: string | null;
    /** The amount for each unit of the cost. It is empty if denied. A policy grants the estimate. */
    readonly granted: Readonly<Record<string, number>>;
    /** Whether the request may proceed. */
    get allowed(): boolean;
    /** The time to live, from the reserve or the latest renewal. `null` as for {@link id}. */
    get ttlMs(): number | null;
    /** Charges the real cost and frees the slots. An omitted unit costs what was granted. */
    commit(cost?: Cost): Promise<Settled>;
    /** Returns all units and frees the slots. */
    release(): Promise<Settled>;
    /** Keeps it open for `ttlMs` from now, or else for its last time to live. */
    renew(ttlMs?: number): Promise<Settled>;
    /** Releases it, unless {@link commit} or {@link release} was called. Needs Node.js 20.5. */
    [Symbol.asyncDispose](): Promise<void>;
}
