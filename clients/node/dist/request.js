"use strict";
// Validates checks and encodes request frames (docs/reference/protocol.md). This module does no
// I/O.
Object.defineProperty(exports, "__esModule", { value: true });
exports.MODES = exports.FORWARD = exports.REPORT = exports.FRAME_BYTES_MAX = exports.NOTICE_BYTES = exports.HEADER_BYTES = exports.VERSION = exports.MAGIC = void 0;
exports.encodeCheck = encodeCheck;
exports.encodeCall = encodeCall;
exports.encodeReserve = encodeReserve;
exports.encodeSettlement = encodeSettlement;
exports.isReserve = isReserve;
exports.asPeeks = asPeeks;
exports.byUnit = byUnit;
exports.ttlOf = ttlOf;
exports.encodeRecord = encodeRecord;
exports.keyOf = keyOf;
exports.pack = pack;
exports.encodeFrame = encodeFrame;
exports.encodeHello = encodeHello;
exports.sizeOf = sizeOf;
exports.writeBytes = writeBytes;
exports.writeUint16 = writeUint16;
const types_js_1 = require("./types.js");
exports.MAGIC = 0x4c52;
exports.VERSION = 1;
exports.HEADER_BYTES = 20;
exports.NOTICE_BYTES = 24;
exports.FRAME_BYTES_MAX = 65_507;
/**
 * Encodes a request record. A `maxWaitUs` of `null` selects the node's default.
 *
 * @throws {CheckError} if the check is invalid.
 */
function encodeCheck(check, maxWaitUs) {
    const { op = "check" } = check;
    return encodeCall(op, check.key, check, maxWaitUs);
}
/** Like {@link encodeCheck}, from the parts of a call. To merge them would cost more than this. */
function encodeCall(op, key, options, maxWaitUs) {
    const operation = OPERATIONS.indexOf(op) + 1;
    if (operation === 0)
        refuse(`\`${op}\` is not an operation; use ${OPERATIONS.join(", ")}`);
    return encodeRecord(operation, key, options, options.headers ? HEADERS_TAIL : "", maxWaitUs);
}
/**
 * Encodes a reserve. A local limit counts it as a check.
 *
 * @throws {CheckError} if it is invalid.
 */
function encodeReserve(key, options, maxWaitUs) {
    const minimums = byUnit(options.cost);
    for (const [unit, amount] of byUnit(options.minCost)) {
        if (!minimums.has(unit))
            refuse(`the unit \`${unit}\` has a minimum but no cost; give both`);
        minimums.set(unit, amount);
    }
    const tail = encodeTail(options, [...minimums.values()]);
    const encoded = encodeRecord(RESERVE, key, options, tail, maxWaitUs);
    return { ...encoded, answerBytes: encoded.answerBytes + GRANT_BYTES };
}
/**
 * Encodes a settlement, which has the form of a check whose key is the id.
 *
 * @throws {CheckError} if it is invalid.
 */
function encodeSettlement(id, { op, cost, ttlMs }) {
    if (typeof id !== "string" || !/^[\da-f]{32}$/i.test(id)) {
        refuse(`\`${id}\` is not a reservation's id; give its 32 hexadecimal digits`);
    }
    const key = Buffer.from(id, "hex");
    const encoded = encodeRecord(SETTLEMENTS[op], key, { cost }, encodeTail({ ttlMs }, []), null);
    return cost === undefined ? encoded : { ...encoded, units: [...byUnit(cost).keys()] };
}
/** Whether `check` takes a reservation. */
function isReserve(check) {
    return check.record[2] === RESERVE || check.forward?.reserve !== undefined;
}
/** Turns checks into peeks. Returns `undefined` if one of them has another operation. */
function asPeeks(checks) {
    if (checks.some(isReserve))
        return undefined;
    if (!checks.every(({ record }) => [CHECK, PEEK, exports.FORWARD].includes(record.readUInt8(2))))
        return undefined;
    return checks.map((it) => {
        const record = Buffer.from(it.record);
        if (it.forward)
            record[it.tailAt] = exports.MODES.peek;
        else
            record[2] = PEEK;
        return { ...it, record };
    });
}
/**
 * The amounts of a cost in their order, with `requests` under that name.
 *
 * @throws {CheckError} if the cost is invalid.
 */
