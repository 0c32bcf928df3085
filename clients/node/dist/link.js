"use strict";
// Multiplexes frames over one socket: matches replies by id, and times frames out. A dialer replaces
// a link that takes no more frames.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Link = void 0;
const node_crypto_1 = require("node:crypto");
const promises_1 = require("node:timers/promises");
const alarm_js_1 = require("./alarm.js");
const reply_js_1 = require("./reply.js");
const request_js_1 = require("./request.js");
class Link {
    #settings;
    #nowMs;
    #transport;
    /** It also keeps the process alive while a frame is in flight. */
    #alarm;
    #pending = new Map();
    /** The reserves that have timed out, oldest first. No caller will see their grants. */
    #abandoned = new Set();
    /** A retired link takes no frames, and closes once it expects no reply. */
    #state = "opening";
    /** A random start makes it hard to forge a reply, and 63 bits leave room to count. */
    #nextId = (0, node_crypto_1.randomBytes)(8).readBigUInt64LE() >> 1n;
    #lastReceivedId = -1n;
    /** When the first frame after the latest sign of life was sent. */
    #silentSinceMs;
    /** Whether a frame has timed out since then. */
    #hasTimedOut = false;
    constructor(settings, open) {
        this.#settings = settings;
        this.#nowMs = settings.nowMs;
        this.#alarm = new alarm_js_1.Alarm(settings.nowMs, () => this.#handleAlarm());
        this.#transport = open({
            handleOpen: () => this.#handleOpen(),
            handleFrame: (frame) => {
                this.#handleFrame(frame);
                this.#closeIfDrained();
            },
            handleGoaway: () => this.retire(),
            handleFailure: (cause) => this.close(cause),
        });
    }
    get takesFrames() {
        return this.#state === "open" || this.#state === "opening";
    }
    get isClosed() {
        return this.#state === "closed";
    }
    get wasAnswered() {
        return this.#lastReceivedId >= 0n;
    }
    /** Whether a frame has timed out, and no sign of life has come for `ms` since it was sent. */
    isSilentFor(ms) {
        const sinceMs = this.#silentSinceMs;
        return this.#hasTimedOut && sinceMs !== undefined && this.#nowMs() - sinceMs >= ms;
    }
    /** Valid only while the link takes frames. */
    send(checks, timeoutMs, hasCaller = true) {
        return new Promise((resolve) => {
            const id = this.#nextId++;
            const deadlineMs = this.#nowMs() + timeoutMs;
            const frame = {
                checks,
                hasCaller,
                timeoutMs,
                deadlineMs,
                resolve,
                isPadded: false,
                isOverdue: false,
                isDeferred: false,
            };
            this.#pending.set(id, frame);
            this.#alarm.set(deadlineMs);
            if (this.#state === "open")
                this.#transmit(id, frame);
        });
    }
    /** Sends a frame over an open link, and ignores the reply. */
    post(check) {
        const { isPadded, wait } = this.#settings;
        this.#transport.send((0, request_js_1.encodeFrame)(this.#nextId++, [check], isPadded, wait));
    }
    retire() {
        if (this.#state === "open")
            this.#state = "retired";
        this.#closeIfDrained();
    }
    /** Closes the socket and ends the frames in flight. */
    close(cause = "lost") {
        if (this.#state === "closed")
            return;
        const unsent = cause === "overloaded" ? cause : "unreachable";
        const sent = cause === "overloaded" ? "lost" : cause;
        const outcome = this.#state === "opening" ? unsent : sent;
        this.#state = "closed";
        for (const id of this.#pending.keys())
            this.#settle(id, outcome);
        this.#transport.close();
    }
    #closeIfDrained() {
        if (this.#state === "retired" && this.#pending.size + this.#abandoned.size === 0)
            this.close();
    }
    #handleOpen() {
        this.#state = "open";
        for (const [id, frame] of this.#pending) {
            this.#transmit(id, frame);
            // A blocked event loop used up the time before the node could see the frame.
            if (this.#nowMs() >= frame.deadlineMs)
                this.#extend(frame, frame.timeoutMs);
        }
    }
    #handleFrame(bytes) {
        const id = (0, reply_js_1.frameId)(bytes);
        if (id === null)
            return;
        this.#lastReceivedId = id;
        const frame = this.#pending.get(id);
        const waitMs = (0, reply_js_1.decodeNotice)(bytes);
        if (!this.#settings.needsTimelyReplies || (frame?.hasCaller && waitMs === null)) {
            this.#silentSinceMs = undefined;
            this.#hasTimedOut = false;
        }
        if (frame === undefined) {
            if (waitMs === null && this.#abandoned.delete(id))
                this.#release((0, reply_js_1.decodeReply)(bytes));
            return;
        }
        if (waitMs !== null) {
            this.#handleNotice(frame, waitMs);
            return;
        }
        const reply = (0, reply_js_1.decodeReply)(bytes, frame.checks);
        if (reply?.kind === "error" && reply.code === reply_js_1.ERROR_NEEDS_PADDING && !frame.isPadded) {
            this.#settings.isPadded = true;
            this.#transmit(id, frame);
        }
        else {
            this.#settle(id, outcomeOf(reply, frame.checks.length));
        }
    }
    #release(reply) {
        const record = reply?.kind === "answers" ? reply.answers[0] : undefined;
        if (typeof record !== "object" || record.grant === undefined)
            return;
        this.#settings.release((0, request_js_1.encodeSettlement)(record.grant.id, { op: "release" }));
    }
    /** Gives a deferred frame the wait that its node has announced, once. */
    #handleNotice(frame, waitMs) {
        if (frame.isDeferred)
            return;
        frame.isDeferred = true;
        this.#settings.handleNotice(waitMs);
        this.#extend(frame, waitMs);
    }
    #extend(frame, ms) {
        frame.isOverdue = false;
        frame.deadlineMs = Math.max(frame.deadlineMs, this.#nowMs()) + ms;
        this.#alarm.set(frame.deadlineMs);
    }
    #handleAlarm() {
        const nowMs = this.#nowMs();
        let nextMs = Infinity;
        for (const [id, frame] of this.#pending) {
            if (frame.deadlineMs > nowMs)
                nextMs = Math.min(nextMs, frame.deadlineMs);
            else if (!frame.isOverdue)
                void this.#handleTimeout(id, frame);
        }
        if (nextMs < Infinity)
            this.#alarm.set(nextMs);
    }
    /**
     * Timers run before sockets are read, so the reply may be waiting in the kernel. The event loop
     * reads only some replies in each turn. All that had arrived are read once a turn brings none, or
     * brings the reply to a frame that was sent after the time-out.
     */
    async #handleTimeout(id, frame) {
        frame.isOverdue = true;
        const firstLaterId = this.#nextId;
        for (let turn = 0; turn < DRAIN_TURNS_MAX; turn++) {
            const before = this.#lastReceivedId;
            await (0, promises_1.setImmediate)();
            if (this.#lastReceivedId === before || this.#lastReceivedId >= firstLaterId)
                break;
        }
        this.#expire(id);
    }
    #expire(id) {
        const frame = this.#pending.get(id);
        if (!frame?.isOverdue)
            return;
        if (this.#state === "opening") {
            this.#settle(id, "unreachable");
            return;
        }
        this.#hasTimedOut = this.#silentSinceMs !== undefined;
        if (frame.checks.some(request_js_1.isReserve))
            this.#abandoned.add(id);
        const [oldest = id] = this.#abandoned;
        if (this.#abandoned.size > ABANDONED_MAX)
            this.#abandoned.delete(oldest);
        this.#settle(id, "timed_out");
        // Otherwise the frames for a node that has stopped reading would pile up without a bound.
        if (this.#transport.isStalled())
            this.close();
        else
            this.#closeIfDrained();
    }
    #transmit(id, frame) {
        if (frame.hasCaller)
            this.#silentSinceMs ??= this.#nowMs();
        frame.isPadded = this.#settings.isPadded;
        this.#transport.send((0, request_js_1.encodeFrame)(id, frame.checks, frame.isPadded, this.#settings.wait));
    }
    #settle(id, outcome) {
        const frame = this.#pending.get(id);
        this.#pending.delete(id);
        if (this.#pending.size === 0)
            this.#alarm.release();
        frame?.resolve(outcome);
    }
}
exports.Link = Link;
function outcomeOf(reply, checkCount) {
    if (reply === null)
        return "garbled";
    if (reply.kind === "error")
        return reply.code === reply_js_1.ERROR_OVERLOADED ? "overloaded" : reply;
    if (reply.answers.length !== checkCount)
        return "garbled";
    return reply.answers.every((answer) => answer === reply_js_1.STATUS_STARTING) ? "starting" : reply;
}
/** libuv reads 32 datagrams in a turn, so this covers twice the most frames in flight. */
const DRAIN_TURNS_MAX = 64;
/** As many as may be in flight. */
const ABANDONED_MAX = 1024;
