// Keys from headers and addresses, against the vectors that all middleware shares.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { get, type IncomingMessage, type RequestOptions } from "node:http";
import type { AddressInfo, ListenOptions, Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { addressOf } from "../src/caller.js";
import { headerKey } from "../src/header-key.js";
import { Client, LocalLimit } from "../src/index.js";
import { readRepository } from "./fixtures.js";
import { ScriptedNode } from "./scripted-node.js";
import { type Options, SERVERS } from "./servers.js";
import { PATIENT_MS } from "./waiting.js";

function casesOf(file: string): unknown[] {
  const { cases } = JSON.parse(readRepository(`clients/conformance/${file}`)) as {
    cases: unknown[];
  };
  assert(cases.length > 0);
  return cases;
}

const KEYS = casesOf("header_keys.json") as {
  header: string;
  lines: string[];
  key: string | null;
  is_refused?: true;
}[];
const PEERS = casesOf("unix_peers.json") as { lines: string[]; ip: string | null }[];

test("a header gives the bytes that a gateway gives", () => {
  for (const { header, lines, key, is_refused } of KEYS) {
    const name = header.toLowerCase();
    const headers = { [name]: lines.join(name === "cookie" ? "; " : ", ") };
    const request = { headers, rawHeaders: lines.flatMap((line) => [header, line]) };
    const read = () => Buffer.from(headerKey(request, name)).toString("latin1");
    if (is_refused) assert.throws(read, { code: "invalid" }, lines.join());
    else assert.equal(read(), key ?? "", lines.join());
  }
});

test("a header that the application has set replaces the caller's lines", () => {
  for (const rawHeaders of [[], ["X-User", "bob"], ["X-User", "bob", "X-User", "bob"]])
    assert.equal(headerKey({ headers: { "x-user": "ann" }, rawHeaders }, "x-user"), "ann");
});

test("only a unix socket lets a header name the caller", () => {
  const addressAt = (own: unknown, listening: boolean) => {
    const socket = { server: { address: () => own, listening } } as unknown as Socket;
    return addressOf({ ip: undefined, headers: { "x-forwarded-for": "192.0.2.7" }, socket });
  };
  assert.equal(addressAt(null, true), "unix:192.0.2.7", "an inherited unix socket");
  assert.equal(addressAt({ port: 80 }, true), "0.0.0.0", "a caller that has hung up");
  assert.equal(addressAt(null, false), "0.0.0.0", "a server that is closing");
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

  test(`${name}: the lines of a header give its key`, async (t) => {
    // HTTP cannot carry every byte.
    const cases = KEYS.filter(({ lines }) => /^[\t -~]*$/.test(lines.join()));
    for (const header of new Set(cases.map((it) => it.header))) {
      const { node, send } = await setUp(t, [{ key: { header } }]);
      for (const { lines, key, is_refused } of cases.filter((it) => it.header === header)) {
        node.frames.length = 0;
        const headers = ["Host", "shop", ...lines.flatMap((line) => [header, line])];
        assert.deepEqual(
          [await send({ headers }), node.checks.map((it) => it.key)],
          is_refused ? [400, []] : [200, [key ?? "-"]],
          lines.join(),
        );
      }
    }
  });

  test(`${name}: the last forwarded address selects the bucket on a unix socket`, async (t) => {
    const folder = mkdtempSync(join(tmpdir(), "rlnode-"));
    const { node, send } = await setUp(t, [{}], { path: join(folder, "shop.sock") });
    t.after(() => rmSync(folder, { recursive: true }));
    for (const { lines, ip } of PEERS) {
      await send({ headers: { "X-Forwarded-For": lines } });
      const check = node.checks.at(-1);
      assert.deepEqual([check?.key, check?.attributes.ip ?? null], [ip ?? "-", ip], lines.join());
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
