// Keeps a link to a UDP or unix address, and opens a new one on demand. The fail-over decides when
// to use the address.

import { isIP } from "node:net";
import { needsPadding, type UdpAddress, type UnixAddress } from "./address.js";
import type { Channel, Outcome } from "./failover.js";
import { type ClientSettings, Link, type LinkSettings } from "./link.js";
import type { EncodedCheck } from "./request.js";
import { Resolver, UdpRotation } from "./resolver.js";
import { openUdp, openUnix } from "./transport.js";

export class Dialer implements Channel {
  readonly #address: UdpAddress | UnixAddress;
  readonly #isNamed: boolean;
  readonly #settings: LinkSettings;
  readonly #rotation = new UdpRotation();
  #resolver: Resolver | undefined;
  #link: Link | undefined;

  constructor(address: UdpAddress | UnixAddress, shared: ClientSettings) {
    this.#address = address;
    this.#isNamed = address.kind === "udp" && isIP(address.host) === 0;
    const release = (settlement: EncodedCheck) => this.#link?.post(settlement);
    this.#settings = {
      ...shared,
      isPadded: needsPadding(address),
      needsTimelyReplies: false,
      release,
    };
  }

  send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome> {
    // A host that has vanished causes no error, so only silence shows that it is time to move.
    if (this.#isNamed && this.#link?.isSilentFor(SILENCE_MS_MAX)) this.close();
    if (!this.#link?.takesFrames) this.#link = this.#open();
    return this.#link.send(checks, timeoutMs);
  }

  /** Closes the socket and ends the frames in flight. The next frame opens a new socket. */
  close(): void {
    this.#link?.close();
  }

  #open(): Link {
    const address = this.#address;
    return new Link(this.#settings, (events) =>
      address.kind === "udp"
        ? openUdp(this.#chooseIp(address.host), address.port, events)
        : openUnix(address.path, events),
    );
  }

  async #chooseIp(host: string): Promise<string | undefined> {
    const wasAnswered = this.#link?.wasAnswered ?? false;
    const ips = await (this.#resolver ??= new Resolver(host)).resolve();
    return ips.length > 0 ? this.#rotation.choose(ips, wasAnswered) : undefined;
  }
}

/** A host name is looked up again after its node was silent for this long. */
const SILENCE_MS_MAX = 1000;
