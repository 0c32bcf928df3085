// The handle and the rules for resending, against a fake node on real sockets.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Client, type ClientOptions, LocalLimit, type ReserveOptions } from "../src/index.js";
import {
  COMMIT,
  type FakeAnswer,
  FakeNode,
  grantOrSettle,
  RELEASE,
  RENEW,
  RESERVATION_ID,
  RESERVE,
} from "./fake-node.js";
import { until } from "./waiting.js";

const PEEK = 2;
/** Long enough for an answer on a slow machine, and short enough to wait for. */
const SHORT_MS = 500;
const OK = { accepted: true, outcome: "ok", ttlMs: null, silence: null };
const STARTING: FakeAnswer = { status: 8 };

async function startNode(t: TestContext, transport: "udp" | "unix" = "udp"): Promise<FakeNode> {
  const node = await FakeNode.start(t, transport);
  node.answerWith(grantOrSettle);
  return node;
}

function connect(t: TestContext, nodes: FakeNode[], options: ClientOptions = {}): Client {
  const address = nodes.map((node) => node.address);
  const client = new Client({ address, timeoutMs: 30_000, ...options });
  t.after(() => client.close());
  return client;
}

async function setUp(t: TestContext, options: ClientOptions = {}) {
  const node = await startNode(t);
  return { node, client: connect(t, [node], options) };
}

const ops = (node: FakeNode) => node.checks.map(({ op }) => op);

/** Answers the next requests with `answers`, and later ones as usual. */
function answerInTurn(node: FakeNode, ...answers: FakeAnswer[]): void {
  node.answerWith((check) => answers.shift() ?? grantOrSettle(check));
}

for (const transport of ["udp", "unix"] as const) {
  test(`${transport}: reserves, and settles by id`, async (t) => {
    const node = await startNode(t, transport);
    const client = connect(t, [node]);
    const options = { cost: { tokens: 9, "": 2 }, minCost: { tokens: 3 }, ttlMs: 4999.5 };
    const { allowed, id, granted, ttlMs } = await client.reserve("a", options);
    assert.deepEqual([allowed, id, ttlMs], [true, RESERVATION_ID, 30_000]);
    assert.deepEqual(granted, { tokens: 3, requests: 2 });
    assert.equal((await client.renew(RESERVATION_ID, 1e20)).ttlMs, 0xffff_ffff);
    assert.deepEqual(await client.commit(RESERVATION_ID, 1), OK);
    assert.deepEqual(await client.commit(RESERVATION_ID.toUpperCase()), OK);
    assert.deepEqual(await client.release(RESERVATION_ID), OK);
    assert.deepEqual(
      node.checks.map((it) => [it.op, it.key, it.costs, it.ttlMs]),
      [
        [RESERVE, "a", { tokens: 9, "": 2 }, 5000],
        [RENEW, "a reservation id", {}, 0xffff_ffff],
        [COMMIT, "a reservation id", { "": 1 }, 0],
        [COMMIT, "a reservation id", {}, 0],
        [RELEASE, "a reservation id", {}, 0],
      ],
    );
  });
}

test("a block releases what is only renewed", async (t) => {
  const { node, client } = await setUp(t);
  {
    await using reservation = await client.reserve("a");
    assert.deepEqual(reservation.granted, { requests: 1 });
    assert.deepEqual(await reservation.renew(90_000), { ...OK, ttlMs: 90_000 });
    assert.deepEqual(await reservation.renew(), OK);
    assert.equal(reservation.ttlMs, 90_000);
  }
  assert.deepEqual(ops(node), [RESERVE, RENEW, RENEW, RELEASE]);
});

test("a block releases after an error", async (t) => {
  const { node, client } = await setUp(t);
  const block = async () => {
    await using reservation = await client.reserve("a");
    await reservation.renew(-1);
  };
  await assert.rejects(block, { code: "invalid" });
  assert.deepEqual(ops(node), [RESERVE, RELEASE]);
});

test("a commit with an invalid cost charges the grant", async (t) => {
  for (const cost of [-1, 2.5, NaN, { tokens: Infinity }]) {
    const { node, client } = await setUp(t);
    const block = async () => {
      await using reservation = await client.reserve("a");
      await reservation.commit(cost);
    };
    await assert.rejects(block, { code: "invalid" });
    assert.deepEqual([ops(node), node.checks[1]?.costs], [[RESERVE, COMMIT], {}]);
  }
});

test("releases a grant that arrives after its time-out, once", async (t) => {
  const { node, client } = await setUp(t, { timeoutMs: SHORT_MS });
  node.handleFrame = () => undefined;
  assert.equal((await client.reserve("a")).answer.silence, "timed_out");
  const [late = assert.fail("the reserve has arrived")] = node.frames;
  node.answerWith(grantOrSettle);
  for (let copy = 0; copy < 2; copy++) late.send(late.reply([{ granted: [1] }]));
  // The client has read both copies once the first peek is answered.
  for (let peeks = 0; peeks < 2; peeks++) await client.peek("a");
  assert.deepEqual(
    ops(node).filter((op) => op !== PEEK),
    [RESERVE, RELEASE],
  );
});

test("a block leaves what is settled", async (t) => {
  const { node, client } = await setUp(t);
  for (const call of ["commit", "release"] as const) {
    await using reservation = await client.reserve("a");
    assert.deepEqual(await reservation[call](), OK);
  }
  assert.deepEqual(ops(node), [RESERVE, COMMIT, RESERVE, RELEASE]);
});

