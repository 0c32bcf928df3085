"use strict";
// Parses the addresses of nodes (docs/connect/clients.md). This module opens no sockets.
Object.defineProperty(exports, "__esModule", { value: true });
exports.parseAddresses = parseAddresses;
exports.needsPadding = needsPadding;
const node_net_1 = require("node:net");
/**
 * Parses a list, or a text in which commas separate the addresses.
 *
 * @throws {TypeError} if an address is invalid, or the list is empty or too long.
 */
function parseAddresses(list) {
    const texts = typeof list === "string" ? list.split(",").map((text) => text.trim()) : list;
    if (texts.length === 0 || texts.length > ADDRESSES_MAX) {
        throw new TypeError(`the list has \`${texts.length}\` addresses; give 1 to ${ADDRESSES_MAX}`);
    }
    return texts.map(parseAddress);
}
/** Whether the node requires padded requests: on UDP beyond loopback. */
function needsPadding(address) {
    if (address.kind !== "udp")
        return false;
    const { host } = address;
    return !((0, node_net_1.isIPv4)(host) ? host.startsWith("127.") : host === "::1" || host === "localhost");
}
function parseAddress(text) {
    const invalid = (remedy) => new TypeError(`\`${text}\` is not a valid node address: ${remedy}`);
    const isPath = /^\.{0,2}\//.test(text);
    if (text.startsWith("seqpacket://") || (isPath && text.endsWith(".seq"))) {
        throw invalid("Node.js has no seqpacket sockets; use the stream socket, `rlnode.sock`");
    }
    if (isPath || text.startsWith("unix://")) {
        const path = text.replace(/^unix:\/\//, "");
        if (path === "" || path.endsWith("/") || path.includes("\0")) {
            throw invalid("give the path of a socket file");
        }
        if (Buffer.byteLength(path) > PATH_BYTES_MAX) {
            throw invalid(`the path is longer than ${PATH_BYTES_MAX} bytes; move the socket`);
        }
        return { kind: "unix", path };
    }
    const [, scheme, ipv6, name, digits] = /^(?:(udp|tcp|tls):\/\/)?(?:\[(.+)\]|([\w.-]+)):(\d+)$/.exec(text) ?? [];
    const host = ipv6 !== undefined && (0, node_net_1.isIPv6)(ipv6) ? ipv6 : name;
    const port = Number(digits);
    if (host === undefined || port < 1 || port > 65_535) {
        throw invalid("write `HOST:PORT`, `[IPV6]:PORT`, `tls://HOST:PORT`, or a path that starts with `/` or `./`");
    }
    return { kind: scheme === "tcp" || scheme === "tls" ? scheme : "udp", host, port };
}
const ADDRESSES_MAX = 16;
/** Linux's `sun_path` without the terminating zero. */
const PATH_BYTES_MAX = 107;
