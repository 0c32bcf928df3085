// Tells an outage from an overloaded client (docs/connect/clients.md#overload-and-outages). This
// module owns no socket or clock.

import type { Silence } from "./types.js";

/** It counts unanswered probes instead of time, so that a stalled process does not blame the node. */
export class Liveness {
  /** It grows with each sign of life. */
  signs = 0;
  /** Whether the policy has answered since the last sign of life. */
  isSilent = false;
  #failedProbes = 0;
  #probeAtMs = -Infinity;
  /** When the first patient frame since the last sign of life was sent. */
  #askedAtMs = Infinity;

  get isOutage(): boolean {
    return this.#failedProbes >= PROBES_MAX;
  }

  handleSignOfLife(): void {
    this.signs++;
    this.isSilent = false;
    this.#failedProbes = 0;
    this.#askedAtMs = Infinity;
  }

  handlePatientFrame(nowMs: number): void {
    this.#askedAtMs = Math.min(this.#askedAtMs, nowMs);
  }

  /** Whether probes must find out if the node is slow, or this process. */
  isInDoubt(nowMs: number): boolean {
    return !this.isOutage && nowMs - this.#askedAtMs > PROBE_MS;
  }

  /** Whether the caller must send the next probe. */
  pollProbe(nowMs: number): boolean {
    if (nowMs < this.#probeAtMs) return false;
    this.#probeAtMs = Infinity;
    return true;
  }

  /** `silence` is absent if a node has answered. */
  handleProbe(sentAtMs: number, nowMs: number, silence: Silence | undefined): void {
    this.#probeAtMs = sentAtMs + PROBE_MS;
    const isLate = silence === "unreachable" && nowMs - sentAtMs > REFUSAL_MS_MAX;
    if (silence === undefined || silence === "overloaded") this.handleSignOfLife();
    else if (silence === "timed_out" || isLate) this.#failedProbes++;
    else this.#failedProbes = PROBES_MAX;
  }
}

/** The time-out of a probe, and the least time between two. A slower answer is no sign of life. */
export const PROBE_MS = 50;
/** What a frame adds to the default time-out. With the probes, a frozen node costs about a second. */
export const PATIENCE_MS = 400;
export const STRICT_PATIENCE_MS = 1000;
const PROBES_MAX = 16;
/** A probe that took longer to find no node has waited for a connection or for a test. */
const REFUSAL_MS_MAX = PROBE_MS / 4;
