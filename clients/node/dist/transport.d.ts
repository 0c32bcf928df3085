import { type Socket as Stream } from "node:net";
export interface Transport {
    /** Valid only after `handleOpen`. */
    send(frame: Buffer): void;
    /** Whether frames wait in this process because the node does not read them. */
    isStalled(): boolean;
    close(): void;
}
/** The events of a transport. None fires during a call to it, or after `close`. */
export interface TransportEvents {
    handleOpen(): void;
    handleFrame(frame: Buffer): void;
    /** The node wants no further frame, but still answers those that it has. */
    handleGoaway(): void;
    handleFailure(cause: Failure): void;
}
/** `overloaded` means that this process lacks the descriptors or the memory for a socket. */
export type Failure = "lost" | "garbled" | "overloaded";
export declare function failureOf(error?: NodeJS.ErrnoException): Failure;
/** Why a host has no address. A resolver without a descriptor may report an unknown name. */
export declare function lookupFailure(): Failure;
/** `found` resolves to the IP address, if the host has one. */
export declare function openUdp(found: Promise<string | undefined>, port: number, events: TransportEvents): Transport;
export declare function openUnix(path: string, events: TransportEvents): Transport;
/** Splits a stream into frames. It is stalled while more than `queuedBytesMax` wait to be sent. */
export declare function frameStream(socket: Stream, events: TransportEvents, queuedBytesMax: number): Transport;
