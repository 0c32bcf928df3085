// Puts the calls of one turn of the event loop into one frame. A frame for each would cost the
// application more CPU time than all the rest of a call.

import type { Forwarded } from "./reply.js";
import type { EncodedCheck } from "./request.js";
import { CALLS_MAX, type Delivery, type Sender } from "./sender.js";
import { type Answer, CheckError } from "./types.js";

/** Waits for the answer to one check. Only a forwarded request can get a `Forwarded`. */
export interface Caller {
  resolve: (answer: Answer | Forwarded) => void;
  reject: (error: CheckError) => void;
}

type ResultOf = (
  delivery: Delivery,
  index: number,
  check: EncodedCheck,
) => Answer | Forwarded | CheckError;

export class Pooler {
  readonly #sender: Sender;
  readonly #resultOf: ResultOf;
  readonly #nowMs: () => number;
  #checks: EncodedCheck[] = [];
  #callers: Caller[] = [];
  #bytes = 0;
  #isFlushDue = false;
  #pausedUntilMs: number | undefined;

  constructor(sender: Sender, resultOf: ResultOf, nowMs: () => number) {
    this.#sender = sender;
    this.#resultOf = resultOf;
    this.#nowMs = nowMs;
  }

  /**
   * Sends a call. If it `mayShare` a frame and others are in progress, it waits for the end of the
   * turn, where its time-out starts. A single caller never waits.
   */
  send(check: EncodedCheck, caller: Caller, mayShare: boolean): void {
    const calls = this.#sender.calls + this.#checks.length;
    const waits = mayShare && calls > 0 && calls < CALLS_MAX && !this.#isPaused();
    const bytes = Math.max(check.record.length, check.wantsDetails ? DETAILED_BYTES : PLAIN_BYTES);
    if (!waits || this.#bytes + bytes > POOL_BYTES_MAX) this.flush();
    this.#checks.push(check);
    this.#callers.push(caller);
    this.#bytes += bytes;
    if (!waits) this.flush();
    else if (!this.#isFlushDue) this.#flushAfterTurn();
  }

  /** Sends the calls that wait, so that no later frame overtakes them. */
  flush(): void {
    const checks = this.#checks;
    const callers = this.#callers;
    if (checks.length === 0) return;
    this.#checks = [];
    this.#callers = [];
    this.#bytes = 0;
    void this.#sender.send(checks, "plain", checks.length).then((delivery) => {
      checks.forEach((check, at) => {
        const result = this.#resultOf(delivery, at, check);
        if (result instanceof CheckError) callers[at]?.reject(result);
        else callers[at]?.resolve(result);
      });
    });
  }

  /** A deferred check delays its whole frame, so calls go alone while the node defers some. */
  handleNotice(waitMs: number): void {
    this.#pausedUntilMs = Math.max(this.#pausedUntilMs ?? 0, this.#nowMs() + waitMs + PAUSE_MS);
  }

  #isPaused(): boolean {
    if (this.#pausedUntilMs !== undefined && this.#nowMs() >= this.#pausedUntilMs)
      this.#pausedUntilMs = undefined;
    return this.#pausedUntilMs !== undefined;
  }

  #flushAfterTurn(): void {
    this.#isFlushDue = true;
    setImmediate(() => {
      this.#isFlushDue = false;
      this.flush();
    });
  }
}

/** Each check takes room for its record or its answer, whichever is larger. Both then fit a frame. */
const POOL_BYTES_MAX = 64_000;
/**
 * It covers the details of about 50 limits, and the headers. It also keeps a frame with a forwarded
 * request below the 64 records that such a frame may have.
 */
const DETAILED_BYTES = 4000;
/** It covers the headers. */
const PLAIN_BYTES = 1000;
/** How long calls still go alone after the wait that a node has announced. */
const PAUSE_MS = 100;
