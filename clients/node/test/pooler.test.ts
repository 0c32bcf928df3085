// Calls that share frames: against a scripted node, and with a fake channel on a fake clock.

import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Failover, type Outcome } from "../src/failover.js";
import { CheckError, Client } from "../src/index.js";
import { Gate } from "../src/middleware.js";
import { Pooler } from "../src/pooler.js";
import { encodeCheck } from "../src/request.js";
import { CALLS_MAX, Sender } from "../src/sender.js";
import { allow, ScriptedNode } from "./scripted-node.js";
import { pass } from "./servers.js";
import { until } from "./waiting.js";

const keys = (count: number) => Array.from({ length: count }, (_, index) => `k${index}`);

/** A client with the default time-out, past its first call. */
async function setUp(t: TestContext) {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address });
  t.after(() => client.close());
  await until(async () => (await client.check("first")).silence === null);
  // A slow machine may add probes, and peeks in place of late checks.
  const frames = () =>
    node.frames.filter(({ checks: [it] }) => it?.op !== "peek" && it?.key !== "first");
  return { node, client, frames };
}

test("concurrent checks share frames, and each gets its own result", async (t) => {
  const { node, client, frames } = await setUp(t);
  node.answerWith((it) => (it.key === "k7" ? { status: 4 } : allow(it)));
  const results = await Promise.all(
    keys(70).map((key) => client.check(key).then((it) => it.limitName, String)),
  );
  assert.match(results[7] ?? "", /the key is too long/);
  assert.deepEqual(results.with(7, "k7"), keys(70));
  assert.deepEqual(
    frames().map(({ checks }) => checks.length),
    [1, 64, 5],
  );
});

test("a debit, a batch and a reserve go alone, and overtake no check", async (t) => {
  const { client, frames } = await setUp(t);
  await Promise.all([
    client.check("k0"),
    client.check("k1"),
    client.peek("k2"),
    client.debit("k3"),
    client.check("k4"),
    client.batch([{ key: "k5" }]),
    client.check("k6"),
    client.reserve("k7"),
  ]);
  assert.equal(
    frames()
      .map(({ checks }) => checks.map((it) => it.key).join("+"))
      .join(" "),
    "k0 k1+k2 k3 k4 k5 k6 k7",
  );
});

test("large checks share a frame only if it holds them", async (t) => {
  const { client, frames } = await setUp(t);
  await Promise.all([1, 30_000, 30_000, 30_000, 65_473].map((it) => client.check("k".repeat(it))));
  assert.deepEqual(
    frames().map(({ checks }) => checks.length),
    [1, 2, 1, 1],
  );
});

test("a notice makes the next calls go alone", async (t) => {
  const node = createSocket("udp4").bind(0, "127.0.0.1");
  await once(node, "listening");
  const client = new Client({ address: `127.0.0.1:${node.address().port}` });
  t.after(() => node.close());
  const counts: number[] = [];
  node.on("message", (frame, { port }) => {
    if (!frame.includes("key")) return;
    counts.push(frame.readUInt16LE(18));
    const notice = Buffer.concat([frame.subarray(0, 16), Buffer.alloc(8)]).fill(4, 3, 4);
    notice.writeUInt32LE(notice.length, 4);
    notice.writeUInt32LE(1e6, 20);
    // The error frame `overloaded` would be repeated, so this one rejects the version.
    const error = Buffer.from(notice).fill(3, 3, 4).fill(0, 20).fill(2, 20, 21);
    for (const reply of [notice, error]) node.send(reply, port, "127.0.0.1");
  });
  await until(() => client.check("key").then(() => false, Boolean));
  counts.length = 0;
  await Promise.allSettled(keys(5).map(() => client.check("key")));
  assert.deepEqual(new Set(counts), new Set([1]));
});

/** A pooler whose frames stay in flight until the test ends them. */
function withFakeChannel() {
  const clock = { nowMs: 0 };
  const nowMs = () => clock.nowMs;
  const frames: { count: number; end: (outcome: Outcome) => void }[] = [];
  const channel = {
    send: ({ length: count }: readonly unknown[]) =>
      new Promise<Outcome>((end) => frames.push({ count, end })),
  };
  const sender = new Sender(new Failover([channel], nowMs, Math.random), 20, false, nowMs);
  const errors: string[] = [];
  const pooler = new Pooler(
    sender,
    (it) => (it instanceof CheckError ? it : new CheckError("rejected", "")),
    nowMs,
  );
  const check = encodeCheck({ key: "a" }, null);
  const caller = { resolve: () => undefined, reject: (it: CheckError) => errors.push(it.code) };
  const call = (count: number) => {
    while (count-- > 0) pooler.send(check, caller, true);
  };
  return { clock, frames, pooler, errors, call, counts: () => frames.map((it) => it.count) };
}

test("a single call does not wait for the end of its turn", () => {
  const { call, counts } = withFakeChannel();
  call(2);
  assert.deepEqual(counts(), [1]);
});

test("calls share frames again soon after the announced wait", async () => {
  const { clock, pooler, call, counts } = withFakeChannel();
  pooler.handleNotice(500);
  pooler.handleNotice(1);
  for (clock.nowMs of [599, 600]) call(3);
  await nextTurn();
  assert.deepEqual(counts(), [1, 1, 1, 3]);
});

test("each call of a shared frame counts towards the bounds", async () => {
  const { frames, errors, call, counts } = withFakeChannel();
  call(CALLS_MAX + 1);
  await nextTurn();
  assert.deepEqual([counts(), errors], [[1, 64, 64, 64], ["busy"]]);
  frames[1]?.end({ kind: "answers", answers: [] });
  await nextTurn();
  assert.deepEqual(counts(), [1, 64, 64, 64, 64]);
});

test("close ends the calls that wait for their frame", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: 30_000, onSilence: "deny" });
  const gate = new Gate(client, { warn: (it) => assert.match(it, /unreachable/) });
  const calls = keys(3).map(() => pass(gate));
  client.close();
  assert.deepEqual(await Promise.all(calls), [503, 503, 503]);
});
