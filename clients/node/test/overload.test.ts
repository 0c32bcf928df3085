// Middleware that counts by outcome, with the default client, under overload and in an outage.

import assert from "node:assert/strict";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { Liveness, ROUND_MS } from "../src/liveness.js";
import { Gate } from "../src/middleware.js";
import { COMMIT, FakeNode, grantOrSettle, RESERVE } from "./fake-node.js";
import { until } from "./waiting.js";

async function setUp(t: TestContext) {
  const node = await FakeNode.start(t, "unix");
  const options = { outcome: { failures: [401] }, warn: () => undefined };
  const gate = new Gate(new Client({ address: node.address }), options, false);
  const socket = new Socket();
  const reply = { raw: new ServerResponse(new IncomingMessage(socket)), getHeaders: () => ({}) };
  const guess = async (target = "/login") => {
    const request = { method: "POST", headers: {}, ip: "192.0.2.1", socket };
    return (await gate.rule(request, reply, target)).refusal?.status ?? "passed";
  };
  return { node, guess };
}

test("no guess passes a full client", async (t) => {
  const { node, guess } = await setUp(t);
  node.answerWith(() => ({ denied: true }));
  const statuses = await Promise.all(Array.from({ length: 3000 }, () => guess()));
  assert.ok(!statuses.includes("passed"));
});

test("a reserve outlasts the default time-out", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = (it) => void setTimeout(() => it.send(it.reply([{ denied: true }])), 100);
  assert.equal(await guess(), 429);
});

test("two unanswered reserves at a living node give 503", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = (it) => it.send(it.checks[0]?.op === RESERVE ? it.error(7) : it.reply([{}]));
  assert.equal(await guess(), 503);
  assert.equal(node.checks.filter((it) => it.op === RESERVE).length, 2);
});

test("unanswered peeks shed no reading", async (t) => {
  const { node, guess } = await setUp(t);
  for (const limited of ["POST /a/b", "POST /a%2Fb"]) {
    node.answerWith((it) => {
      if (it.op < RESERVE) return { status: 8 };
      return it.endpoint === limited ? { denied: true } : grantOrSettle(it);
    });
    assert.equal(await guess("/a%2Fb"), 429);
  }
});

test("only the first requests wait for a hung node", async (t) => {
  const { node, guess } = await setUp(t);
  node.handleFrame = () => undefined;
  const statuses = await Promise.all(Array.from({ length: 1500 }, () => guess()));
  assert.deepEqual(new Set(statuses), new Set(["passed"]));
  const startMs = performance.now();
  for (let count = 0; count < 10; count++) assert.equal(await guess(), "passed");
  assert.ok(performance.now() - startMs < 5000);
  // The probes have caused no backoff, which would hide the node's return.
  await guess("/last");
  await until(() => node.checks.some((it) => it.endpoint === "POST /last"));
});

test("an idle client confirms an outage", () => {
  const liveness = new Liveness();
  const probes = (nowMs: number) => {
    const mark = liveness.handleSilence(nowMs);
    let count = 0;
    while (liveness.poll(mark, nowMs + count * ROUND_MS) === "probe") count++;
    return count;
  };
  assert.deepEqual([0, 1000, 9000].map(probes), [20, 0, 2]);
  liveness.handleAnswer();
  assert.equal(probes(9500), 20);
});

test("a commit passes a full client, and outlasts three attempts", async (t) => {
  const node = await FakeNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: 10_000 });
  t.after(() => client.close());
  node.answerWith(grantOrSettle);
  const reserve = () => client.reserveStrictly("a", {});
  const [first, second] = [await reserve(), await reserve()];
  const answer = node.handleFrame;
  let refusals = 7;
  node.handleFrame = (it) =>
    it.checks[0]?.op === COMMIT && refusals-- > 0 ? it.send(it.error(7)) : answer(it);
  assert.ok((await first.commit()).accepted);

  node.handleFrame = (it) => (it.checks[0]?.op === COMMIT ? answer(it) : undefined);
  for (let count = 0; count < 1024; count++) void client.check("b");
  assert.ok((await second.commit()).accepted);
});
