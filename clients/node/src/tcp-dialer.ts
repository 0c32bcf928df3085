// Keeps a link to one of the nodes behind a `tls://` or `tcp://` address. A round finds that node: it
// looks the host up, and races its IP addresses until one welcomes the client. No caller's time-out
// ends a round.

import type { TcpAddress } from "./address.js";
import type { Keyring } from "./credentials.js";
import type { Channel, Grace, Outcome } from "./failover.js";
import { type ClientSettings, Link, type LinkSettings } from "./link.js";
import { Race } from "./race.js";
import type { EncodedCheck } from "./request.js";
import { inTurn, Resolver } from "./resolver.js";
import { type Greeting, openSession } from "./session.js";
import { lookupFailure } from "./transport.js";
import { CheckError } from "./types.js";
import { within } from "./within.js";

interface Round {
  /** Resolves to whether a node has welcomed the client. */
  ended: Promise<boolean>;
  /** Resolves when calls stop waiting beyond their time-outs. Absent after a failed round. */
  graceEnded: Promise<unknown> | undefined;
  controller: AbortController;
}

export class TcpDialer implements Channel {
  readonly #address: TcpAddress;
  readonly #keyring: Keyring;
  readonly #resolver: Resolver;
  readonly #settings: LinkSettings;
  /** The open links, oldest first. All but the newest only wait for their last replies. */
  #links: Link[] = [];
  /** The last link that a node has welcomed. */
  #current: { link: Link; ip: string; isUsed: boolean } | undefined;
  #round: Round | undefined;
  /** The result of the last round that has ended. */
  #greeting: Greeting = "welcomed";

  readonly hasRounds = true;

  constructor(address: TcpAddress, keyring: Keyring, shared: ClientSettings) {
    this.#address = address;
    this.#keyring = keyring;
    this.#resolver = new Resolver(address.host);
    const release = (settlement: EncodedCheck) => this.#release([settlement]);
    this.#settings = { ...shared, isPadded: false, needsTimelyReplies: true, release };
  }

  get refusal(): CheckError | undefined {
    return this.#greeting instanceof CheckError ? this.#greeting : undefined;
  }

  get hasRecovered(): boolean {
    return this.#current?.isUsed === false && this.#current.link.takesFrames;
  }

  send(checks: readonly EncodedCheck[], timeoutMs: number, grace?: Grace): Promise<Outcome> {
    return (
      this.#useLink()?.send(checks, timeoutMs) ?? this.#connectAndSend(checks, timeoutMs, grace)
    );
  }

  /** Ends the round, the links and the frames in flight. The next frame starts a new round. */
  close(): void {
    this.#round?.controller.abort();
    this.#round = undefined;
    for (const link of this.#links.splice(0)) link.close();
  }

  /**
   * The link that brought the late grant may be retired. Even a slow node answers within this long
   * time-out, so the reply must not count as a sign of life.
   */
  #release(checks: readonly EncodedCheck[]): void {
    const [link, hasCaller] = [this.#useLink(), false];
    if (link) void link.send(checks, GRACE_MS, hasCaller);
    else void this.#connectAndSend(checks, GRACE_MS, undefined, hasCaller);
  }

  #useLink(): Link | undefined {
    if (this.#current === undefined) return undefined;
    const { link } = this.#current;
    this.#current.isUsed = true;
    if (link.isSilentFor(SILENCE_MS_MAX)) link.retire();
    return link.takesFrames ? link : undefined;
  }

  async #connectAndSend(
    checks: readonly EncodedCheck[],
    leftMs: number,
    grace: Grace | undefined,
    hasCaller = true,
  ): Promise<Outcome> {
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
        if (!(await within(allottedMs, round.ended))) break;
        leftMs -= Math.min(nowMs() - startMs, allottedMs);
        const link = this.#useLink();
        if (link) return await link.send(checks, leftMs, hasCaller);
      }
      return this.#greeting === "overloaded" ? "overloaded" : "unreachable";
    } finally {
      clearInterval(keepAlive);
    }
  }

  #startRound(): Round {
    const controller = new AbortController();
    const { signal } = controller;
    const ended = new Promise<boolean>((resolve) => {
      signal.addEventListener("abort", () => resolve(false));
      void this.#runRound(signal).then((greeting) => {
        if (signal.aborted) return;
        [this.#greeting, this.#round] = [greeting, undefined];
        resolve(greeting === "welcomed");
      });
    });
    const graceEnded = this.#greeting === "welcomed" ? within(GRACE_MS, ended) : undefined;
    return { ended, graceEnded, controller };
  }

  async #runRound(signal: AbortSignal): Promise<Greeting> {
    const ips = inTurn(await this.#resolver.resolve(), this.#current?.ip);
    if (ips.length === 0 && lookupFailure() === "overloaded") return "overloaded";
    const race = new Race(ips, {
      followsFailure: this.#greeting !== "welcomed",
      signal,
      nowMs: this.#settings.nowMs,
      open: (ip, handlers) => {
        const session = { address: this.#address, ip, keys: this.#keyring.current(), ...handlers };
        return new Link(this.#settings, (events) => openSession(session, events));
      },
      adopt: (ip, link) => {
        this.#current = { link, ip, isUsed: false };
        this.#links = [...this.#links.filter((it) => !it.isClosed), link];
        if (this.#links.length > LINKS_MAX) this.#links.shift()?.close();
      },
    });
    return await race.run();
  }
}

/** Calls wait for a round until this long after its start, before their time-outs begin. */
const GRACE_MS = 1000;
/** After a time-out, a link is left once no reply came in time for longer than a retransmission. */
const SILENCE_MS_MAX = 500;
/** A node that is about to stop may send its goaway right after its welcome. */
const ROUNDS_PER_FRAME_MAX = 2;
/** At this bound the oldest link closes, and its late grants are left to expire. */
const LINKS_MAX = 8;
