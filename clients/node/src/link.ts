// Multiplexes frames over one socket: matches replies by id, and times frames out. A dialer replaces
// a link that takes no more frames.

import { randomBytes } from "node:crypto";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Alarm } from "./alarm.js";
import type { Outcome } from "./failover.js";
import {
  decodeNotice,
  decodeReply,
  ERROR_NEEDS_PADDING,
  ERROR_OVERLOADED,
  frameId,
  type Reply,
  STATUS_STARTING,
} from "./reply.js";
import {
  type EncodedCheck,
  encodeFrame,
  encodeSettlement,
  isReserve,
  type NeededWait,
} from "./request.js";
import type { Failure, Transport, TransportEvents } from "./transport.js";

/** What the links to one address share. */
export interface LinkSettings {
  readonly nowMs: () => number;
  readonly wait: NeededWait;
  /** Fires when the node defers a frame for up to `waitMs`. */
  readonly handleNotice: (waitMs: number) => void;
  /** A link sets it once its node asks for padding. */
  isPadded: boolean;
  /** Whether only a reply that a caller still waits for is a sign of life. Otherwise any frame is. */
  readonly needsTimelyReplies: boolean;
  /** Sends one release for a late grant. If that is lost, the reservation expires. */
  readonly release: (settlement: EncodedCheck) => void;
}

/** What all links of a client share. */
export type ClientSettings = Pick<LinkSettings, "nowMs" | "wait" | "handleNotice">;

interface PendingFrame {
  checks: readonly EncodedCheck[];
  isPadded: boolean;
  hasCaller: boolean;
  timeoutMs: number;
  deadlineMs: number;
  isOverdue: boolean;
  isDeferred: boolean;
  resolve: (outcome: Outcome) => void;
}

export class Link {
  readonly #settings: LinkSettings;
  readonly #nowMs: () => number;
  readonly #transport: Transport;
  /** It also keeps the process alive while a frame is in flight. */
  readonly #alarm: Alarm;
  readonly #pending = new Map<bigint, PendingFrame>();
  /** The reserves that have timed out, oldest first. No caller will see their grants. */
  readonly #abandoned = new Set<bigint>();
  /** A retired link takes no frames, and closes once it expects no reply. */
  #state: "opening" | "open" | "retired" | "closed" = "opening";
  /** A random start makes it hard to forge a reply, and 63 bits leave room to count. */
  #nextId = randomBytes(8).readBigUInt64LE() >> 1n;
  #lastReceivedId = -1n;
  /** When the first frame after the latest sign of life was sent. */
  #silentSinceMs: number | undefined;
  /** Whether a frame has timed out since then. */
  #hasTimedOut = false;

