import type { IncomingHttpHeaders } from "node:http";
import { type Socket } from "node:net";
/**
 * Makes each socket of an HTTP server keep its peer's address. A socket looks it up at the first
 * use, which fails once the caller has hung up.
 */
export declare function keepAddresses(): void;
/** The caller's address. On a unix socket, there is one only if a proxy names it. */
export declare function addressOf(request: {
    ip: string | undefined;
    headers: IncomingHttpHeaders;
    socket: Socket;
}): string | undefined;
/** One IPv6 caller usually has a whole /64 network, unless its address stands for an IPv4 one. */
export declare function addressKey(ip: string): string;
