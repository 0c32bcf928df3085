import type { Link } from "./link.js";
import type { Greeting, SessionEvents } from "./session.js";
export interface RaceSettings {
    followsFailure: boolean;
    signal: AbortSignal;
    nowMs: () => number;
    open: (ip: string, events: SessionEvents) => Link;
    /** Takes over the first link that a node welcomes. The race closes the others. */
    adopt: (ip: string, link: Link) => void;
}
export declare class Race {
    #private;
    constructor(ips: string[], settings: RaceSettings);
    /** Waits for a welcome, or until no attempt is open. A refusal outranks other failures. */
    run(): Promise<Greeting>;
}
