// The headers and the address that the middleware forwards.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { get, type IncomingMessage, type RequestOptions } from "node:http";
import { type AddressInfo, type ListenOptions, Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { addressOf } from "../src/caller.js";
import { CheckReader, isSameCheck, localKeyOf } from "../src/checks.js";
import { encodeForward, type Forward } from "../src/forward.js";
import { Client, LocalLimit } from "../src/index.js";
import { readRepository } from "./fixtures.js";
import { ScriptedNode } from "./scripted-node.js";
import { type Options, SERVERS } from "./servers.js";
import { PATIENT_MS } from "./waiting.js";

const { cases: PEERS } = JSON.parse(readRepository("clients/conformance/unix_peers.json")) as {
  cases: { lines: string[]; ip: string | null }[];
};
assert(PEERS.length > 0);

test("without an address, only a unix socket lets a header name the caller", () => {
  const addressAt = (own: unknown, listening: boolean) => {
    const socket = { server: { address: () => own, listening } } as unknown as Socket;
    return addressOf({ ip: undefined, headers: { "x-forwarded-for": "192.0.2.7" }, socket });
  };
  assert.equal(addressAt(null, true), "unix:192.0.2.7", "an inherited unix socket");
  assert.equal(addressAt({ port: 80 }, true), "0.0.0.0", "a caller that has hung up");
  assert.equal(addressAt(null, false), "0.0.0.0", "a server that is closing");
});

test("a peer on loopback is a proxy, unless the application names its proxies", () => {
  const addressAt = (ip: string, more: object = {}, entry = "192.0.2.7") =>
    addressOf({ ip, headers: { "x-forwarded-for": entry }, socket: new Socket(), ...more });
  for (const ip of ["127.0.0.9", "::1", "::ffff:127.0.0.1"])
    assert.equal(addressAt(ip), "unix:192.0.2.7");
  assert.equal(addressAt("10.0.0.1"), "10.0.0.1");
  assert.equal(addressAt("::1", { ips: [] }), "::1");
  assert.equal(addressAt("::1", { app: { get: () => "10.0.0.1" } }), "::1");
  assert.equal(addressAt("::1", {}, "::1"), "::1");
});

for (const [name, serve] of SERVERS) {
  const setUp = async (t: TestContext, layers: Options[], where?: ListenOptions) => {
    const node = await ScriptedNode.start(t, "unix");
    const onSilence = new LocalLimit({ count: 1, periodMs: 3_600_000 });
    const client = new Client({ address: node.address, timeoutMs: PATIENT_MS, onSilence });
    const shared = { client, warn: () => undefined };
    const server = await serve(
      layers.map((it) => ({ ...shared, ...it })),
      (it) => it.end(),
      where,
    );
    t.after(() => server.close());
    const to = where
      ? { socketPath: where.path }
      : { port: (server.address() as AddressInfo).port };
    const send = async (more: RequestOptions) => {
      const sent = get({ host: "127.0.0.1", agent: false, ...to, ...more });
      const [response] = (await once(sent, "response")) as [IncomingMessage];
      return response.resume().statusCode;
    };
    return { node, send };
  };

  test(`${name}: sends only the node's list of headers, until that changes`, async (t) => {
    const { node, send } = await setUp(t, [{ key: { header: "X-Api-Key" } }]);
    const lines = ["x-api-key: a", "x-api-key: b", "x_plan.id: pro", "x-plan-no: 1", "host: shop"];
    const headers = [...lines, "connection: close"].flatMap((it) => it.split(": "));
    for (const [id, name] of [
      [7, "x-plan-id"],
      [7, "x-plan-id"],
      [8, "host"],
      [8, "host"],
    ] as const) {
      node.answerWith(({ list_id }) =>
        list_id === 0 ? { list_id: id, names: [name] } : list_id === id ? {} : { status: 12 },
      );
      assert.equal(await send({ headers }), 200);
    }
    const [all, key] = [[...lines, "connection: close"], lines.slice(0, 2)];
    assert.deepEqual(
      node.checks.map((it) => [it.list_id, it.headers.map((line) => line.join(": "))]),
      [
        [0, all],
        [7, lines.slice(0, 3)],
        [7, lines.slice(0, 3)],
        [0, all],
        [8, [...key, "host: shop"]],
      ],
    );
  });

  test(`${name}: a header that the application has set replaces the caller's lines`, async (t) => {
    const skip: Options["skip"] = ({ headers }) => !Object.assign(headers, { "x-user": "ann" });
    const { node, send } = await setUp(t, [{ key: { header: "X-User" }, skip }]);
    for (const claims of [[], ["bob"], ["bob", "bob"]]) {
      await send({ headers: { "X-User": claims } });
      const lines = node.checks.at(-1)?.headers.filter(([header]) => header === "x-user");
      assert.deepEqual(lines, [["x-user", "ann"]]);
    }
  });

  // Behind a proxy on loopback, one guesser blocked all visitors.
  test(`${name}: the last forwarded address selects the bucket behind a local proxy`, async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "rlnode-"));
    const onUnix = await setUp(t, [{}], { path: join(folder, "shop.sock") });
    t.after(() => rmSync(folder, { recursive: true }));
    for (const [{ node, send }, own] of [
      [onUnix, ""],
      [await setUp(t, [{}]), "127.0.0.1"],
    ] as const) {
      for (const { lines, ip } of PEERS) {
        await send({ headers: { "X-Forwarded-For": lines } });
        assert.equal(node.checks.at(-1)?.address, ip ?? own, lines.join());
      }
    }
  });

  test(`${name}: a local limit counts callers without a key by their address`, async (t) => {
    const { node, send } = await setUp(t, [{ key: { header: "X-Api-Key" } }]);
    await node.stop();
    const statuses = [await send({ headers: { "X-Api-Key": "127.0.0.2" } })];
    for (const localAddress of ["127.0.0.1", "127.0.0.1", "127.0.0.2"])
      statuses.push(await send({ localAddress }));
    assert.deepEqual(statuses, [200, 200, 429, 200]);
  });
}

test("the spellings of a credential share a local bucket", () => {
  for (const line of ["Bearer a", "bEARER  a,x", 'Token token="a"', " a "])
    assert.equal(localKeyOf("authorization", line), "a");
  assert.equal(localKeyOf("x-api-key", "Token Labs"), "Token Labs");
});

test("an inner middleware asks again if a header has changed", () => {
  const headers = { "x-user": "claimed" };
  const request = { method: "GET", ip: "192.0.2.1", socket: new Socket(), headers };
  const route = { path: "/", query: "", otherPaths: [] };
  const read = () => new CheckReader({}).read(request, route, false) as Forward;
  const outer = read();
  encodeForward(outer, undefined, null);
  assert.equal(isSameCheck(outer, read()), true);
  headers["x-user"] = "ann";
  assert.equal(isSameCheck(outer, read()), false);
});
