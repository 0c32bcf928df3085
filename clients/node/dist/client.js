"use strict";
// The public client: calls, batches and the policy for a silent node. Only this module reads the
// environment and the time.
var __importDefault = (this && this.__importDefault) || function (mod) {
    return (mod && mod.__esModule) ? mod : { "default": mod };
};
Object.defineProperty(exports, "__esModule", { value: true });
exports.Client = void 0;
exports.withVerdict = withVerdict;
const node_assert_1 = __importDefault(require("node:assert"));
const promises_1 = require("node:timers/promises");
const address_js_1 = require("./address.js");
const caller_js_1 = require("./caller.js");
const credentials_js_1 = require("./credentials.js");
const dialer_js_1 = require("./dialer.js");
const failover_js_1 = require("./failover.js");
const forward_js_1 = require("./forward.js");
const local_limit_js_1 = require("./local-limit.js");
const pooler_js_1 = require("./pooler.js");
const reply_js_1 = require("./reply.js");
const request_js_1 = require("./request.js");
const reservation_js_1 = require("./reservation.js");
const sender_js_1 = require("./sender.js");
const tcp_dialer_js_1 = require("./tcp-dialer.js");
const types_js_1 = require("./types.js");
/**
 * Sends checks to a node. One client serves any number of concurrent calls. It connects at its
 * first call, and does not keep the process alive while it is idle.
 *
 * A single call rejects only with a {@link CheckError}.
 */
