// What the express middleware and the fastify plugin share: the rules of
// docs/connect/middleware.md.

import { addressKey, keepAddresses } from "./caller.js";
import {
  CheckReader,
  type CheckSources,
  type From,
  type HttpRequest,
  isEmpty,
  isSameCheck,
  type Route,
} from "./checks.js";
import { type Client, withVerdict } from "./client.js";
import { type CrossOriginCall, crossOriginCall, PreflightMemory } from "./cors.js";
import type { Forward } from "./forward.js";
import { entryName, LocalFailures } from "./local-failures.js";
import {
  Hold,
  type OutcomeOptions,
  type Reply,
  reservedUnits,
  unitOf,
  validateOutcome,
} from "./outcome.js";
import { type Forwarded, STATUS_OTHER_HEADERS, STATUS_UNSUPPORTED } from "./reply.js";
import { reportResponse } from "./reports.js";
import { byUnit } from "./request.js";
import {
  addLines,
  completeRefusal,
  isUndecided,
  type OwnRefusal,
  type Refusal,
  refuseAnswer,
  refuseUnfit,
} from "./responses.js";
import { type Answer, CheckError, StatusError, UnfitRequestError } from "./types.js";
import { waitWithCaller } from "./watch.js";

/** How a request becomes a check. A function may be async, and its errors go to the framework. */
export interface LimitOptions<Request> extends CheckSources<Request> {
  /** The default is a `new Client()`. */
  client?: Client | undefined;
  /** Whether the request passes without a check. */
  skip?: From<Request, boolean> | undefined;
  /** Counts failures, and holds slots until the response ends. */
  outcome?: OutcomeOptions | undefined;
  /** Returns the response in place of a denial. If it fails, the standard refusal is sent. */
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
  /** The response to send instead of running the application. */
  refusal?: Refusal;
}

/** How one middleware has decided a request. */
interface Passage {
  /** The client that the application gave. All default clients ask the same node. */
  client: Client | undefined;
  forward: Forward;
  /** The paths with which the request was counted. */
  paths: string[];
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

  constructor(client: Client, options: LimitOptions<Request>) {
    if (options.outcome) validateOutcome(options.outcome);
    this.#client = client;
    this.#options = options;
    this.#reader = new CheckReader(options);
    keepAddresses();
  }

  /**
   * Forwards a request, and waits for its turn if a limit queues it. Rejects if the node rejects the
   * check, or if an option's function fails or returns an invalid value.
   */
  async rule(request: Request, reply: Reply, route: Route): Promise<Ruling> {
    const { client, skip, outcome } = this.#options;
    if (skip && (await skip(request))) return {};
    const call = crossOriginCall(request.method, request.headers, route.path);
    const read = this.#reader.read(request, route, call?.isPreflight ?? false);
    const forward = read instanceof Promise ? await read : read;
    // A path does not matter to a check that has an endpoint of its own.
    const paths = isEmpty(forward.endpoint) ? [route.path, ...route.otherPaths] : ["/"];
    const earlier = passagesOf(request);
    const outers = earlier.filter((it) => it.client === client && isSameCheck(it.forward, forward));
    const outer = outers.at(-1);
    if (outer && this.#join(forward, paths, outers)) return { answer: outer.answer };

    let result: Forwarded | Answer;
    try {
      const asked = outcome ? asReserve(forward, outcome) : forward;
      result = await this.#ask(asked);
      forward.sent = asked.sent;
    } catch (error) {
      if (!(error instanceof UnfitRequestError)) throw error;
      return { refusal: this.#adapt(call, refuseUnfit(431, error.message)) };
    }
    const decided = "answer" in result ? result : undefined;
    if (decided?.status === 400)
      return { refusal: this.#adapt(call, refuseUnfit(400, decided.detail)) };
    const answer = "answer" in result ? result.answer : result;
    const passage: Passage = { client, forward, paths, answer };
    if (outcome && answer.allowed) this.#hold(request, reply, passage, outcome, decided);
    if (!passage.answer.allowed) return this.#refuse(request, reply, call, passage.answer, decided);

    if (outer && answer.limitName === "") passage.answer = outer.answer;
    (request as Passed)[PASSED] = { request, passages: [...earlier, passage] };
    const delayMs = answer.delayMs ?? Infinity;
    if (delayMs > 0 && !(await waitWithCaller(delayMs, request.socket, reply.raw))) {
      passage.hold?.abandon();
      return { answer, refusal: CALLER_HAS_LEFT };
    }
    this.#addLines(reply, decided);
    if (decided?.reports) reportResponse(this.#client, decided.reports, reply);
    if (call?.isPreflight) {
      reply.raw.once("finish", () =>
        this.#preflights.remember(
          call,
          reply.raw.statusCode,
          reply.getHeaders(),
          performance.now(),
        ),
      );
    }
    return { answer: passage.answer };
  }

  /**
   * Returns whether the `outers`, which have made the same check, do all the work. Otherwise tells
   * the node in notes what they have counted.
   */
  #join(forward: Forward, paths: string[], outers: Passage[]): boolean {
    const { outcome } = this.#options;
    const holds = outers.flatMap((it) => it.hold ?? []);
    const owed: Forward["notes"] = [];
    if (outcome) {
      // The outer hold settles the buckets that both select, so it must know these failures too.
      for (const hold of holds) if (hold.unit === unitOf(outcome)) hold.outcomes.push(outcome);
      for (const unit of reservedUnits(outcome))
        if (!holds.some((it) => it.units.includes(unit))) owed.push(["owed", unit]);
      if (holds.length === 0) owed.push(["owed-slots", ""]);
    }
    const paid = new Set(outers.flatMap((it) => it.paths));
    if (owed.length === 0 && paths.every((it) => paid.has(it))) return true;
    forward.notes.push(...owed);
    // Beyond the bound, a bucket counts the request twice rather than not at all.
    for (const path of paid)
      if (forward.notes.length < NOTES_MAX) forward.notes.push(["paid", path]);
    return false;
  }

  /** Returns the node's answer, or else that of the policy. */
  async #ask(forward: Forward, hasAllHeaders = false): Promise<Forwarded | Answer> {
    let result: Forwarded | Answer;
    try {
      result = await this.#client.forward(forward, hasAllHeaders);
    } catch (error) {
      if (!(error instanceof CheckError)) throw error;
      const status = error instanceof StatusError ? error.status : undefined;
      if (status === STATUS_OTHER_HEADERS && !hasAllHeaders) return this.#ask(forward, true);
      if (error.code === "credential") credentialErrorCount++;
      if (error.code === "credential" || status === STATUS_UNSUPPORTED) {
        this.#warn(
          this.#refusals,
          status ? OLD_NODE : `a credential was refused: ${error.message}`,
        );
        return this.#client.decideWithoutNode(forward, "unreachable");
      }
      if (error.code !== "busy") throw error;
      result = this.#client.decideWithoutNode(forward, "overloaded");
    }
    if ("silence" in result)
      this.#warn(this.#silences, `the node does not answer (${String(result.silence)})`);
    return result;
  }

