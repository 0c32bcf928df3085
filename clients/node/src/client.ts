// The public client: calls, batches and the policy for a silent node. Only this module reads the
// environment and the time.

import assert from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";
import { needsPadding, parseAddresses } from "./address.js";
import { addressKey } from "./caller.js";
import { Keyring } from "./credentials.js";
import { Dialer } from "./dialer.js";
import { Failover, type Outcome } from "./failover.js";
import { encodeForward, type Forward, type HeaderList } from "./forward.js";
import type { ClientSettings } from "./link.js";
import { LocalLimit } from "./local-limit.js";
import { type Caller, Pooler } from "./pooler.js";
import {
  type Forwarded,
  frameError,
  type Grant,
  type ReplyRecord,
  STATUS_OTHER_HEADERS,
  STATUS_STARTING,
  statusError,
} from "./reply.js";
import {
  byUnit,
  type EncodedCheck,
  encodeCall,
  encodeCheck,
  encodeReserve,
  encodeSettlement,
  keyOf,
  pack,
} from "./request.js";
import { Reservation } from "./reservation.js";
import { type Delivery, type Manner, Overload, Sender } from "./sender.js";
import { TcpDialer } from "./tcp-dialer.js";
import {
  type Answer,
  type Bytes,
  type Check,
  CheckError,
  type CheckOptions,
  type Cost,
  type Credentials,
  type Operation,
  type ReserveOptions,
  type Settled,
  type Silence,
  type Verdict,
} from "./types.js";

/** The settings of a client. The defaults suit a node on the same host. */
export interface ClientOptions extends Credentials {
  /**
   * The node's address, or up to 16 in order of preference. The default is `RLNODE_ADDR`, or else
   * `127.0.0.1:7400`.
   */
  address?: string | readonly string[] | undefined;
  /**
   * How long to wait for the answer to a frame: 1 to 60,000. A shorter time-out leaves more answers
   * to the policy. A longer one delays callers while the node is silent.
   *
   * The default is 20, which grows while a node is alive or waits for its peers. A given time-out is
   * fixed, so a flood that delays this process can reach the policy.
   * A call may first wait up to a second for a TCP connection.
   */
  timeoutMs?: number | undefined;
  /**
   * The policy that answers when no node does. The default allows, but lets middleware with
   * `outcome` count failures locally. `"allow"` allows every request.
   */
  onSilence?: "allow" | "deny" | LocalLimit | undefined;
}

/**
 * Sends checks to a node. One client serves any number of concurrent calls. It connects at its
 * first call, and does not keep the process alive while it is idle.
 *
 * A single call rejects only with a {@link CheckError}.
 */
export class Client {
  readonly #dialers: (Dialer | TcpDialer)[];
  readonly #sender: Sender;
  readonly #pooler: Pooler;
  /** Under a fixed time-out, a node does not announce that it defers a check. */
  readonly #getsNotices: boolean;
  /** A padded datagram with several checks would exceed the MTU. */
  readonly #isPadded: boolean;
  readonly #maxWaitUs: number | null;
  readonly #onSilence: "allow" | "deny" | LocalLimit;
  #headerList: HeaderList | undefined;

  /**
   * Whether the application has not chosen a policy.
   *
   * @internal
   */
  readonly hasDefaultPolicy: boolean;

