"use strict";
// Counting by outcome (docs/connect/middleware.md#counting-by-outcome): holds a request's
// reservations until its response has ended.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Hold = void 0;
exports.validateOutcome = validateOutcome;
exports.unitOf = unitOf;
exports.reservedUnits = reservedUnits;
const node_util_1 = require("node:util");
const request_js_1 = require("./request.js");
const watch_js_1 = require("./watch.js");
/** Throws if the option is invalid. A mistake in plain JavaScript must not leave a login open. */
function validateOutcome(outcome) {
    const { failures = [], unit, errorUnit, ttlMs, ...unknown } = outcome;
    const isStatus = (it) => Number.isInteger(it) && it >= 100 && it <= 599;
    const isRule = typeof failures === "function" || (Array.isArray(failures) && failures.every(isStatus));
    if (typeof outcome !== "object" || !isRule || Object.keys(unknown).length > 0) {
        throw new TypeError(`outcome \`${(0, node_util_1.inspect)(outcome)}\` is invalid; write it like { failures: [401, 403] }`);
    }
    for (const name of [unit ?? DEFAULT_UNIT, errorUnit]) {
        if (name === "" || name === "requests")
            throw new TypeError(`every request costs the unit \`${name}\`; name another one`);
        if (name !== undefined)
            (0, request_js_1.encodeReserve)("-", { cost: { [name]: 1 }, ttlMs }, null);
    }
    if (errorUnit !== undefined && (typeof errorUnit !== "string" || errorUnit === unitOf(outcome)))
        throw new TypeError("`errorUnit` must name another unit than that of the failures");
    if (errorUnit !== undefined && !outcome.failures)
        throw new TypeError("`errorUnit` needs `failures`; write it like { failures: [401, 403] }");
}
/** The unit of failures, if any. */
function unitOf({ failures, unit = DEFAULT_UNIT }) {
    return failures && unit;
}
/** The units of which a request reserves one each. */
function reservedUnits(outcome) {
    return [unitOf(outcome), outcome.errorUnit].filter((it) => it !== undefined);
}
/** Renews the reservations of one request, and commits them when its response ends. */
class Hold {
    unit;
    /** Inner middleware with the same unit adds its own. */
    outcomes;
    #outcome;
    #reservations;
    #socket;
    #reply;
    #warn;
    #timer;
    #expiresAtMs = 0;
    #giveUpAtMs = Infinity;
    #bodyBytes = 0;
    #isHandlerOver = false;
    #isClosed = false;
    #hasThrown = false;
    #hasHungUp = false;
    #isAbandoned = false;
    /** What a WebSocket library has answered in place of the response. */
    #handshakeStatus;
    constructor(outcome, reservations, socket, reply, warn) {
        this.unit = unitOf(outcome);
        this.outcomes = [outcome];
        this.#outcome = outcome;
        this.#reservations = reservations;
        this.#socket = socket;
        this.#reply = reply;
        this.#warn = warn;
        if (reservations.length === 0)
            return;
        this.#expiresAtMs = performance.now() + this.#ttlMs;
        this.#scheduleRenewal();
        this.#watch(reply.raw);
    }
    handleException() {
        this.#hasThrown = true;
    }
    /** Commits a request that never reaches the application. It has guessed nothing. */
    abandon() {
        this.#isAbandoned = true;
        void this.end();
    }
    /** Calls `listener` if `failures` selects the response, before the caller can see that. */
    afterFailure(listener) {
        const response = this.#reply.raw;
        let isKnown = false;
        const handleStatus = (status) => {
            if (isKnown)
                return;
            isKnown = true;
            if (this.#isFailure(status))
                listener();
        };
        // A response whose caller has left ends without a head.
        for (const method of ["writeHead", "end"])
            (0, watch_js_1.afterCall)(response, method, () => handleStatus(response.statusCode));
        (0, watch_js_1.afterHandshake)(response, handleStatus);
    }
    /** Commits, once. It never rejects. */
    async end() {
        clearTimeout(this.#timer);
        const reservations = this.#reservations.splice(0);
        if (reservations.length === 0)
            return;
        const cost = this.unit === undefined ? undefined : this.#cost();
        try {
            for (const settled of await Promise.all(reservations.map((it) => it.commit(cost)))) {
                if (settled.silence)
                    this.#warn(UNSETTLED, settled.silence);
                for (const unit of settled.unknownUnits ?? [])
                    this.#warn(`no limit counts the unit \`${unit}\``, "set it as the `unit` of a limit");
            }
        }
        catch (error) {
            this.#warn(UNSETTLED, String(error));
        }
    }
    get #ttlMs() {
        return Math.min(...this.#reservations.map((it) => it.ttlMs ?? Infinity));
    }
    #watch(response) {
        // Other middleware, such as a time-out, may have responded during the reserve.
        if (response.writableEnded)
            return void this.end();
        (0, watch_js_1.afterCall)(response, "write", (chunk, encoding) => {
            const charset = typeof encoding === "string" ? encoding : undefined;
            if (typeof chunk === "string" || chunk instanceof Uint8Array)
                this.#bodyBytes += Buffer.byteLength(chunk, charset);
        });
        // After a hang-up, no event tells that the handler is over.
        (0, watch_js_1.afterCall)(response, "end", () => {
            this.#isHandlerOver = true;
            if (this.#isClosed)
                void this.end();
            else if (this.#socket.destroyed)
                this.#handleClose();
        });
        // A failed write, and an aborted stream of HTTP/2, also "finish".
        response.once("finish", () => {
            if (this.#isHandlerOver && !this.#socket.errored)
                void this.end();
            else
                this.#handleClose();
        });
        response.once("close", () => this.#handleClose());
        (0, watch_js_1.afterHandshake)(response, (status) => {
            this.#handshakeStatus = status;
            if (this.#isClosed)
                void this.end();
            else
                this.#socket.once("close", () => this.#handleClose());
        });
        if (this.#socket.destroyed)
            this.#handleClose();
    }
    #handleClose() {
        if (this.#isClosed)
            return;
        this.#isClosed = true;
        if (this.#handshakeStatus !== undefined)
            return void this.end();
        const { headersSent, statusCode: status, req: request } = this.#reply.raw;
        const needsBody = request.method !== "HEAD" && status !== 204 && Math.floor(status / 100) !== 3;
        const hasBody = this.#bodyBytes >= Number(this.#reply.getHeaders()["content-length"]);
        this.#hasHungUp = !headersSent || (needsBody && !hasBody);
        // A stream usually stops without a call of `end`, and any other handler may.
        if (headersSent || this.#isHandlerOver)
            void this.end();
        else
            this.#giveUpAtMs = performance.now() + this.#ttlMs;
    }
    #cost() {
        const charged = this.#chargedUnit();
        return Object.fromEntries(reservedUnits(this.#outcome).map((it) => [it, Number(it === charged)]));
    }
    #chargedUnit() {
        if (this.#isAbandoned)
            return undefined;
        const { errorUnit } = this.#outcome;
        const status = this.#handshakeStatus ?? this.#reply.raw.statusCode;
        // An error explains why a caller has left, but it does not excuse a wrong guess.
        if (errorUnit !== undefined && (this.#hasThrown || Math.floor(status / 100) === 5))
            return this.#isFailure(status) ? this.unit : errorUnit;
        // In express, this status is all that earlier middleware sees of an exception.
        const hasCrashed = this.#hasThrown || status === 500;
        const isUnfinished = this.#hasHungUp || performance.now() >= this.#expiresAtMs;
        return hasCrashed || isUnfinished || this.#isFailure(status) ? this.unit : undefined;
    }
    #isFailure(status) {
        try {
            return this.outcomes.some(({ failures }) => typeof failures === "function"
                ? failures(status, this.#reply.getHeaders())
                : failures?.includes(status));
        }
        catch (error) {
            this.#warn("`failures` threw, so the request counts as a failure", String(error));
            return true;
        }
    }
    /** Waits half of the remaining time, so that an unanswered renewal gets further attempts. */
    #scheduleRenewal() {
        const waitMs = Math.max((this.#expiresAtMs - performance.now()) / 2, this.#ttlMs / 8);
        this.#timer = setTimeout(() => void this.#renew(), waitMs).unref();
    }
    async #renew() {
        // A pipelined response that waits for its turn gets no event from its socket.
        if (this.#socket.destroyed)
            this.#handleClose();
        if (performance.now() >= this.#giveUpAtMs)
            return this.end();
        try {
            const renewals = await Promise.all(this.#reservations.map((it) => it.renew()));
            if (renewals.every((it) => it.accepted))
                this.#expiresAtMs = performance.now() + this.#ttlMs;
        }
        catch (error) {
            this.#warn(UNSETTLED, String(error));
        }
        if (this.#reservations.length > 0)
            this.#scheduleRenewal();
    }
}
exports.Hold = Hold;
const DEFAULT_UNIT = "failures";
const UNSETTLED = "cannot settle a request, so its reservation may expire";
