import { type ServerResponse } from "node:http";
import type { Answer } from "./types.js";
export type Headers = Record<string, string>;
/** A response in place of the application's. */
export interface Refusal {
    status: number;
    headers: Headers;
    body?: Buffer;
}
/** The application's own response to a denial. */
export interface OwnRefusal {
    /** From 200 to 599. The default is that of the standard refusal, which is usually 429. */
    status?: number | undefined;
    /** They replace the middleware's headers of the same names. */
    headers?: Readonly<Headers> | undefined;
    /** Text, bytes, or an object to send as JSON. */
    body?: string | Uint8Array | object | undefined;
}
/** Adds the headers that the application's `own` refusal lacks. Throws if it is invalid. */
export declare function completeRefusal(own: OwnRefusal, standard: Refusal): Refusal;
/** The response to a denial. */
export declare function refuseAnswer(answer: Answer, status: number): Refusal;
/** Whether no limit has decided, not even a local one. */
export declare function isUndecided(answer: Answer): boolean;
/** The response to a request that the node cannot read, or that does not fit in a frame. */
export declare function refuseUnfit(status: 400 | 431, detail: string): Refusal;
/**
 * Adds the node's `lines` when the head is written, unless the application or an inner middleware
 * has set a header of the same family by then. A mix would describe no real quota.
 */
export declare function addLines(response: ServerResponse, lines: string[]): void;
