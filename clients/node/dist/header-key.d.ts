import type { IncomingHttpHeaders } from "node:http";
import { type Bytes } from "./types.js";
/** The headers of a request, joined and as they were sent. */
export interface HeaderLines {
    headers: IncomingHttpHeaders;
    /** Names and values in turn. fastify has them in `raw`. */
    rawHeaders?: string[];
    raw?: {
        rawHeaders?: string[];
    };
}
/**
 * The key in the header `name`, which is in lower case. It is empty if the request has none.
 *
 * @throws {CheckError} if the header has two keys. The application might serve another one than
 * the one that is counted.
 */
export declare function headerKey(request: HeaderLines, name: string): Bytes;
