// The default client and its middleware, under overload and in an outage.

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { Liveness, PROBE_MS } from "../src/liveness.js";
import { fallbacks, Gate } from "../src/middleware.js";
import { deny, ScriptedNode } from "./scripted-node.js";
import { newRequest, pass } from "./servers.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

const OVERLOADED = 7;

async function setUp(t: TestContext) {
  const node = await ScriptedNode.start(t, "unix");
  const options = { outcome: { failures: [401] }, warn: () => undefined };
  const gate = new Gate(new Client({ address: node.address }), options);
  return { node, guess: (path?: string) => pass(gate, path) };
}

test("no guess passes a full client", async (t) => {
  const { node, guess } = await setUp(t);
  node.answerWith(deny);
  const statuses = await Promise.all(Array.from({ length: 3000 }, () => guess()));
  assert.ok(!statuses.includes(200));
});

test("a reserve outlasts the default time-out", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = (it) => void setTimeout(() => it.reply(deny), 100);
  assert.equal(await guess(), 429);
});

test("two unanswered reserves at a living node give 503", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = (it) => (it.checks[0]?.mode === 2 ? it.reject(OVERLOADED) : it.reply());
  assert.equal(await guess(), 503);
  assert.equal(node.checks.filter((it) => it.mode === 2).length, 2);
});

test("a flood repeats its unanswered requests as peeks", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address });
  await until(async () => (await client.peek("first")).silence === null);
  node.handleFrame = (it) => (it.checks[0]?.mode === 0 ? undefined : it.reply(deny));
  const gate = new Gate(client, {});
  const statuses = await Promise.all(Array.from({ length: 20 }, () => pass(gate)));
  assert.deepEqual(new Set(statuses), new Set([429]));
  assert.equal(node.checks.filter((it) => it.mode === 3).length, 20);
});

test("a grant that comes after its time-out is released", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: 200 });
  await until(async () => (await client.peek("first")).silence === null);
  node.handleFrame = (it) => (it.checks[0]?.mode === 2 ? undefined : it.reply());
  await pass(new Gate(client, { outcome: {}, warn: () => undefined }));
  node.frames.find((it) => it.checks[0]?.mode === 2)?.reply();
  await until(() => node.checks.some((it) => it.op === "release"));
});

test("only the first requests wait for a hung node", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = () => undefined;
  const statuses = await Promise.all(Array.from({ length: 1500 }, () => guess()));
  assert.deepEqual(new Set(statuses), new Set([200]));
  const startMs = performance.now();
  for (let count = 0; count < 10; count++) assert.equal(await guess(), 200);
  assert.ok(performance.now() - startMs < 5000);
  // The probes have caused no backoff, which would hide the node's return.
  await guess("/last");
  await until(() => node.checks.some((it) => it.target === "/last"));
});

test("only unanswered probes make an outage, however long they take", () => {
  const liveness = new Liveness();
  let probes = 0;
  for (let nowMs = 0; !liveness.isOutage; nowMs += 9000, probes++) {
    assert.ok(liveness.pollProbes(nowMs) && !liveness.pollProbes(nowMs + 8000));
    liveness.handleProbe(nowMs, nowMs + 8000, probes % 2 ? "timed_out" : "unreachable");
    liveness.endProbes();
  }
  assert.equal(probes, 16);
  liveness.handleProbe(0, PROBE_MS, "overloaded");
  assert.ok(!liveness.isOutage);
  liveness.handleProbe(0, 1, "unreachable");
  assert.ok(liveness.isOutage);
});

test("a lookup without a descriptor is a shortage", async (t) => {
  const clients = ["udp", "tcp"].map((it) => new Client({ address: `${it}://node.test:7400` }));
  t.mock.method(dns, "lookup", () => Promise.reject(new Error("unknown name")));
  t.mock.method(fs, "openSync", () => {
    throw Object.assign(new Error("too many open files"), { code: "EMFILE" });
  });
  syncBuiltinESMExports();
  try {
    for (const client of clients) {
      await client.peek("first");
      for (let count = 0; count < 5; count++) assert.ok(!(await client.check("a")).allowed);
    }
  } finally {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  }
});

test("no check passes a burst in a blocked event loop", async (t) => {
  // A race may spare some bursts, so several clients must each hold theirs.
  for (let trial = 0; trial < 5; trial++) {
    const client = new Client({ address: (await ScriptedNode.start(t, "udp", "deny")).address });
    t.after(() => client.close());
    await until(async () => (await client.peek("first")).silence === null);
    const calls = Array.from({ length: 5000 }, () => client.check("a"));
    blockEventLoop(1500);
    assert.equal((await Promise.all(calls)).filter((it) => it.allowed).length, 0);
  }
});

test("checks of one turn share a frame, and requests without a node are counted", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: PATIENT_MS });
  const gate = new Gate(client, { warn: () => undefined });
  const status = (path: string) => pass(gate, path);
  const paths = Array.from({ length: 20 }, (_, at) => (at % 3 ? "/open" : "/spent"));
  node.answerWith((it) => ({ allowed: it.target !== "/spent" }));
  const before = fallbacks();
  const wanted = paths.map((it) => (it === "/open" ? 200 : 429));
  assert.deepEqual(await Promise.all(paths.map(status)), wanted);
  assert.equal(Math.max(...node.frames.map((it) => it.checks.length)), 16);
  await node.stop();
  assert.deepEqual([await status("/spent"), fallbacks() - before], [200, 1]);
});

test("a request counts once, and each copy of it counts again", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const gate = new Gate(new Client({ address: node.address, timeoutMs: PATIENT_MS }), {});
  const request = newRequest();
  const counts = [];
  for (const it of [request, request, { ...request }, Object.create(request) as typeof request]) {
    await pass(gate, "/", it);
    counts.push(node.checks.length);
  }
  assert.deepEqual(counts, [1, 1, 2, 3]);
});

test("a commit passes a full client, and outlasts three attempts", async (t) => {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: 10_000 });
  t.after(() => client.close());
  const reserve = async () => {
    const { answer, id } = await client.reserve("a");
    return client.reservationOf(answer, { id: id ?? "", ttlMs: 60_000, amounts: [] });
  };
  const [first, second] = [await reserve(), await reserve()];
  const answer = node.handleFrame;
  let refusals = 7;
  node.handleFrame = (it) =>
    it.checks[0]?.op === "commit" && refusals-- > 0 ? it.reject(OVERLOADED) : answer(it);
  assert.ok((await first.commit()).accepted);

  node.handleFrame = (it) => (it.checks[0]?.op === "commit" ? answer(it) : undefined);
  for (let count = 0; count < 1024; count++) void client.check("b");
  assert.ok((await second.commit()).accepted);
});
