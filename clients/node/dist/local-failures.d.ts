import type { Bytes, Verdict } from "./types.js";
/** The recent failures of each address at each endpoint. */
export declare class LocalFailures {
    #private;
    /** Counts a failure under a name from {@link entryName}. A full table drops its oldest entry. */
    add(name: string, nowMs: number): void;
    /** Returns a denial if `name` has used up its failures. */
    denial(name: string, nowMs: number): Verdict | undefined;
}
/** Names an entry. Routers may ignore escapes, case and extra slashes, so the name does too. */
export declare function entryName(addressKey: string, endpoint: Bytes): string;
/** With the bound on a name, the table stays within a few megabytes. */
export declare const ENTRIES_MAX = 10000;
