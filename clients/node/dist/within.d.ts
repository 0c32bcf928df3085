/**
 * Waits for `work`, which must not reject, or returns `undefined` after `ms`. It does not keep the
 * process alive.
 *
 * It counts the time in steps. A blocked event loop says nothing of a node, and costs only one.
 */
export declare function within<Result>(ms: number, work: Promise<Result>): Promise<Result | undefined>;
