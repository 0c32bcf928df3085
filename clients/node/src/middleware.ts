// What the express middleware and the fastify plugin share: the rules of
// docs/connect/middleware.md.

import assert from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { addressKey, addressOf, keepAddresses } from "./caller.js";
import { CheckReader, type CheckSources, type From, type HttpRequest } from "./checks.js";
import { type Client, withVerdict } from "./client.js";
import { type CrossOriginCall, crossOriginCall, type OwnHeaders, PreflightMemory } from "./cors.js";
import { entryName, LocalFailures } from "./local-failures.js";
import {
  Hold,
  type OutcomeOptions,
  type Reply,
  reservedUnits,
  unitOf,
  validateOutcome,
} from "./outcome.js";
import { byUnit } from "./request.js";
import type { Reservation } from "./reservation.js";
import {
  completeRefusal,
  type Headers,
  type OwnRefusal,
  rateLimitHeaders,
  type Refusal,
  refuseAnswer,
  refuseUnfit,
} from "./responses.js";
import { type Answer, type Check, CheckError, UnfitRequestError } from "./types.js";
import { waitWithCaller } from "./watch.js";

type Spend = (check: Check) => Promise<Answer>;

/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> extends CheckSources<Request> {
  /** The default is a `new Client()`. */
  client?: Client | undefined;
  /** Whether the request passes without a check. */
  skip?: From<Request, boolean> | undefined;
  /** Counts failures, and holds slots until the response ends. */
  outcome?: OutcomeOptions | undefined;
  /** Returns the response in place of a 429. If it fails, the standard refusal is sent. */
  onDenied?: ((request: Request, answer: Answer) => OwnRefusal | Promise<OwnRefusal>) | undefined;
  /** `false` leaves out `RateLimit*` and `X-RateLimit-*`. A refusal keeps `Retry-After`. */
  headers?: boolean | undefined;
  /** Receives warnings, such as about a silent node. The default is `console.warn`. */
  warn?: ((message: string) => void) | undefined;
}

/** What to do with a request. */
export interface Ruling {
  /** Absent if the request was skipped or its check is invalid. */
  answer?: Answer;
  headers: Headers;
  /** The response to send instead of running the application. */
  refusal?: Refusal;
  /** Present if the middleware wants to see the application's response. */
  handleResponse?: (status: number, headers: OwnHeaders) => void;
}

/** How one middleware has decided a request. */
interface Passage {
  /** The client that the application gave. All default clients ask the same node. */
  client: Client | undefined;
  checks: Check[];
  answer: Answer;
  hold?: Hold;
  /** The table that counts a failure of the request, because no node does. */
  failures?: LocalFailures;
}

/** The property for what has admitted a request. A `WeakMap` would burden the garbage collector. */
export const PASSED = Symbol("rlnode.passed");

type Passed = HttpRequest & { [PASSED]?: { request: HttpRequest; passages: Passage[] } };

/** A copy of a request, such as one part of a batch, must count on its own. */
function passagesOf(request: Passed): Passage[] {
  const passed = request[PASSED];
  return passed?.request === request ? passed.passages : [];
}

/** Counts `request` as an error of the server, whatever its status will be. */
export function handleException(request: HttpRequest): void {
  for (const { hold } of passagesOf(request)) hold?.handleException();
}

let credentialErrorCount = 0;
let fallbackCount = 0;

/** How many requests were decided without a node, for any cause, in all middleware of this thread. */
export function fallbacks(): number {
  return fallbackCount;
}

/**
 * How many requests the policy has decided after a refused credential, in all middleware of this
 * thread. Alert when it grows, because no node counts those requests.
 */
export function credentialErrors(): number {
  return credentialErrorCount;
}

/** The requests decided without a node for one cause since the last warning. */
interface Tally {
  requests: number;
  warnAtMs: number;
}

/** The state of one middleware. */
export class Gate<Request extends HttpRequest> {
  readonly #client: Client;
  readonly #options: LimitOptions<Request>;
  readonly #reader: CheckReader<Request>;
  readonly #preflights = new PreflightMemory();
  readonly #failures = new LocalFailures();
  readonly #silences: Tally = { requests: 0, warnAtMs: -Infinity };
  readonly #refusals: Tally = { requests: 0, warnAtMs: -Infinity };
  readonly #repeatAtMs = new Map<string, number>();
  readonly #check: Spend = (check) => this.#client.checkPooled(check);

