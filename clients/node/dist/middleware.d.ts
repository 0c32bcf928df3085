import { type CheckSources, type From, type HttpRequest, type Route } from "./checks.js";
import { type Client } from "./client.js";
import { type OutcomeOptions, type Reply } from "./outcome.js";
import { type OwnRefusal, type Refusal } from "./responses.js";
import { type Answer } from "./types.js";
/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> extends CheckSources<Request> {
    /** The default is a `new Client()`. */
    client?: Client | undefined;
    /** Whether the request passes without a check. */
    skip?: From<Request, boolean> | undefined;
    /** Counts failures, and holds slots until the response ends. */
    outcome?: OutcomeOptions | undefined;
    /** Returns the response in place of a denial. If it fails, the standard refusal is sent. */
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
    /** The response to send instead of running the application. */
    refusal?: Refusal;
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
    constructor(client: Client, options: LimitOptions<Request>);
    /**
     * Forwards a request, and waits for its turn if a limit queues it. Rejects if the node rejects the
     * check, or if an option's function fails or returns an invalid value.
     */
    rule(request: Request, reply: Reply, route: Route): Promise<Ruling>;
}
