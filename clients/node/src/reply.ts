// Decodes reply and error frames (docs/reference/protocol.md). This module does no I/O.

import { HeaderList } from "./forward.js";
import {
  type EncodedCheck,
  FRAME_BYTES_MAX,
  HEADER_BYTES,
  MAGIC,
  NOTICE_BYTES,
  VERSION,
} from "./request.js";
import {
  type Answer,
  CheckError,
  type Detail,
  type Freshness,
  type Reason,
  type Settled,
  type SettleOutcome,
  StatusError,
} from "./types.js";

/** An answer or a non-zero status for each check, or the rejection of the whole frame. */
export type Reply =
  | { kind: "answers"; answers: (ReplyRecord | Forwarded | number)[] }
  | { kind: "error"; code: number; versions: [lowest: number, highest: number] };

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

export const STATUS_UNSUPPORTED = 1;
export const STATUS_STARTING = 8;
export const STATUS_OTHER_HEADERS = 12;
export const ERROR_NEEDS_PADDING = 6;
export const ERROR_OVERLOADED = 7;

/** The length that the header at the start of `bytes` states, or `null` if there is no header. */
export function frameLength(bytes: Buffer): number | null {
  if (bytes.length < HEADER_BYTES || bytes.readUInt16LE() !== MAGIC) return null;
  const length = bytes.readUInt32LE(4);
  return length >= HEADER_BYTES && length <= FRAME_BYTES_MAX ? length : null;
}

/** The id of a frame, or `null` if it has no header. */
export function frameId(frame: Buffer): bigint | null {
  return frameLength(frame) === null ? null : frame.readBigUInt64LE(8);
}

/** If `frame` is a notice, returns the milliseconds that it adds to its request's time-out. */
export function decodeNotice(frame: Buffer): number | null {
  if (frame.length < NOTICE_BYTES || frame.readUInt8(3) !== KIND_NOTICE) return null;
  if (frameLength(frame) !== frame.length) return null;
  if (frame.readUInt8(2) !== VERSION || frame.readUInt16LE(16) !== 0) return null;
  return Math.min(frame.readUInt32LE(HEADER_BYTES) / 1000, NOTICE_MS_MAX);
}

/** Whether a whole frame accepts the hello. */
export function isWelcome(frame: Buffer): boolean {
  return frame[3] === KIND_WELCOME && frame[2] === VERSION;
}

/** Whether a whole frame asks the client to leave its connection. */
export function isGoaway(frame: Buffer): boolean {
  return frame[3] === KIND_GOAWAY && frame[2] === VERSION;
}

/** If `frame` refuses the credential of a hello, says what its node does. */
export function decodeRefusal(frame: Buffer): string | undefined {
  const reply = decodeReply(frame);
  return reply?.kind === "error" ? REFUSALS[reply.code] : undefined;
}

/**
 * Decodes one whole frame. Returns `null` if it is malformed. `checks` tell which records answer a
 * forwarded request. In any other record, the fields for middleware are skipped.
 */
export function decodeReply(frame: Buffer, checks: readonly EncodedCheck[] = []): Reply | null {
  if (frameLength(frame) !== frame.length) return null;
  const kind = frame.readUInt8(3);
  // An error frame is the same in every version.
  if (kind === KIND_ERROR && frame.length >= ERROR_BYTES) {
    const code = frame.readUInt16LE(20);
    return { kind: "error", code, versions: [frame.readUInt8(22), frame.readUInt8(23)] };
  }
  if (kind !== KIND_REPLY || frame.readUInt8(2) !== VERSION) return null;
  if (frame.readUInt16LE(16) !== 0) return null;

  const answers: (ReplyRecord | Forwarded | number)[] = [];
  for (let at = HEADER_BYTES, left = frame.readUInt16LE(18); left > 0; left--) {
    const end = recordEnd(frame, at, frame.length, ANSWER_BYTES);
    if (end === null) return null;
    const isForwarded = checks[answers.length]?.forward !== undefined;
    const answer = frame.readUInt8(at + 2) || decodeAnswer(frame, at, end, isForwarded);
    if (answer === null) return null;
    answers.push(answer);
    at = end;
  }
  return answers.length > 0 ? { kind: "answers", answers } : null;
}

/** The error for a check with a non-zero status. */
export function statusError(status: number): CheckError {
  const meaning = STATUSES[status] ?? "upgrade the client to learn why";
  return new StatusError(
    status,
    `the node refused the check with status \`${status}\`: ${meaning}`,
  );
}

/** The error for the checks of a rejected frame. */
export function frameError({ code, versions }: Reply & { kind: "error" }): CheckError {
  const meaning =
    code === ERROR_VERSION
      ? `use a client for version ${versions.join(" to ")} of the protocol`
      : "look it up in docs/reference/protocol.md";
  return new CheckError(
    "rejected",
    `the node rejected the frame with error \`${code}\`: ${meaning}`,
  );
}