test("an unanswered commit ends after three attempts, without a release", async (t) => {
  const { node, client } = await setUp(t);
  {
    await using reservation = await client.reserve("a");
    node.handleFrame = (frame) => frame.send(frame.error(7));
    const silent = { accepted: false, outcome: null, ttlMs: null, silence: "overloaded" };
    assert.deepEqual(await reservation.commit(), silent);
  }
  assert.deepEqual(ops(node), [RESERVE, COMMIT, COMMIT, COMMIT]);
});

test("resends a settlement until it is answered", async (t) => {
  const { node, client } = await setUp(t);
  answerInTurn(node, STARTING, {}, { denied: true, settled: { outcome: 3 } });
  const repeated = { ...OK, accepted: false, outcome: "repeated" };
  assert.deepEqual(await client.commit(RESERVATION_ID, { tokens: 5 }), repeated);
  assert.deepEqual(
    node.checks.map(({ costs }) => costs.tokens),
    [5, 5, 5],
  );
});

test("resends a settlement to the next node", async (t) => {
  const [first, second] = [await startNode(t), await startNode(t)];
  const reservation = await connect(t, [first, second], { timeoutMs: SHORT_MS }).reserve("a");
  first.handleFrame = () => undefined;
  assert.deepEqual(await reservation.commit(), OK);
  assert.deepEqual(ops(first), [PEEK, RESERVE, COMMIT, PEEK]);
  assert.deepEqual(ops(second), [PEEK, COMMIT]);
});

test("a settlement waits while too many others are in flight", async (t) => {
  const node = await startNode(t, "unix");
  const client = connect(t, [node], {});
  node.handleFrame = () => undefined;
  const others = Array.from({ length: 1024 }, () => client.release(RESERVATION_ID));
  await until(() => node.frames.length === 1024);
  assert.equal((await client.commit(RESERVATION_ID)).silence, "overloaded");
  const commit = client.commit(RESERVATION_ID);
  node.answerWith(grantOrSettle);
  for (const frame of node.frames.slice()) node.handleFrame(frame);
  await Promise.all(others);
  assert.deepEqual(await commit, OK);
});

test("never resends a reserve", async (t) => {
  const node = await startNode(t);
  const answer = node.handleFrame;
  node.handleFrame = (frame) => (frame.checks[0]?.op === RESERVE ? undefined : answer(frame));
  const reservation = await connect(t, [node, node], { timeoutMs: SHORT_MS }).reserve("a");
  assert.equal(reservation.answer.silence, "timed_out");
  assert.deepEqual(ops(node), [PEEK, RESERVE]);
});

test("the policy answers without an id", async (t) => {
  const local = (count: number) => new LocalLimit({ count, periodMs: 60_000 });
  const policies = [
    ["allow", true],
    ["deny", false],
    [local(5), true],
    [local(4), false],
  ] as const;
  for (const [onSilence, allowed] of policies) {
    const { node, client } = await setUp(t, { onSilence });
    answerInTurn(node, STARTING);
    const reservation = await client.reserve("a", { cost: 5, minCost: 1 });
    assert.deepEqual(
      [reservation.allowed, reservation.id, reservation.ttlMs],
      [allowed, null, null],
    );
    assert.deepEqual(reservation.granted, allowed ? { requests: 5 } : {});
    assert.deepEqual(await reservation.commit(2), { ...OK, accepted: false, outcome: "unknown" });
    await assert.rejects(reservation.commit(-1), { code: "invalid" });
    assert.deepEqual(ops(node), [RESERVE]);
  }
});

test("a denial holds nothing", async (t) => {
  const { node, client } = await setUp(t);
  answerInTurn(node, { denied: true });
  {
    await using reservation = await client.reserve("a");
    const { allowed, id, granted, answer } = reservation;
    assert.deepEqual([allowed, id, granted, answer.silence], [false, null, {}, null]);
  }
  assert.deepEqual(ops(node), [RESERVE]);
});

test("an allowed reserve without its amounts is garbled", async (t) => {
  const { node, client } = await setUp(t);
  for (const granted of [undefined, [], [1, 1]]) {
    answerInTurn(node, { granted });
    const { id, answer } = await client.reserve("a");
    assert.deepEqual([id, answer.silence], [null, "garbled"]);
  }
});

test("an older node rejects each call once", async (t) => {
  const { node, client } = await setUp(t);
  node.answerWith(() => ({ status: 1 }));
  await assert.rejects(client.reserve("a"), { code: "rejected" });
  await assert.rejects(client.commit(RESERVATION_ID), { code: "rejected" });
  assert.deepEqual(ops(node), [RESERVE, COMMIT]);
});

test("pads for the reply", async (t) => {
  const { node, client } = await setUp(t);
  const answer = node.handleFrame;
  node.handleFrame = (frame) => (frame.length < 213 ? frame.send(frame.error(6)) : answer(frame));
  await (await client.reserve("a")).release();
  assert.deepEqual(
    node.frames.slice(1).map(({ length }) => length),
    [20 + 193 + 53, 20 + 193],
  );
});

test("refuses invalid options and ids", async (t) => {
  const { node, client } = await setUp(t);
  const invalid: ReserveOptions[] = [
    { cost: 5, minCost: { tokens: 1 } },
    { cost: { tokens: 5 }, minCost: 1 },
    { minCost: -1 },
    { minCost: 0.5 },
    { ttlMs: -1 },
    { ttlMs: NaN },
    { ttlMs: Infinity },
  ];
  for (const options of invalid) {
    await assert.rejects(client.reserve("a", options), { code: "invalid" });
  }
  for (const id of ["", RESERVATION_ID.slice(1), `${RESERVATION_ID}0`, "g".repeat(32)]) {
    await assert.rejects(client.release(id), { code: "invalid" });
  }
  assert.deepEqual(ops(node), []);
});