  /** `ignoresCase` describes the router. */
  constructor(client: Client, options: LimitOptions<Request>, ignoresCase: boolean) {
    if (options.outcome) validateOutcome(options.outcome);
    this.#client = client;
    this.#options = options;
    this.#reader = new CheckReader(options, ignoresCase);
    keepAddresses();
  }

  /**
   * Checks a request, and waits for its turn if a limit queues it. `targets` are its path as the
   * router compares it, and any further readings. Rejects if the node rejects the check, or
   * if an option's function fails or returns an invalid value.
   */
  async rule(request: Request, reply: Reply, ...targets: [string, ...string[]]): Promise<Ruling> {
    const { client, skip, outcome } = this.#options;
    if (skip && (await skip(request))) return { headers: {} };
    const call = crossOriginCall(request.method, request.headers, targets[0]);
    const earlier = passagesOf(request);
    let passage: Passage;
    try {
      const read = this.#reader.read(request, targets, call?.isPreflight ?? false);
      const checks = read instanceof Promise ? await read : read;
      const equals = earlier.filter(
        (it) => it.client === client && isDeepStrictEqual(it.checks, checks),
      );
      const joined = this.#join(equals);
      if (joined) return { answer: joined.answer, headers: {} };
      passage = outcome
        ? await this.#reserve(request, reply, checks, equals, outcome)
        : { client, checks, answer: await this.#decide(checks, this.#check) };
    } catch (error) {
      if (!(error instanceof UnfitRequestError)) throw error;
      const refusal = this.#adapt(call, refuseUnfit(error.message));
      return { headers: refusal.headers, refusal };
    }
    const { answer } = passage;
    const headers = this.#options.headers === false ? {} : rateLimitHeaders(answer);
    if (!answer.allowed) {
      const standard = this.#adapt(call, refuseAnswer(answer, headers));
      const refusal = await this.#reword(request, answer, standard);
      return { answer, headers: refusal.headers, refusal };
    }
    (request as Passed)[PASSED] = { request, passages: [...earlier, passage] };
    const delayMs = answer.delayMs ?? Infinity;
    if (delayMs > 0 && !(await waitWithCaller(delayMs, request.socket, reply.raw))) {
      passage.hold?.abandon();
      return { answer, headers: {}, refusal: CALLER_HAS_LEFT };
    }
    const ruling: Ruling = { answer, headers };
    if (call?.isPreflight) {
      ruling.handleResponse = (status, headers) =>
        this.#preflights.remember(call, status, headers, performance.now());
    }
    return ruling;
  }

  #adapt(call: CrossOriginCall | undefined, refusal: Refusal): Refusal {
    return call ? this.#preflights.adapt(call, refusal, performance.now()) : refusal;
  }

