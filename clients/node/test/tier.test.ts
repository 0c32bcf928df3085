// Several nodes behind one name: spreading, rounds, and the ways in which a client moves.

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../src/index.js";
import { Resolver, UdpRotation } from "../src/resolver.js";
import { FakeNode, grantOrSettle, RELEASE, RESERVE, type SeenFrame } from "./fake-node.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

async function startTier(t: TestContext, transport: "udp" | "tcp", size = 3) {
  const first = await FakeNode.start(t, transport, { ip: "127.0.0.2" });
  const [nodes, { port }] = [[first], first.listener];
  while (nodes.length < size) {
    nodes.push(await FakeNode.start(t, transport, { ip: `127.0.0.${nodes.length + 2}`, port }));
  }
  // Like many name servers, this one changes its order.
  const found = nodes.map(({ listener }) => ({ address: listener.ip }));
  t.mock.method(dns, "lookup", () => Promise.resolve(found.reverse()));
  const open = (timeoutMs = PATIENT_MS) => {
    const client = new Client({ address: `${transport}://edge.test:${port}`, timeoutMs });
    t.after(() => client.close());
    return client;
  };
  return { first, nodes, open };
}

const silenceOf = async (client: Client) => (await client.check("alice")).silence;
const countOpen = (node: FakeNode) => [...node.sockets].filter((it) => !it.destroyed).length;
const ignore = () => undefined;

for (const transport of ["udp", "tcp"] as const) {
  // The client once took only the first address of a name, even after its node had stopped.
  test(`${transport}: clients spread over a name, and find its last node`, async (t) => {
    const { nodes, open } = await startTier(t, transport);
    const clients = Array.from({ length: 6 }, () => open());
    for (const client of clients) assert.equal(await silenceOf(client), null);
    for (const node of nodes) assert.equal(node.frames.length, 2);
    for (const node of nodes.slice(0, -1)) await node.stop();
    for (const client of clients) await until(async () => (await silenceOf(client)) === null);
  });

  test(`${transport}: a client leaves a frozen node, but not for one time-out`, async (t) => {
    const { nodes, open } = await startTier(t, transport);
    for (const node of nodes) node.handleFrame = ignore;
    const client = open(20);
    await until(async () => (await silenceOf(client)) === "timed_out");
    await silenceOf(client);
    await sleep(transport === "tcp" ? 500 : 1000);
    await until(async () => (await silenceOf(client)) === "timed_out");
    await until(() => nodes.flatMap((node) => node.frames).length === 3);
    assert.deepEqual(nodes.map((node) => node.frames.length).sort(), [0, 1, 2]);
  });
}

// Late replies, and the replies to the releases of late grants, once kept a client on such a node.
test("a client leaves a node that is always late, and releases its grants", async (t) => {
  const { nodes, open } = await startTier(t, "tcp", 2);
  const frames: SeenFrame[] = [];
  const grant = (frame: SeenFrame) => frame.send(frame.reply(frame.checks.map(grantOrSettle)));
  const count = (op: number) =>
    nodes.flatMap((it) => it.checks).filter((it) => it.op === op).length;
  for (const node of nodes) node.handleFrame = (frame) => frames.push(frame);
  const client = open(20);
  await until(async () => {
    await client.reserve("alice");
    frames.splice(0).forEach(grant);
    return nodes.every((node) => node.frames.length > 0);
  });
  await until(() => {
    frames.splice(0).forEach(grant);
    return count(RELEASE) === count(RESERVE);
  });
});

test("a timely reply after a time-out keeps the connection", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  const [client, answer] = [open(100), first.handleFrame];
  first.handleFrame = ignore;
  assert.equal(await silenceOf(client), "timed_out");
  first.handleFrame = answer;
  assert.equal(await silenceOf(client), null);
  await sleep(500);
  assert.deepEqual([await silenceOf(client), first.tokens.length], [null, 1]);
});

test("UDP takes IPv6 only after every IPv4 address was mute", () => {
  const [rotation, ips] = [new UdpRotation(), ["127.0.0.1", "::1"]];
  const chosen = [false, true, false, false].map((it) => rotation.choose(ips, it));
  assert.deepEqual(chosen, ["127.0.0.1", "127.0.0.1", "::1", "127.0.0.1"]);
});