  /** Holds the request's reservation. If no node counts its failure, this process may deny it. */
  #hold(
    request: Request,
    reply: Reply,
    passage: Passage,
    outcome: OutcomeOptions,
    decided?: Forwarded,
  ): void {
    const { answer, forward } = passage;
    const isLocal = answer.silence && outcome.failures && this.#client.hasDefaultPolicy;
    const entry = isLocal && forward.address && localEntry(forward);
    const failures = this.#failures;
    const denial = entry && failures.denial(entry, performance.now());
    if (denial) {
      passage.answer = withVerdict(answer, denial, true);
      return;
    }
    const reservation = decided?.grant && this.#client.reservationOf(answer, decided.grant);
    passage.hold = new Hold(outcome, reservation, request.socket, reply, this.#report.bind(this));
    if (!entry || passagesOf(request).some((it) => it.failures === failures)) return;
    passage.hold.afterFailure(() => failures.add(entry, performance.now()));
    passage.failures = failures;
  }

  async #refuse(
    request: Request,
    reply: Reply,
    call: CrossOriginCall | undefined,
    answer: Answer,
    decided: Forwarded | undefined,
  ): Promise<Ruling> {
    const { onDenied } = this.#options;
    const status = decided?.status ?? 429;
    const refusal = this.#adapt(call, refuseAnswer(answer, status));
    // The repeated answer to a preflight has another status, and is no denial.
    if (refusal.status !== status || isUndecided(answer)) return { answer, refusal };
    this.#addLines(reply, decided);
    if (!onDenied) return { answer, refusal };
    try {
      return { answer, refusal: completeRefusal(await onDenied(request, answer), refusal) };
    } catch (error) {
      this.#report("`onDenied` failed, so the standard refusal is sent", String(error));
      return { answer, refusal };
    }
  }

  #addLines(reply: Reply, decided: Forwarded | undefined): void {
    if (decided?.lines.length && this.#options.headers !== false)
      addLines(reply.raw, decided.lines);
  }

  #adapt(call: CrossOriginCall | undefined, refusal: Refusal): Refusal {
    return call ? this.#preflights.adapt(call, refusal, performance.now()) : refusal;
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

/** Makes `forward` reserve its cost, and one of each unit that its outcome may cost. */
function asReserve(forward: Forward, outcome: OutcomeOptions): Forward {
  const cost = byUnit(forward.cost ?? 1);
  for (const unit of reservedUnits(outcome)) cost.set(unit, 1);
  return { ...forward, cost: Object.fromEntries(cost), reserve: outcome };
}

/** The name under which this process counts a failure while no node does. */
function localEntry({ address, endpoint, method, path }: Forward): string {
  const routed = `${method === "HEAD" ? "GET" : method} ${path}`;
  return entryName(addressKey(address), isEmpty(endpoint) ? routed : endpoint);
}

/** Nobody receives it, but it ends the response for other middleware. The status is nginx's. */
const CALLER_HAS_LEFT: Refusal = { status: 499, headers: {} };
const OLD_NODE =
  "the node is older than 0.10.0 and cannot read forwarded requests, so upgrade it first";
/** The most notes that a record may have. */
const NOTES_MAX = 8;
const WARN_EVERY_MS = 10_000;