function decodeAnswer(
  frame: Buffer,
  start: number,
  end: number,
  isForwarded: boolean,
): ReplyRecord | Forwarded | null {
  const nameEnd = start + ANSWER_BYTES + frame.readUInt8(start + 6);
  if (nameEnd > end) return null;
  const details: Detail[] = [];
  let at = nameEnd;
  for (let left = frame.readUInt8(start + 7); left > 0; left--) {
    const detailEnd = recordEnd(frame, at, end, DETAIL_BYTES);
    if (detailEnd === null) return null;
    const detail = decodeDetail(frame, at, detailEnd);
    if (detail === null) return null;
    details.push(detail);
    at = detailEnd;
  }
  const flags = frame.readUInt8(start + 3);
  const answer: ReplyRecord = {
    allowed: (flags & 1) !== 0,
    silence: null,
    limitName: frame.toString("utf8", start + ANSWER_BYTES, nameEnd),
    reason: REASONS[frame.readUInt8(start + 4)] ?? null,
    limit: readNumber(frame, start + 8),
    remaining: readNumber(frame, start + 16),
    resetAfterMs: readWaitMs(frame, start + 24),
    resetAtMs: readNumber(frame, start + 32),
    retryAfterMs: readWaitMs(frame, start + 40),
    delayMs: readWaitMs(frame, start + 48),
    freshness: FRESHNESS[frame.readUInt8(start + 5)] ?? null,
    staleMs: frame.readUInt32LE(start + 56),
    details,
    detailsCut: (flags & 2) !== 0,
    headers: null,
  };
  if (flags & FLAG_SETTLED && !isForwarded) {
    if (at + SETTLED_BYTES > end) return null;
    const outcome = OUTCOMES[frame.readUInt8(at)] ?? null;
    const ttlMs = frame.readUInt32LE(at + 1) || null;
    const settled = { accepted: answer.allowed, outcome, ttlMs, silence: null };
    if (at + SETTLED_BYTES === end) return { ...answer, settled };
    return { ...answer, settled, unknownCosts: frame.readUInt8(at + SETTLED_BYTES) };
  }
  const grant = flags & FLAG_GRANT ? decodeGrant(frame.subarray(at, end)) : undefined;
  if (grant === null) return null;
  if (grant) at += GRANT_BYTES + 8 * grant.amounts.length;
  if (flags & FLAG_HIDES_QUOTA) answer.hidesQuota = true;
  if (isForwarded) return decodeForwarded(frame, at, end, { answer, grant, flags });
  if (grant) answer.grant = grant;
  answer.headers = decodeHeaders(frame, at, end);
  return answer;
}

function decodeForwarded(
  frame: Buffer,
  start: number,
  end: number,
  { answer, grant, flags }: Pick<Forwarded, "answer" | "grant"> & { flags: number },
): Forwarded | null {
  const tokenAt = start + FORWARDED_BYTES;
  if (!(flags & FLAG_FORWARDED) || tokenAt > end) return null;
  const statusesAt = tokenAt + frame.readUInt16LE(start + 6);
  const detailAt = statusesAt + frame.readUInt16LE(start + 8);
  const linesAt = detailAt + frame.readUInt16LE(start + 10);
  const listAt = linesAt + frame.readUInt16LE(start + 12);
  const listEnd = listAt + frame.readUInt16LE(start + 14);
  if (listEnd > end) return null;

  const text = frame.toString("latin1", linesAt, listAt);
  const lines = text === "" ? [] : text.split("\n");
  // Node.js would throw at an invalid header, and do so in the application's code.
  if (!LINES.test(text)) return null;
  answer.headers = { rateLimit: "", rateLimitPolicy: "" };
  for (let at = 0; at < lines.length; at += 2) {
    if (lines[at] === "ratelimit") answer.headers.rateLimit = lines[at + 1] ?? "";
    if (lines[at] === "ratelimit-policy") answer.headers.rateLimitPolicy = lines[at + 1] ?? "";
  }

  let reports: WantedReports | undefined;
  if (statusesAt > tokenAt) {
    const statuses: number[] = [];
    for (let at = statusesAt; at + 1 < detailAt; at += 2) statuses.push(frame.readUInt16LE(at));
    // A copy does not keep the whole frame in memory during a long response.
    const token = Buffer.from(frame.subarray(tokenAt, statusesAt));
    reports = { token, statuses, needsBytes: (flags & FLAG_NEEDS_BYTES) !== 0 };
  }
  const listId = frame.readUInt32LE(start + 2);
  const names = listId === 0 ? undefined : frame.toString("latin1", listAt, listEnd).split("\n");
  return {
    answer,
    grant,
    status: frame.readUInt16LE(start),
    detail: linesAt > detailAt ? frame.toString("utf8", detailAt, linesAt) : "",
    lines,
    list: names && new HeaderList(listId, names),
    reports,
  };
}

