"use strict";
// Encodes the records of middleware: a forwarded request, and the report of its response
// (crates/wire/client-protocol.md#middleware). This module does no I/O.
Object.defineProperty(exports, "__esModule", { value: true });
exports.HeaderList = void 0;
exports.encodeForward = encodeForward;
exports.encodeReport = encodeReport;
exports.chooseLines = chooseLines;
const request_js_1 = require("./request.js");
/** The headers that a node reads. */
class HeaderList {
    id;
    #names;
    /** Most other headers differ in length, which is much cheaper to test than their spelling. */
    #hasLength = [];
    constructor(id, names) {
        this.id = id;
        this.#names = new Set(names);
        for (const name of names)
            this.#hasLength[name.length] = true;
    }
    has(name) {
        if (this.#hasLength[name.length] !== true)
            return false;
        return this.#names.has(name.toLowerCase().replace(/[_.[ ]/g, "-"));
    }
}
exports.HeaderList = HeaderList;
/**
 * Encodes a request with the headers in `list`, or with all of them.
 *
 * @throws {CheckError} if its check is invalid, or it does not fit in a frame.
 */
function encodeForward(forward, list, maxWaitUs) {
    const { method, address, keyHeader, notes, request, reserve } = forward;
    const { headers } = request;
    const target = forward.path + forward.query;
    const host = String(headers[":authority"] ?? headers.host ?? "");
    const lines = chooseLines(request, list, keyHeader);
    forward.sent = { list, lines };
    const targetBytes = (0, request_js_1.sizeOf)(target, "the target");
    let bytes = FIELDS_BYTES + method.length + targetBytes + address.length;
    bytes += host.length + keyHeader.length;
    for (const [name, value] of notes)
        bytes += 4 + name.length + Buffer.byteLength(value);
    for (const text of lines)
        bytes += 2 + text.length;
    const encoded = (0, request_js_1.encodeRecord)(request_js_1.FORWARD, forward.key, forward, bytes, maxWaitUs);
    const { record, tailAt } = encoded;
    record[tailAt] = reserve ? request_js_1.MODES.reserve : request_js_1.MODES.check;
    record.writeUInt32LE((0, request_js_1.ttlOf)(reserve?.ttlMs), tailAt + 1);
    let at = record.writeUInt32LE(list?.id ?? 0, tailAt + 5);
    at = (0, request_js_1.writeUint16)(record, method.length, at);
    at = (0, request_js_1.writeUint16)(record, targetBytes, at);
    at = (0, request_js_1.writeUint16)(record, address.length, at);
    at = (0, request_js_1.writeUint16)(record, host.length, at);
    at = (0, request_js_1.writeUint16)(record, keyHeader.length, at);
    at = (0, request_js_1.writeUint16)(record, notes.length, at);
    at = (0, request_js_1.writeUint16)(record, lines.length / 2, at);
    // A router compares the characters of a path, so the node gets those in UTF-8.
    at = (0, request_js_1.writeBytes)(record, target, writeLatin1(record, method, at));
    for (const text of [address, host, keyHeader])
        at = writeLatin1(record, text, at);
    for (const [name, value] of notes)
        at = writeString(record, value, writeString(record, name, at));
    for (const text of lines)
        at = writeLatin1(record, text, (0, request_js_1.writeUint16)(record, text.length, at));
    encoded.answerBytes = ANSWER_BYTES;
    encoded.forward = forward;
    return encoded;
}
/** Encodes the report of a response's head, or with `bodyBytes` above 0 that of its body. */
function encodeReport(token, status, bodyBytes, grpcStatus = "") {
    const bytes = 14 + token.length + Buffer.byteLength(grpcStatus);
    const encoded = (0, request_js_1.encodeRecord)(request_js_1.REPORT, "", {}, bytes, null);
    const { record, tailAt } = encoded;
    const at = record.writeBigUInt64LE(BigInt(bodyBytes), (0, request_js_1.writeUint16)(record, status, tailAt));
    writeString(record, grpcStatus, writeString(record, token, at));
    return encoded;
}
/** Returns names and values in turn, without the pseudo-headers of HTTP/2. */
function chooseLines(request, list, keyHeader) {
    const { headers } = request;
    const lines = [];
    let asSent;
    for (const name of Object.keys(headers)) {
        if (name !== keyHeader && (list ? !list.has(name) : name.startsWith(":")))
            continue;
        const value = headers[name];
        if (value === undefined)
            continue;
        asSent ??= linesAsSent(request, list, keyHeader);
        const sent = asSent.get(name);
        // Node.js joins repeated lines, or keeps the first. Any other value is that of the application,
        // which may have put a verified user in place of the caller's claim.
        const isAsSent = sent !== undefined && (value === sent[0] || value === sent.join(", "));
        const values = isAsSent ? sent : Array.isArray(value) ? value : [value];
        for (const it of values)
            lines.push(name, String(it));
    }
    return lines;
}
/** The lines that the caller has sent for each chosen header, by its name in lower case. */
function linesAsSent(request, list, keyHeader) {
    const raw = request.rawHeaders ?? request.raw?.rawHeaders ?? [];
    const sent = new Map();
    for (let at = 0; at < raw.length; at += 2) {
        const name = raw[at] ?? "";
        if (list && name.length !== keyHeader.length && !list.has(name))
            continue;
        const lower = name.toLowerCase();
        const values = sent.get(lower) ?? [];
        if (values.push(raw[at + 1] ?? "") === 1)
            sent.set(lower, values);
    }
    return sent;
}
/** Node.js decodes headers as Latin-1. The original bytes are what a gateway would send. */
function writeLatin1(record, text, at) {
    if (text.length > 64)
        return at + record.write(text, at, "latin1");
    for (let index = 0; index < text.length; index++)
        record[at + index] = text.charCodeAt(index);
    return at + text.length;
}
function writeString(record, value, at) {
    const end = (0, request_js_1.writeBytes)(record, value, at + 2);
    (0, request_js_1.writeUint16)(record, end - at - 2, at);
    return end;
}
/** The mode, the time to live, the list's id, five lengths and two counts. */
const FIELDS_BYTES = 23;
/** It is room for the whole answer to a usual request, and still fits an MTU. */
const ANSWER_BYTES = 1400;
