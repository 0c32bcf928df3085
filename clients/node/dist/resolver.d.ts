export declare class Resolver {
    #private;
    constructor(host: string);
    /**
     * Looks the host up, and returns its sorted addresses. If that fails or is slow, it returns the
     * last result, which is empty at first. A slow lookup goes on, and serves a later call.
     */
    resolve(): Promise<readonly string[]>;
}
/**
 * Rotates addresses by one more than the last call did, and puts the one that the client has `left`
 * last. That one takes no part in the rotation, or its successor would get a double share.
 */
export declare function inTurn(ips: readonly string[], left: string | undefined): string[];
/** Chooses the address for each UDP link. Without a handshake, only a reply shows a good one. */
export declare class UdpRotation {
    #private;
    /** Tries all of `ips` before it repeats a mute one. `wasAnswered` describes the previous link. */
    choose(ips: readonly string[], wasAnswered: boolean): string;
}
