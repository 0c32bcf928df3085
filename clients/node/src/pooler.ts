// Puts the checks of one turn of the event loop into one frame. A datagram for each would cost the
// application more CPU time than all the rest of its middleware.

import type { Failover, Outcome } from "./failover.js";
import type { EncodedCheck } from "./request.js";
import { CheckError } from "./types.js";

interface Pool {
  checks: EncodedCheck[];
  callers: ((outcome: Outcome | CheckError) => void)[];
  timeoutMs: number;
}

export class Pooler {
  readonly #failover: Failover;
  #pool: Pool | undefined;

  constructor(failover: Failover) {
    this.#failover = failover;
  }

  /** Like {@link Failover.send}. The time-out starts with the end of the turn. */
  send(checks: readonly EncodedCheck[], timeoutMs: number): Promise<Outcome | CheckError> {
    const [check] = checks;
    if (check === undefined || checks.length > 1 || check.record.length > RECORD_BYTES_MAX)
      return this.#failover.send(checks, timeoutMs);
    if (this.#pool?.timeoutMs !== timeoutMs || this.#pool.checks.length === CHECKS_MAX) {
      const pool = (this.#pool = { checks: [], callers: [], timeoutMs });
      setImmediate(() => void this.#flush(pool));
    }
    const pool = this.#pool;
    pool.checks.push(check);
    return new Promise((resolve) => pool.callers.push(resolve));
  }

  async #flush(pool: Pool): Promise<void> {
    if (this.#pool === pool) this.#pool = undefined;
    const outcome = await this.#failover.send(pool.checks, pool.timeoutMs);
    const isShared =
      typeof outcome === "string" || outcome instanceof CheckError || outcome.kind === "error";
    for (const [at, resolve] of pool.callers.entries())
      resolve(isShared ? outcome : { kind: "answers", answers: outcome.answers.slice(at, at + 1) });
  }
}

/** The reply then has 4 KiB for the details and headers of each. */
const CHECKS_MAX = 16;
/** A pool of such records fits a frame. */
const RECORD_BYTES_MAX = 2048;
