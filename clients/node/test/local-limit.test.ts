// The local limit on a fake clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { LocalLimit, type Operation } from "../src/index.js";

/** Three units a second, so a unit takes 333 1/3 ms. */
function threePerSecond() {
  const limit = new LocalLimit({ count: 3, periodMs: 1000 });
  return (op: Operation, cost: number, nowMs: number, key = "alice") => {
    const verdict = limit.decide(op, Buffer.from(key), cost, nowMs);
    return [verdict.allowed, verdict.remaining, verdict.retryAfterMs];
  };
}

test("denies when the burst is spent, until the stated wait has passed", () => {
  const call = threePerSecond();
  assert.deepEqual(call("check", 3, 0), [true, 0, 0]);
  assert.deepEqual(call("check", 1, 0), [false, 0, 334]);
  assert.deepEqual(call("check", 1, 0, "bob"), [true, 2, 0]);
  assert.deepEqual(call("check", 1, 333), [false, 0, 1]);
  assert.deepEqual(call("check", 1, 334), [true, 0, 0]);
});

test("admits exactly the burst and the rate over a long time", () => {
  const call = threePerSecond();
  let admitted = 0;
  for (let nowMs = 0; nowMs <= 100_000; nowMs += 10) admitted += Number(call("check", 1, nowMs)[0]);
  assert.equal(admitted, 3 + 300);
});

test("never admits more than the burst at once", () => {
  assert.deepEqual(threePerSecond()("check", 4, 1e9), [false, 3, null]);
});

test("a peek answers like a check and spends nothing", () => {
  const call = threePerSecond();
  assert.deepEqual(call("peek", 2, 0), [true, 3, 0]);
  assert.deepEqual(call("check", 2, 0), [true, 1, 0]);
  assert.deepEqual(call("peek", 2, 0), [false, 1, 334]);
});

test("debt ends at one burst, and a refund at the capacity", () => {
  const call = threePerSecond();
  assert.deepEqual(call("debit", 1000, 0), [true, 0, 0]);
  assert.deepEqual(call("check", 3, 0), [false, 0, 2000]);
  assert.deepEqual(call("check", 0, 0), [false, 0, 1000]);
  assert.deepEqual(call("refund", 4, 0), [true, 1, 0]);
  assert.deepEqual(call("refund", 1000, 0), [true, 3, 0]);
  assert.deepEqual(call("check", 1, 0), [true, 2, 0]);
});

test("long keys have their own buckets", () => {
  const call = threePerSecond();
  const key = "k".repeat(1000);
  assert.deepEqual(call("check", 3, 0, `${key}a`), [true, 0, 0]);
  assert.deepEqual(call("check", 1, 0, `${key}a`), [false, 0, 334]);
  assert.deepEqual(call("check", 1, 0, `${key}b`), [true, 2, 0]);
});

test("at the bound, new keys share a bucket until old buckets are full", () => {
  const call = threePerSecond();
  for (let key = 0; key < 100_000; key++) assert(call("check", 2, 0, String(key))[0]);
  assert.deepEqual(call("check", 3, 0, "new"), [true, 0, 0]);
  assert.deepEqual(call("check", 1, 0, "newer"), [false, 0, 334]);
  assert.deepEqual(call("check", 1, 0, "0"), [true, 0, 0]);
  assert.deepEqual(call("check", 3, 1000, "new"), [true, 0, 0]);
  assert.deepEqual(call("check", 3, 1000, "newer"), [true, 0, 0]);
});

test("refuses parameters that are not whole and positive", () => {
  assert.throws(() => new LocalLimit({ count: 0, periodMs: 1 }), /count `0`/);
  assert.throws(() => new LocalLimit({ count: 1, periodMs: 0.5 }), /periodMs `0.5`/);
});

test("the key `-` has a bucket for each IPv6 network", () => {
  const limit = new LocalLimit({ count: 1, periodMs: 1000 });
  const allowed = ["2001:db8::1", "2001:db8::2", "2001:db8:1::1", undefined].map(
    (ip) => limit.decide("check", Buffer.from("-"), 1, 0, ip).allowed,
  );
  assert.deepEqual(allowed, [true, false, true, true]);
});
