// Sends frames so that no flood leaves them to the policy
// (docs/connect/clients.md#overload-and-outages).

import { setTimeout as sleep } from "node:timers/promises";
import { type Failover, mayHaveSpent, type Outcome, TEST } from "./failover.js";
import { Liveness, PATIENCE_MS, PROBE_MS, STRICT_PATIENCE_MS } from "./liveness.js";
import { asPeeks, type EncodedCheck } from "./request.js";
import { CheckError, type Silence } from "./types.js";

/** A frame whose answer a flood may have cost. It is denied under every policy. */
export class Overload {
  constructor(readonly silence: Silence) {}
}

export type Delivery = Outcome | Overload | CheckError;

/**
 * Neither a fixed time-out nor a slow node leaves a `strict` reserve to the policy, and it may be
 * repeated.
 */
export type Manner = "plain" | "strict";

export class Sender {
  readonly #failover: Failover;
  readonly #timeoutMs: number;
  readonly #isTimeoutFixed: boolean;
  readonly #nowMs: () => number;
  readonly #liveness = new Liveness();
  /** The frames that wait for places, oldest first. `shift` would copy a long array. */
  #waiting: { first: Turn; last: Turn } | undefined;
  #calls = 0;
  #freePlaces: number;
  #settlements = 0;
  #isFirstCall = true;
  #closes = 0;

  constructor(failover: Failover, timeoutMs: number, isFixed: boolean, nowMs: () => number) {
    this.#failover = failover;
    this.#timeoutMs = timeoutMs;
    this.#isTimeoutFixed = isFixed;
    this.#freePlaces = isFixed ? CALLS_IN_FLIGHT_MAX : PLACES;
    this.#nowMs = nowMs;
  }

  /** The calls in progress. */
  get calls(): number {
    return this.#calls;
  }

  /** Waits for a place for each of the `calls` that share a frame, and sends that frame. */
  async send(checks: readonly EncodedCheck[], manner: Manner, calls = 1): Promise<Delivery> {
    if (this.#calls + calls > CALLS_MAX) {
      return new CheckError("busy", `\`${CALLS_MAX}\` calls are in progress; await some first`);
    }
    const isGuarded = manner === "strict" || !(this.#isTimeoutFixed || this.#isFirstCall);
    this.#isFirstCall = false;
    this.#calls += calls;
    const mustWait = this.#waiting !== undefined || calls > this.#freePlaces;
    let isLoaded = manner === "strict" || this.#calls >= LOADED_CALLS_MIN;
    try {
      if (mustWait) await this.#awaitTurn(calls);
      else this.#freePlaces -= calls;
      // In a list, the usual time-out is what causes fail-over.
      const outcome =
        mustWait && this.#liveness.isSilent
          ? "not_asked"
          : await this.#attempt(checks, manner, isGuarded && !this.#failover.isList, calls);
      if (typeof outcome !== "string") return outcome;
      isLoaded ||= this.#calls >= LOADED_CALLS_MIN;
      const delivery = isGuarded ? await this.#recover(checks, outcome, manner, isLoaded) : outcome;
      if (typeof delivery === "string") this.#liveness.isSilent = true;
      return delivery;
    } finally {
      this.#calls -= calls;
      this.#freePlaces += calls;
      this.#passTurns();
    }
  }

  /** Settlements have places of their own, which a flood of checks cannot take. */
  async settle(settlement: EncodedCheck): Promise<Outcome | CheckError> {
    if (this.#settlements === CALLS_IN_FLIGHT_MAX) return "overloaded";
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
    calls = 1,
  ): Promise<Outcome | CheckError> {
    const liveness = this.#liveness;
    const sentAtMs = this.#nowMs();
    const isStrict = manner === "strict";
    const isPatient = mayWait && !this.#isTimeoutFixed && !liveness.isOutage;
    if (liveness.handleFrame(sentAtMs, isPatient, calls) && liveness.pollProbes(sentAtMs))
      void this.#probe();
    const patienceMs = isStrict ? STRICT_PATIENCE_MS : PATIENCE_MS;
    const outcome = await this.#failover.send(
      checks,
      this.#timeoutMs + (isPatient ? patienceMs : 0),
    );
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

  #awaitTurn(calls: number): Promise<void> {
    return new Promise((begin) => {
      const turn = { calls, begin };
      if (this.#waiting) this.#waiting.last.next = turn;
      this.#waiting = { first: this.#waiting?.first ?? turn, last: turn };
    });
  }

  #passTurns(): void {
    while (this.#waiting && this.#waiting.first.calls <= this.#freePlaces) {
      const { first, last } = this.#waiting;
      this.#waiting = first.next && { first: first.next, last };
      this.#freePlaces -= first.calls;
      first.begin();
    }
  }
}

interface Turn {
  calls: number;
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
const CALLS_IN_FLIGHT_MAX = 1024;
/** It bounds the memory of waiting calls. Few servers hold more connections. */
export const CALLS_MAX = 65_536;
/** With fewer calls in progress, no flood can be the reason for a missing answer. */
const LOADED_CALLS_MIN = 16;
/** How often a call looks at the result of another call's probes. */
const PAUSE_MS = 10;
