// Counting by outcome (docs/connect/middleware.md#counting-by-outcome): holds a request's
// reservation until its response has ended.

import type { OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { inspect } from "node:util";
import { encodeReserve } from "./request.js";
import type { Reservation } from "./reservation.js";
import { afterCall, afterHandshake, afterHead, bytesOf, isBrokenOff } from "./watch.js";

/** Makes middleware reserve each request, and hold its slots until the response ends. */
export interface OutcomeOptions {
  /**
   * The statuses that cost one `unit`, or a function that is not async. A hang-up and an expiry
   * cost one too, unless the server has had an error. Without it, the middleware only holds slots.
   */
  failures?:
    readonly number[] | ((status: number, headers: OutgoingHttpHeaders) => boolean) | undefined;
  /** The unit of the limits that count failures. The default is `"failures"`. */
  unit?: string | undefined;
  /**
   * The unit that an exception, a broken body or a 5xx status costs, unless `failures` selects the
   * response. By default such an error costs nothing. Give the unit a limit without a lockout.
   */
  errorUnit?: string | undefined;
  /** How long a reservation outlives a crashed process. The default is the node's. */
  ttlMs?: number | undefined;
}

/** Throws if the option is invalid. A mistake in plain JavaScript must not leave a login open. */
export function validateOutcome(outcome: OutcomeOptions): void {
  const { failures = [], unit, errorUnit, ttlMs, ...unknown } = outcome;
  const isStatus = (it: number) => Number.isInteger(it) && it >= 100 && it <= 599;
  const isRule =
    typeof failures === "function" || (Array.isArray(failures) && failures.every(isStatus));
  if (typeof outcome !== "object" || !isRule || Object.keys(unknown).length > 0) {
    throw new TypeError(
      `outcome \`${inspect(outcome)}\` is invalid; write it like { failures: [401, 403] }`,
    );
  }
  for (const name of [unit ?? DEFAULT_UNIT, errorUnit]) {
    if (name === "" || name === "requests")
      throw new TypeError(`every request costs the unit \`${name}\`; name another one`);
    if (name !== undefined) encodeReserve("-", { cost: { [name]: 1 }, ttlMs }, null);
  }
  if (errorUnit !== undefined && (typeof errorUnit !== "string" || errorUnit === unitOf(outcome)))
    throw new TypeError("`errorUnit` must name another unit than that of the failures");
  if (errorUnit !== undefined && !outcome.failures)
    throw new TypeError("`errorUnit` needs `failures`; write it like { failures: [401, 403] }");
}

/** The unit of failures, if any. */
export function unitOf({ failures, unit = DEFAULT_UNIT }: OutcomeOptions): string | undefined {
  return failures && unit;
}

/** The units of which a request reserves one each. */
export function reservedUnits(outcome: OutcomeOptions): string[] {
  return [unitOf(outcome), outcome.errorUnit].filter((it) => it !== undefined);
}

/** A response, with the framework's view of its headers. */
export interface Reply {
  raw: ServerResponse;
  getHeaders(): Record<string, OutgoingHttpHeaders[string]>;
}

/** Renews the reservation of one request, and commits it when its response ends. */
export class Hold {
  readonly unit: string | undefined;
  /** Inner middleware with the same unit adds its own. */
  readonly outcomes: OutcomeOptions[];
  /** The units that it has reserved. */
  readonly units: string[];
  readonly #errorUnit: string | undefined;
  /** It is absent without a node, and after the commit. */
  #reservation: Reservation | undefined;
  readonly #socket: Socket;
  readonly #reply: Reply;
  readonly #warn: (problem: string, detail: string) => void;
  #timer: NodeJS.Timeout | undefined;
  #expiresAtMs = 0;
  #giveUpAtMs = Infinity;
  #bodyBytes = 0;
  #isHandlerOver = false;
  #isClosed = false;
  #hasThrown = false;
  #hasHungUp = false;
  #isAbandoned = false;
  /** What a WebSocket library has answered in place of the response. */
  #handshakeStatus: number | undefined;

  constructor(
    outcome: OutcomeOptions,
    reservation: Reservation | undefined,
    socket: Socket,
    reply: Reply,
    warn: (problem: string, detail: string) => void,
  ) {
    this.unit = unitOf(outcome);
    this.outcomes = [outcome];
    this.units = reservedUnits(outcome);
    this.#errorUnit = outcome.errorUnit;
    this.#reservation = reservation;
    this.#socket = socket;
    this.#reply = reply;
    this.#warn = warn;
    if (!reservation) return;
    this.#expiresAtMs = performance.now() + this.#ttlMs;
    this.#scheduleRenewal();
    this.#watch(reply.raw);
  }

  handleException(): void {
    this.#hasThrown = true;
  }

  /** Commits a request that never reaches the application. It has guessed nothing. */
  abandon(): void {
    this.#isAbandoned = true;
    void this.end();
  }

  /** Calls `listener` if `failures` selects the response, before the caller can see that. */
  afterFailure(listener: () => void): void {
    afterHead(this.#reply.raw, (status) => {
      if (this.#isFailure(status)) listener();
    });
  }

  /** Commits, once. It never rejects. */
  async end(): Promise<void> {
    clearTimeout(this.#timer);
    const reservation = this.#reservation;
    if (!reservation) return;
    this.#reservation = undefined;
    try {
      const settled = await reservation.commit(this.unit === undefined ? undefined : this.#cost());
      if (settled.silence) this.#warn(UNSETTLED, settled.silence);
      for (const unit of settled.unknownUnits ?? [])
        this.#warn(`no limit counts the unit \`${unit}\``, "set it as the `unit` of a limit");
    } catch (error) {
      this.#warn(UNSETTLED, String(error));
    }
  }

  get #ttlMs(): number {
    return this.#reservation?.ttlMs ?? Infinity;
  }

  #watch(response: ServerResponse): void {
    // Other middleware, such as a time-out, may have responded during the reserve.
    if (response.writableEnded) return void this.end();
    afterCall(
      response,
      "write",
      (chunk, encoding) => (this.#bodyBytes += bytesOf(chunk, encoding)),
    );
    // A stream of HTTP/2 does not tell which side has ended it.
    if (response.req.httpVersionMajor === 2)
      afterCall(response, "destroy", () => (this.#hasThrown ||= !this.#isClosed));
    // After a hang-up, no event tells that the handler is over.
    afterCall(response, "end", () => {
      this.#isHandlerOver = true;
      if (this.#isClosed) void this.end();
      else if (this.#socket.destroyed) this.#handleClose();
    });
    // A failed write, and an aborted stream of HTTP/2, also "finish".
    response.once("finish", () => {
      if (this.#isHandlerOver && !this.#socket.errored) void this.end();
      else this.#handleClose();
    });
    response.once("close", () => this.#handleClose());
    afterHandshake(response, (status) => {
      this.#handshakeStatus = status;
      if (this.#isClosed) void this.end();
      else this.#socket.once("close", () => this.#handleClose());
    });
    if (this.#socket.destroyed) this.#handleClose();
  }

  #handleClose(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (this.#handshakeStatus !== undefined) return void this.end();
    const { headersSent, statusCode: status, req: request } = this.#reply.raw;
    const needsBody = request.method !== "HEAD" && status !== 204 && Math.floor(status / 100) !== 3;
    const hasBody = this.#bodyBytes >= Number(this.#reply.getHeaders()["content-length"]);
    this.#hasHungUp = !headersSent || (needsBody && !hasBody);
    this.#hasThrown ||= this.#hasHungUp && isBrokenOff(this.#reply.raw, this.#socket);
    // A stream usually stops without a call of `end`, and any other handler may.
    if (headersSent || this.#isHandlerOver) void this.end();
    else this.#giveUpAtMs = performance.now() + this.#ttlMs;
  }

  #cost(): Record<string, number> {
    const charged = this.#chargedUnit();
    return Object.fromEntries(this.units.map((it) => [it, Number(it === charged)]));
  }

  #chargedUnit(): string | undefined {
    if (this.#isAbandoned) return undefined;
    const status = this.#handshakeStatus ?? this.#reply.raw.statusCode;
    // An error explains why a caller has left, but it does not excuse a wrong guess. The status
    // counts after an exception too, because an error handler may have turned that into a 401.
    if (this.#isFailure(status) || (this.#hasThrown && this.#isFailure(500, {}))) return this.unit;
    if (this.#hasThrown || Math.floor(status / 100) === 5) return this.#errorUnit;
    return this.#hasHungUp || performance.now() >= this.#expiresAtMs ? this.unit : undefined;
  }

  #isFailure(status: number, headers?: OutgoingHttpHeaders): boolean {
    try {
      return this.outcomes.some(({ failures }) =>
        typeof failures === "function"
          ? failures(status, headers ?? this.#reply.getHeaders())
          : failures?.includes(status),
      );
    } catch (error) {
      this.#warn("`failures` threw, so the request counts as a failure", String(error));
      return true;
    }
  }

  /** Waits half of the remaining time, so that an unanswered renewal gets further attempts. */
  #scheduleRenewal(): void {
    const waitMs = Math.max((this.#expiresAtMs - performance.now()) / 2, this.#ttlMs / 8);
    this.#timer = setTimeout(() => void this.#renew(), waitMs).unref();
  }

  async #renew(): Promise<void> {
    // A pipelined response that waits for its turn gets no event from its socket.
    if (this.#socket.destroyed) this.#handleClose();
    if (performance.now() >= this.#giveUpAtMs) return this.end();
    try {
      const renewal = await this.#reservation?.renew();
      if (renewal?.accepted) this.#expiresAtMs = performance.now() + this.#ttlMs;
    } catch (error) {
      this.#warn(UNSETTLED, String(error));
    }
    if (this.#reservation) this.#scheduleRenewal();
  }
}

const DEFAULT_UNIT = "failures";
const UNSETTLED = "cannot settle a request, so its reservation may expire";
