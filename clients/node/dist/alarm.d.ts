export declare class Alarm {
    #private;
    /** `ring` may come before any deadline, and must set the alarm again for those that remain. */
    constructor(nowMs: () => number, ring: () => void);
    /** Rings at `deadlineMs` or earlier, and keeps the process alive until then. */
    set(deadlineMs: number): void;
    /** Lets the process end, because no deadline remains. The timer stays for the next one. */
    release(): void;
}
