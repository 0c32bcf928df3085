// How the tests on real sockets pass time.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

/** No test that expects an answer comes near this time-out. */
export const PATIENT_MS = 30_000;

export async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + PATIENT_MS;
  while (!(await condition())) {
    assert(performance.now() < deadlineMs, "the condition never held");
    await sleep(5);
  }
}

export function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
