import type { IncomingHttpHeaders } from "node:http";
import { type Socket } from "node:net";
/**
 * Makes each socket of an HTTP server keep its peer's address. A socket looks it up at the first
 * use, which fails once the caller has hung up.
 */
export declare function keepAddresses(): void;
/** The parts of a request that tell its caller's address. */
export interface Peer {
    ip: string | undefined;
    headers: IncomingHttpHeaders;
    socket: Socket;
    /** express has the setting `trust proxy` here. */
    app?: {
        get(setting: string): unknown;
    };
    /** fastify has it only with `trustProxy`. */
    ips?: string[] | undefined;
}
/** The caller's address. On a unix socket, there is one only if a proxy names it. */
export declare function addressOf(request: Peer): string | undefined;
/** One IPv6 caller usually has a whole /64 network, unless its address stands for an IPv4 one. */
export declare function addressKey(ip: string): string;
