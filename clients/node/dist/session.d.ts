import type { TcpAddress } from "./address.js";
import type { Keys } from "./credentials.js";
import { type Transport, type TransportEvents } from "./transport.js";
import { CheckError } from "./types.js";
export interface Session extends SessionEvents {
    address: TcpAddress;
    ip: string;
    keys: Keys;
}
export interface SessionEvents {
    /** Fires after the handshakes of TCP and TLS. */
    handleProgress: () => void;
    /** Fires when the node has welcomed the client, or has not. Only its first call counts. */
    handleGreeting: (result: Greeting) => void;
}
/**
 * An error means that either side has refused the other, and `cut_short` that the node has ended a
 * connection that it had accepted. `overloaded` means that this process has no room for a socket.
 */
export type Greeting = "welcomed" | "cut_short" | "overloaded" | "failed" | CheckError;
export declare function openSession(session: Session, events: TransportEvents): Transport;
