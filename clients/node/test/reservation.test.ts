// `await using`, JavaScript's numbers, and the bound on settlements, against a scripted node.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { allow, ScriptedNode } from "./scripted-node.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

const RESERVATION_ID = "61".repeat(16);
const OK = { accepted: true, outcome: "ok", ttlMs: null, silence: null };

async function setUp(t: TestContext) {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: PATIENT_MS });
  t.after(() => client.close());
  return { node, client };
}

test("a block follows renewals, and releases after an error", async (t) => {
  const { node, client } = await setUp(t);
  const block = async () => {
    await using reservation = await client.reserve("a", { ttlMs: 4999.5 });
    assert.deepEqual(reservation.granted, { requests: 1 });
    assert.deepEqual(await reservation.renew(1e20), { ...OK, ttlMs: 0xffff_ffff });
    assert.deepEqual(await reservation.renew(), OK);
    assert.equal(reservation.ttlMs, 0xffff_ffff);
    await reservation.renew(-1);
  };
  await assert.rejects(block, { code: "invalid" });
  const sent = node.checks.map((it) => `${it.op} ${it.ttl_ms}`);
  assert.deepEqual(sent, ["reserve 5000", "renew 4294967295", "renew 0", "release 0"]);
});

test("refuses amounts that are not whole, and times that are not finite", async (t) => {
  const { client } = await setUp(t);
  for (const options of [{ minCost: 0.5 }, { ttlMs: NaN }, { ttlMs: Infinity }]) {
    await assert.rejects(client.reserve("a", options), { code: "invalid" });
  }
  for (const cost of [2.5, NaN, { tokens: Infinity }]) {
    await assert.rejects(client.commit(RESERVATION_ID, cost), { code: "invalid" });
  }
});

test("a settlement waits while too many others are in flight", async (t) => {
  const { node, client } = await setUp(t);
  node.handleFrame = () => undefined;
  const others = Array.from({ length: 1024 }, () => client.release(RESERVATION_ID));
  await until(() => node.frames.length === 1024);
  assert.equal((await client.commit(RESERVATION_ID)).silence, "overloaded");
  const commit = client.commit(RESERVATION_ID);
  node.answerWith(allow);
  for (const frame of node.frames) frame.reply();
  // The commit's attempts end within 90 ms. This holds them back while the node frees a place.
  blockEventLoop(1000);
  await Promise.all(others);
  assert.ok((await commit).accepted);
});
