"use strict";
// Keeps a link to one of the nodes behind a `tls://` or `tcp://` address. A round finds that node: it
// looks the host up, and races its IP addresses until one welcomes the client. No caller's time-out
// ends a round.
Object.defineProperty(exports, "__esModule", { value: true });
exports.TcpDialer = void 0;
const link_js_1 = require("./link.js");
const race_js_1 = require("./race.js");
const resolver_js_1 = require("./resolver.js");
const session_js_1 = require("./session.js");
const transport_js_1 = require("./transport.js");
const types_js_1 = require("./types.js");
const within_js_1 = require("./within.js");
class TcpDialer {
    #address;
    #keyring;
    #resolver;
    #settings;
    /** The open links, oldest first. All but the newest only wait for their last replies. */
    #links = [];
    /** The last link that a node has welcomed. */
    #current;
    #round;
    /** The result of the last round that has ended. */
    #greeting = "welcomed";
    hasRounds = true;
    constructor(address, keyring, shared) {
        this.#address = address;
        this.#keyring = keyring;
        this.#resolver = new resolver_js_1.Resolver(address.host);
        const release = (settlement) => this.#release([settlement]);
        this.#settings = { ...shared, isPadded: false, needsTimelyReplies: true, release };
    }
    get refusal() {
        return this.#greeting instanceof types_js_1.CheckError ? this.#greeting : undefined;
    }
    get hasRecovered() {
        return this.#current?.isUsed === false && this.#current.link.takesFrames;
    }
    send(checks, timeoutMs, grace) {
        return (this.#useLink()?.send(checks, timeoutMs) ?? this.#connectAndSend(checks, timeoutMs, grace));
    }
    /** Ends the round, the links and the frames in flight. The next frame starts a new round. */
    close() {
        this.#round?.controller.abort();
        this.#round = undefined;
        for (const link of this.#links.splice(0))
            link.close();
    }
    /**
     * The link that brought the late grant may be retired. Even a slow node answers within this long
     * time-out, so the reply must not count as a sign of life.
     */
    #release(checks) {
        const [link, hasCaller] = [this.#useLink(), false];
        if (link)
            void link.send(checks, GRACE_MS, hasCaller);
        else
            void this.#connectAndSend(checks, GRACE_MS, undefined, hasCaller);
    }
    #useLink() {
        if (this.#current === undefined)
            return undefined;
        const { link } = this.#current;
        this.#current.isUsed = true;
        if (link.isSilentFor(SILENCE_MS_MAX))
            link.retire();
        return link.takesFrames ? link : undefined;
    }
    async #connectAndSend(checks, leftMs, grace, hasCaller = true) {
        const { nowMs } = this.#settings;
        // A waiting call keeps the process alive, and a round alone does not.
        const keepAlive = setInterval(() => undefined, GRACE_MS);
        try {
            for (let rounds = 0; rounds < ROUNDS_PER_FRAME_MAX; rounds++) {
                const round = (this.#round ??= this.#startRound());
                if (grace) {
                    const startMs = nowMs();
                    await round.graceEnded;
                    grace.waitedMs += nowMs() - startMs;
                }
                // The other half is for the reply, or for the next address of a list.
                const [startMs, allottedMs] = [nowMs(), leftMs / 2];
                if (!(await (0, within_js_1.within)(allottedMs, round.ended)))
                    break;
                leftMs -= Math.min(nowMs() - startMs, allottedMs);
                const link = this.#useLink();
                if (link)
                    return await link.send(checks, leftMs, hasCaller);
            }
            return this.#greeting === "overloaded" ? "overloaded" : "unreachable";
        }
        finally {
            clearInterval(keepAlive);
        }
    }
    #startRound() {
        const controller = new AbortController();
        const { signal } = controller;
        const ended = new Promise((resolve) => {
            signal.addEventListener("abort", () => resolve(false));
            void this.#runRound(signal).then((greeting) => {
                if (signal.aborted)
                    return;
                [this.#greeting, this.#round] = [greeting, undefined];
                resolve(greeting === "welcomed");
            });
        });
        const graceEnded = this.#greeting === "welcomed" ? (0, within_js_1.within)(GRACE_MS, ended) : undefined;
        return { ended, graceEnded, controller };
    }
    async #runRound(signal) {
        const ips = (0, resolver_js_1.inTurn)(await this.#resolver.resolve(), this.#current?.ip);
        if (ips.length === 0 && (0, transport_js_1.lookupFailure)() === "overloaded")
            return "overloaded";
        const race = new race_js_1.Race(ips, {
            followsFailure: this.#greeting !== "welcomed",
            signal,
            nowMs: this.#settings.nowMs,
            open: (ip, handlers) => {
                const session = { address: this.#address, ip, keys: this.#keyring.current(), ...handlers };
                return new link_js_1.Link(this.#settings, (events) => (0, session_js_1.openSession)(session, events));
            },
            adopt: (ip, link) => {
                this.#current = { link, ip, isUsed: false };
                this.#links = [...this.#links.filter((it) => !it.isClosed), link];
                if (this.#links.length > LINKS_MAX)
                    this.#links.shift()?.close();
            },
        });
        return await race.run();
    }
}
exports.TcpDialer = TcpDialer;
/** Calls wait for a round until this long after its start, before their time-outs begin. */
const GRACE_MS = 1000;
/** After a time-out, a link is left once no reply came in time for longer than a retransmission. */
const SILENCE_MS_MAX = 500;
/** A node that is about to stop may send its goaway right after its welcome. */
const ROUNDS_PER_FRAME_MAX = 2;
/** At this bound the oldest link closes, and its late grants are left to expire. */
const LINKS_MAX = 8;