class Client {
    #dialers;
    #sender;
    #pooler;
    /** Under a fixed time-out, a node does not announce that it defers a check. */
    #getsNotices;
    /** A padded datagram with several checks would exceed the MTU. */
    #isPadded;
    #maxWaitUs;
    #onSilence;
    #headerList;
    /**
     * Whether the application has not chosen a policy.
     *
     * @internal
     */
    hasDefaultPolicy;
    /** @throws {TypeError | RangeError} if an option is invalid, or a file is unusable. */
    constructor(options = {}) {
        const { address, timeoutMs = 20, onSilence = "allow" } = options;
        if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX)) {
            throw new RangeError(`timeoutMs \`${timeoutMs}\` is invalid; give 1 to ${TIMEOUT_MS_MAX}`);
        }
        if (!(onSilence instanceof local_limit_js_1.LocalLimit) && !["allow", "deny"].includes(onSilence)) {
            throw new TypeError(`onSilence \`${onSilence}\` is invalid; give "allow", "deny" or a LocalLimit`);
        }
        const addresses = (0, address_js_1.parseAddresses)(address ?? defaultAddress());
        const halfUs = Math.floor(timeoutMs * 500);
        this.#getsNotices = options.timeoutMs === undefined;
        const shared = {
            nowMs,
            wait: this.#getsNotices ? "announced" : halfUs,
            handleNotice: (waitMs) => this.#pooler.handleNotice(waitMs),
        };
        let keyring;
        this.#dialers = addresses.map((address) => {
            if (address.kind === "udp" || address.kind === "unix")
                return new dialer_js_1.Dialer(address, shared);
            keyring ??= new credentials_js_1.Keyring(options, process.env);
            return new tcp_dialer_js_1.TcpDialer(address, keyring, shared);
        });
        const failover = new failover_js_1.Failover(this.#dialers, nowMs, Math.random);
        this.#sender = new sender_js_1.Sender(failover, timeoutMs, options.timeoutMs !== undefined, nowMs);
        this.#pooler = new pooler_js_1.Pooler(this.#sender, this.#resultOf.bind(this), nowMs);
        this.#isPadded = addresses.some((it) => it.kind === "udp" && (0, address_js_1.needsPadding)(it));
        this.#maxWaitUs = timeoutMs < 2 * OLD_NODE_WAIT_MS ? halfUs : null;
        this.#onSilence = onSilence;
        this.hasDefaultPolicy = options.onSilence === undefined;
    }
    /** Spends the cost if every limit admits it. Otherwise changes nothing. */
    check(key, options) {
        return this.#call("check", key, options, this.#getsNotices);
    }
    /** Answers like {@link check}, but changes nothing. */
    peek(key, options) {
        return this.#call("peek", key, options, this.#getsNotices);
    }
    /** Always spends, going into bounded debt. Use it for a cost that is known only afterwards. */
    debit(key, options) {
        return this.#call("debit", key, options, false);
    }
    /** Returns units that a check or debit spent. */
    refund(key, options) {
        return this.#call("refund", key, options, false);
    }
    /** Decides any number of checks in order. An error takes the place of its check's answer. */
    async batch(checks) {
        const encoded = checks.map((check) => this.#tryEncode(check));
        const valid = encoded.filter((it) => !(it instanceof types_js_1.CheckError));
        const results = [];
        let outcome;
        for (const group of (0, request_js_1.pack)(valid)) {
            if (typeof outcome === "string")
                outcome = "not_asked";
            else if (outcome instanceof sender_js_1.Overload)
                outcome = new sender_js_1.Overload("not_asked");
            else
                outcome = await this.#send(group, "plain");
            for (const [index, check] of group.entries()) {
                results.push(this.#resultOf(outcome, index, check));
            }
        }
        let next = 0;
        return encoded.map((it) => it instanceof types_js_1.CheckError ? it : (results[next++] ?? node_assert_1.default.fail("each check has a result")));
    }
    /** Decides like {@link check}, and holds the cost and any slots until they are settled. */
    async reserve(key, options = {}) {
        const { cost = 1 } = options;
        const encoded = (0, request_js_1.encodeReserve)(key, { ...options, cost }, this.#maxWaitUs);
        const estimate = (0, request_js_1.byUnit)(cost);
        const send = (settlement) => this.#settle(settlement);
        const withoutId = (answer) => {
            const granted = answer.allowed ? Object.fromEntries(estimate) : {};
            return new reservation_js_1.Reservation({ answer, id: null, granted, ttlMs: null }, send);
        };
        const delivery = await this.#send([encoded], "plain");
        if (delivery instanceof sender_js_1.Overload)
            return withoutId(this.#fallBack(encoded, delivery.silence, "deny"));
        const record = soleRecord(delivery);
        if (typeof record === "string")
            return withoutId(this.#fallBack(encoded, record));
        const { grant, ...answer } = record;
        if (!answer.allowed)
            return withoutId(answer);
        if (grant?.amounts.length !== estimate.size)
            return withoutId(this.#fallBack(encoded, "garbled"));
        const amountAt = (index) => grant.amounts[index] ?? node_assert_1.default.fail("the counts are equal");
        const granted = Object.fromEntries([...estimate.keys()].map((unit, at) => [unit, amountAt(at)]));
        return new reservation_js_1.Reservation({ answer, id: grant.id, granted, ttlMs: grant.ttlMs }, send);
    }
    /**
     * Charges the real cost and frees the slots. An omitted unit costs what was granted.
     *
     * Like {@link release} and {@link renew}, it makes up to three attempts while no node answers or
     * too many settlements are in flight.
     */
    async commit(id, cost) {
        return this.#settle((0, request_js_1.encodeSettlement)(id, { op: "commit", cost }));
    }
    /** Returns all units of a reservation and frees its slots. */
    async release(id) {
        return this.#settle((0, request_js_1.encodeSettlement)(id, { op: "release" }));
    }
    /** Keeps a reservation open for `ttlMs` from now, or else for its last time to live. */
    async renew(id, ttlMs) {
        return this.#settle((0, request_js_1.encodeSettlement)(id, { op: "renew", ttlMs }));
    }
    /** Closes the sockets. The policy answers the calls in flight, and a later call reconnects. */
    close() {
        this.#pooler.flush();
        this.#sender.close();
        for (const dialer of this.#dialers)
            dialer.close();
    }
    /**
     * Forwards a request for a middleware. A plain {@link Answer} means that no node has decided.
     * A check shares frames under a fixed time-out too. A reserve reaches the policy only in an outage.
     *
     * @internal
     */
    forward(forward, hasAllHeaders = false) {
        return new Promise((resolve, reject) => {
            const list = hasAllHeaders ? undefined : this.#headerList;
            const check = (0, forward_js_1.encodeForward)(forward, list, this.#maxWaitUs);
            if (!forward.reserve) {
                this.#pooler.send(check, { resolve, reject }, !this.#isPadded);
                return;
            }
            void this.#send([check], "strict").then((delivery) => {
                const result = this.#resultOf(delivery, 0, check);
                if (result instanceof types_js_1.CheckError)
                    reject(result);
                else
                    resolve(result);
            });
        });
    }
    /**
     * Decides a forwarded request after an error. An overload denies it, because a flood must not
     * reach the policy.
     *
     * @internal
     */
    decideWithoutNode(forward, silence) {
        const check = (0, forward_js_1.encodeForward)(forward, this.#headerList, this.#maxWaitUs);
        return this.#fallBack(check, silence, silence === "overloaded" ? "deny" : this.#onSilence);
    }
    /**
     * The handle for the grant of a forwarded request.
     *
     * @internal
     */
    reservationOf(answer, { id, ttlMs }) {
        return new reservation_js_1.Reservation({ answer, id, granted: {}, ttlMs }, (settlement, op) => op === "commit" ? this.#commitStrictly(settlement) : this.#settle(settlement));
    }
    /**
     * Sends a report at once and only once, because a second one would count the response again.
     *
     * @internal
     */
    report(report) {
        void this.#sender.settle(report);
    }
    /**
     * Answers by the policy, as if the node were unreachable. Use it after the error `credential`.
     *
     * @throws {CheckError} if the check is invalid.
     */
    fallBack(check) {
        return this.#fallBack((0, request_js_1.encodeCheck)(check, this.#maxWaitUs), "unreachable");
    }
    /** Only what a peek can replace `mayShare` a frame, because a lost frame is repeated as a whole. */
    #call(op, key, options, mayShare) {
        return new Promise((resolve, reject) => {
            const check = (0, request_js_1.encodeCall)(op, key, options ?? {}, this.#maxWaitUs);
            const caller = { resolve: resolve, reject };
            this.#pooler.send(check, caller, mayShare && !this.#isPadded);
        });
    }
    #send(checks, manner) {
        this.#pooler.flush();
        return this.#sender.send(checks, manner);
    }
    /** A lost commit would count as a failure, so it is repeated while a node is alive. */
    async #commitStrictly(commit) {
        const giveUpAtMs = nowMs() + COMMIT_MS_MAX;
        for (;;) {
            const settled = await this.#settle(commit);
            if (!settled.silence || nowMs() >= giveUpAtMs)
                return settled;
            if (await this.#sender.isDown(settled.silence))
                return settled;
        }
    }
    /** A silence marks the address down, so the next attempt fails over. */
    async #settle(settlement) {
        for (let attempt = 0;; attempt++) {
            const record = soleRecord(await this.#sender.settle(settlement));
            const result = typeof record === "string" ? record : settledOf(settlement, record);
            if (typeof result !== "string")
                return result;
            const pauseMs = RETRY_PAUSES_MS[attempt];
            if (pauseMs === undefined)
                return { accepted: false, outcome: null, ttlMs: null, silence: result };
            await (0, promises_1.setTimeout)(pauseMs * (1 + Math.random() / 2));
        }
    }
    #tryEncode(check) {
        try {
            return (0, request_js_1.encodeCheck)(check, this.#maxWaitUs);
        }
        catch (error) {
            if (error instanceof types_js_1.CheckError)
                return error;
            throw error;
        }
    }
    #resultOf(outcome, index, check) {
        if (outcome instanceof sender_js_1.Overload)
            return this.#fallBack(check, outcome.silence, "deny");
        if (outcome instanceof types_js_1.CheckError)
            return outcome;
        if (typeof outcome === "string")
            return this.#fallBack(check, outcome);
        if (outcome.kind === "error")
            return (0, reply_js_1.frameError)(outcome);
        const answer = outcome.answers[index] ?? node_assert_1.default.fail("a reply has an answer for each check");
        if (answer === reply_js_1.STATUS_STARTING)
            return this.#fallBack(check, "starting");
        if (answer === reply_js_1.STATUS_OTHER_HEADERS)
            this.#headerList = undefined;
        if (typeof answer === "number")
            return (0, reply_js_1.statusError)(answer);
        if ("list" in answer && answer.list)
            this.#headerList = answer.list;
        return answer;
    }
    #fallBack(check, silence, policy = this.#onSilence) {
        const answer = {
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
        if (typeof policy === "string")
            return answer;
        const { key, requests, ip } = localViewOf(check);
        const verdict = policy.decide(check.op, key, requests, nowMs(), ip);
        return withVerdict(answer, verdict, check.wantsDetails);
    }
}
exports.Client = Client;
/**
 * Puts the verdict of a limit in this process into an answer of the policy.
 *
 * @internal
 */
function withVerdict(answer, verdict, wantsDetails) {
    return {
        ...answer,
        ...verdict,
        resetAtMs: verdict.resetAfterMs === null ? null : Date.now() + verdict.resetAfterMs,
        details: wantsDetails ? [{ ...verdict, shadow: false }] : [],
    };
}
/** What a local limit counts. */
function localViewOf(check) {
    const { forward, requests, ip } = check;
    if (!forward)
        return { key: (0, request_js_1.keyOf)(check), requests, ip };
    const { localKey, address, notes } = forward;
    return {
        key: Buffer.from(localKey.length > 0 ? localKey : (0, caller_js_1.addressKey)(address) || "-"),
        requests: notes.some(([name]) => name === "paid") ? 0 : requests,
        ip: ip ?? (address || undefined),
    };
}
/** The record of a frame with one request. Throws the {@link CheckError} of a refused one. */
function soleRecord(outcome) {
    if (outcome instanceof types_js_1.CheckError)
        throw outcome;
    if (typeof outcome === "string")
        return outcome;
    if (outcome.kind === "error")
        throw (0, reply_js_1.frameError)(outcome);
    const record = outcome.answers[0] ?? node_assert_1.default.fail("a reply has an answer for each check");
    if (typeof record === "number")
        throw (0, reply_js_1.statusError)(record);
    return "answer" in record ? node_assert_1.default.fail("only a forwarded request has such an answer") : record;
}
function settledOf({ units = [] }, record) {
    const { settled, unknownCosts = 0 } = record;
    if (settled === undefined)
        return "garbled";
    const unknownUnits = units.filter((_, at) => unknownCosts & (1 << at));
    return unknownUnits.length > 0 ? { ...settled, unknownUnits } : settled;
}
function nowMs() {
    return performance.now();
}
function defaultAddress() {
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
