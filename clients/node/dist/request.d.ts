import type { Forward } from "./forward.js";
import { type Bytes, type Check, type CheckOptions, type Cost, type Operation, type ReserveOptions } from "./types.js";
export declare const MAGIC = 19538;
export declare const VERSION = 1;
export declare const HEADER_BYTES = 20;
export declare const NOTICE_BYTES = 24;
export declare const FRAME_BYTES_MAX = 65507;
/** A valid check in its wire form, with the parts that a local limit needs. */
export interface EncodedCheck {
    record: Buffer;
    /** Where the fields after the costs begin. */
    tailAt: number;
    op: Operation;
    /** The cost in the unit `requests`. */
    requests: number;
    /** The attribute `ip`. */
    ip: Bytes | undefined;
    wantsDetails: boolean;
    /** The space that the answer needs in a reply. */
    answerBytes: number;
    /** The units that a settlement names, in their order. */
    units?: string[];
    /** The request that a middleware forwards. */
    forward?: Forward | undefined;
}
/**
 * How a frame asks for the wait that the cluster needs: up to a number of microseconds, or without
 * a bound but with a notice that extends the time-out.
 */
export type NeededWait = number | "announced";
/** What to do with a reservation. */
export interface Settlement {
    op: "commit" | "release" | "renew";
    cost?: Cost | undefined;
    ttlMs?: number | undefined;
}
/**
 * Encodes a request record. A `maxWaitUs` of `null` selects the node's default.
 *
 * @throws {CheckError} if the check is invalid.
 */
export declare function encodeCheck(check: Check, maxWaitUs: number | null): EncodedCheck;
/** Like {@link encodeCheck}, from the parts of a call. To merge them would cost more than this. */
export declare function encodeCall(op: Operation, key: Bytes, options: CheckOptions, maxWaitUs: number | null): EncodedCheck;
/**
 * Encodes a reserve. A local limit counts it as a check.
 *
 * @throws {CheckError} if it is invalid.
 */
export declare function encodeReserve(key: Bytes, options: ReserveOptions, maxWaitUs: number | null): EncodedCheck;
/**
 * Encodes a settlement, which has the form of a check whose key is the id.
 *
 * @throws {CheckError} if it is invalid.
 */
export declare function encodeSettlement(id: string, { op, cost, ttlMs }: Settlement): EncodedCheck;
/** Whether `check` takes a reservation. */
export declare function isReserve(check: EncodedCheck): boolean;
/** Turns checks into peeks. Returns `undefined` if one of them has another operation. */
export declare function asPeeks(checks: readonly EncodedCheck[]): EncodedCheck[] | undefined;
/**
 * The amounts of a cost in their order, with `requests` under that name.
 *
 * @throws {CheckError} if the cost is invalid.
 */
export declare function byUnit(cost: Cost | undefined): Map<string, number>;
/** The field for a time to live. */
export declare function ttlOf(ttlMs?: number): number;
/** `tail` follows the costs. A number leaves that many bytes for the caller to fill. */
export declare function encodeRecord(operation: number, key: Bytes, check: CheckOptions, tail: Bytes | number, maxWaitUs: number | null): EncodedCheck;
/** The bytes of the key, as a view of the record. */
export declare function keyOf({ record }: EncodedCheck): Buffer;
/** Splits `checks` into the groups that fit a frame, in order. */
export declare function pack(checks: readonly EncodedCheck[]): Generator<EncodedCheck[]>;
/**
 * Encodes the frame for one group of {@link pack}. A padded frame is as long as its reply and its
 * notice. A frame that has no room to ask for `wait` goes without it.
 */
export declare function encodeFrame(id: bigint, checks: readonly EncodedCheck[], isPadded: boolean, wait?: NeededWait): Buffer;
/** Encodes the first frame of a TCP connection. The token may be empty. */
export declare function encodeHello(token: string): Buffer;
/** Callers without a type checker can pass anything, and the record must be written in full. */
export declare function sizeOf(value: unknown, what: string, name?: string): number;
/** Returns the offset after the bytes, like the numeric methods of `Buffer`. */
export declare function writeBytes(target: Buffer, value: Bytes, at: number): number;
/** The method of `Buffer` would check the range again. */
export declare function writeUint16(target: Buffer, value: number, at: number): number;
export declare const REPORT = 10;
export declare const FORWARD = 11;
export declare const MODES: {
    check: number;
    reserve: number;
    peek: number;
};
