import type { Outcome } from "./failover.js";
import { type EncodedCheck, type NeededWait } from "./request.js";
import type { Failure, Transport, TransportEvents } from "./transport.js";
/** What the links to one address share. */
export interface LinkSettings {
    readonly nowMs: () => number;
    readonly wait: NeededWait;
    /** Fires when the node defers a frame for up to `waitMs`. */
    readonly handleNotice: (waitMs: number) => void;
    /** A link sets it once its node asks for padding. */
    isPadded: boolean;
    /** Whether only a reply that a caller still waits for is a sign of life. Otherwise any frame is. */
    readonly needsTimelyReplies: boolean;
    /** Sends one release for a late grant. If that is lost, the reservation expires. */
    readonly release: (settlement: EncodedCheck) => void;
}
/** What all links of a client share. */
export type ClientSettings = Pick<LinkSettings, "nowMs" | "wait" | "handleNotice">;
export declare class Link {
    #private;
    constructor(settings: LinkSettings, open: (events: TransportEvents) => Transport);
    get takesFrames(): boolean;
    get isClosed(): boolean;
    get wasAnswered(): boolean;
    /** Whether a frame has timed out, and no sign of life has come for `ms` since it was sent. */
    isSilentFor(ms: number): boolean;
    /** Valid only while the link takes frames. */
    send(checks: readonly EncodedCheck[], timeoutMs: number, hasCaller?: boolean): Promise<Outcome>;
    /** Sends a frame over an open link, and ignores the reply. */
    post(check: EncodedCheck): void;
    retire(): void;
    /** Closes the socket and ends the frames in flight. */
    close(cause?: Failure): void;
}
