// What the express middleware and the fastify plugin share: the rules of
// docs/connect/middleware.md.

import assert from "node:assert";
import type { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { addressKey, addressOf, keepAddresses } from "./caller.js";
import { type Client, withVerdict } from "./client.js";
import { crossOriginCall, type OwnHeaders, PreflightMemory } from "./cors.js";
import { headerKey, type HeaderLines } from "./header-key.js";
import { entryName, LocalFailures } from "./local-failures.js";
import {
  Hold,
  type OutcomeOptions,
  type Reply,
  reservedUnits,
  unitOf,
  validateOutcome,
} from "./outcome.js";
import { routedEndpoints } from "./path.js";
import { ATTRIBUTES_MAX, byUnit } from "./request.js";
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
import {
  type Answer,
  type Bytes,
  type Check,
  CheckError,
  type CheckOptions,
  UnfitRequestError,
} from "./types.js";
import { waitWithCaller } from "./watch.js";

type From<Request, Value> = (request: Request) => Value | Promise<Value>;
type Spend = (check: Check) => Promise<Answer>;

/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> {
  /** The default is a `new Client()`. */
  client?: Client | undefined;
  /**
   * The header that has the key, or a function. The default is the caller's address, with IPv6 cut
   * to its /64 network. A request with a missing or empty key has the key `-`, which counts under
   * its address.
   */
  key?: { header: string } | From<Request, Bytes | null | undefined> | undefined;
  /** Replaces the default: the method and the normalised path, as in `GET /users/7`. */
  endpoint?: From<Request, Bytes> | undefined;
  /** Attributes in addition to `ip`, the caller's address. */
  attributes?: From<Request, CheckOptions["attributes"]> | undefined;
  /** The default is one request. */
  cost?: From<Request, CheckOptions["cost"]> | undefined;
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

interface HttpRequest extends HeaderLines {
  method: string;
  ip: string | undefined;
  socket: Socket;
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

/** What has admitted each request. */
const passed = new WeakMap<object, Passage[]>();

/** Counts `request` as an error of the server, whatever its status will be. */
export function handleException(request: object): void {
  for (const { hold } of passed.get(request) ?? []) hold?.handleException();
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
  readonly #pathIgnores: string;
  readonly #preflights = new PreflightMemory();
  readonly #failures = new LocalFailures();
  readonly #silences: Tally = { requests: 0, warnAtMs: -Infinity };
  readonly #refusals: Tally = { requests: 0, warnAtMs: -Infinity };
  readonly #repeatAtMs = new Map<string, number>();

  /** `ignoresCase` describes the router. Any router may ignore a trailing slash. */
  constructor(client: Client, options: LimitOptions<Request>, ignoresCase: boolean) {
    if (options.outcome) validateOutcome(options.outcome);
    this.#client = client;
    this.#options = options;
    this.#pathIgnores = ignoresCase ? "case,slash" : "slash";
    keepAddresses();
  }

  /**
   * Checks a request, and waits for its turn if a limit queues it. `target` is its path as the
   * router compares it, and `others` are further readings. Rejects if the node rejects the check, or
   * if an option's function fails or returns an invalid value.
   */
  async rule(request: Request, reply: Reply, target: string, ...others: string[]): Promise<Ruling> {
    if (this.#options.skip && (await this.#options.skip(request))) return { headers: {} };
    const call = crossOriginCall(request.method, request.headers, target);
    const adapt = (plain: Refusal) =>
      call ? this.#preflights.adapt(call, plain, performance.now()) : plain;
    const earlier = passed.get(request) ?? [];
    let passage: Passage;
    try {
      const checks = await this.#checksOf(request, [target, ...others], call?.isPreflight ?? false);
      const equals = earlier.filter(
        (it) => it.client === this.#options.client && isDeepStrictEqual(it.checks, checks),
      );
      const joined = this.#join(equals);
      if (joined) return { answer: joined.answer, headers: {} };
      passage = await this.#admit(request, reply, checks, equals);
    } catch (error) {
      if (!(error instanceof UnfitRequestError)) throw error;
      const refusal = adapt(refuseUnfit(error.message));
      return { headers: refusal.headers, refusal };
    }
    const { answer } = passage;
    const headers = this.#options.headers === false ? {} : rateLimitHeaders(answer);
    if (!answer.allowed) {
      const refusal = await this.#reword(request, answer, adapt(refuseAnswer(answer, headers)));
      return { answer, headers: refusal.headers, refusal };
    }
    passed.set(request, [...earlier, passage]);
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

  /** Returns a check for each reading of the path. */
  async #checksOf(request: Request, targets: string[], isPreflight: boolean): Promise<Check[]> {
    const [options, ip] = [this.#options, addressOf(request)];
    let key = options.key && (await keyOf(options.key, request));
    if (isEmpty(key) && ip && (options.key === undefined || isPreflight)) key = addressKey(ip);
    // Each `await` and each spread shows in the profile of a request.
    const own = options.endpoint && (await options.endpoint(request));
    const endpoints =
      own == null ? targets.flatMap((it) => routedEndpoints(request.method, it)) : [own];
    let attributes: CheckOptions["attributes"] = ip ? { ip } : {};
    if (options.attributes) attributes = { ...attributes, ...(await options.attributes(request)) };
    if (own == null && Object.keys(attributes).length < ATTRIBUTES_MAX)
      attributes = Object.assign({ "path-ignores": this.#pathIgnores }, attributes);
    const cost = options.cost && (await options.cost(request));
    return endpoints.map((endpoint) => ({
      key: isEmpty(key) ? "-" : key,
      endpoint,
      attributes,
      cost,
      details: true,
      headers: true,
    }));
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

  async #admit(
    request: Request,
    reply: Reply,
    checks: Check[],
    equals: Passage[],
  ): Promise<Passage> {
    const { client, outcome } = this.#options;
    if (!outcome) {
      const answer = await this.#decide(checks, (it) => this.#client.checkPooled(it));
      return { client, checks, answer };
    }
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
      if (!entry || passed.get(request)?.some((it) => it.failures === failures))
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
    let answer: Answer;
    try {
      answer = await this.#ask(readings, spend);
    } catch (error) {
      if (!(error instanceof CheckError)) throw error;
      const first = readings[0] ?? assert.fail("a path has a reading");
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
    const checks =
      readings.length > 1
        ? choose(readings, await this.#client.batch(readings.map(peek)))
        : readings;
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

/** A value of another type is not empty, so that the check refuses it. */
function isEmpty(key: Bytes | null | undefined): key is "" | null | undefined {
  return key === null || key === undefined || key.length === 0;
}

function keyOf<Request extends HttpRequest>(
  source: NonNullable<LimitOptions<Request>["key"]>,
  request: Request,
) {
  return typeof source === "function"
    ? source(request)
    : headerKey(request, source.header.toLowerCase());
}

/** Nobody receives it, but it ends the response for other middleware. The status is nginx's. */
const CALLER_HAS_LEFT: Refusal = { status: 499, headers: {} };
/** How long a request waits for the commit that frees its earlier slots. */
const HANDOVER_MS_MAX = 1000;
const WARN_EVERY_MS = 10_000;
