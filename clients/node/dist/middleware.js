"use strict";
// What the express middleware and the fastify plugin share: the rules of
// docs/connect/middleware.md.
var __importDefault = (this && this.__importDefault) || function (mod) {
    return (mod && mod.__esModule) ? mod : { "default": mod };
};
Object.defineProperty(exports, "__esModule", { value: true });
exports.Gate = exports.PASSED = void 0;
exports.handleException = handleException;
exports.fallbacks = fallbacks;
exports.credentialErrors = credentialErrors;
exports.choose = choose;
const node_assert_1 = __importDefault(require("node:assert"));
const promises_1 = require("node:timers/promises");
const node_util_1 = require("node:util");
const caller_js_1 = require("./caller.js");
const checks_js_1 = require("./checks.js");
const client_js_1 = require("./client.js");
const cors_js_1 = require("./cors.js");
const local_failures_js_1 = require("./local-failures.js");
const outcome_js_1 = require("./outcome.js");
const request_js_1 = require("./request.js");
const responses_js_1 = require("./responses.js");
const types_js_1 = require("./types.js");
const watch_js_1 = require("./watch.js");
/** The property for what has admitted a request. A `WeakMap` would burden the garbage collector. */
exports.PASSED = Symbol("rlnode.passed");
/** A copy of a request, such as one part of a batch, must count on its own. */
function passagesOf(request) {
    const passed = request[exports.PASSED];
    return passed?.request === request ? passed.passages : [];
}
/** Counts `request` as an error of the server, whatever its status will be. */
function handleException(request) {
    for (const { hold } of passagesOf(request))
        hold?.handleException();
}
let credentialErrorCount = 0;
let fallbackCount = 0;
/** How many requests were decided without a node, for any cause, in all middleware of this thread. */
function fallbacks() {
    return fallbackCount;
}
/**
 * How many requests the policy has decided after a refused credential, in all middleware of this
 * thread. Alert when it grows, because no node counts those requests.
 */
