// The client against a fake node on real sockets.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { Socket } from "node:net";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { type Answer, CheckError, Client, type ClientOptions, LocalLimit } from "../src/index.js";
import { Gate } from "../src/middleware.js";
import type { Reply } from "../src/outcome.js";
import { CALLS_MAX } from "../src/sender.js";
import { FakeNode } from "./fake-node.js";
import { PACKAGE } from "./fixtures.js";
import { blockEventLoop, PATIENT_MS, until } from "./waiting.js";

async function setUp(
  t: TestContext,
  transport: FakeNode["transport"],
  options: ClientOptions = {},
) {
  const node = await FakeNode.start(t, transport);
  const client = new Client({ address: node.address, timeoutMs: PATIENT_MS, ...options });
  t.after(() => client.close());
  return { node, client };
}

const keys = (count: number) => Array.from({ length: count }, (_, index) => `k${index}`);
const summary = (result: Answer | CheckError) =>
  result instanceof CheckError ? result.code : (result.silence ?? result.limitName);

for (const transport of ["udp", "unix", "tcp"] as const) {
  test(`${transport}: a notice extends the default time-out`, async (t) => {
    const { node, client } = await setUp(t, transport, { timeoutMs: undefined });
    node.handleFrame = (frame) => frame.send(frame.notice(200_000));
    // A busy machine may delay a notice beyond the default time-out.
    await until(async () => {
      const startMs = performance.now();
      const answer = await client.check("a");
      return answer.silence === "timed_out" && performance.now() - startMs >= 200;
    });
  });

  test(`${transport}: sends each operation`, async (t) => {
    const { node, client } = await setUp(t, transport);
    for (const op of ["check", "peek", "debit", "refund"] as const) {
      assert.equal(summary(await client[op](op, { cost: 2 })), op);
    }
    assert.deepEqual(
      node.checks.map(({ op }) => op),
      [1, 2, 3, 4],
    );
    assert.deepEqual(node.checks[0]?.costs, { "": 2 });
  });

  test(`${transport}: matches replies by id, and ignores repeats`, async (t) => {
    const { node, client } = await setUp(t, transport);
    const answer = node.handleFrame;
    node.handleFrame = () => {
      if (node.frames.length === 3)
        node.frames
          .toReversed()
          .flatMap((it) => [it, it])
          .forEach(answer);
    };
    assert.deepEqual(
      (await Promise.all(keys(3).map((key) => client.check(key)))).map(summary),
      keys(3),
    );
  });

  test(`${transport}: splits a batch, and keeps invalid checks in their place`, async (t) => {
    const { node, client } = await setUp(t, transport);
    const results = await client.batch(
      keys(600)
        .with(300, "")
        .map((key) => ({ key })),
    );
    assert.deepEqual(results.map(summary), keys(600).with(300, "invalid"));
    assert.deepEqual(
      node.frames.map(({ checks }) => checks.length),
      [256, 256, 87],
    );
  });

  test(`${transport}: a batch stops at a time-out, and resends nothing`, async (t) => {
    const { node, client } = await setUp(t, transport, { timeoutMs: 200 });
    node.handleFrame = () => undefined;
    const results = await client.batch([...keys(257), ""].map((key) => ({ key })));
    assert.deepEqual(results.slice(255).map(summary), ["timed_out", "not_asked", "invalid"]);
    await until(() => node.frames.length > 0);
    assert.equal(node.checks.length, 256);
  });

  test(`${transport}: replies that arrive while the event loop is blocked count`, async (t) => {
    const { node, client } = await setUp(t, transport, { timeoutMs: 1000 });
    const answer = node.handleFrame;
    // The event loop needs several turns to read this many datagrams.
    node.handleFrame = () => {
      if (node.frames.length < 150) return;
      setImmediate(() => {
        node.frames.forEach(answer);
        process.nextTick(blockEventLoop, 1100);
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

  test(`${transport}: fails over when a node stops, and returns to it`, async (t) => {
    const [first, second] = [
      await FakeNode.start(t, transport),
      await FakeNode.start(t, transport),
    ];
    first.answerWith(() => ({ name: "first" }));
    second.answerWith(() => ({ name: "second" }));
    const client = new Client({ address: [first.address, second.address], timeoutMs: PATIENT_MS });
    t.after(() => client.close());
    const check = async () => summary(await client.check("alice"));
    assert.equal(await check(), "first");
    await first.stop();
    assert.match(await check(), /^(lost|second)$/);
    assert.equal(await check(), "second");
    await first.listen();
    await until(async () => (await check()) === "first");
  });

  test(`${transport}: a call keeps the process alive, and an idle client does not`, async (t) => {
    const node = await FakeNode.start(t, transport);
    node.handleFrame = (frame) => void setTimeout(() => frame.send(frame.reply([{}])), 100);
    const code = `const client = new (require("rlnode").Client)({ timeoutMs: 60_000 });
      client.check("alice").then((answer) => console.log(answer.limitName));`;
    const options = { cwd: PACKAGE, env: { RLNODE_ADDR: node.address }, timeout: PATIENT_MS };
    const { stdout } = await promisify(execFile)(process.execPath, ["-e", code], options);
    assert.equal(stdout, "per-key\n");
  });
}

test("each policy answers for a node that is not running", async (t) => {
  const node = await FakeNode.start(t, "unix");
  await node.stop();
  const twice = async (onSilence: ClientOptions["onSilence"]) => {
    const client = new Client({ address: node.address, onSilence });
    await assert.rejects(client.check(""), { name: "CheckError", code: "invalid" });
    await client.check("alice", { cost: { requests: 2, bytes: 9 } });
    const { allowed, silence, limitName, remaining, retryAfterMs } = await client.check("alice", {
      cost: 3,
    });
    return [allowed, silence, limitName, remaining, retryAfterMs];
  };
  assert.deepEqual(await twice(undefined), [true, "unreachable", "", null, 0]);
  assert.deepEqual(await twice("deny"), [false, "unreachable", "", null, 1000]);
  const local = new LocalLimit({ count: 9, periodMs: 1e9 });
  assert.deepEqual(await twice(local), [true, "unreachable", "local", 4, 0]);
});

test("tells a node's silences from its rejections", async (t) => {
  const { node, client } = await setUp(t, "udp");
  const resultsFor = async (handleFrame: FakeNode["handleFrame"]) => {
    node.handleFrame = handleFrame;
    return (await client.batch([{ key: "a" }, { key: "b" }])).map(summary).join(" ");
  };
  const statuses = (...list: number[]) =>
    resultsFor((frame) => frame.send(frame.reply(list.map((status) => ({ status })))));
  const error = (code: number) => resultsFor((frame) => frame.send(frame.error(code)));
  assert.equal(await statuses(8, 8), "starting starting");
  assert.equal(await statuses(8, 0), "starting per-key");
  assert.equal(await statuses(0, 9), "per-key rejected");
  assert.equal(await statuses(0), "garbled garbled");
  assert.equal(await error(7), "overloaded overloaded");
  assert.equal(await error(2), "rejected rejected");
  await assert.rejects(client.check("a"), /version 2 to 3/);
});

test("pads after the node asks for it, and resends only once", async (t) => {
  const { node, client } = await setUp(t, "udp");
  node.handleFrame = (frame) => frame.send(frame.length < 213 ? frame.error(6) : frame.reply([{}]));
  assert.equal(summary(await client.check("a")), "per-key");
  node.handleFrame = (frame) => frame.send(frame.error(6));
  await assert.rejects(client.check("a"), { code: "rejected" });
  assert.deepEqual(
    node.frames.map(({ length }) => length),
    [43, 213, 213],
  );
});

test("reassembles a stream, and reconnects after bytes that are no frame", async (t) => {
  const { node, client } = await setUp(t, "unix");
  node.handleFrame = (frame) => {
    const reply = frame.reply([{}]);
    reply.forEach((_, at) => setTimeout(() => frame.send(reply.subarray(at, at + 1)), at));
  };
  assert.equal(summary(await client.check("a")), "per-key");
  node.handleFrame = (frame) => frame.send(Buffer.alloc(20));
  assert.equal(summary(await client.check("a")), "garbled");
  node.answerWith(() => ({}));
  assert.equal(summary(await client.check("a")), "per-key");
  assert.equal(node.sockets.size, 2);
});

test("drops a stream that the node has stopped reading", async (t) => {
  const { node, client } = await setUp(t, "unix", { timeoutMs: 500 });
  await until(async () => (await client.check("a")).silence === null);
  for (const socket of node.sockets) socket.pause();
  await Promise.all(keys(100).map((key) => client.check(key.repeat(20_000))));
  await until(async () => (await client.check("a")).silence === null);
  assert.equal(node.sockets.size, 2);
});

test("refuses the call beyond the bound, and close ends those in progress", async (t) => {
  const { node, client } = await setUp(t, "unix");
  node.handleFrame = () => undefined;
  const calls = keys(CALLS_MAX).map((key) => client.check(key));
  await assert.rejects(client.check("a"), { code: "busy" });
  assert.deepEqual((await client.batch([{ key: "a" }])).map(summary), ["busy"]);
  const request = { method: "GET", headers: {}, ip: "192.0.2.1", socket: new Socket() };
  const gate = new Gate(client, { warn: () => undefined }, false);
  assert.equal((await gate.rule(request, {} as Reply, "/")).refusal?.status, 503);
  await until(() => node.frames.length === 1024);
  client.close();
  const causes = new Set((await Promise.all(calls)).map(summary));
  assert.deepEqual(causes, new Set(["lost", "not_asked"]));
  node.answerWith(() => ({}));
  await until(async () => (await client.check("a")).silence === null);
});

test("a short time-out lets the node defer for half of it", async (t) => {
  for (const [timeoutMs, maxWaitUs] of [
    [9, 4500],
    [10, 0xffff_ffff],
  ] as const) {
    const { node, client } = await setUp(t, "udp", { timeoutMs });
    await until(async () => (await client.check("a")).silence === null);
    assert.equal(node.checks[0]?.maxWaitUs, maxWaitUs);
  }
});

test("refuses invalid options", () => {
  for (const timeoutMs of [0, 60_001, NaN])
    assert.throws(() => new Client({ timeoutMs }), RangeError);
  assert.throws(() => new Client({ onSilence: "open" as "allow" }), /`open`/);
});

test("a host name is looked up again after a second of silence", async (t) => {
  const socket = createSocket("udp4").bind(0, "127.0.0.1");
  t.after(() => socket.close());
  await once(socket, "listening");
  const senders = new Set<number>();
  socket.on("message", (_, sender) => senders.add(sender.port));
  const client = new Client({ address: `localhost:${socket.address().port}` });
  t.after(() => client.close());
  await until(async () => (await client.check("alice")).silence !== null && senders.size > 1);
});
