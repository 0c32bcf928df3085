// Lookups, and this client's bounds on rounds and links.

import assert from "node:assert/strict";
import dns from "node:dns/promises";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../src/index.js";
import { Resolver, UdpRotation } from "../src/resolver.js";
import { ScriptedNode } from "./scripted-node.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

async function setUp(t: TestContext, timeoutMs = PATIENT_MS) {
  const node = await ScriptedNode.start(t, "tcp");
  const client = new Client({ address: node.address, timeoutMs });
  t.after(() => client.close());
  return { node, client };
}

const silenceOf = async (client: Client) => (await client.check("alice")).silence;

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

test("up to eight links wait for late grants, and a new one releases them", async (t) => {
  const { node, client } = await setUp(t, 20);
  node.handleFrame = (frame) => frame.order("go_away");
  let sent = 0;
  await until(async () => {
    const hasTimedOut = (await client.reserve("alice")).answer.silence === "timed_out";
    if (hasTimedOut) sent++;
    return hasTimedOut && node.hellos === 10;
  });
  await until(() => node.closes === 2 && node.frames.length === sent);
  node.frames.at(-1)?.reply();
  await until(() => node.checks.at(-1)?.op === "release");
  assert.equal(node.hellos, 11);
});

test("a blocked event loop does not use up a round", async (t) => {
  const { node, client } = await setUp(t, 20);
  node.handleFrame = () => undefined;
  node.handleHello = (hello) => {
    blockEventLoop(1100);
    setTimeout(() => hello.order("welcome"), 50);
  };
  assert.equal(await silenceOf(client), "timed_out");
});

test("close ends a round and its calls, and a later call connects", async (t) => {
  const { node, client } = await setUp(t);
  node.handleHello = () => client.close();
  assert.equal(await silenceOf(client), "unreachable");
  await until(() => node.closes === 1);
  node.handleHello = (hello) => hello.order("welcome");
  await until(async () => (await silenceOf(client)) === null);
});

test("a time-out drops a connection with megabytes of unsent frames", async (t) => {
  const { node, client } = await setUp(t, 50);
  node.handleHello = (hello) => {
    hello.order("freeze");
    hello.order("welcome");
  };
  await until(async () => (await silenceOf(client)) === "timed_out");
  const calls = Array.from({ length: 500 }, () => client.check("k".repeat(60_000)));
  assert((await Promise.all(calls)).some(({ silence }) => silence === "lost"));
});
