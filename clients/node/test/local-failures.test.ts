// Failures while no node answers: the table on a fake clock, and the middleware over HTTP.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import express from "express";
import { fallbacks, rateLimit } from "../src/express.js";
import { Client, type ClientOptions } from "../src/index.js";
import { ENTRIES_MAX, entryName, LocalFailures } from "../src/local-failures.js";
import { ScriptedNode } from "./scripted-node.js";
import { type Handler, type Options, SERVERS } from "./servers.js";
import { PATIENT_MS, until } from "./waiting.js";

const LOGIN = { outcome: { failures: [401] } };
const ABSENT = "unix:///nonexistent/rlnode.sock";
const times = <Value>(count: number, value: Value) => Array<Value>(count).fill(value);
const FIVE_GUESSES = [...times(5, 401), 429, 429];

test("five failures deny until a minute after the first", () => {
  const table = new LocalFailures();
  for (const startMs of [0, 60_000]) {
    for (let count = 0; count < 5; count++) {
      assert.equal(table.denial("a", startMs + count), undefined);
      table.add("a", startMs + count);
    }
    assert.equal(table.denial("a", startMs + 59_999)?.retryAfterMs, 1);
  }
});

test("a full table drops its oldest entry, and denies no stranger", () => {
  const table = new LocalFailures();
  for (const name of [...times(5, "old"), ...times(5, "newer")]) table.add(name, 0);
  for (let count = 2; count < ENTRIES_MAX; count++) table.add(String(count), 0);
  const denied = () => ["old", "newer", "stranger"].filter((it) => table.denial(it, 0));
  assert.deepEqual(denied(), ["old", "newer"]);
  table.add("stranger", 0);
  assert.deepEqual(denied(), ["newer"]);
});

test("spellings of an endpoint share an entry, whose name is bounded", () => {
  assert.equal(entryName("a", "POST //%4Cogin//"), entryName("a", Buffer.from("post /login")));
  assert.equal(entryName("a".repeat(999), "b".repeat(999)).length, 513);
});

async function ask(port: number, path: string, localAddress = "127.0.0.1") {
  const sent = get({ host: "127.0.0.1", port, path, localAddress, agent: false });
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

async function guesses(port: number, status = 401) {
  const statuses = [];
  while (statuses.length < 7) statuses.push((await ask(port, `/login?${status}`)).status);
  return statuses;
}

/** Answers with the status in the query. */
const echo: Handler = (it) => it.writeHead(Number(it.req.url?.split("?")[1])).end();

for (const [name, serve] of SERVERS) {
  const setUp = async (t: TestContext, layers: Options[], more?: ClientOptions, handler = echo) => {
    const client = new Client({ address: ABSENT, timeoutMs: PATIENT_MS, ...more });
    const server = await serve(
      layers.map((it) => ({ client, warn: () => undefined, ...it })),
      handler,
    );
    t.after(() => server.close().closeAllConnections());
    return (server.address() as AddressInfo).port;
  };

  // Guesses were free while the node was down.
  test(`${name}: without a node, five failures close one endpoint to one address`, async (t) => {
    let keys = 0;
    const port = await setUp(t, [{ ...LOGIN, key: () => String(keys++) }]);
    for (const status of [200, 500])
      assert.deepEqual(await guesses(port, status), times(7, status));
    assert.deepEqual(await guesses(port), FIVE_GUESSES);

    const before = fallbacks();
    const { status, headers, body } = await ask(port, "/Login/?200");
    assert.deepEqual([status, fallbacks() - before], [429, 1]);
    assert(Number(headers["retry-after"]) >= 1 && Number(headers["retry-after"]) <= 60);
    assert(!Object.keys(headers).join().includes("ratelimit"));
    assert.match(body, /"violated-policies":\["local"\]/);
    assert.equal((await ask(port, "/other?200")).status, 200);
    assert.equal((await ask(port, "/login?200", "127.0.0.2")).status, 200);
  });

  test(`${name}: a written policy, slots or a living node count nothing locally`, async (t) => {
    assert.deepEqual(await guesses(await setUp(t, [LOGIN], { onSilence: "allow" })), times(7, 401));
    assert.deepEqual(await guesses(await setUp(t, [{ outcome: {} }])), times(7, 401));
    const node = await ScriptedNode.start(t, "unix");
    const port = await setUp(t, [LOGIN], { address: node.address });
    assert.deepEqual(await guesses(port), times(7, 401));
    await node.stop();
    assert.deepEqual(await guesses(port), FIVE_GUESSES);
  });

  test(`${name}: nested middleware counts a local failure once`, async (t) => {
    for (const outer of [{}, LOGIN, { outcome: {} }, { outcome: { failures: [404] } }])
      assert.deepEqual(await guesses(await setUp(t, [outer, LOGIN])), FIVE_GUESSES);
  });

  test(`${name}: a failure counts with its head, and running requests do not`, async (t) => {
    const running: ServerResponse[] = [];
    const port = await setUp(t, [LOGIN], {}, (it) => running.push(it));
    for (let count = 0; count < 7; count++) ask(port, "/login").catch(() => undefined);
    await until(() => running.length === 7);
    for (const response of running.slice(0, 5)) response.writeHead(401);
    assert.equal((await ask(port, "/login")).status, 429);
  });
}

test("one middleware that a request passes under two keys counts one failure", async (t) => {
  let keys = 0;
  const client = new Client({ address: ABSENT });
  const limit = rateLimit({ ...LOGIN, client, key: () => String(keys++), warn: () => undefined });
  const app = express().use(limit, limit, (_, response) => echo(response));
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  assert.deepEqual(await guesses((server.address() as AddressInfo).port), FIVE_GUESSES);
});
