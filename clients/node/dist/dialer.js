"use strict";
// Keeps a link to a UDP or unix address, and opens a new one on demand. The fail-over decides when
// to use the address.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Dialer = void 0;
const node_net_1 = require("node:net");
const address_js_1 = require("./address.js");
const link_js_1 = require("./link.js");
const resolver_js_1 = require("./resolver.js");
const transport_js_1 = require("./transport.js");
class Dialer {
    #address;
    #isNamed;
    #settings;
    #rotation = new resolver_js_1.UdpRotation();
    #resolver;
    #link;
    constructor(address, shared) {
        this.#address = address;
        this.#isNamed = address.kind === "udp" && (0, node_net_1.isIP)(address.host) === 0;
        const release = (settlement) => this.#link?.post(settlement);
        this.#settings = {
            ...shared,
            isPadded: (0, address_js_1.needsPadding)(address),
            needsTimelyReplies: false,
            release,
        };
    }
    send(checks, timeoutMs) {
        // A host that has vanished causes no error, so only silence shows that it is time to move.
        if (this.#isNamed && this.#link?.isSilentFor(SILENCE_MS_MAX))
            this.close();
        if (!this.#link?.takesFrames)
            this.#link = this.#open();
        return this.#link.send(checks, timeoutMs);
    }
    /** Closes the socket and ends the frames in flight. The next frame opens a new socket. */
    close() {
        this.#link?.close();
    }
    #open() {
        const address = this.#address;
        return new link_js_1.Link(this.#settings, (events) => address.kind === "udp"
            ? (0, transport_js_1.openUdp)(this.#chooseIp(address.host), address.port, events)
            : (0, transport_js_1.openUnix)(address.path, events));
    }
    async #chooseIp(host) {
        const wasAnswered = this.#link?.wasAnswered ?? false;
        const ips = await (this.#resolver ??= new resolver_js_1.Resolver(host)).resolve();
        return ips.length > 0 ? this.#rotation.choose(ips, wasAnswered) : undefined;
    }
}
exports.Dialer = Dialer;
/** A host name is looked up again after its node was silent for this long. */
const SILENCE_MS_MAX = 1000;
