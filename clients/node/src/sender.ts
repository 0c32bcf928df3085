// Sends frames so that no flood leaves them to the policy
// (docs/connect/clients.md#overload-and-outages).

import { setTimeout as sleep } from "node:timers/promises";
import { type Failover, mayHaveSpent, type Outcome, TEST } from "./failover.js";
import { Liveness, PATIENCE_MS, PROBE_MS, STRICT_PATIENCE_MS } from "./liveness.js";
import { Pooler } from "./pooler.js";
import { asPeeks, type EncodedCheck } from "./request.js";
import { CheckError, type Silence } from "./types.js";

/** A frame whose answer a flood may have cost. It is denied under every policy. */
export class Overload {
  constructor(readonly silence: Silence) {}
}

export type Delivery = Outcome | Overload | CheckError;

/**
 * A `pooled` check may share its frame with those of other calls. Neither a fixed time-out nor a slow
 * node leaves a `strict` reserve to the policy, and it may be repeated.
 */
export type Manner = "plain" | "pooled" | "strict";

export class Sender {
  readonly #pooler: Pooler;
  readonly #failover: Failover;
  readonly #timeoutMs: number;
  readonly #isTimeoutFixed: boolean;
  readonly #nowMs: () => number;
  readonly #liveness = new Liveness();
  /** The calls that wait for a place, oldest first. `shift` would copy a long array. */
  #waiting: { first: Turn; last: Turn } | undefined;
  #calls = 0;
  #settlements = 0;
  #isFirstCall = true;
  #closes = 0;

  constructor(failover: Failover, timeoutMs: number, isFixed: boolean, nowMs: () => number) {
    this.#failover = failover;
    this.#pooler = new Pooler(failover);
    this.#timeoutMs = timeoutMs;
    this.#isTimeoutFixed = isFixed;
    this.#nowMs = nowMs;
  }

