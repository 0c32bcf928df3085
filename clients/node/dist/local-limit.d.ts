/**
 * A limit named `local` that counts the unit `requests` for each key, in this process only. It
 * admits `count` at once, and `count` more in every `periodMs`. The key `-` has a bucket for each
 * address in the attribute `ip`.
 *
 * It tracks up to 100,000 keys whose buckets are not full. Further keys share one bucket.
 */
export declare class LocalLimit {
    #private;
    /** @throws {RangeError} unless both values are whole numbers above zero. */
    constructor({ count, periodMs }: {
        count: number;
        periodMs: number;
    });
}
