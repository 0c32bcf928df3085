// Parses the addresses of nodes (docs/connect/clients.md). This module opens no sockets.

import { isIPv4, isIPv6 } from "node:net";

export type Address = UdpAddress | TcpAddress | UnixAddress;

export interface UdpAddress {
  kind: "udp";
  host: string;
  port: number;
}

export interface TcpAddress {
  kind: "tcp" | "tls";
  host: string;
  port: number;
}

export interface UnixAddress {
  kind: "unix";
  path: string;
}

/**
 * Parses a list, or a text in which commas separate the addresses.
 *
 * @throws {TypeError} if an address is invalid, or the list is empty or too long.
 */
export function parseAddresses(list: string | readonly string[]): Address[] {
  const texts = typeof list === "string" ? list.split(",").map((text) => text.trim()) : list;
  if (texts.length === 0 || texts.length > ADDRESSES_MAX) {
    throw new TypeError(`the list has \`${texts.length}\` addresses; give 1 to ${ADDRESSES_MAX}`);
  }
  return texts.map(parseAddress);
}

/** Whether the node requires padded requests: on UDP beyond loopback. */
export function needsPadding(address: Address): boolean {
  if (address.kind !== "udp") return false;
  const { host } = address;
  return !(isIPv4(host) ? host.startsWith("127.") : host === "::1" || host === "localhost");
}

function parseAddress(text: string): Address {
  const invalid = (remedy: string) =>
    new TypeError(`\`${text}\` is not a valid node address: ${remedy}`);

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
  const [, scheme, ipv6, name, digits] =
    /^(?:(udp|tcp|tls):\/\/)?(?:\[(.+)\]|([\w.-]+)):(\d+)$/.exec(text) ?? [];
  const host = ipv6 !== undefined && isIPv6(ipv6) ? ipv6 : name;
  const port = Number(digits);
  if (host === undefined || port < 1 || port > 65_535) {
    throw invalid(
      "write `HOST:PORT`, `[IPV6]:PORT`, `tls://HOST:PORT`, or a path that starts with `/` or `./`",
    );
  }
  return { kind: scheme === "tcp" || scheme === "tls" ? scheme : "udp", host, port };
}

const ADDRESSES_MAX = 16;
/** Linux's `sun_path` without the terminating zero. */
const PATH_BYTES_MAX = 107;
