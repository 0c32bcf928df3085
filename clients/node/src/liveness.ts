// Tells an outage from an overloaded client (docs/connect/middleware.md#overload-and-outages). This
// module owns no socket or clock.

/** What a call does next. A number is a pause in milliseconds. */
export type Step = "alive" | "down" | "probe" | number;

/** It counts rounds instead of time, so that a stalled process does not blame the node. */
export class Liveness {
  #answers = 0;
  /** The rounds since the last answer. */
  #rounds = 0;
  #roundEndsAtMs = -Infinity;
  #silenceAtMs = -Infinity;

  /** What a reserve adds to the default time-out. */
  get patienceMs(): number {
    return this.#rounds < ROUNDS_KEPT ? PATIENCE_MS : 0;
  }

  handleAnswer(): void {
    this.#answers++;
    this.#rounds = 0;
  }

  /** Returns the mark for {@link poll}. */
  handleSilence(nowMs: number): number {
    if (nowMs - this.#silenceAtMs > IDLE_MS) this.#rounds = Math.min(this.#rounds, ROUNDS_KEPT);
    this.#silenceAtMs = nowMs;
    return this.#answers;
  }

  /** One of the waiting calls sends the probe of each round. */
  poll(mark: number, nowMs: number): Step {
    if (this.#answers !== mark) return "alive";
    if (this.#rounds > ROUNDS_MAX) return "down";
    if (nowMs < this.#roundEndsAtMs) return this.#roundEndsAtMs - nowMs;
    this.#roundEndsAtMs = nowMs + ROUND_MS;
    return ++this.#rounds > ROUNDS_MAX ? "down" : "probe";
  }
}

export const ROUND_MS = 50;
/** Together they outlast the longest backoff. */
const ROUNDS_MAX = 20;
/** The node may have returned while the client was idle, so the last two rounds are repeated. */
const ROUNDS_KEPT = ROUNDS_MAX - 2;
const IDLE_MS = 1000;
const PATIENCE_MS = 1000;
