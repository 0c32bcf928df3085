// Fail-over and backoff with fake channels on a fake clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Channel, Failover, type Outcome } from "../src/failover.js";
import { encodeCheck } from "../src/request.js";

const ANSWERED: Outcome = { kind: "answers", answers: [] };
const CHECKS = [encodeCheck({ key: "alice" }, null)];

/** Nodes that end each frame as `outcomes` says. The log has a line like `a peek 10` per frame. */
function cluster(outcomes: Record<string, Outcome>, random = 1) {
  const clock = { nowMs: 0, blockedMs: 0 };
  const log: string[] = [];
  const channels = Object.keys(outcomes).map((name): Channel => ({
    send(checks, timeoutMs) {
      log.push(`${name} ${String(checks[0]?.op)} ${timeoutMs}`);
      clock.nowMs += clock.blockedMs + (outcomes[name] === "timed_out" ? timeoutMs : 0);
      return Promise.resolve(outcomes[name] ?? ANSWERED);
    },
  }));
  const failover = new Failover(
    channels,
    () => clock.nowMs,
    () => random,
  );
  const send = () => failover.send(CHECKS, 20);
  const expect = async (outcome: Outcome, ...frames: string[]) => {
    log.length = 0;
    assert.deepEqual([await send(), ...log], [outcome, ...frames]);
  };
  return { outcomes, clock, log, send, expect };
}

test("tests an address once, and then keeps to it", async () => {
  const { expect } = cluster({ a: ANSWERED, b: ANSWERED });
  await expect(ANSWERED, "a peek 10", "a check 20");
  await expect(ANSWERED, "a check 20");
});

test("gives each test half of the remaining time", async () => {
  const { expect } = cluster({ a: "timed_out", b: "timed_out", c: ANSWERED });
  await expect(ANSWERED, "a peek 10", "b peek 5", "c peek 2.5", "c check 5");
});

test("a blocked event loop during a test leaves time for the frame", async () => {
  const { clock, expect } = cluster({ a: ANSWERED, b: ANSWERED });
  clock.blockedMs = 500;
  await expect(ANSWERED, "a peek 10", "a check 10");
});

for (const silence of ["timed_out", "lost", "garbled"] as const) {
  test(`never resends a frame after ${silence}, and returns to the preferred node`, async () => {
    const { outcomes, clock, send, expect } = cluster({ a: ANSWERED, b: ANSWERED });
    await send();
    outcomes.a = silence;
    await expect(silence, "a check 20");
    assert.equal(await send(), ANSWERED);
    outcomes.a = ANSWERED;
    await expect(ANSWERED, "b check 20");
    clock.nowMs += 20;
    await expect(ANSWERED, "a peek 10", "a check 20");
  });
}

for (const silence of ["unreachable", "starting", "overloaded"] as const) {
  test(`moves a frame on after ${silence}`, async () => {
    const { outcomes, send, expect } = cluster({ a: ANSWERED, b: ANSWERED });
    await send();
    outcomes.a = silence;
    await expect(ANSWERED, "a check 20", "b peek 10", "b check 20");
  });
}

test("failed tests do not claim that the frame may have been spent", async () => {
  await cluster({ a: "lost", b: "timed_out" }).expect("unreachable", "a peek 10", "b peek 10");
  await cluster({ a: "starting", b: "lost" }).expect("starting", "a peek 10", "b peek 10");
});

test("other calls skip an address under test only if another is up", async () => {
  const { clock, log, send } = cluster({ a: "lost", b: ANSWERED });
  const testsOfTwoCalls = async () => {
    log.length = 0;
    assert.deepEqual(await Promise.all([send(), send()]), [ANSWERED, ANSWERED]);
    return log.filter((line) => line.startsWith("a peek")).length;
  };
  assert.equal(await testsOfTwoCalls(), 2);
  // The two failures count as one, so the backoff is the first.
  clock.nowMs += 20;
  assert.equal(await testsOfTwoCalls(), 1);
});

test("a single address gets no peeks, and no backoff after a time-out", async () => {
  const { expect } = cluster({ a: "timed_out" });
  await expect("timed_out", "a check 20");
  await expect("timed_out", "a check 20");
});

test("reconnects at once after a break, and backs off if that fails", async () => {
  const { outcomes, send, expect } = cluster({ a: ANSWERED });
  await send();
  outcomes.a = "lost";
  await expect("lost", "a check 20");
  await expect("lost", "a check 20");
  await expect("unreachable");
});

test("the backoff grows from 10 ms to one second, and an answer resets it", async () => {
  const waits = { 0: [10, 10, 10], 1: [20, 40, 80, 160, 320, 640, 1000, 1000] };
  for (const random of [0, 1] as const) {
    const { outcomes, clock, expect } = cluster({ a: "unreachable" }, random);
    for (let outage = 0; outage < 2; outage++) {
      outcomes.a = "unreachable";
      for (const waitMs of waits[random]) {
        await expect("unreachable", "a check 20");
        clock.nowMs += waitMs - 1;
        await expect("unreachable");
        clock.nowMs += 1;
      }
      outcomes.a = ANSWERED;
      await expect(ANSWERED, "a check 20");
    }
  }
});

test("the wait for a round costs no time-out, and is skipped while an address is up", async () => {
  let nowMs = 0;
  const timeoutsMs: number[] = [];
  const frozen: Channel = {
    send(_checks, _timeoutMs, grace) {
      if (grace) [nowMs, grace.waitedMs] = [nowMs + 1000, 1000];
      return Promise.resolve("unreachable");
    },
  };
  const healthy: Channel = {
    send(_checks, timeoutMs) {
      timeoutsMs.push(timeoutMs);
      return Promise.resolve(ANSWERED);
    },
  };
  const failover = new Failover(
    [frozen, healthy],
    () => nowMs,
    () => 0,
  );
  await failover.send(CHECKS, 20);
  nowMs += 10;
  await failover.send(CHECKS, 20);
  assert.deepEqual([nowMs, timeoutsMs], [1010, [10, 20, 20]]);
});
