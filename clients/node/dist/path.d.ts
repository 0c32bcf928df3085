/**
 * The endpoints of a request that a router dispatches by `target`: as a file server reads its
 * escapes, and if that differs, as the router does. Routers send `HEAD` to the handler of `GET` and
 * can serve a path with or without a trailing slash, so each pair is one.
 *
 * @throws {CheckError} if the target is not a path, or has a `.` or `..` segment. Routers match
 * such a segment literally and file servers resolve it, so either reading would open a way around
 * some limit.
 */
export declare function routedEndpoints(method: string, target: string): string[];
/** The node's normal form of a path, optionally after a method. Any other endpoint is unchanged. */
export declare function normalEndpoint(endpoint: string): string;
