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
    /** From 200 to 599. The default is 429. */
    status?: number | undefined;
    /** They replace the middleware's headers of the same names. */
    headers?: Readonly<Headers> | undefined;
    /** Text, bytes, or an object to send as JSON. */
    body?: string | Uint8Array | object | undefined;
}
/** Adds the headers that the application's `own` refusal lacks. Throws if it is invalid. */
export declare function completeRefusal(own: OwnRefusal, standard: Refusal): Refusal;
/** The response to a denial, with those rate limit headers. */
export declare function refuseAnswer(answer: Answer, limitHeaders: Headers): Refusal;
/** The response to a request that cannot become a check. */
export declare function refuseUnfit(detail: string): Refusal;
/** The rate limit headers. An answer of the policy has none. */
export declare function rateLimitHeaders(answer: Answer): Headers;