test("the last result serves while a lookup fails or is slow", async (t) => {
  const lookups = [
    () => Promise.resolve([{ address: "::1" }]),
    () => Promise.reject(new Error("no such host")),
    () => sleep(1000, [{ address: "::2" }]),
  ];
  t.mock.method(dns, "lookup", () => lookups.shift()?.() ?? Promise.resolve([]));
  const resolver = new Resolver("edge.test");
  while (lookups.length > 0) assert.deepEqual(await resolver.resolve(), ["::1"]);
  await until(async () => (await resolver.resolve()).join() === "::2");
});

test("a goaway moves the client, and loses no reply", async (t) => {
  const { nodes, open } = await startTier(t, "tcp", 2);
  for (const node of nodes) node.goAwayAfterEachFrame();
  const client = open();
  for (let call = 0; call < 6; call++) assert.equal(await silenceOf(client), null);
  for (const node of nodes) {
    assert.deepEqual([node.tokens.length, node.frames.length], [3, 3]);
    await until(() => countOpen(node) === 0);
  }
});

test("a goaway right after the welcome costs a frame one more round, and no more", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  first.handleHello = (hello) => hello.send(Buffer.concat([hello.welcome(), hello.goaway()]));
  assert.equal(await silenceOf(open()), "unreachable");
  assert.deepEqual([first.tokens.length, first.frames.length], [2, 0]);
});

test("up to eight links wait for late grants, and a new one releases them", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  first.handleFrame = (frame) => frame.send(frame.goaway());
  const client = open(50);
  while (first.tokens.length < 10) await client.reserve("alice");
  await until(() => countOpen(first) === 8);
  const late = first.frames.at(-1);
  late?.send(late.reply([{ granted: [1] }]));
  await until(() => first.checks.at(-1)?.op === RELEASE);
  assert.equal(first.tokens.length, 11);
});

test("a call waits for a round that passes a frozen and a starting node", async (t) => {
  const { nodes, open } = await startTier(t, "tcp");
  let hellos = 0;
  for (const node of nodes) {
    node.handleFrame = ignore;
    node.handleHello = (hello) => {
      if (++hellos > 1) hello.send(hellos === 2 ? hello.error(7) : hello.welcome());
    };
  }
  assert.deepEqual([await silenceOf(open(20)), hellos], ["timed_out", 3]);
});

test("a blocked event loop does not use up a round", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  first.handleFrame = ignore;
  first.handleHello = (hello) => {
    blockEventLoop(1100);
    setTimeout(() => hello.send(hello.welcome()), 50);
  };
  assert.equal(await silenceOf(open(20)), "timed_out");
});

test("a round outlasts its callers, and only the first has a grace", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  const hellos: SeenFrame[] = [];
  first.handleHello = (hello) => hellos.push(hello);
  const client = open(20);
  const hadGrace = async () => {
    const startMs = performance.now();
    assert.equal(await silenceOf(client), "unreachable");
    return performance.now() - startMs > 990;
  };
  assert(await hadGrace());
  await until(async () => {
    assert(!(await hadGrace()));
    return hellos.length === 2;
  });
  hellos[1]?.send(hellos[1].welcome());
  await until(async () => (await silenceOf(client)) === null);
  assert.equal(hellos.length, 2);
});

test("close ends a round and its calls, and a later call connects", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  const [client, welcome] = [open(), first.handleHello];
  first.handleHello = () => client.close();
  assert.equal(await silenceOf(client), "unreachable");
  await until(() => countOpen(first) === 0);
  first.handleHello = welcome;
  await until(async () => (await silenceOf(client)) === null);
});

test("a time-out drops a connection with megabytes of unsent frames", async (t) => {
  const { first, open } = await startTier(t, "tcp", 1);
  const client = open(50);
  await silenceOf(client);
  for (const socket of first.sockets) socket.pause();
  const calls = Array.from({ length: 500 }, () => client.check("k".repeat(60_000)));
  assert((await Promise.all(calls)).some(({ silence }) => silence === "lost"));
});
