// Finds the IP addresses of a host, and spreads connections over them.

import assert from "node:assert";
import { randomInt } from "node:crypto";
import { lookup } from "node:dns/promises";
import { isIPv4 } from "node:net";
import { within } from "./within.js";

export class Resolver {
  readonly #host: string;
  #known: readonly string[] = [];
  #running: Promise<void> | undefined;

  constructor(host: string) {
    this.#host = host;
  }

  /**
   * Looks the host up, and returns its sorted addresses. If that fails or is slow, it returns the
   * last result, which is empty at first. A slow lookup goes on, and serves a later call.
   */
  async resolve(): Promise<readonly string[]> {
    this.#running ??= this.#refresh();
    await (this.#known.length > 0 ? within(LOOKUP_PATIENCE_MS, this.#running) : this.#running);
    return this.#known;
  }

  async #refresh(): Promise<void> {
    const found = await lookup(this.#host, { all: true }).catch(() => []);
    if (found.length > 0) this.#known = [...new Set(found.map(({ address }) => address))].sort();
    this.#running = undefined;
  }
}

/**
 * Rotates addresses by one more than the last call did, and puts the one that the client has `left`
 * last. That one takes no part in the rotation, or its successor would get a double share.
 */
export function inTurn(ips: readonly string[], left: string | undefined): string[] {
  const others = ips.filter((ip) => ip !== left);
  const start = others.length > 1 ? turn++ % others.length : 0;
  return [...others.slice(start), ...others.slice(0, start), ...ips.filter((ip) => ip === left)];
}

/** Chooses the address for each UDP link. Without a handshake, only a reply shows a good one. */
export class UdpRotation {
  /** The addresses of the links since the last one that got a reply. */
  #mute: string[] = [];
  #last: string | undefined;

  /** Tries all of `ips` before it repeats a mute one. `wasAnswered` describes the previous link. */
  choose(ips: readonly string[], wasAnswered: boolean): string {
    this.#mute = this.#mute.filter((ip) => ips.includes(ip));
    if (wasAnswered || this.#mute.length === ips.length) this.#mute = [];
    const untried = ips.filter((ip) => !this.#mute.includes(ip));
    // A node listens on IPv4 by default, while `localhost` often has `::1` too.
    const preferred = untried.some(isIPv4) ? untried.filter(isIPv4) : untried;
    this.#last = inTurn(preferred, this.#last)[0] ?? assert.fail("the host has an address");
    this.#mute.push(this.#last);
    return this.#last;
  }
}

/** The counter spreads the connections of this process, and its random start those of a fleet. */
let turn = randomInt(2 ** 32);
/** A silent name server leaves a round enough of its grace to connect. */
const LOOKUP_PATIENCE_MS = 200;
