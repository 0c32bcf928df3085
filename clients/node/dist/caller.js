"use strict";
// Finds a caller's address, and the key that stands for it.
Object.defineProperty(exports, "__esModule", { value: true });
exports.keepAddresses = keepAddresses;
exports.addressOf = addressOf;
exports.addressKey = addressKey;
const node_diagnostics_channel_1 = require("node:diagnostics_channel");
const node_net_1 = require("node:net");
let isWatching = false;
/**
 * Makes each socket of an HTTP server keep its peer's address. A socket looks it up at the first
 * use, which fails once the caller has hung up.
 */
function keepAddresses() {
    if (isWatching)
        return;
    isWatching = true;
    (0, node_diagnostics_channel_1.subscribe)("http.server.request.start", (it) => it.socket.remoteAddress);
}
/** The caller's address. On a unix socket, there is one only if a proxy names it. */
function addressOf(request) {
    const reported = request.ip;
    if (reported) {
        const ip = withoutPort(reported);
        return mayBeLocalProxy(request, ip) ? (forwardedAddress(request.headers, ip) ?? ip) : ip;
    }
    const { server } = request.socket;
    // An HTTP/2 stream that has ended no longer knows its server.
    if (!server)
        return request.socket.destroyed ? LOST_ADDRESS : undefined;
    const own = server.address();
    // A server that has inherited its unix socket knows no path.
    const isUnix = typeof own === "string" || (own === null && server.listening);
    const forwarded = isUnix ? forwardedAddress(request.headers) : undefined;
    return forwarded ?? (typeof own === "string" ? undefined : LOST_ADDRESS);
}
function mayBeLocalProxy(request, ip) {
    if (request.headers["x-forwarded-for"] === undefined || !LOOPBACK.test(ip))
        return false;
    return request.app ? !request.app.get("trust proxy") : request.ips === undefined;
}
/**
 * The entry that a proxy on this host has added. No node reads the result as an address, so a forged
 * entry selects a bucket, but never an exemption.
 */
function forwardedAddress(headers, peer) {
    const entries = String(headers["x-forwarded-for"] ?? "").split(",");
    const ip = withoutPort(entries.map((it) => it.trim()).findLast((it) => it !== "") ?? "");
    return (0, node_net_1.isIP)(ip) === 0 || ip === peer || `::ffff:${ip}` === peer
        ? undefined
        : `unix:${addressKey(ip)}`;
}
/** Some proxies forward the caller's port, which differs for each connection. */
function withoutPort(ip) {
    if (!ip.includes(":"))
        return ip;
    const match = /^\[(.+)\](?::\d+)?$|^([\d.]+):\d+$/.exec(ip);
    return match?.[1] ?? match?.[2] ?? ip;
}
/** One IPv6 caller usually has a whole /64 network, unless its address stands for an IPv4 one. */
function addressKey(ip) {
    if (!ip.includes(":") || !(0, node_net_1.isIPv6)(ip))
        return ip;
    const [head = [], tail = []] = canonicalIpv6(ip.replace(/%.*/, ""))
        .split("::")
        .map((part) => (part === "" ? [] : part.split(":")));
    const groups = [...head, ...Array(8 - head.length - tail.length).fill("0"), ...tail];
    if (groups.slice(0, 3).join(":") === LOCAL_NAT64)
        return canonicalIpv6(groups.join(":"));
    if (!IPV4_PREFIXES.includes(groups.slice(0, 6).join(":"))) {
        return `${canonicalIpv6(`${groups.slice(0, 4).join(":")}::`)}/64`;
    }
    const halves = groups.slice(6).map((group) => parseInt(group, 16));
    return halves.flatMap((half) => [half >> 8, half & 0xff]).join(".");
}
/** The URL parser writes the form of RFC 5952, with hexadecimal groups only. */
function canonicalIpv6(ip) {
    return new URL(`http://[${ip}]`).hostname.slice(1, -1);
}
const LOOPBACK = /^(?:::ffff:)?127\.|^::1$/i;
const LOST_ADDRESS = "0.0.0.0";
/** IPv4-mapped addresses, and those of NAT64 (RFC 6052). */
const IPV4_PREFIXES = ["0:0:0:0:0:ffff", "64:ff9b:0:0:0:0"];
/** Each network chooses where these addresses have the IPv4 address (RFC 8215). */
const LOCAL_NAT64 = "64:ff9b:1";