  /** Leaves the request to earlier middleware with equal checks, if that does all the work. */
  #join(equals: Passage[]): Passage | undefined {
    const { outcome } = this.#options;
    if (!outcome) return equals.at(-1);
    const unit = unitOf(outcome);
    const joined = equals.find(({ hold }) => hold && (unit === undefined || unit === hold.unit));
    joined?.hold?.outcomes.push(outcome);
    return joined;
  }

  async #reserve(
    request: Request,
    reply: Reply,
    checks: Check[],
    equals: Passage[],
    outcome: OutcomeOptions,
  ): Promise<Passage> {
    const { client } = this.#options;
    // An earlier hold that only has slots must end, or the request would take two.
    for (const { hold } of equals)
      if (hold && hold.unit === undefined)
        await Promise.race([hold.end(), sleep(HANDOVER_MS_MAX, null, { ref: false })]);
    const cost = byUnit(equals.length > 0 ? 0 : (checks[0]?.cost ?? 1));
    for (const unit of reservedUnits(outcome)) cost.set(unit, 1);
    const readings = checks.map((it) => ({ ...it, cost: Object.fromEntries(cost) }));
    const held: Reservation[] = [];
    try {
      const answer = await this.#decide(readings, async ({ key, ...check }) => {
        const reserved = await this.#client.reserveStrictly(key, {
          ...check,
          ttlMs: outcome.ttlMs,
        });
        if (reserved.id !== null) held.push(reserved);
        return reserved.answer;
      });
      if (!answer.allowed) return { client, checks, answer };
      const entry = answer.silence && this.#localEntry(request, outcome, checks);
      const denial = entry && this.#failures.denial(entry, performance.now());
      if (denial) return { client, checks, answer: withVerdict(answer, denial, true) };
      const hold = new Hold(
        outcome,
        held.splice(0),
        request.socket,
        reply,
        this.#report.bind(this),
      );
      const failures = this.#failures;
      if (!entry || passagesOf(request).some((it) => it.failures === failures))
        return { client, checks, answer, hold };
      hold.afterFailure(() => failures.add(entry, performance.now()));
      return { client, checks, answer, hold, failures };
    } finally {
      // One reading may be reserved although another keeps the request from the application.
      void Promise.allSettled(held.map((it) => it.release()));
    }
  }

  /** The name under which this process counts the request's failure while no node does, if any. */
  #localEntry(request: Request, outcome: OutcomeOptions, [check]: Check[]): string | undefined {
    if (!outcome.failures || !this.#client.hasDefaultPolicy) return undefined;
    const ip = addressOf(request);
    return ip && entryName(addressKey(ip), check?.endpoint ?? "");
  }

  async #reword(request: Request, answer: Answer, refusal: Refusal): Promise<Refusal> {
    const { onDenied } = this.#options;
    if (!onDenied || refusal.status !== 429) return refusal;
    try {
      return completeRefusal(await onDenied(request, answer), refusal);
    } catch (error) {
      this.#report("`onDenied` failed, so the standard refusal is sent", String(error));
      return refusal;
    }
  }

  async #decide(readings: Check[], spend: Spend): Promise<Answer> {
    const first = readings[0] ?? assert.fail("a path has a reading");
    let answer: Answer;
    try {
      answer = await (readings.length > 1 ? this.#ask(readings, spend) : spend(first));
    } catch (error) {
      if (!(error instanceof CheckError)) throw error;
      if (error.code === "credential") {
        credentialErrorCount++;
        this.#warn(this.#refusals, `a credential was refused: ${error.message}`);
        return this.#client.fallBack(first);
      }
      if (error.code !== "busy") throw error;
      answer = this.#client.denyOverload(first);
    }
    if (answer.silence) this.#warn(this.#silences, `the node does not answer (${answer.silence})`);
    return answer;
  }

  async #ask(readings: Check[], spend: Spend): Promise<Answer> {
    const peek = (check: Check): Check => ({ ...check, op: "peek", headers: false });
    const checks = choose(readings, await this.#client.batch(readings.map(peek)));
    for (const check of checks.slice(0, -1)) {
      const answer = await spend(check);
      if (!answer.allowed || answer.silence) return answer;
    }
    return spend(checks.at(-1) ?? assert.fail("a path has a reading"));
  }

  /** Warns, unless a warning about that problem is recent. */
  #report(problem: string, detail: string): void {
    if (performance.now() < (this.#repeatAtMs.get(problem) ?? 0)) return;
    this.#repeatAtMs.set(problem, performance.now() + WARN_EVERY_MS);
    (this.#options.warn ?? console.warn)(`rlnode: ${problem}; ${detail}`);
  }

  #warn(tally: Tally, cause: string): void {
    fallbackCount++;
    tally.requests++;
    if (performance.now() < tally.warnAtMs) return;
    const count = `requests decided without a node: ${tally.requests}`;
    [tally.requests, tally.warnAtMs] = [0, performance.now() + WARN_EVERY_MS];
    (this.#options.warn ?? console.warn)(`rlnode: ${cause}; ${count}`);
  }
}

/** Returns the first reading that meets the limits of all, or else all. */
export function choose(readings: Check[], peeked: (Answer | CheckError)[]): Check[] {
  // A caller must not shed a reading by its length.
  for (const it of peeked) if (it instanceof UnfitRequestError) throw it;
  const answers = peeked.filter((it): it is Answer => !(it instanceof CheckError || it.silence));
  if (answers.length < readings.length) return readings;
  const limits = answers.map(({ details }) => details.map(({ limitName }) => limitName));
  const at = limits.findIndex((own) => limits.flat().every((name) => own.includes(name)));
  return at < 0 || answers.some((it) => it.detailsCut) ? readings : readings.slice(at, at + 1);
}

/** Nobody receives it, but it ends the response for other middleware. The status is nginx's. */
const CALLER_HAS_LEFT: Refusal = { status: 499, headers: {} };
/** How long a request waits for the commit that frees its earlier slots. */
const HANDOVER_MS_MAX = 1000;
const WARN_EVERY_MS = 10_000;
