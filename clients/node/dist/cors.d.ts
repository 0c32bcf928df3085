import type { IncomingHttpHeaders } from "node:http";
import type { Refusal } from "./responses.js";
/** What a preflight asks about, or what the request after it does. */
export interface CrossOriginCall {
    key: string;
    /** The headers that a preflight asks about. Applications often answer with just these. */
    headers: string;
    isPreflight: boolean;
}
/** The headers of the application's response, with names in lower case. */
export type OwnHeaders = Record<string, number | string | string[] | undefined>;
/** Returns `undefined` for a request without an origin. */
export declare function crossOriginCall(method: string, headers: IncomingHttpHeaders, path: string): CrossOriginCall | undefined;
export declare class PreflightMemory {
    #private;
    /** Notes how the application has answered the preflight `call`. */
    remember(call: CrossOriginCall, status: number, own: OwnHeaders, nowMs: number): void;
    /** If the application has allowed `call`, repeats that answer or lets the page read `refusal`. */
    adapt(call: CrossOriginCall, refusal: Refusal, nowMs: number): Refusal;
}
export declare const ANSWERS_MAX = 1024;
export declare const KEPT_MS = 600000;
