import { LocalLimit } from "./local-limit.js";
import { Reservation } from "./reservation.js";
import { type Answer, type Bytes, type Check, CheckError, type CheckOptions, type Cost, type Credentials, type ReserveOptions, type Settled } from "./types.js";
/** The settings of a client. The defaults suit a node on the same host. */
export interface ClientOptions extends Credentials {
    /**
     * The node's address, or up to 16 in order of preference. The default is `RLNODE_ADDR`, or else
     * `127.0.0.1:7400`.
     */
    address?: string | readonly string[] | undefined;
    /**
     * How long to wait for the answer to a frame: 1 to 60,000. A shorter time-out leaves more answers
     * to the policy. A longer one delays callers while the node is silent.
     *
     * The default is 20, which grows while a node is alive or waits for its peers. A given time-out is
     * fixed, so a flood that delays this process can reach the policy.
     * A call may first wait up to a second for a TCP connection.
     */
    timeoutMs?: number | undefined;
    /**
     * The policy that answers when no node does. The default allows, but lets middleware with
     * `outcome` count failures locally. `"allow"` allows every request.
     */
    onSilence?: "allow" | "deny" | LocalLimit | undefined;
}
/**
 * Sends checks to a node. One client serves any number of concurrent calls. It connects at its
 * first call, and does not keep the process alive while it is idle.
 *
 * A single call rejects only with a {@link CheckError}.
 */
export declare class Client {
    #private;
    /** @throws {TypeError | RangeError} if an option is invalid, or a file is unusable. */
    constructor(options?: ClientOptions);
    /** Spends the cost if every limit admits it. Otherwise changes nothing. */
    check(key: Bytes, options?: CheckOptions): Promise<Answer>;
    /** Answers like {@link check}, but changes nothing. */
    peek(key: Bytes, options?: CheckOptions): Promise<Answer>;
    /** Always spends, going into bounded debt. Use it for a cost that is known only afterwards. */
    debit(key: Bytes, options?: CheckOptions): Promise<Answer>;
    /** Returns units that a check or debit spent. */
    refund(key: Bytes, options?: CheckOptions): Promise<Answer>;
    /** Decides any number of checks in order. An error takes the place of its check's answer. */
    batch(checks: readonly Check[]): Promise<(Answer | CheckError)[]>;
    /** Decides like {@link check}, and holds the cost and any slots until they are settled. */
    reserve(key: Bytes, options?: ReserveOptions): Promise<Reservation>;
    /**
     * Charges the real cost and frees the slots. An omitted unit costs what was granted.
     *
     * Like {@link release} and {@link renew}, it makes up to three attempts while no node answers or
     * too many settlements are in flight.
     */
    commit(id: string, cost?: Cost): Promise<Settled>;
    /** Returns all units of a reservation and frees its slots. */
    release(id: string): Promise<Settled>;
    /** Keeps a reservation open for `ttlMs` from now, or else for its last time to live. */
    renew(id: string, ttlMs?: number): Promise<Settled>;
    /** Closes the sockets. The policy answers the calls in flight, and a later call reconnects. */
    close(): void;
    /**
     * Answers by the policy, as if the node were unreachable. Use it after the error `credential`.
     *
     * @throws {CheckError} if the check is invalid.
     */
    fallBack(check: Check): Answer;
}