  /** @throws {TypeError | RangeError} if an option is invalid, or a file is unusable. */
  constructor(options: ClientOptions = {}) {
    const { address, timeoutMs = 20, onSilence = "allow" } = options;
    if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX)) {
      throw new RangeError(`timeoutMs \`${timeoutMs}\` is invalid; give 1 to ${TIMEOUT_MS_MAX}`);
    }
    if (!(onSilence instanceof LocalLimit) && !["allow", "deny"].includes(onSilence)) {
      throw new TypeError(
        `onSilence \`${onSilence}\` is invalid; give "allow", "deny" or a LocalLimit`,
      );
    }
    const addresses = parseAddresses(address ?? defaultAddress());
    const halfUs = Math.floor(timeoutMs * 500);
    this.#getsNotices = options.timeoutMs === undefined;
    const shared: ClientSettings = {
      nowMs,
      wait: this.#getsNotices ? "announced" : halfUs,
      handleNotice: (waitMs) => this.#pooler.handleNotice(waitMs),
    };
    let keyring: Keyring | undefined;
    this.#dialers = addresses.map((address) => {
      if (address.kind === "udp" || address.kind === "unix") return new Dialer(address, shared);
      keyring ??= new Keyring(options, process.env);
      return new TcpDialer(address, keyring, shared);
    });
    const failover = new Failover(this.#dialers, nowMs, Math.random);
    this.#sender = new Sender(failover, timeoutMs, options.timeoutMs !== undefined, nowMs);
    this.#pooler = new Pooler(this.#sender, this.#resultOf.bind(this), nowMs);
    this.#isPadded = addresses.some((it) => it.kind === "udp" && needsPadding(it));
    this.#maxWaitUs = timeoutMs < 2 * OLD_NODE_WAIT_MS ? halfUs : null;
    this.#onSilence = onSilence;
    this.hasDefaultPolicy = options.onSilence === undefined;
  }

  /** Spends the cost if every limit admits it. Otherwise changes nothing. */
  check(key: Bytes, options?: CheckOptions): Promise<Answer> {
    return this.#call("check", key, options, this.#getsNotices);
  }

  /** Answers like {@link check}, but changes nothing. */
  peek(key: Bytes, options?: CheckOptions): Promise<Answer> {
    return this.#call("peek", key, options, this.#getsNotices);
  }

  /** Always spends, going into bounded debt. Use it for a cost that is known only afterwards. */
  debit(key: Bytes, options?: CheckOptions): Promise<Answer> {
    return this.#call("debit", key, options, false);
  }

  /** Returns units that a check or debit spent. */
  refund(key: Bytes, options?: CheckOptions): Promise<Answer> {
    return this.#call("refund", key, options, false);
  }

  /** Decides any number of checks in order. An error takes the place of its check's answer. */
  async batch(checks: readonly Check[]): Promise<(Answer | CheckError)[]> {
    const encoded = checks.map((check) => this.#tryEncode(check));
    const valid = encoded.filter((it): it is EncodedCheck => !(it instanceof CheckError));
    const results: (Answer | CheckError)[] = [];
    let outcome: Delivery | undefined;
    for (const group of pack(valid)) {
      if (typeof outcome === "string") outcome = "not_asked";
      else if (outcome instanceof Overload) outcome = new Overload("not_asked");
      else outcome = await this.#send(group, "plain");
      for (const [index, check] of group.entries()) {
        results.push(this.#resultOf(outcome, index, check) as Answer | CheckError);
      }
    }
    let next = 0;
    return encoded.map((it) =>
      it instanceof CheckError ? it : (results[next++] ?? assert.fail("each check has a result")),
    );
  }

  /** Decides like {@link check}, and holds the cost and any slots until they are settled. */
  async reserve(key: Bytes, options: ReserveOptions = {}): Promise<Reservation> {
    const { cost = 1 } = options;
    const encoded = encodeReserve(key, { ...options, cost }, this.#maxWaitUs);
    const estimate = byUnit(cost);
    const send = (settlement: EncodedCheck) => this.#settle(settlement);
    const withoutId = (answer: Answer) => {
      const granted = answer.allowed ? Object.fromEntries(estimate) : {};
      return new Reservation({ answer, id: null, granted, ttlMs: null }, send);
    };

    const delivery = await this.#send([encoded], "plain");
    if (delivery instanceof Overload)
      return withoutId(this.#fallBack(encoded, delivery.silence, "deny"));
    const record = soleRecord(delivery);
    if (typeof record === "string") return withoutId(this.#fallBack(encoded, record));
    const { grant, ...answer } = record;
    if (!answer.allowed) return withoutId(answer);
    if (grant?.amounts.length !== estimate.size)
      return withoutId(this.#fallBack(encoded, "garbled"));
    const amountAt = (index: number) => grant.amounts[index] ?? assert.fail("the counts are equal");
    const granted = Object.fromEntries(
      [...estimate.keys()].map((unit, at) => [unit, amountAt(at)]),
    );
    return new Reservation({ answer, id: grant.id, granted, ttlMs: grant.ttlMs }, send);
  }

  /**
   * Charges the real cost and frees the slots. An omitted unit costs what was granted.
   *
   * Like {@link release} and {@link renew}, it makes up to three attempts while no node answers or
   * too many settlements are in flight.
   */
  async commit(id: string, cost?: Cost): Promise<Settled> {
    return this.#settle(encodeSettlement(id, { op: "commit", cost }));
  }

  /** Returns all units of a reservation and frees its slots. */
  async release(id: string): Promise<Settled> {
    return this.#settle(encodeSettlement(id, { op: "release" }));
  }

  /** Keeps a reservation open for `ttlMs` from now, or else for its last time to live. */
  async renew(id: string, ttlMs?: number): Promise<Settled> {
    return this.#settle(encodeSettlement(id, { op: "renew", ttlMs }));
  }

  /** Closes the sockets. The policy answers the calls in flight, and a later call reconnects. */
  close(): void {
    this.#pooler.flush();
    this.#sender.close();
    for (const dialer of this.#dialers) dialer.close();
  }

  /**
   * Forwards a request for a middleware. A plain {@link Answer} means that no node has decided.
   * A check shares frames under a fixed time-out too. A reserve reaches the policy only in an outage.
   *
   * @internal
   */
  forward(forward: Forward, hasAllHeaders = false): Promise<Forwarded | Answer> {
    return new Promise((resolve, reject) => {
      const list = hasAllHeaders ? undefined : this.#headerList;
      const check = encodeForward(forward, list, this.#maxWaitUs);
      if (!forward.reserve) {
        this.#pooler.send(check, { resolve, reject }, !this.#isPadded);
        return;
      }
      void this.#send([check], "strict").then((delivery) => {
        const result = this.#resultOf(delivery, 0, check);
        if (result instanceof CheckError) reject(result);
        else resolve(result);
      });
    });
  }

  /**
   * Decides a forwarded request after an error. An overload denies it, because a flood must not
   * reach the policy.
   *
   * @internal
   */
  decideWithoutNode(forward: Forward, silence: "overloaded" | "unreachable"): Answer {
    const check = encodeForward(forward, this.#headerList, this.#maxWaitUs);
    return this.#fallBack(check, silence, silence === "overloaded" ? "deny" : this.#onSilence);
  }

  /**
   * The handle for the grant of a forwarded request.
   *
   * @internal
   */
  reservationOf(answer: Answer, { id, ttlMs }: Grant): Reservation {
    return new Reservation({ answer, id, granted: {}, ttlMs }, (settlement, op) =>
      op === "commit" ? this.#commitStrictly(settlement) : this.#settle(settlement),
    );
  }

  /**
   * Sends a report at once and only once, because a second one would count the response again.
   *
   * @internal
   */
  report(report: EncodedCheck): void {
    void this.#sender.settle(report);
  }

  /**
   * Answers by the policy, as if the node were unreachable. Use it after the error `credential`.
   *
   * @throws {CheckError} if the check is invalid.
   */
  fallBack(check: Check): Answer {
    return this.#fallBack(encodeCheck(check, this.#maxWaitUs), "unreachable");
  }

  /** Only what a peek can replace `mayShare` a frame, because a lost frame is repeated as a whole. */
  #call(
    op: Operation,
    key: Bytes,
    options: CheckOptions | undefined,
    mayShare: boolean,
  ): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const check = encodeCall(op, key, options ?? {}, this.#maxWaitUs);
      const caller = { resolve: resolve as Caller["resolve"], reject };
      this.#pooler.send(check, caller, mayShare && !this.#isPadded);
    });
  }

  #send(checks: readonly EncodedCheck[], manner: Manner): Promise<Delivery> {
    this.#pooler.flush();
    return this.#sender.send(checks, manner);
  }

  /** A lost commit would count as a failure, so it is repeated while a node is alive. */
  async #commitStrictly(commit: EncodedCheck): Promise<Settled> {
    const giveUpAtMs = nowMs() + COMMIT_MS_MAX;
    for (;;) {
      const settled = await this.#settle(commit);
      if (!settled.silence || nowMs() >= giveUpAtMs) return settled;
      if (await this.#sender.isDown(settled.silence)) return settled;
    }
  }

  /** A silence marks the address down, so the next attempt fails over. */
  async #settle(settlement: EncodedCheck): Promise<Settled> {
    for (let attempt = 0; ; attempt++) {
      const record = soleRecord(await this.#sender.settle(settlement));
      const result = typeof record === "string" ? record : settledOf(settlement, record);
      if (typeof result !== "string") return result;
      const pauseMs = RETRY_PAUSES_MS[attempt];
      if (pauseMs === undefined)
        return { accepted: false, outcome: null, ttlMs: null, silence: result };
      await sleep(pauseMs * (1 + Math.random() / 2));
    }
  }

  #tryEncode(check: Check): EncodedCheck | CheckError {
    try {
      return encodeCheck(check, this.#maxWaitUs);
    } catch (error) {
      if (error instanceof CheckError) return error;
      throw error;
    }
  }

  #resultOf(
    outcome: Delivery,
    index: number,
    check: EncodedCheck,
  ): Answer | Forwarded | CheckError {
    if (outcome instanceof Overload) return this.#fallBack(check, outcome.silence, "deny");
    if (outcome instanceof CheckError) return outcome;
    if (typeof outcome === "string") return this.#fallBack(check, outcome);
    if (outcome.kind === "error") return frameError(outcome);
    const answer = outcome.answers[index] ?? assert.fail("a reply has an answer for each check");
    if (answer === STATUS_STARTING) return this.#fallBack(check, "starting");
    if (answer === STATUS_OTHER_HEADERS) this.#headerList = undefined;
    if (typeof answer === "number") return statusError(answer);
    if ("list" in answer && answer.list) this.#headerList = answer.list;
    return answer;
  }

  #fallBack(check: EncodedCheck, silence: Silence, policy = this.#onSilence): Answer {
    const answer: Answer = {
      allowed: policy === "allow",
      silence,
      limitName: "",
      reason: null,
      limit: null,
      remaining: null,
      resetAfterMs: 0,
      resetAtMs: null,
      retryAfterMs: policy === "allow" ? 0 : DENIED_RETRY_MS,
      delayMs: 0,
      freshness: null,
      staleMs: 0,
      details: [],
      detailsCut: false,
      headers: null,
    };
    if (typeof policy === "string") return answer;
    const { key, requests, ip } = localViewOf(check);
    const verdict = policy.decide(check.op, key, requests, nowMs(), ip);
    return withVerdict(answer, verdict, check.wantsDetails);
  }
}

