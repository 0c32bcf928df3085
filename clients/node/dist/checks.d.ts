import type { Socket } from "node:net";
import { type HeaderLines } from "./header-key.js";
import type { Bytes, Check, CheckOptions } from "./types.js";
export type From<Request, Value> = (request: Request) => Value | Promise<Value>;
/** The options of middleware that shape its check. */
export interface CheckSources<Request> {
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
}
export interface HttpRequest extends HeaderLines {
    method: string;
    ip: string | undefined;
    socket: Socket;
}
export declare class CheckReader<Request extends HttpRequest> {
    #private;
    /** `ignoresCase` describes the router. Any router may ignore a trailing slash. */
    constructor(sources: CheckSources<Request>, ignoresCase: boolean);
    /**
     * Returns a check for each reading of the path. Only the application's functions make that a
     * promise, because each `await` shows in the profile of a request.
     */
    read(request: Request, targets: string[], isPreflight: boolean): Check[] | Promise<Check[]>;
}
