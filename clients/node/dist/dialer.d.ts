import { type UdpAddress, type UnixAddress } from "./address.js";
import type { Channel, Outcome } from "./failover.js";
import { type ClientSettings } from "./link.js";
import type { EncodedCheck } from "./request.js";
export declare class Dialer implements Channel {
    #private;
    constructor(address: UdpAddress | UnixAddress, shared: ClientSettings);
    send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome>;
    /** Closes the socket and ends the frames in flight. The next frame opens a new socket. */
    close(): void;
}