/**
 * Puts the verdict of a limit in this process into an answer of the policy.
 *
 * @internal
 */
export function withVerdict(answer: Answer, verdict: Verdict, wantsDetails: boolean): Answer {
  return {
    ...answer,
    ...verdict,
    resetAtMs: verdict.resetAfterMs === null ? null : Date.now() + verdict.resetAfterMs,
    details: wantsDetails ? [{ ...verdict, shadow: false }] : [],
  };
}

/** What a local limit counts. */
function localViewOf(check: EncodedCheck): { key: Buffer; requests: number; ip?: Bytes } {
  const { forward, requests, ip } = check;
  if (!forward) return { key: keyOf(check), requests, ip };
  const { localKey, address, notes } = forward;
  return {
    key: Buffer.from(localKey.length > 0 ? localKey : addressKey(address) || "-"),
    requests: notes.some(([name]) => name === "paid") ? 0 : requests,
    ip: ip ?? (address || undefined),
  };
}

/** The record of a frame with one request. Throws the {@link CheckError} of a refused one. */
function soleRecord(outcome: Outcome | CheckError): ReplyRecord | Silence {
  if (outcome instanceof CheckError) throw outcome;
  if (typeof outcome === "string") return outcome;
  if (outcome.kind === "error") throw frameError(outcome);
  const record = outcome.answers[0] ?? assert.fail("a reply has an answer for each check");
  if (typeof record === "number") throw statusError(record);
  return "answer" in record ? assert.fail("only a forwarded request has such an answer") : record;
}

function settledOf({ units = [] }: EncodedCheck, record: ReplyRecord): Settled | Silence {
  const { settled, unknownCosts = 0 } = record;
  if (settled === undefined) return "garbled";
  const unknownUnits = units.filter((_, at) => unknownCosts & (1 << at));
  return unknownUnits.length > 0 ? { ...settled, unknownUnits } : settled;
}

function nowMs(): number {
  return performance.now();
}

function defaultAddress(): string {
  const address = process.env.RLNODE_ADDR ?? "";
  return address === "" ? "127.0.0.1:7400" : address;
}

const TIMEOUT_MS_MAX = 60_000;
/** The wait of a node that ignores the request for the needed wait. */
const OLD_NODE_WAIT_MS = 5;
/** Half of the default time to live. */
const COMMIT_MS_MAX = 30_000;
/** The longest backoff, after which the client tries the node again. */
const DENIED_RETRY_MS = 1000;
/**
 * The least pause before each repeat of a settlement. Each outlasts the backoff that the attempts
 * before it can have caused.
 */
const RETRY_PAUSES_MS = [20, 40];
