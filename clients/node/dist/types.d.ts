/** Opaque bytes. A string stands for its UTF-8 encoding. */
export type Bytes = string | Uint8Array;
/** What a check does to its buckets. */
export type Operation = "check" | "peek" | "debit" | "refund";
/** A number of `requests`, or the amounts of up to 4 units. */
export type Cost = number | Readonly<Record<string, number>>;
/** The optional parts of a check. */
export interface CheckOptions {
    /** What the caller calls, such as `POST /search`. The node does not normalise it. */
    endpoint?: Bytes | undefined;
    /** Up to 16 named values, such as `{ plan: "pro" }`. A name has 1 to 64 bytes. */
    attributes?: Readonly<Record<string, Bytes>> | undefined;
    /**
     * The cost in `requests`, or in up to 4 units, such as `{ bytes: 512 }`. Amounts are whole and
     * not negative. Unless given, `requests` costs 1 and any other unit 0.
     */
    cost?: Cost | undefined;
    /** Whether to fill {@link Answer.details}. */
    details?: boolean | undefined;
    /** Whether to fill {@link Answer.headers}. */
    headers?: boolean | undefined;
}
/** One element of a batch. */
export interface Check extends CheckOptions {
    /** The identity of the caller. It must not be empty. */
    key: Bytes;
    /** The default is `"check"`. */
    op?: Operation | undefined;
}
/** The optional parts of a reserve. Its `cost` is the estimate. */
export interface ReserveOptions extends CheckOptions {
    /** The least that is of use, for any units of the cost. The node then grants what is left. */
    minCost?: Cost | undefined;
    /** How long it stays open. The default, or 0, selects the lease of its slots, or a minute. */
    ttlMs?: number | undefined;
}
/** Why a limit allows or denies. */
export type Reason = "ok" | "limit" | "share" | "isolated" | "deny" | "banned" | "unmatched" | "full";
/** How current the node's view of the cluster is. */
export type Freshness = "synced" | "stale" | "split" | "starting" | "alone";
/** Why no node answered. After `timed_out`, `lost` and `garbled`, it may have spent the cost. */
export type Silence = "unreachable" | "starting" | "overloaded" | "not_asked" | "timed_out" | "lost" | "garbled";
/** One limit's view of a check. Times are rounded up, and `null` as a time means never. */
export interface Verdict {
    /** Whether the request may proceed. */
    allowed: boolean;
    /** `name` or `name/override`. Empty if no limit matched or none was consulted. */
    limitName: string;
    /** `null` if no limit was consulted, or if the reason is newer than this client. */
    reason: Reason | null;
    /** The capacity in units. `null` if the limit is unlimited or no limit decided. */
    limit: number | null;
    /** The whole units left after this call. `null` as for `limit`. */
    remaining: number | null;
    /** The time until the bucket is idle. */
    resetAfterMs: number | null;
    /** The shortest wait after which the same call passes. 0 if allowed. */
    retryAfterMs: number | null;
    /** How long an allowed caller must wait for its turn in a queue. */
    delayMs: number | null;
}
/** The verdict of one of the limits that applied. */
export interface Detail extends Verdict {
    /** Whether the limit only counts, without deciding. */
    shadow: boolean;
}
/** The answer to a check. The values belong to the deciding limit. */
export interface Answer extends Verdict {
    /** `null` if the node answered. Otherwise the client's policy did, for this cause. */
    silence: Silence | null;
    /** When the bucket becomes idle, in Unix time. `null` if never, or if no limit was consulted. */
    resetAtMs: number | null;
    /** `null` if no node answered, or if the value is newer than this client. */
    freshness: Freshness | null;
    /** The longest time since the node heard from a reachable peer. 0 unless stale or split. */
    staleMs: number;
    /** Every limit that applied, in configuration order. Empty unless requested. */
    details: Detail[];
    /** Whether the node omitted details to make its reply fit. */
    detailsCut: boolean;
    /** The values of `RateLimit` and `RateLimit-Policy`, if requested and sent. They may be empty. */
    headers: {
        rateLimit: string;
        rateLimitPolicy: string;
    } | null;
    /** With `headers`: the node's file turns them off here, so send no `X-RateLimit-*` either. */
    hidesQuota?: true;
}
/** What became of a commit, release or renewal. */
export type SettleOutcome = "ok" | "pending" | "late" | "repeated" | "expired" | "unknown";
/** The answer to a commit, release or renewal. */
export interface Settled {
    /** Whether it has taken effect or will. */
    accepted: boolean;
    /** `null` if no node answered, or if the value is newer than this client. */
    outcome: SettleOutcome | null;
    /** The new time to live after a renewal, if the node knows it. */
    ttlMs: number | null;
    /** Why no node answered. `null` means that one did. */
    silence: Silence | null;
    /** The units of a commit that no limit counts, if there are any. They are probably misspelt. */
    unknownUnits?: string[];
}
/**
 * How a client identifies itself at `tls://` and `tcp://` addresses, and which nodes it trusts.
 *
 * The client reads the files for each new connection, so they can rotate. While a file is unusable,
 * its last usable content serves.
 */
export interface Credentials {
    /**
     * Up to 256 bytes of printable ASCII without spaces. A `tcp://` address gets it unencrypted. The
     * default is `RLNODE_TOKEN`.
     */
    token?: string | undefined;
    /**
     * A file with the token in its first line, after any `#` comments. The default is `RLNODE_TOKEN_FILE`.
     * Give at most one of `token` and `tokenFile`. Either overrides both variables.
     */
    tokenFile?: string | undefined;
    /** The authorities to trust, as PEM. The default is `RLNODE_CA_FILE`, or else those of Node.js. */
    caFile?: string | undefined;
    /** The client's certificate, as PEM. The default is `RLNODE_CERT_FILE`. */
    certFile?: string | undefined;
    /** The key of that certificate, as PEM. The default is `RLNODE_KEY_FILE`. */
    keyFile?: string | undefined;
    /** The name in a node's certificate. The default is `RLNODE_SERVER_NAME`, or else the host. */
    serverName?: string | undefined;
}
/** A check that got no decision and spent nothing. A denial or a silent node is not an error. */
export declare class CheckError extends Error {
    /**
     * - `invalid`: the check breaks a bound of the protocol, so the client did not send it.
     * - `busy`: the client has too many calls in progress.
     * - `rejected`: the node refused the check or its frame.
     * - `credential`: no node answered, and one refused the {@link Credentials} or is not trusted.
     */
    readonly code: "invalid" | "busy" | "rejected" | "credential";
    readonly name = "CheckError";
    constructor(
    /**
     * - `invalid`: the check breaks a bound of the protocol, so the client did not send it.
     * - `busy`: the client has too many calls in progress.
     * - `rejected`: the node refused the check or its frame.
     * - `credential`: no node answered, and one refused the {@link Credentials} or is not trusted.
     */
    code: "invalid" | "busy" | "rejected" | "credential", message: string);
}
/** A check that is too long. A caller's HTTP request can cause that without any fault of the application. */
export declare class UnfitRequestError extends CheckError {
    constructor(message: string);
}
/** A check that the node has answered with a status other than 0. */
export declare class StatusError extends CheckError {
    readonly status: number;
    constructor(status: number, message: string);
}
