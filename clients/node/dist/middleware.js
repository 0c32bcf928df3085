"use strict";
// What the express middleware and the fastify plugin share: the rules of
// docs/connect/middleware.md.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Gate = exports.PASSED = void 0;
exports.handleException = handleException;
exports.fallbacks = fallbacks;
exports.credentialErrors = credentialErrors;
const caller_js_1 = require("./caller.js");
const checks_js_1 = require("./checks.js");
const client_js_1 = require("./client.js");
const cors_js_1 = require("./cors.js");
const local_failures_js_1 = require("./local-failures.js");
const outcome_js_1 = require("./outcome.js");
const reply_js_1 = require("./reply.js");
const reports_js_1 = require("./reports.js");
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
    constructor(client, options) {
        if (options.outcome)
            (0, outcome_js_1.validateOutcome)(options.outcome);
        this.#client = client;
        this.#options = options;
        this.#reader = new checks_js_1.CheckReader(options);
        (0, caller_js_1.keepAddresses)();
    }
    /**
     * Forwards a request, and waits for its turn if a limit queues it. Rejects if the node rejects the
     * check, or if an option's function fails or returns an invalid value.
     */
    async rule(request, reply, route) {
        const { client, skip, outcome } = this.#options;
        if (skip && (await skip(request)))
            return {};
        const call = (0, cors_js_1.crossOriginCall)(request.method, request.headers, route.path);
        const read = this.#reader.read(request, route, call?.isPreflight ?? false);
        const forward = read instanceof Promise ? await read : read;
        // A path does not matter to a check that has an endpoint of its own.
        const paths = (0, checks_js_1.isEmpty)(forward.endpoint) ? [route.path, ...route.otherPaths] : ["/"];
        const earlier = passagesOf(request);
        const outers = earlier.filter((it) => it.client === client && (0, checks_js_1.isSameCheck)(it.forward, forward));
        const outer = outers.at(-1);
        if (outer && this.#join(forward, paths, outers))
            return { answer: outer.answer };
        let result;
        try {
            const asked = outcome ? asReserve(forward, outcome) : forward;
            result = await this.#ask(asked);
            forward.sent = asked.sent;
        }
        catch (error) {
            if (!(error instanceof types_js_1.UnfitRequestError))
                throw error;
            return { refusal: this.#adapt(call, (0, responses_js_1.refuseUnfit)(431, error.message)) };
        }
        const decided = "answer" in result ? result : undefined;
        if (decided?.status === 400)
            return { refusal: this.#adapt(call, (0, responses_js_1.refuseUnfit)(400, decided.detail)) };
        const answer = "answer" in result ? result.answer : result;
        const passage = { client, forward, paths, answer };
        if (outcome && answer.allowed)
            this.#hold(request, reply, passage, outcome, decided);
        if (!passage.answer.allowed)
            return this.#refuse(request, reply, call, passage.answer, decided);
        if (outer && answer.limitName === "")
            passage.answer = outer.answer;
        request[exports.PASSED] = { request, passages: [...earlier, passage] };
        const delayMs = answer.delayMs ?? Infinity;
        if (delayMs > 0 && !(await (0, watch_js_1.waitWithCaller)(delayMs, request.socket, reply.raw))) {
            passage.hold?.abandon();
            return { answer, refusal: CALLER_HAS_LEFT };
        }
        this.#addLines(reply, decided);
        if (decided?.reports)
            (0, reports_js_1.reportResponse)(this.#client, decided.reports, reply);
        if (call?.isPreflight) {
            reply.raw.once("finish", () => this.#preflights.remember(call, reply.raw.statusCode, reply.getHeaders(), performance.now()));
        }
        return { answer: passage.answer };
    }
    /**
     * Returns whether the `outers`, which have made the same check, do all the work. Otherwise tells
     * the node in notes what they have counted.
     */
    #join(forward, paths, outers) {
        const { outcome } = this.#options;
        const holds = outers.flatMap((it) => it.hold ?? []);
        const owed = [];
        if (outcome) {
            // The outer hold settles the buckets that both select, so it must know these failures too.
            for (const hold of holds)
                if (hold.unit === (0, outcome_js_1.unitOf)(outcome))
                    hold.outcomes.push(outcome);
            for (const unit of (0, outcome_js_1.reservedUnits)(outcome))
                if (!holds.some((it) => it.units.includes(unit)))
                    owed.push(["owed", unit]);
            if (holds.length === 0)
                owed.push(["owed-slots", ""]);
        }
        const paid = new Set(outers.flatMap((it) => it.paths));
        if (owed.length === 0 && paths.every((it) => paid.has(it)))
            return true;
        forward.notes.push(...owed);
        // Beyond the bound, a bucket counts the request twice rather than not at all.
        for (const path of paid)
            if (forward.notes.length < NOTES_MAX)
                forward.notes.push(["paid", path]);
        return false;
    }
    /** Returns the node's answer, or else that of the policy. */
    async #ask(forward, hasAllHeaders = false) {
        let result;
        try {
            result = await this.#client.forward(forward, hasAllHeaders);
        }
        catch (error) {
            if (!(error instanceof types_js_1.CheckError))
                throw error;
            const status = error instanceof types_js_1.StatusError ? error.status : undefined;
            if (status === reply_js_1.STATUS_OTHER_HEADERS && !hasAllHeaders)
                return this.#ask(forward, true);
            if (error.code === "credential")
                credentialErrorCount++;
            if (error.code === "credential" || status === reply_js_1.STATUS_UNSUPPORTED) {
                this.#warn(this.#refusals, status ? OLD_NODE : `a credential was refused: ${error.message}`);
                return this.#client.decideWithoutNode(forward, "unreachable");
            }
            if (error.code !== "busy")
                throw error;
            result = this.#client.decideWithoutNode(forward, "overloaded");
        }
        if ("silence" in result)
            this.#warn(this.#silences, `the node does not answer (${String(result.silence)})`);
        return result;
    }
    /** Holds the request's reservation. If no node counts its failure, this process may deny it. */
    #hold(request, reply, passage, outcome, decided) {
        const { answer, forward } = passage;
        const isLocal = answer.silence && outcome.failures && this.#client.hasDefaultPolicy;
        const entry = isLocal && forward.address && localEntry(forward);
        const failures = this.#failures;
        const denial = entry && failures.denial(entry, performance.now());
        if (denial) {
            passage.answer = (0, client_js_1.withVerdict)(answer, denial, true);
            return;
        }
        const reservation = decided?.grant && this.#client.reservationOf(answer, decided.grant);
        passage.hold = new outcome_js_1.Hold(outcome, reservation, request.socket, reply, this.#report.bind(this));
        if (!entry || passagesOf(request).some((it) => it.failures === failures))
            return;
        passage.hold.afterFailure(() => failures.add(entry, performance.now()));
        passage.failures = failures;
    }
    async #refuse(request, reply, call, answer, decided) {
        const { onDenied } = this.#options;
        const status = decided?.status ?? 429;
        const refusal = this.#adapt(call, (0, responses_js_1.refuseAnswer)(answer, status));
        // The repeated answer to a preflight has another status, and is no denial.
        if (refusal.status !== status || (0, responses_js_1.isUndecided)(answer))
            return { answer, refusal };
        this.#addLines(reply, decided);
        if (!onDenied)
            return { answer, refusal };
        try {
            return { answer, refusal: (0, responses_js_1.completeRefusal)(await onDenied(request, answer), refusal) };
        }
        catch (error) {
            this.#report("`onDenied` failed, so the standard refusal is sent", String(error));
            return { answer, refusal };
        }
    }
    #addLines(reply, decided) {
        if (decided?.lines.length && this.#options.headers !== false)
            (0, responses_js_1.addLines)(reply.raw, decided.lines);
    }
    #adapt(call, refusal) {
        return call ? this.#preflights.adapt(call, refusal, performance.now()) : refusal;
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
/** Makes `forward` reserve its cost, and one of each unit that its outcome may cost. */
function asReserve(forward, outcome) {
    const cost = (0, request_js_1.byUnit)(forward.cost ?? 1);
    for (const unit of (0, outcome_js_1.reservedUnits)(outcome))
        cost.set(unit, 1);
    return { ...forward, cost: Object.fromEntries(cost), reserve: outcome };
}
/** The name under which this process counts a failure while no node does. */
function localEntry({ address, endpoint, method, path }) {
    const routed = `${method === "HEAD" ? "GET" : method} ${path}`;
    return (0, local_failures_js_1.entryName)((0, caller_js_1.addressKey)(address), (0, checks_js_1.isEmpty)(endpoint) ? routed : endpoint);
}
/** Nobody receives it, but it ends the response for other middleware. The status is nginx's. */
const CALLER_HAS_LEFT = { status: 499, headers: {} };
const OLD_NODE = "the node is older than 0.10.0 and cannot read forwarded requests, so upgrade it first";
/** The most notes that a record may have. */
const NOTES_MAX = 8;
const WARN_EVERY_MS = 10_000;