function credentialErrors() {
    return credentialErrorCount;
}
/** The state of one middleware. */
class Gate {
    #client;
    #options;
    #reader;
    #preflights = new cors_js_1.PreflightMemory();
    #failures = new local_failures_js_1.LocalFailures();
    #silences = { requests: 0, warnAtMs: -Infinity };
    #refusals = { requests: 0, warnAtMs: -Infinity };
    #repeatAtMs = new Map();
    #check = (check) => this.#client.checkPooled(check);
    /** `ignoresCase` describes the router. */
    constructor(client, options, ignoresCase) {
        if (options.outcome)
            (0, outcome_js_1.validateOutcome)(options.outcome);
        this.#client = client;
        this.#options = options;
        this.#reader = new checks_js_1.CheckReader(options, ignoresCase);
        (0, caller_js_1.keepAddresses)();
    }
    /**
     * Checks a request, and waits for its turn if a limit queues it. `targets` are its path as the
     * router compares it, and any further readings. Rejects if the node rejects the check, or
     * if an option's function fails or returns an invalid value.
     */
    async rule(request, reply, ...targets) {
        const { client, skip, outcome } = this.#options;
        if (skip && (await skip(request)))
            return { headers: {} };
        const call = (0, cors_js_1.crossOriginCall)(request.method, request.headers, targets[0]);
        const earlier = passagesOf(request);
        let passage;
        try {
            const read = this.#reader.read(request, targets, call?.isPreflight ?? false);
            const checks = read instanceof Promise ? await read : read;
            const equals = earlier.filter((it) => it.client === client && (0, node_util_1.isDeepStrictEqual)(it.checks, checks));
            const joined = this.#join(equals);
            if (joined)
                return { answer: joined.answer, headers: {} };
            passage = outcome
                ? await this.#reserve(request, reply, checks, equals, outcome)
                : { client, checks, answer: await this.#decide(checks, this.#check) };
        }
        catch (error) {
            if (!(error instanceof types_js_1.UnfitRequestError))
                throw error;
            const refusal = this.#adapt(call, (0, responses_js_1.refuseUnfit)(error.message));
            return { headers: refusal.headers, refusal };
        }
        const { answer } = passage;
        const headers = this.#options.headers === false ? {} : (0, responses_js_1.rateLimitHeaders)(answer);
        if (!answer.allowed) {
            const standard = this.#adapt(call, (0, responses_js_1.refuseAnswer)(answer, headers));
            const refusal = await this.#reword(request, answer, standard);
            return { answer, headers: refusal.headers, refusal };
        }
        request[exports.PASSED] = { request, passages: [...earlier, passage] };
        const delayMs = answer.delayMs ?? Infinity;
        if (delayMs > 0 && !(await (0, watch_js_1.waitWithCaller)(delayMs, request.socket, reply.raw))) {
            passage.hold?.abandon();
            return { answer, headers: {}, refusal: CALLER_HAS_LEFT };
        }
        const ruling = { answer, headers };
        if (call?.isPreflight) {
            ruling.handleResponse = (status, headers) => this.#preflights.remember(call, status, headers, performance.now());
        }
        return ruling;
    }
    #adapt(call, refusal) {
        return call ? this.#preflights.adapt(call, refusal, performance.now()) : refusal;
    }
    /** Leaves the request to earlier middleware with equal checks, if that does all the work. */
    #join(equals) {
        const { outcome } = this.#options;
        if (!outcome)
            return equals.at(-1);
        const unit = (0, outcome_js_1.unitOf)(outcome);
        const joined = equals.find(({ hold }) => hold && (unit === undefined || unit === hold.unit));
        joined?.hold?.outcomes.push(outcome);
        return joined;
    }
    async #reserve(request, reply, checks, equals, outcome) {
        const { client } = this.#options;
        // An earlier hold that only has slots must end, or the request would take two.
        for (const { hold } of equals)
            if (hold && hold.unit === undefined)
                await Promise.race([hold.end(), (0, promises_1.setTimeout)(HANDOVER_MS_MAX, null, { ref: false })]);
        const cost = (0, request_js_1.byUnit)(equals.length > 0 ? 0 : (checks[0]?.cost ?? 1));
        for (const unit of (0, outcome_js_1.reservedUnits)(outcome))
            cost.set(unit, 1);
        const readings = checks.map((it) => ({ ...it, cost: Object.fromEntries(cost) }));
        const held = [];
        try {
            const answer = await this.#decide(readings, async ({ key, ...check }) => {
                const reserved = await this.#client.reserveStrictly(key, {
                    ...check,
                    ttlMs: outcome.ttlMs,
                });
                if (reserved.id !== null)
                    held.push(reserved);
                return reserved.answer;
            });
            if (!answer.allowed)
                return { client, checks, answer };
            const entry = answer.silence && this.#localEntry(request, outcome, checks);
            const denial = entry && this.#failures.denial(entry, performance.now());
            if (denial)
                return { client, checks, answer: (0, client_js_1.withVerdict)(answer, denial, true) };
            const hold = new outcome_js_1.Hold(outcome, held.splice(0), request.socket, reply, this.#report.bind(this));
            const failures = this.#failures;
            if (!entry || passagesOf(request).some((it) => it.failures === failures))
                return { client, checks, answer, hold };
            hold.afterFailure(() => failures.add(entry, performance.now()));
            return { client, checks, answer, hold, failures };
        }
        finally {
            // One reading may be reserved although another keeps the request from the application.
            void Promise.allSettled(held.map((it) => it.release()));
        }
    }
    /** The name under which this process counts the request's failure while no node does, if any. */
    #localEntry(request, outcome, [check]) {
        if (!outcome.failures || !this.#client.hasDefaultPolicy)
            return undefined;
        const ip = (0, caller_js_1.addressOf)(request);
        return ip && (0, local_failures_js_1.entryName)((0, caller_js_1.addressKey)(ip), check?.endpoint ?? "");
    }
    async #reword(request, answer, refusal) {
        const { onDenied } = this.#options;
        if (!onDenied || refusal.status !== 429)
            return refusal;
        try {
            return (0, responses_js_1.completeRefusal)(await onDenied(request, answer), refusal);
        }
        catch (error) {
            this.#report("`onDenied` failed, so the standard refusal is sent", String(error));
            return refusal;
        }
    }
    async #decide(readings, spend) {
        const first = readings[0] ?? node_assert_1.default.fail("a path has a reading");
        let answer;
        try {
            answer = await (readings.length > 1 ? this.#ask(readings, spend) : spend(first));
        }
        catch (error) {
            if (!(error instanceof types_js_1.CheckError))
                throw error;
            if (error.code === "credential") {
                credentialErrorCount++;
                this.#warn(this.#refusals, `a credential was refused: ${error.message}`);
                return this.#client.fallBack(first);
            }
            if (error.code !== "busy")
                throw error;
            answer = this.#client.denyOverload(first);
        }
        if (answer.silence)
            this.#warn(this.#silences, `the node does not answer (${answer.silence})`);
        return answer;
    }
    async #ask(readings, spend) {
        const peek = (check) => ({ ...check, op: "peek", headers: false });
        const checks = choose(readings, await this.#client.batch(readings.map(peek)));
        for (const check of checks.slice(0, -1)) {
            const answer = await spend(check);
            if (!answer.allowed || answer.silence)
                return answer;
        }
        return spend(checks.at(-1) ?? node_assert_1.default.fail("a path has a reading"));
    }
    /** Warns, unless a warning about that problem is recent. */
    #report(problem, detail) {
        if (performance.now() < (this.#repeatAtMs.get(problem) ?? 0))
            return;
        this.#repeatAtMs.set(problem, performance.now() + WARN_EVERY_MS);
        (this.#options.warn ?? console.warn)(`rlnode: ${problem}; ${detail}`);
    }
    #warn(tally, cause) {
        fallbackCount++;
        tally.requests++;
        if (performance.now() < tally.warnAtMs)
            return;
        const count = `requests decided without a node: ${tally.requests}`;
        [tally.requests, tally.warnAtMs] = [0, performance.now() + WARN_EVERY_MS];
        (this.#options.warn ?? console.warn)(`rlnode: ${cause}; ${count}`);
    }
}
exports.Gate = Gate;
/** Returns the first reading that meets the limits of all, or else all. */
function choose(readings, peeked) {
    // A caller must not shed a reading by its length.
    for (const it of peeked)
        if (it instanceof types_js_1.UnfitRequestError)
            throw it;
    const answers = peeked.filter((it) => !(it instanceof types_js_1.CheckError || it.silence));
    if (answers.length < readings.length)
        return readings;
    const limits = answers.map(({ details }) => details.map(({ limitName }) => limitName));
    const at = limits.findIndex((own) => limits.flat().every((name) => own.includes(name)));
    return at < 0 || answers.some((it) => it.detailsCut) ? readings : readings.slice(at, at + 1);
}
/** Nobody receives it, but it ends the response for other middleware. The status is nginx's. */
const CALLER_HAS_LEFT = { status: 499, headers: {} };
/** How long a request waits for the commit that frees its earlier slots. */
const HANDOVER_MS_MAX = 1000;
const WARN_EVERY_MS = 10_000;
