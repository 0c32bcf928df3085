import { type CheckSources, type From, type HttpRequest } from "./checks.js";
import { type Client } from "./client.js";
import { type OwnHeaders } from "./cors.js";
import { type OutcomeOptions, type Reply } from "./outcome.js";
import { type Headers, type OwnRefusal, type Refusal } from "./responses.js";
import { type Answer, type Check, CheckError } from "./types.js";
/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> extends CheckSources<Request> {
    /** The default is a `new Client()`. */
    client?: Client | undefined;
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
/** The property for what has admitted a request. A `WeakMap` would burden the garbage collector. */
export declare const PASSED: unique symbol;
/** Counts `request` as an error of the server, whatever its status will be. */
export declare function handleException(request: HttpRequest): void;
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
    /** `ignoresCase` describes the router. */
    constructor(client: Client, options: LimitOptions<Request>, ignoresCase: boolean);
    /**
     * Checks a request, and waits for its turn if a limit queues it. `targets` are its path as the
     * router compares it, and any further readings. Rejects if the node rejects the check, or
     * if an option's function fails or returns an invalid value.
     */
    rule(request: Request, reply: Reply, ...targets: [string, ...string[]]): Promise<Ruling>;
}
/** Returns the first reading that meets the limits of all, or else all. */
export declare function choose(readings: Check[], peeked: (Answer | CheckError)[]): Check[];
