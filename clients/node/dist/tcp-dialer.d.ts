import type { TcpAddress } from "./address.js";
import type { Keyring } from "./credentials.js";
import type { Channel, Grace, Outcome } from "./failover.js";
import { type ClientSettings } from "./link.js";
import type { EncodedCheck } from "./request.js";
import { CheckError } from "./types.js";
export declare class TcpDialer implements Channel {
    #private;
    readonly hasRounds = true;
    constructor(address: TcpAddress, keyring: Keyring, shared: ClientSettings);
    get refusal(): CheckError | undefined;
    get hasRecovered(): boolean;
    send(checks: readonly EncodedCheck[], timeoutMs: number, grace?: Grace): Promise<Outcome>;
    /** Ends the round, the links and the frames in flight. The next frame starts a new round. */
    close(): void;
}
