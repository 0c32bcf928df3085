import type { IncomingHttpHeaders } from "node:http";
import { type EncodedCheck } from "./request.js";
import type { Bytes, CheckOptions } from "./types.js";
/** An HTTP request, with the check that the options of a middleware describe. */
export interface Forward extends CheckOptions {
    /** It is empty if `keyHeader` or the node's file gives the key. */
    key: Bytes;
    /** The name of the header that has the key, in lower case, or empty. */
    keyHeader: string;
    /** The key as far as this process can tell, which is empty without the option `key`. */
    localKey: Bytes;
    method: string;
    /** The escaped path that the router matches. */
    path: string;
    /** Empty, or the query with its `?`. */
    query: string;
    address: string;
    notes: [name: "path" | "paid" | "owed" | "owed-slots", value: string][];
    request: HeaderLines;
    /** The list that has chosen the headers, and their lines. */
    sent?: {
        list: HeaderList | undefined;
        lines: string[];
    } | undefined;
    /** Present if the node must reserve the costs. */
    reserve?: {
        ttlMs?: number | undefined;
    };
}
/** The headers of a request, joined and as they were sent. */
export interface HeaderLines {
    headers: IncomingHttpHeaders;
    /** Names and values in turn. fastify has them in `raw`. */
    rawHeaders?: string[];
    raw?: {
        rawHeaders?: string[];
    };
}
/** The headers that a node reads. */
export declare class HeaderList {
    #private;
    readonly id: number;
    constructor(id: number, names: string[]);
    has(name: string): boolean;
}
/**
 * Encodes a request with the headers in `list`, or with all of them.
 *
 * @throws {CheckError} if its check is invalid, or it does not fit in a frame.
 */
export declare function encodeForward(forward: Forward, list: HeaderList | undefined, maxWaitUs: number | null): EncodedCheck;
/** Encodes the report of a response's head, or with `bodyBytes` above 0 that of its body. */
export declare function encodeReport(token: Buffer, status: number, bodyBytes: number, grpcStatus?: string): EncodedCheck;
/** Returns names and values in turn, without the pseudo-headers of HTTP/2. */
export declare function chooseLines(request: HeaderLines, list: HeaderList | undefined, keyHeader: string): string[];
