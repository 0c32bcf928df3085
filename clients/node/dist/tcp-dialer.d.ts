import type { TcpAddress } from "./address.js";
import type { Keyring } from "./credentials.js";
import type { Channel, Grace, Outcome } from "./failover.js";
import type { EncodedCheck, NeededWait } from "./request.js";
import { CheckError } from "./types.js";
export declare class TcpDialer implements Channel {
    #private;
    readonly hasRounds = true;
    constructor(address: TcpAddress, keyring: Keyring, nowMs: () => number, wait: NeededWait);
    get refusal(): CheckError | undefined;
    get hasRecovered(): boolean;
    send(checks: readonly EncodedCheck[], timeoutMs: number, grace?: Grace): Promise<Outcome>;
    /** Ends the round, the links and the frames in flight. The next frame starts a new round. */
    close(): void;
}
