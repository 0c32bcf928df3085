import { type Peer } from "./caller.js";
import { type Forward, type HeaderLines } from "./forward.js";
import type { Bytes, CheckOptions } from "./types.js";
export type From<Request, Value> = (request: Request) => Value | Promise<Value>;
/** The options of middleware that shape its check. */
export interface CheckSources<Request> {
    /**
     * The header that has the key, or a function. The default is the key that `[request]` in the node's
     * file names, or else the caller's address. A request with a missing or empty key has the key `-`,
     * which counts under its address.
     */
    key?: {
        header: string;
    } | From<Request, Bytes | null | undefined> | undefined;
    /** Replaces the default: the method and the path, as in `GET /users/7`. */
    endpoint?: From<Request, Bytes> | undefined;
    /** Attributes in addition to those that the node reads from the request. */
    attributes?: From<Request, CheckOptions["attributes"]> | undefined;
    /** The default is one request. */
    cost?: From<Request, CheckOptions["cost"]> | undefined;
}
export interface HttpRequest extends HeaderLines, Peer {
    method: string;
}
/** The target of a request, as its router sees it. */
export interface Route extends Pick<Forward, "path" | "query"> {
    /** Further escaped paths by which the application may route. */
    otherPaths: string[];
}
export declare class CheckReader<Request extends HttpRequest> {
    #private;
    constructor(sources: CheckSources<Request>);
    /**
     * Only the application's functions make the result a promise, because each `await` shows in the
     * profile of a request.
     */
    read(request: Request, route: Route, isPreflight: boolean): Forward | Promise<Forward>;
}
/** Whether two middlewares describe the same check of a request, apart from its path. */
export declare function isSameCheck(outer: Forward, inner: Forward): boolean;
/** Each spelling of one credential would otherwise have a bucket in a local limit. */
export declare function localKeyOf(name: string, value: string): string;
/** A value of another type is not empty, so that the check refuses it. */
export declare function isEmpty(value: Bytes | null | undefined): value is "" | null | undefined;