  constructor(settings: LinkSettings, open: (events: TransportEvents) => Transport) {
    this.#settings = settings;
    this.#nowMs = settings.nowMs;
    this.#alarm = new Alarm(settings.nowMs, () => this.#handleAlarm());
    this.#transport = open({
      handleOpen: () => this.#handleOpen(),
      handleFrame: (frame) => {
        this.#handleFrame(frame);
        this.#closeIfDrained();
      },
      handleGoaway: () => this.retire(),
      handleFailure: (cause) => this.close(cause),
    });
  }

  get takesFrames(): boolean {
    return this.#state === "open" || this.#state === "opening";
  }

  get isClosed(): boolean {
    return this.#state === "closed";
  }

  get wasAnswered(): boolean {
    return this.#lastReceivedId >= 0n;
  }

  /** Whether a frame has timed out, and no sign of life has come for `ms` since it was sent. */
  isSilentFor(ms: number): boolean {
    const sinceMs = this.#silentSinceMs;
    return this.#hasTimedOut && sinceMs !== undefined && this.#nowMs() - sinceMs >= ms;
  }

  /** Valid only while the link takes frames. */
  send(checks: readonly EncodedCheck[], timeoutMs: number, hasCaller = true): Promise<Outcome> {
    return new Promise((resolve) => {
      const id = this.#nextId++;
      const deadlineMs = this.#nowMs() + timeoutMs;
      const frame: PendingFrame = {
        checks,
        hasCaller,
        timeoutMs,
        deadlineMs,
        resolve,
        isPadded: false,
        isOverdue: false,
        isDeferred: false,
      };
      this.#pending.set(id, frame);
      this.#alarm.set(deadlineMs);
      if (this.#state === "open") this.#transmit(id, frame);
    });
  }

  /** Sends a frame over an open link, and ignores the reply. */
  post(check: EncodedCheck): void {
    const { isPadded, wait } = this.#settings;
    this.#transport.send(encodeFrame(this.#nextId++, [check], isPadded, wait));
  }

  retire(): void {
    if (this.#state === "open") this.#state = "retired";
    this.#closeIfDrained();
  }

  /** Closes the socket and ends the frames in flight. */
  close(cause: Failure = "lost"): void {
    if (this.#state === "closed") return;
    const unsent = cause === "overloaded" ? cause : "unreachable";
    const sent = cause === "overloaded" ? "lost" : cause;
    const outcome = this.#state === "opening" ? unsent : sent;
    this.#state = "closed";
    for (const id of this.#pending.keys()) this.#settle(id, outcome);
    this.#transport.close();
  }

  #closeIfDrained(): void {
    if (this.#state === "retired" && this.#pending.size + this.#abandoned.size === 0) this.close();
  }

  #handleOpen(): void {
    this.#state = "open";
    for (const [id, frame] of this.#pending) {
      this.#transmit(id, frame);
      // A blocked event loop used up the time before the node could see the frame.
      if (this.#nowMs() >= frame.deadlineMs) this.#extend(frame, frame.timeoutMs);
    }
  }

  #handleFrame(bytes: Buffer): void {
    const id = frameId(bytes);
    if (id === null) return;
    this.#lastReceivedId = id;
    const frame = this.#pending.get(id);
    const waitMs = decodeNotice(bytes);
    if (!this.#settings.needsTimelyReplies || (frame?.hasCaller && waitMs === null)) {
      this.#silentSinceMs = undefined;
      this.#hasTimedOut = false;
    }
    if (frame === undefined) {
      if (waitMs === null && this.#abandoned.delete(id)) this.#release(decodeReply(bytes));
      return;
    }
    if (waitMs !== null) {
      this.#handleNotice(frame, waitMs);
      return;
    }
    const reply = decodeReply(bytes, frame.checks);
    if (reply?.kind === "error" && reply.code === ERROR_NEEDS_PADDING && !frame.isPadded) {
      this.#settings.isPadded = true;
      this.#transmit(id, frame);
    } else {
      this.#settle(id, outcomeOf(reply, frame.checks.length));
    }
  }

  #release(reply: Reply | null): void {
    const record = reply?.kind === "answers" ? reply.answers[0] : undefined;
    if (typeof record !== "object" || record.grant === undefined) return;
    this.#settings.release(encodeSettlement(record.grant.id, { op: "release" }));
  }

  /** Gives a deferred frame the wait that its node has announced, once. */
  #handleNotice(frame: PendingFrame, waitMs: number): void {
    if (frame.isDeferred) return;
    frame.isDeferred = true;
    this.#settings.handleNotice(waitMs);
    this.#extend(frame, waitMs);
  }

  #extend(frame: PendingFrame, ms: number): void {
    frame.isOverdue = false;
    frame.deadlineMs = Math.max(frame.deadlineMs, this.#nowMs()) + ms;
    this.#alarm.set(frame.deadlineMs);
  }

  #handleAlarm(): void {
    const nowMs = this.#nowMs();
    let nextMs = Infinity;
    for (const [id, frame] of this.#pending) {
      if (frame.deadlineMs > nowMs) nextMs = Math.min(nextMs, frame.deadlineMs);
      else if (!frame.isOverdue) void this.#handleTimeout(id, frame);
    }
    if (nextMs < Infinity) this.#alarm.set(nextMs);
  }

  /**
   * Timers run before sockets are read, so the reply may be waiting in the kernel. The event loop
   * reads only some replies in each turn. All that had arrived are read once a turn brings none, or
   * brings the reply to a frame that was sent after the time-out.
   */
  async #handleTimeout(id: bigint, frame: PendingFrame): Promise<void> {
    frame.isOverdue = true;
    const firstLaterId = this.#nextId;
    for (let turn = 0; turn < DRAIN_TURNS_MAX; turn++) {
      const before = this.#lastReceivedId;
      await nextTurn();
      if (this.#lastReceivedId === before || this.#lastReceivedId >= firstLaterId) break;
    }
    this.#expire(id);
  }

  #expire(id: bigint): void {
    const frame = this.#pending.get(id);
    if (!frame?.isOverdue) return;
    if (this.#state === "opening") {
      this.#settle(id, "unreachable");
      return;
    }
    this.#hasTimedOut = this.#silentSinceMs !== undefined;
    if (frame.checks.some(isReserve)) this.#abandoned.add(id);
    const [oldest = id] = this.#abandoned;
    if (this.#abandoned.size > ABANDONED_MAX) this.#abandoned.delete(oldest);
    this.#settle(id, "timed_out");
    // Otherwise the frames for a node that has stopped reading would pile up without a bound.
    if (this.#transport.isStalled()) this.close();
    else this.#closeIfDrained();
  }

  #transmit(id: bigint, frame: PendingFrame): void {
    if (frame.hasCaller) this.#silentSinceMs ??= this.#nowMs();
    frame.isPadded = this.#settings.isPadded;
    this.#transport.send(encodeFrame(id, frame.checks, frame.isPadded, this.#settings.wait));
  }

  #settle(id: bigint, outcome: Outcome): void {
    const frame = this.#pending.get(id);
    this.#pending.delete(id);
    if (this.#pending.size === 0) this.#alarm.release();
    frame?.resolve(outcome);
  }
}

function outcomeOf(reply: Reply | null, checkCount: number): Outcome {
  if (reply === null) return "garbled";
  if (reply.kind === "error") return reply.code === ERROR_OVERLOADED ? "overloaded" : reply;
  if (reply.answers.length !== checkCount) return "garbled";
  return reply.answers.every((answer) => answer === STATUS_STARTING) ? "starting" : reply;
}

/** libuv reads 32 datagrams in a turn, so this covers twice the most frames in flight. */
const DRAIN_TURNS_MAX = 64;
/** As many as may be in flight. */
const ABANDONED_MAX = 1024;
