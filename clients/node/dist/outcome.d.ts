import type { OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import type { Reservation } from "./reservation.js";
/** Makes middleware reserve each request, and hold its slots until the response ends. */
export interface OutcomeOptions {
    /**
     * The statuses that cost one `unit`, or a function that is not async. A hang-up and an expiry
     * cost one too, unless the server has had an error. Without it, the middleware only holds slots.
     */
    failures?: readonly number[] | ((status: number, headers: OutgoingHttpHeaders) => boolean) | undefined;
    /** The unit of the limits that count failures. The default is `"failures"`. */
    unit?: string | undefined;
    /**
     * The unit that an exception, a broken body or a 5xx status costs, unless `failures` selects the
     * response. By default such an error costs nothing. Give the unit a limit without a lockout.
     */
    errorUnit?: string | undefined;
    /** How long a reservation outlives a crashed process. The default is the node's. */
    ttlMs?: number | undefined;
}
/** Throws if the option is invalid. A mistake in plain JavaScript must not leave a login open. */
export declare function validateOutcome(outcome: OutcomeOptions): void;
/** The unit of failures, if any. */
export declare function unitOf({ failures, unit }: OutcomeOptions): string | undefined;
/** The units of which a request reserves one each. */
export declare function reservedUnits(outcome: OutcomeOptions): string[];
/** A response, with the framework's view of its headers. */
export interface Reply {
    raw: ServerResponse;
    getHeaders(): Record<string, OutgoingHttpHeaders[string]>;
}
/** Renews the reservation of one request, and commits it when its response ends. */
export declare class Hold {
    #private;
    readonly unit: string | undefined;
    /** Inner middleware with the same unit adds its own. */
    readonly outcomes: OutcomeOptions[];
    /** The units that it has reserved. */
    readonly units: string[];
    constructor(outcome: OutcomeOptions, reservation: Reservation | undefined, socket: Socket, reply: Reply, warn: (problem: string, detail: string) => void);
    handleException(): void;
    /** Commits a request that never reaches the application. It has guessed nothing. */
    abandon(): void;
    /** Calls `listener` if `failures` selects the response, before the caller can see that. */
    afterFailure(listener: () => void): void;
    /** Commits, once. It never rejects. */
    end(): Promise<void>;
}
