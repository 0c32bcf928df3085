import { HeaderList } from "./forward.js";
import { type EncodedCheck } from "./request.js";
import { type Answer, CheckError, type Settled } from "./types.js";
/** An answer or a non-zero status for each check, or the rejection of the whole frame. */
export type Reply = {
    kind: "answers";
    answers: (ReplyRecord | Forwarded | number)[];
} | {
    kind: "error";
    code: number;
    versions: [lowest: number, highest: number];
};
/** An answer, with the part that an allowed reserve or a settlement adds. */
export interface ReplyRecord extends Answer {
    grant?: Grant;
    settled?: Settled;
    /** A bit for each cost of a commit whose unit no limit counts. */
    unknownCosts?: number;
}
/** The answer to a forwarded request. */
export interface Forwarded {
    answer: Answer;
    grant: Grant | undefined;
    /** The HTTP status. 400 means that the node cannot read the request, and `detail` says why. */
    status: number;
    detail: string;
    /** The rate limit headers: names in lower case and values in turn. */
    lines: string[];
    list: HeaderList | undefined;
    reports: WantedReports | undefined;
}
/** What a node wants to know of a response. */
export interface WantedReports {
    token: Buffer;
    /** If it is empty, every status needs a report. */
    statuses: number[];
    needsBytes: boolean;
}
/** What a node has reserved. The amounts are in the order of the request's costs. */
export interface Grant {
    id: string;
    ttlMs: number;
    amounts: number[];
}
export declare const STATUS_UNSUPPORTED = 1;
export declare const STATUS_STARTING = 8;
export declare const STATUS_OTHER_HEADERS = 12;
export declare const ERROR_NEEDS_PADDING = 6;
export declare const ERROR_OVERLOADED = 7;
/** The length that the header at the start of `bytes` states, or `null` if there is no header. */
export declare function frameLength(bytes: Buffer): number | null;
/** The id of a frame, or `null` if it has no header. */
export declare function frameId(frame: Buffer): bigint | null;
/** If `frame` is a notice, returns the milliseconds that it adds to its request's time-out. */
export declare function decodeNotice(frame: Buffer): number | null;
/** Whether a whole frame accepts the hello. */
export declare function isWelcome(frame: Buffer): boolean;
/** Whether a whole frame asks the client to leave its connection. */
export declare function isGoaway(frame: Buffer): boolean;
/** If `frame` refuses the credential of a hello, says what its node does. */
export declare function decodeRefusal(frame: Buffer): string | undefined;
/**
 * Decodes one whole frame. Returns `null` if it is malformed. `checks` tell which records answer a
 * forwarded request. In any other record, the fields for middleware are skipped.
 */
export declare function decodeReply(frame: Buffer, checks?: readonly EncodedCheck[]): Reply | null;
/** The error for a check with a non-zero status. */
export declare function statusError(status: number): CheckError;
/** The error for the checks of a rejected frame. */
export declare function frameError({ code, versions }: Reply & {
    kind: "error";
}): CheckError;
