// The client and its event loop, against a scripted node.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { type Answer, CheckError, Client, type ClientOptions } from "../src/index.js";
import { Gate } from "../src/middleware.js";
import { CALLS_MAX } from "../src/sender.js";
import { ScriptedNode, type Transport } from "./scripted-node.js";
import { pass } from "./servers.js";
import { PACKAGE } from "./fixtures.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

async function setUp(t: TestContext, transport: Transport, options: ClientOptions = {}) {
  const node = await ScriptedNode.start(t, transport);
  const client = new Client({ address: node.address, timeoutMs: PATIENT_MS, ...options });
  t.after(() => client.close());
  return { node, client };
}

const keys = (count: number) => Array.from({ length: count }, (_, index) => `k${index}`);
const summary = (result: Answer | CheckError) =>
  result instanceof CheckError ? result.code : (result.silence ?? result.limitName);

for (const transport of ["udp", "unix", "tcp"] as const) {
  test(`${transport}: replies that arrive while the event loop is blocked count`, async (t) => {
    const { node, client } = await setUp(t, transport, { timeoutMs: 2000 });
    const answer = node.handleFrame;
    // The event loop needs several turns to read this many datagrams.
    node.handleFrame = () => {
      if (node.frames.length < 150) return;
      setImmediate(() => {
        node.frames.forEach(answer);
        process.nextTick(blockEventLoop, 2100);
      });
    };
    const answers = await Promise.all(keys(150).map((key) => client.check(key)));
    assert.deepEqual(answers.map(summary), keys(150));
  });

  test(`${transport}: a blocked event loop while connecting costs no answer`, async (t) => {
    const { client } = await setUp(t, transport, { timeoutMs: 500 });
    await new Promise(setImmediate);
    const answer = client.check("alice");
    blockEventLoop(600);
    assert.equal(summary(await answer), "alice");
  });

  test(`${transport}: a call keeps the process alive, and an idle client does not`, async (t) => {
    const node = await ScriptedNode.start(t, transport);
    node.handleFrame = (frame) => void setTimeout(() => frame.reply(), 100);
    const code = `const client = new (require("rlnode").Client)({ timeoutMs: 60_000 });
      client.check("bob").then(() => client.check("alice")).then((it) => console.log(it.limitName));`;
    const options = { cwd: PACKAGE, env: { RLNODE_ADDR: node.address }, timeout: PATIENT_MS };
    const { stdout } = await promisify(execFile)(process.execPath, ["-e", code], options);
    assert.equal(stdout, "alice\n");
  });
}

test("each frame in flight times out at its own deadline", async (t) => {
  const { node, client } = await setUp(t, "unix", { timeoutMs: 300 });
  await until(async () => (await client.check("a")).silence === null);
  node.handleFrame = () => undefined;
  const waitedMs = await Promise.all(
    [0, 100, 200].map(async (afterMs) => {
      await sleep(afterMs);
      const startMs = performance.now();
      assert.equal(summary(await client.check("a")), "timed_out");
      return performance.now() - startMs;
    }),
  );
  assert(Math.min(...waitedMs) >= 300, waitedMs.join());
});

test("drops a stream that the node has stopped reading", async (t) => {
  const { node, client } = await setUp(t, "unix", { timeoutMs: 500 });
  await until(async () => (await client.check("a")).silence === null);
  node.frames[0]?.order("freeze");
  await until(async () => (await client.check("a")).silence !== null);
  await Promise.all(keys(100).map((key) => client.check(key.repeat(20_000))));
  await until(async () => (await client.check("a")).silence === null);
});

test("refuses the call beyond the bound, and close ends those in progress", async (t) => {
  const { node, client } = await setUp(t, "unix");
  node.handleFrame = () => undefined;
  const calls = keys(CALLS_MAX).map((key) => client.check(key));
  await assert.rejects(client.check("a"), { name: "CheckError", code: "busy" });
  assert.deepEqual((await client.batch([{ key: "a" }])).map(summary), ["busy"]);
  assert.equal(await pass(new Gate(client, { warn: () => undefined })), 503);
  await until(() => node.frames.length === 1024);
  client.close();
  const causes = new Set((await Promise.all(calls)).map(summary));
  assert.deepEqual(causes, new Set(["lost", "not_asked"]));
  node.answerWith(() => ({}));
  await until(async () => (await client.check("a")).silence === null);
});

test("refuses invalid options", () => {
  for (const timeoutMs of [0, 60_001, NaN])
    assert.throws(() => new Client({ timeoutMs }), RangeError);
  assert.throws(() => new Client({ onSilence: "open" as "allow" }), /`open`/);
});