  /** Waits for a place, and sends a frame. */
  async send(checks: readonly EncodedCheck[], manner: Manner = "plain"): Promise<Delivery> {
    if (this.#calls === CALLS_MAX) {
      return new CheckError("busy", `\`${CALLS_MAX}\` calls are in progress; await some first`);
    }
    const isGuarded = manner === "strict" || !(this.#isTimeoutFixed || this.#isFirstCall);
    this.#isFirstCall = false;
    const mustWait = ++this.#calls > (this.#isTimeoutFixed ? FRAMES_IN_FLIGHT_MAX : PLACES);
    let isLoaded = manner === "strict" || this.#calls >= LOADED_CALLS_MIN;
    try {
      if (mustWait) await this.#awaitTurn();
      // In a list, the usual time-out is what causes fail-over.
      const outcome =
        mustWait && this.#liveness.isSilent
          ? "not_asked"
          : await this.#attempt(checks, manner, isGuarded && !this.#failover.isList);
      if (typeof outcome !== "string") return outcome;
      isLoaded ||= this.#calls >= LOADED_CALLS_MIN;
      const delivery = isGuarded ? await this.#recover(checks, outcome, manner, isLoaded) : outcome;
      if (typeof delivery === "string") this.#liveness.isSilent = true;
      return delivery;
    } finally {
      this.#calls--;
      this.#passTurn();
    }
  }

  /** Settlements have places of their own, which a flood of checks cannot take. */
  async settle(settlement: EncodedCheck): Promise<Outcome | CheckError> {
    if (this.#settlements === FRAMES_IN_FLIGHT_MAX) return "overloaded";
    this.#settlements++;
    try {
      return await this.#attempt([settlement], "plain", false);
    } finally {
      this.#settlements--;
    }
  }

  /** Ends the running probes, which would open the sockets again. */
  close(): void {
    this.#closes++;
  }

  /** After a `silence`, waits for a sign of life or an outage. */
  async isDown(silence: Silence): Promise<boolean> {
    const liveness = this.#liveness;
    const signs = liveness.signs;
    if (silence === "overloaded") liveness.handleSignOfLife(silence);
    while (liveness.signs === signs && !liveness.isOutage) {
      await (liveness.pollProbes(this.#nowMs()) ? this.#probe() : sleep(PAUSE_MS));
    }
    return liveness.isOutage;
  }

  /** Asks a living node once more, without spending a cost twice. */
  async #recover(
    checks: readonly EncodedCheck[],
    silence: Silence,
    manner: Manner,
    isLoaded: boolean,
  ): Promise<Delivery> {
    if (await this.isDown(silence)) return silence;
    // A peek could deny a check for its own spending, which only a flood justifies.
    if (mayHaveSpent(silence) && !isLoaded) return silence;
    const isRepeatable = !mayHaveSpent(silence) || manner === "strict";
    const repeated = isRepeatable ? checks : asPeeks(checks);
    if (repeated === undefined) return new Overload(silence);
    const outcome = await this.#attempt(repeated, manner, true);
    if (typeof outcome !== "string") return outcome;
    const cause = mayHaveSpent(silence) ? silence : outcome;
    if (await this.isDown(outcome)) return cause;
    const isShort =
      outcome === "overloaded" || (!mayHaveSpent(outcome) && this.#liveness.isOverloaded);
    return isLoaded || isShort ? new Overload(cause) : cause;
  }

  async #attempt(
    checks: readonly EncodedCheck[],
    manner: Manner,
    mayWait: boolean,
  ): Promise<Outcome | CheckError> {
    const liveness = this.#liveness;
    const sentAtMs = this.#nowMs();
    const isStrict = manner === "strict";
    const isPatient = mayWait && !this.#isTimeoutFixed && !liveness.isOutage;
    if (liveness.handleFrame(sentAtMs, isPatient) && liveness.pollProbes(sentAtMs))
      void this.#probe();
    const patienceMs = isStrict ? STRICT_PATIENCE_MS : PATIENCE_MS;
    const way = manner === "pooled" ? this.#pooler : this.#failover;
    const outcome = await way.send(checks, this.#timeoutMs + (isPatient ? patienceMs : 0));
    const isTimely = !isPatient || isStrict || this.#nowMs() - sentAtMs <= PROBE_MS;
    if (isTimely && silenceOf(outcome) === undefined) liveness.handleSignOfLife();
    return outcome;
  }

  /** Probes until a sign of life or an outage, whether or not a call waits for that. */
  async #probe(): Promise<void> {
    const liveness = this.#liveness;
    const signs = liveness.signs;
    const closes = this.#closes;
    while (this.#closes === closes) {
      const sentAtMs = this.#nowMs();
      this.#failover.endBackoffs();
      const outcome = await this.#failover.send([...TEST], PROBE_MS);
      liveness.handleProbe(sentAtMs, this.#nowMs(), silenceOf(outcome));
      if (liveness.signs !== signs || liveness.isOutage) break;
      await sleep(Math.max(sentAtMs + PROBE_MS - this.#nowMs(), 0));
    }
    liveness.endProbes();
  }

  #awaitTurn(): Promise<void> {
    return new Promise((begin) => {
      const turn = { begin };
      if (this.#waiting) this.#waiting.last.next = turn;
      this.#waiting = { first: this.#waiting?.first ?? turn, last: turn };
    });
  }

  #passTurn(): void {
    if (this.#waiting === undefined) return;
    const { first, last } = this.#waiting;
    this.#waiting = first.next && { first: first.next, last };
    first.begin();
  }
}

interface Turn {
  begin: () => void;
  next?: Turn;
}

function silenceOf(outcome: Outcome | CheckError): Silence | undefined {
  if (outcome instanceof CheckError) return "unreachable";
  return typeof outcome === "string" ? outcome : undefined;
}

/** A UDP socket of Linux holds this many usual frames, even with the default `rmem_max`. */
const PLACES = 256;
/** The places under a fixed time-out, and those of settlements. */
const FRAMES_IN_FLIGHT_MAX = 1024;
/** It bounds the memory of waiting calls. Few servers hold more connections. */
export const CALLS_MAX = 65_536;
/** With fewer calls in progress, no flood can be the reason for a missing answer. */
const LOADED_CALLS_MIN = 16;
/** How often a call looks at the result of another call's probes. */
const PAUSE_MS = 10;
