// Multiplexes frames to one address: matches replies by id, times frames out, and reconnects on
// demand. The fail-over decides when to use the address.

import { randomBytes } from "node:crypto";
import { isIP } from "node:net";
import { setImmediate as nextTurn } from "node:timers/promises";
import { type Address, needsPadding } from "./address.js";
import type { Channel, Outcome } from "./failover.js";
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
import { openTransport, type Transport } from "./transport.js";

interface PendingFrame {
  checks: readonly EncodedCheck[];
  isPadded: boolean;
  deadlineMs: number;
  isOverdue: boolean;
  isExtended: boolean;
  /** It also keeps the process alive while the frame is in flight. */
  timer: NodeJS.Timeout;
  resolve: (outcome: Outcome) => void;
}

export class Connection implements Channel {
  readonly #address: Address;
  readonly #nowMs: () => number;
  readonly #wait: NeededWait;
  readonly #pending = new Map<bigint, PendingFrame>();
  /** The reserves that have timed out, oldest first. No caller will see their grants. */
  readonly #abandoned = new Set<bigint>();
  #transport: Transport | undefined;
  #isOpen = false;
  #isPadded: boolean;
  /** A random start makes it hard to forge a reply, and 63 bits leave room to count. */
  #nextId = randomBytes(8).readBigUInt64LE() >> 1n;
  #lastReceivedId = -1n;
  /** When the first frame after the latest reply was sent. */
  #silentSinceMs: number | undefined;

  constructor(address: Address, nowMs: () => number, wait: NeededWait) {
    this.#address = address;
    this.#nowMs = nowMs;
    this.#wait = wait;
    this.#isPadded = needsPadding(address);
  }

  send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome> {
    if (this.#mayHaveMoved(timeoutMs)) this.close();
    this.#silentSinceMs ??= this.#nowMs();
    this.#transport ??= openTransport(this.#address, {
      handleOpen: () => this.#handleOpen(),
      handleFrame: (frame) => this.#handleFrame(frame),
      handleFailure: (cause) => this.close(cause),
    });
    return new Promise((resolve) => {
      const id = this.#nextId++;
      const timer = setTimeout(() => void this.#handleTimeout(id, frame), Math.ceil(timeoutMs));
      const deadlineMs = this.#nowMs() + timeoutMs;
      const flags = { isPadded: false, isOverdue: false, isExtended: false };
      const frame = { checks, deadlineMs, timer, resolve, ...flags };
      this.#pending.set(id, frame);
      if (this.#isOpen) this.#transmit(id, frame);
    });
  }

  /** Closes the socket and ends the frames in flight. The next frame opens a new socket. */
  close(cause: "lost" | "garbled" = "lost"): void {
    for (const id of this.#pending.keys()) this.#settle(id, this.#isOpen ? cause : "unreachable");
    this.#transport?.close();
    this.#transport = undefined;
    this.#isOpen = false;
    this.#silentSinceMs = undefined;
  }

  /** A host that has vanished causes no error, so only silence shows that its name may have moved. */
  #mayHaveMoved(timeoutMs: number): boolean {
    if (!this.#isOpen || this.#silentSinceMs === undefined) return false;
    if (this.#nowMs() - this.#silentSinceMs <= Math.max(timeoutMs, SILENCE_MS_MAX)) return false;
    return this.#address.kind === "udp" && isIP(this.#address.host) === 0;
  }

  #handleOpen(): void {
    this.#isOpen = true;
    for (const [id, frame] of this.#pending) {
      this.#transmit(id, frame);
      // A blocked event loop used up the time before the node could see the frame.
      if (this.#nowMs() >= frame.deadlineMs) {
        frame.timer.refresh();
        frame.isOverdue = false;
      }
    }
  }

  #handleFrame(bytes: Buffer): void {
    const id = frameId(bytes);
    if (id === null) return;
    this.#lastReceivedId = id;
    this.#silentSinceMs = undefined;
    const frame = this.#pending.get(id);
    const waitMs = decodeNotice(bytes);
    if (frame === undefined) {
      if (waitMs === null && this.#abandoned.delete(id)) this.#release(decodeReply(bytes));
      return;
    }
    if (waitMs !== null) {
      this.#extend(id, frame, waitMs);
      return;
    }
    const reply = decodeReply(bytes);
    if (reply?.kind === "error" && reply.code === ERROR_NEEDS_PADDING && !frame.isPadded) {
      this.#isPadded = true;
      this.#transmit(id, frame);
    } else {
      this.#settle(id, outcomeOf(reply, frame.checks.length));
    }
  }

  /** Sends one release for a late grant. If that is lost, the reservation expires. */
  #release(reply: Reply | null): void {
    const record = reply?.kind === "answers" ? reply.answers[0] : undefined;
    if (typeof record !== "object" || record.grant === undefined) return;
    const release = encodeSettlement(record.grant.id, { op: "release" });
    this.#transport?.send(encodeFrame(this.#nextId++, [release], this.#isPadded, this.#wait));
  }

  /** Gives a deferred frame the wait that its node has announced, once. */
  #extend(id: bigint, frame: PendingFrame, waitMs: number): void {
    if (frame.isExtended) return;
    frame.isExtended = true;
    frame.isOverdue = false;
    clearTimeout(frame.timer);
    const leftMs = Math.max(frame.deadlineMs - this.#nowMs(), 0) + waitMs;
    frame.timer = setTimeout(() => void this.#handleTimeout(id, frame), Math.ceil(leftMs));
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
    if (frame.checks.some(isReserve)) this.#abandoned.add(id);
    const [oldest = id] = this.#abandoned;
    if (this.#abandoned.size > ABANDONED_MAX) this.#abandoned.delete(oldest);
    this.#settle(id, this.#isOpen ? "timed_out" : "unreachable");
    // Otherwise the frames for a node that has stopped reading would pile up without a bound.
    if (this.#isOpen && this.#transport?.isStalled()) this.close();
  }

  #transmit(id: bigint, frame: PendingFrame): void {
    frame.isPadded = this.#isPadded;
    this.#transport?.send(encodeFrame(id, frame.checks, frame.isPadded, this.#wait));
  }

  #settle(id: bigint, outcome: Outcome): void {
    const frame = this.#pending.get(id);
    this.#pending.delete(id);
    clearTimeout(frame?.timer);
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
/** A host name is looked up again after its node was silent for this long. */
const SILENCE_MS_MAX = 1000;