function byUnit(cost) {
    const costs = costsOf(cost);
    costsSize(costs);
    return new Map(costs.map(([unit, amount]) => [unit || "requests", amount]));
}
/** The fields that follow the costs in a reserve or a settlement. */
function encodeTail({ headers, ttlMs }, minimums) {
    const tail = Buffer.alloc(5 + 8 * minimums.length);
    if (headers)
        tail.write(HEADERS_TAIL);
    let at = tail.writeUInt32LE(ttlOf(ttlMs), 1);
    for (const amount of minimums)
        at = tail.writeBigUInt64LE(BigInt(amount), at);
    return tail;
}
/** The field for a time to live. */
function ttlOf(ttlMs = 0) {
    if (!Number.isFinite(ttlMs) || ttlMs < 0) {
        refuse(`the time to live \`${ttlMs}\` is invalid; give 0 or more milliseconds`);
    }
    // The node cuts a long time anyway.
    return Math.min(Math.ceil(ttlMs), 0xffff_ffff);
}
/** `tail` follows the costs. A number leaves that many bytes for the caller to fill. */
function encodeRecord(operation, key, check, tail, maxWaitUs) {
    const { endpoint = "", details = false, headers = false } = check;
    const attributes = check.attributes ? Object.entries(check.attributes) : [];
    const costs = costsOf(check.cost);
    const keyBytes = sizeOf(key, "the key");
    if (keyBytes === 0 && operation < exports.REPORT)
        refuse("the key is empty; send at least one byte");
    const endpointBytes = sizeOf(endpoint, "the endpoint");
    const variableBytes = keyBytes + endpointBytes + attributesSize(attributes) + costsSize(costs);
    const length = FIXED_BYTES + variableBytes + (typeof tail === "number" ? tail : tail.length);
    if (length > RECORD_BYTES_MAX) {
        throw new types_js_1.UnfitRequestError(`the check has \`${length}\` bytes; shorten it to ${RECORD_BYTES_MAX}`);
    }
    const record = Buffer.allocUnsafe(length);
    writeUint16(record, length, 0);
    record[2] = operation;
    record[3] = Number(details);
    record.writeUInt32LE(maxWaitUs ?? 0xffff_ffff, 4);
    record[8] = attributes.length;
    record[9] = costs.length;
    writeUint16(record, keyBytes, 10);
    writeUint16(record, endpointBytes, 12);
    let at = writeBytes(record, endpoint, writeBytes(record, key, FIXED_BYTES));
    for (const [name, value] of attributes) {
        const valueAt = writeBytes(record, name, at + 3);
        const end = writeBytes(record, value, valueAt);
        record[at] = valueAt - (at + 3);
        writeUint16(record, end - valueAt, at + 1);
        at = end;
    }
    for (const [unit, amount] of costs) {
        at = record.writeUInt8(Buffer.byteLength(unit), at);
        at = record.writeBigUInt64LE(BigInt(amount), at);
        at = writeBytes(record, unit, at);
    }
    if (typeof tail !== "number")
        writeBytes(record, tail, at);
    return {
        record,
        tailAt: at,
        forward: undefined,
        op: OPERATIONS[operation - 1] ?? "check",
        requests: costs.find(isRequests)?.[1] ?? 1,
        ip: check.attributes?.ip,
        wantsDetails: details,
        answerBytes: ANSWER_BYTES + (details ? DETAILS_BYTES : 0) + (headers ? HEADERS_BYTES : 0),
    };
}
/** The bytes of the key, as a view of the record. */
function keyOf({ record }) {
    return record.subarray(FIXED_BYTES, FIXED_BYTES + record.readUInt16LE(10));
}
/** Splits `checks` into the groups that fit a frame, in order. */
function* pack(checks) {
    let group = [];
    let bytes = 0;
    for (const check of checks) {
        const isFull = bytes + check.record.length + TRAILER_BYTES > RECORD_BYTES_MAX;
        if (group.length === CHECKS_MAX || (isFull && group.length > 0)) {
            yield group;
            group = [];
            bytes = 0;
        }
        group.push(check);
        bytes += check.record.length;
    }
    if (group.length > 0)
        yield group;
}
/**
 * Encodes the frame for one group of {@link pack}. A padded frame is as long as its reply and its
 * notice. A frame that has no room to ask for `wait` goes without it.
 */