function decodeGrant(bytes: Buffer): Grant | null {
  const count = bytes[GRANT_BYTES - 1];
  if (count === undefined || GRANT_BYTES + 8 * count > bytes.length) return null;
  const amountAt = (index: number) => Number(bytes.readBigUInt64LE(GRANT_BYTES + 8 * index));
  return {
    id: bytes.toString("hex", 0, 16),
    ttlMs: bytes.readUInt32LE(16),
    amounts: Array.from({ length: count }, (_, index) => amountAt(index)),
  };
}

function decodeDetail(frame: Buffer, start: number, end: number): Detail | null {
  const nameEnd = start + DETAIL_BYTES + frame.readUInt8(start + 4);
  if (nameEnd > end) return null;
  const flags = frame.readUInt8(start + 2);
  return {
    allowed: (flags & 1) !== 0,
    shadow: (flags & 2) !== 0,
    limitName: frame.toString("utf8", start + DETAIL_BYTES, nameEnd),
    reason: REASONS[frame.readUInt8(start + 3)] ?? null,
    limit: readNumber(frame, start + 8),
    remaining: readNumber(frame, start + 16),
    resetAfterMs: readWaitMs(frame, start + 24),
    retryAfterMs: readWaitMs(frame, start + 32),
    delayMs: readWaitMs(frame, start + 40),
  };
}

/** Trailing bytes that are not two printable values belong to a later version, and are skipped. */
function decodeHeaders(frame: Buffer, start: number, end: number): Answer["headers"] {
  const rateLimit = readHeaderValue(frame, start, end);
  if (rateLimit === null) return null;
  const rateLimitPolicy = readHeaderValue(frame, start + 2 + rateLimit.length, end);
  return rateLimitPolicy === null ? null : { rateLimit, rateLimitPolicy };
}

function readHeaderValue(frame: Buffer, at: number, end: number): string | null {
  if (at + 2 > end) return null;
  const valueEnd = at + 2 + frame.readUInt16LE(at);
  if (valueEnd > end) return null;
  const value = frame.toString("latin1", at + 2, valueEnd);
  return /^[ -~]*$/.test(value) ? value : null;
}

/** The end of the record at `start`, or `null` if it lacks its fixed part or passes `bound`. */
function recordEnd(frame: Buffer, start: number, bound: number, fixedBytes: number): number | null {
  if (start + fixedBytes > bound) return null;
  const end = start + frame.readUInt16LE(start);
  return end >= start + fixedBytes && end <= bound ? end : null;
}

/** Reads 64 bits, which are exact up to 2^53. All ones is `null`. */
function readNumber(frame: Buffer, at: number): number | null {
  const low = frame.readUInt32LE(at);
  const high = frame.readUInt32LE(at + 4);
  return low === 0xffff_ffff && high === 0xffff_ffff ? null : high * 2 ** 32 + low;
}

function readWaitMs(frame: Buffer, at: number): number | null {
  const ns = readNumber(frame, at);
  return ns === null ? null : Math.ceil(ns / 1e6);
}

const KIND_REPLY = 2;
const KIND_ERROR = 3;
const KIND_NOTICE = 4;
const KIND_WELCOME = 6;
const KIND_GOAWAY = 7;
/** No node defers a frame for longer. */
const NOTICE_MS_MAX = 1000;
const ERROR_VERSION = 2;
const ERROR_BYTES = 24;
const ANSWER_BYTES = 64;
const DETAIL_BYTES = 48;
const GRANT_BYTES = 21;
const SETTLED_BYTES = 5;
const FORWARDED_BYTES = 16;
const FLAG_GRANT = 4;
const FLAG_SETTLED = 8;
const FLAG_NEEDS_BYTES = 32;
const FLAG_HIDES_QUOTA = 64;
const FLAG_FORWARDED = 128;
const LINES = /^(?:[\w-]+\n[ -~]*(?:\n|$))*$/;
const OUTCOMES: readonly SettleOutcome[] = [
  "ok",
  "pending",
  "late",
  "repeated",
  "expired",
  "unknown",
];
const REASONS: readonly Reason[] = [
  "ok",
  "limit",
  "share",
  "isolated",
  "deny",
  "banned",
  "unmatched",
  "full",
];
const FRESHNESS: readonly Freshness[] = ["synced", "stale", "split", "starting", "alone"];
const STATUSES: Readonly<Record<number, string>> = {
  1: "the operation is not supported",
  2: "the check has unknown flags",
  3: "the key is empty",
  4: "the key is too long",
  5: "the endpoint is too long",
  6: "an attribute is invalid",
  7: "a unit is repeated or too long",
  9: "a refund needs the right `refund`, and `rlnode status` says how to give it",
  10: "the fields of the reservation are missing or invalid",
};
const REFUSALS: Readonly<Record<number, string>> = {
  8: "requires a credential; give a token or a client certificate",
  9: "does not accept the token or the certificate's name; compare them with its `[[caller]]` tables",
  10: "does not give this caller the right `check`; add it to the caller's `rights`",
};
