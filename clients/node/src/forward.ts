// Encodes the records of middleware: a forwarded request, and the report of its response
// (crates/wire/client-protocol.md#middleware). This module does no I/O.

import type { IncomingHttpHeaders } from "node:http";
import {
  type EncodedCheck,
  encodeRecord,
  FORWARD,
  MODES,
  REPORT,
  sizeOf,
  ttlOf,
  writeBytes,
  writeUint16,
} from "./request.js";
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
  sent?: { list: HeaderList | undefined; lines: string[] } | undefined;
  /** Present if the node must reserve the costs. */
  reserve?: { ttlMs?: number | undefined };
}

/** The headers of a request, joined and as they were sent. */
export interface HeaderLines {
  headers: IncomingHttpHeaders;
  /** Names and values in turn. fastify has them in `raw`. */
  rawHeaders?: string[];
  raw?: { rawHeaders?: string[] };
}

/** The headers that a node reads. */
export class HeaderList {
  readonly #names: Set<string>;
  /** Most other headers differ in length, which is much cheaper to test than their spelling. */
  readonly #hasLength: boolean[] = [];

  constructor(
    readonly id: number,
    names: string[],
  ) {
    this.#names = new Set(names);
    for (const name of names) this.#hasLength[name.length] = true;
  }

  has(name: string): boolean {
    if (this.#hasLength[name.length] !== true) return false;
    return this.#names.has(name.toLowerCase().replace(/[_.[ ]/g, "-"));
  }
}

/**
 * Encodes a request with the headers in `list`, or with all of them.
 *
 * @throws {CheckError} if its check is invalid, or it does not fit in a frame.
 */
export function encodeForward(
  forward: Forward,
  list: HeaderList | undefined,
  maxWaitUs: number | null,
): EncodedCheck {
  const { method, address, keyHeader, notes, request, reserve } = forward;
  const { headers } = request;
  const target = forward.path + forward.query;
  const host = String(headers[":authority"] ?? headers.host ?? "");
  const lines = chooseLines(request, list, keyHeader);
  forward.sent = { list, lines };
  const targetBytes = sizeOf(target, "the target");
  let bytes = FIELDS_BYTES + method.length + targetBytes + address.length;
  bytes += host.length + keyHeader.length;
  for (const [name, value] of notes) bytes += 4 + name.length + Buffer.byteLength(value);
  for (const text of lines) bytes += 2 + text.length;

  const encoded = encodeRecord(FORWARD, forward.key, forward, bytes, maxWaitUs);
  const { record, tailAt } = encoded;
  record[tailAt] = reserve ? MODES.reserve : MODES.check;
  record.writeUInt32LE(ttlOf(reserve?.ttlMs), tailAt + 1);
  let at = record.writeUInt32LE(list?.id ?? 0, tailAt + 5);
  at = writeUint16(record, method.length, at);
  at = writeUint16(record, targetBytes, at);
  at = writeUint16(record, address.length, at);
  at = writeUint16(record, host.length, at);
  at = writeUint16(record, keyHeader.length, at);
  at = writeUint16(record, notes.length, at);
  at = writeUint16(record, lines.length / 2, at);
  // A router compares the characters of a path, so the node gets those in UTF-8.
  at = writeBytes(record, target, writeLatin1(record, method, at));
  for (const text of [address, host, keyHeader]) at = writeLatin1(record, text, at);
  for (const [name, value] of notes) at = writeString(record, value, writeString(record, name, at));
  for (const text of lines) at = writeLatin1(record, text, writeUint16(record, text.length, at));

  encoded.answerBytes = ANSWER_BYTES;
  encoded.forward = forward;
  return encoded;
}

/** Encodes the report of a response's head, or with `bodyBytes` above 0 that of its body. */
export function encodeReport(
  token: Buffer,
  status: number,
  bodyBytes: number,
  grpcStatus = "",
): EncodedCheck {
  const bytes = 14 + token.length + Buffer.byteLength(grpcStatus);
  const encoded = encodeRecord(REPORT, "", {}, bytes, null);
  const { record, tailAt } = encoded;
  const at = record.writeBigUInt64LE(BigInt(bodyBytes), writeUint16(record, status, tailAt));
  writeString(record, grpcStatus, writeString(record, token, at));
  return encoded;
}

/** Returns names and values in turn, without the pseudo-headers of HTTP/2. */
export function chooseLines(
  request: HeaderLines,
  list: HeaderList | undefined,
  keyHeader: string,
): string[] {
  const { headers } = request;
  const lines: string[] = [];
  let asSent: Map<string, string[]> | undefined;
  for (const name of Object.keys(headers)) {
    if (name !== keyHeader && (list ? !list.has(name) : name.startsWith(":"))) continue;
    const value = headers[name];
    if (value === undefined) continue;
    asSent ??= linesAsSent(request, list, keyHeader);
    const sent = asSent.get(name);
    // Node.js joins repeated lines, or keeps the first. Any other value is that of the application,
    // which may have put a verified user in place of the caller's claim.
    const isAsSent = sent !== undefined && (value === sent[0] || value === sent.join(", "));
    const values: unknown[] = isAsSent ? sent : Array.isArray(value) ? value : [value];
    for (const it of values) lines.push(name, String(it));
  }
  return lines;
}

/** The lines that the caller has sent for each chosen header, by its name in lower case. */
function linesAsSent(
  request: HeaderLines,
  list: HeaderList | undefined,
  keyHeader: string,
): Map<string, string[]> {
  const raw = request.rawHeaders ?? request.raw?.rawHeaders ?? [];
  const sent = new Map<string, string[]>();
  for (let at = 0; at < raw.length; at += 2) {
    const name = raw[at] ?? "";
    if (list && name.length !== keyHeader.length && !list.has(name)) continue;
    const lower = name.toLowerCase();
    const values = sent.get(lower) ?? [];
    if (values.push(raw[at + 1] ?? "") === 1) sent.set(lower, values);
  }
  return sent;
}

/** Node.js decodes headers as Latin-1. The original bytes are what a gateway would send. */
function writeLatin1(record: Buffer, text: string, at: number): number {
  if (text.length > 64) return at + record.write(text, at, "latin1");
  for (let index = 0; index < text.length; index++) record[at + index] = text.charCodeAt(index);
  return at + text.length;
}

function writeString(record: Buffer, value: Bytes, at: number): number {
  const end = writeBytes(record, value, at + 2);
  writeUint16(record, end - at - 2, at);
  return end;
}

/** The mode, the time to live, the list's id, five lengths and two counts. */
const FIELDS_BYTES = 23;
/** It is room for the whole answer to a usual request, and still fits an MTU. */
const ANSWER_BYTES = 1400;
