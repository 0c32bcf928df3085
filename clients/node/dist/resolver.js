"use strict";
// Finds the IP addresses of a host, and spreads connections over them.
var __importDefault = (this && this.__importDefault) || function (mod) {
    return (mod && mod.__esModule) ? mod : { "default": mod };
};
Object.defineProperty(exports, "__esModule", { value: true });
exports.UdpRotation = exports.Resolver = void 0;
exports.inTurn = inTurn;
const node_assert_1 = __importDefault(require("node:assert"));
const node_crypto_1 = require("node:crypto");
const promises_1 = require("node:dns/promises");
const node_net_1 = require("node:net");
const within_js_1 = require("./within.js");
class Resolver {
    #host;
    #known = [];
    #running;
    constructor(host) {
        this.#host = host;
    }
    /**
     * Looks the host up, and returns its sorted addresses. If that fails or is slow, it returns the
     * last result, which is empty at first. A slow lookup goes on, and serves a later call.
     */
    async resolve() {
        this.#running ??= this.#refresh();
        await (this.#known.length > 0 ? (0, within_js_1.within)(LOOKUP_PATIENCE_MS, this.#running) : this.#running);
        return this.#known;
    }
    async #refresh() {
        const found = await (0, promises_1.lookup)(this.#host, { all: true }).catch(() => []);
        if (found.length > 0)
            this.#known = [...new Set(found.map(({ address }) => address))].sort();
        this.#running = undefined;
    }
}
exports.Resolver = Resolver;
/**
 * Rotates addresses by one more than the last call did, and puts the one that the client has `left`
 * last. That one takes no part in the rotation, or its successor would get a double share.
 */
function inTurn(ips, left) {
    const others = ips.filter((ip) => ip !== left);
    const start = others.length > 1 ? turn++ % others.length : 0;
    return [...others.slice(start), ...others.slice(0, start), ...ips.filter((ip) => ip === left)];
}
/** Chooses the address for each UDP link. Without a handshake, only a reply shows a good one. */
class UdpRotation {
    /** The addresses of the links since the last one that got a reply. */
    #mute = [];
    #last;
    /** Tries all of `ips` before it repeats a mute one. `wasAnswered` describes the previous link. */
    choose(ips, wasAnswered) {
        this.#mute = this.#mute.filter((ip) => ips.includes(ip));
        if (wasAnswered || this.#mute.length === ips.length)
            this.#mute = [];
        const untried = ips.filter((ip) => !this.#mute.includes(ip));
        // A node listens on IPv4 by default, while `localhost` often has `::1` too.
        const preferred = untried.some(node_net_1.isIPv4) ? untried.filter(node_net_1.isIPv4) : untried;
        this.#last = inTurn(preferred, this.#last)[0] ?? node_assert_1.default.fail("the host has an address");
        this.#mute.push(this.#last);
        return this.#last;
    }
}
exports.UdpRotation = UdpRotation;
/** The counter spreads the connections of this process, and its random start those of a fleet. */
let turn = (0, node_crypto_1.randomInt)(2 ** 32);
/** A silent name server leaves a round enough of its grace to connect. */
const LOOKUP_PATIENCE_MS = 200;
