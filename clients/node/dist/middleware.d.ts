import type { Socket } from "node:net";
import { type Client } from "./client.js";
import { type OwnHeaders } from "./cors.js";
import { type HeaderLines } from "./header-key.js";
import { type OutcomeOptions, type Reply } from "./outcome.js";
import { type Headers, type OwnRefusal, type Refusal } from "./responses.js";
import { type Answer, type Bytes, type Check, CheckError, type CheckOptions } from "./types.js";
type From<Request, Value> = (request: Request) => Value | Promise<Value>;
/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> {
    /** The default is a `new Client()`. */
    client?: Client | undefined;
    /**
     * The header that has the key, or a function. The default is the caller's address, with IPv6 cut
     * to its /64 network. A request with a missing or empty key has the key `-`, which counts under
     * its address.
     */
    key?: {
        header: string;
    } | From<Request, Bytes | null | undefined> | undefined;
    /** Replaces the default: the method and the normalised path, as in `GET /users/7`. */
    endpoint?: From<Request, Bytes> | undefined;
    /** Attributes in addition to `ip`, the caller's address. */
    attributes?: From<Request, CheckOptions["attributes"]> | undefined;
    /** The default is one request. */
    cost?: From<Request, CheckOptions["cost"]> | undefined;
    /** Whether the request passes without a check. */
    skip?: From<Request, boolean> | undefined;
    /** Counts failures, and holds slots until the response ends. */
    outcome?: OutcomeOptions | undefined;
    /** Returns the response in place of a 429. If it fails, the standard refusal is sent. */
    onDenied?: ((request: Request, answer: Answer) => OwnRefusal | Promise<OwnRefusal>) | undefined;
    /** `false` leaves out `RateLimit*` and `X-RateLimit-*`. A refusal keeps `Retry-After`. */
    headers?: boolean | undefined;
    /** Receives warnings, such as about a silent node. The default is `console.warn`. */
    warn?: ((message: string) => void) | undefined;
}
/** What to do with a request. */
export interface Ruling {
    /** Absent if the request was skipped or its check is invalid. */
    answer?: Answer;
    headers: Headers;
    /** The response to send instead of running the application. */
    refusal?: Refusal;
    /** Present if the middleware wants to see the application's response. */
    handleResponse?: (status: number, headers: OwnHeaders) => void;
}
interface HttpRequest extends HeaderLines {
    method: string;
    ip: string | undefined;
    socket: Socket;
}
/** Counts `request` as an error of the server, whatever its status will be. */
export declare function handleException(request: object): void;
/** How many requests were decided without a node, for any cause, in all middleware of this thread. */
export declare function fallbacks(): number;
/**
 * How many requests the policy has decided after a refused credential, in all middleware of this
 * thread. Alert when it grows, because no node counts those requests.
 */
export declare function credentialErrors(): number;
/** The state of one middleware. */
export declare class Gate<Request extends HttpRequest> {
    #private;
    /** `ignoresCase` describes the router. Any router may ignore a trailing slash. */
    constructor(client: Client, options: LimitOptions<Request>, ignoresCase: boolean);
    /**
     * Checks a request, and waits for its turn if a limit queues it. `target` is its path as the
     * router compares it, and `others` are further readings. Rejects if the node rejects the check, or
     * if an option's function fails or returns an invalid value.
     */
    rule(request: Request, reply: Reply, target: string, ...others: string[]): Promise<Ruling>;
}
/** Returns the first reading that meets the limits of all, or else all. */
export declare function choose(readings: Check[], peeked: (Answer | CheckError)[]): Check[];
export {};