function encodeFrame(id, checks, isPadded, wait) {
    const recordsBytes = checks.reduce((sum, check) => sum + check.record.length, 0);
    const hasTrailer = wait !== undefined && recordsBytes + TRAILER_BYTES <= RECORD_BYTES_MAX;
    const noticeBytes = wait === "announced" ? exports.NOTICE_BYTES : 0;
    const answersBytes = isPadded ? checks.reduce((sum, it) => sum + it.answerBytes, noticeBytes) : 0;
    const bodyBytes = Math.max(recordsBytes + (hasTrailer ? TRAILER_BYTES : 0), answersBytes);
    const length = Math.min(exports.HEADER_BYTES + bodyBytes, exports.FRAME_BYTES_MAX);
    const frame = Buffer.allocUnsafe(length);
    let at = frame.writeUInt16LE(exports.MAGIC);
    at = frame.writeUInt8(exports.VERSION, at);
    at = frame.writeUInt8(KIND_REQUEST, at);
    at = frame.writeUInt32LE(length, at);
    at = frame.writeBigUInt64LE(id, at);
    at = frame.writeUInt16LE(0, at);
    at = frame.writeUInt16LE(checks.length, at);
    for (const { record } of checks)
        at = writeBytes(frame, record, at);
    if (hasTrailer) {
        at = frame.writeUInt32LE(TRAILER_MAGIC, at);
        at = frame.writeUInt32LE(wait === "announced" ? 0xffff_ffff : wait, at);
    }
    return at < length ? frame.fill(0, at) : frame;
}
/** Encodes the first frame of a TCP connection. The token may be empty. */
function encodeHello(token) {
    const frame = Buffer.concat([encodeFrame(0n, [], false), Buffer.from(token)]);
    frame.writeUInt8(KIND_HELLO, 3);
    frame.writeUInt32LE(frame.length, 4);
    return frame;
}
function costsOf(cost) {
    if (cost === undefined)
        return [];
    return typeof cost === "object" ? Object.entries({ ...cost }) : [["", cost]];
}
function isRequests([unit]) {
    return unit === "" || unit === "requests";
}
function costsSize(costs) {
    if (costs.length === 0)
        return 0;
    if (costs.length > COSTS_MAX)
        refuse(`the cost has \`${costs.length}\` units; use ${COSTS_MAX}`);
    if (costs.filter(isRequests).length > 1)
        refuse("the unit `requests` is repeated; give it once");
    return costs.reduce((sum, [unit, amount]) => {
        const unitBytes = Buffer.byteLength(unit);
        if (unitBytes > NAME_BYTES_MAX) {
            refuse(`the unit \`${unit}\` is too long; use at most ${NAME_BYTES_MAX} bytes`);
        }
        if (!Number.isInteger(amount) || amount < 0 || amount >= 2 ** 64) {
            refuse(`the cost \`${amount}\` is invalid; give a whole number from 0 to 2^64 - 1`);
        }
        return sum + 9 + unitBytes;
    }, 0);
}
function attributesSize(attributes) {
    if (attributes.length > ATTRIBUTES_MAX) {
        refuse(`the check has \`${attributes.length}\` attributes; send at most ${ATTRIBUTES_MAX}`);
    }
    let bytes = 0;
    for (const [name, value] of attributes) {
        const nameBytes = sizeOf(name, "a name");
        if (nameBytes === 0 || nameBytes > NAME_BYTES_MAX) {
            refuse(`the attribute name \`${name}\` is invalid; use 1 to ${NAME_BYTES_MAX} bytes`);
        }
        bytes += 3 + nameBytes + sizeOf(value, "the attribute", name);
    }
    return bytes;
}
/** Callers without a type checker can pass anything, and the record must be written in full. */
function sizeOf(value, what, name) {
    if (typeof value === "string")
        return isShortAscii(value) ? value.length : Buffer.byteLength(value);
    if (value instanceof Uint8Array)
        return value.length;
    const subject = name === undefined ? what : `${what} \`${name}\``;
    refuse(`${subject} has the type \`${typeof value}\`; give a string or a Uint8Array`);
}
/** Returns the offset after the bytes, like the numeric methods of `Buffer`. */
function writeBytes(target, value, at) {
    if (typeof value !== "string")
        target.set(value, at);
    else if (!isShortAscii(value))
        return at + target.write(value, at);
    else
        for (let index = 0; index < value.length; index++)
            target[at + index] = value.charCodeAt(index);
    return at + value.length;
}
/** In a profile, a loop over such a text costs less than a call of Node.js's native code. */
function isShortAscii(text) {
    if (text.length > 64)
        return false;
    for (let at = 0; at < text.length; at++)
        if (text.charCodeAt(at) > 0x7f)
            return false;
    return true;
}
/** The method of `Buffer` would check the range again. */
function writeUint16(target, value, at) {
    target[at] = value;
    target[at + 1] = value >> 8;
    return at + 2;
}
function refuse(message) {
    throw new types_js_1.CheckError("invalid", message);
}
const OPERATIONS = ["check", "peek", "debit", "refund"];
const CHECK = 1;
const PEEK = 2;
const RESERVE = 5;
const SETTLEMENTS = { commit: 6, release: 7, renew: 8 };
exports.REPORT = 10;
exports.FORWARD = 11;
exports.MODES = { check: 0, reserve: 2, peek: 3 };
const HEADERS_TAIL = "H";
/** The letters `WAIT`. */
const TRAILER_MAGIC = 0x5449_4157;
const TRAILER_BYTES = 8;
const KIND_REQUEST = 1;
const KIND_HELLO = 5;
const FIXED_BYTES = 14;
const RECORD_BYTES_MAX = exports.FRAME_BYTES_MAX - exports.HEADER_BYTES;
const CHECKS_MAX = 256;
const ATTRIBUTES_MAX = 16;
const COSTS_MAX = 4;
const NAME_BYTES_MAX = 64;
const ANSWER_BYTES = 193;
const GRANT_BYTES = 53;
const HEADERS_BYTES = 644;
/** Three details with the longest names, or about eight usual ones. One check still fits an MTU. */
const DETAILS_BYTES = 3 * 177;
