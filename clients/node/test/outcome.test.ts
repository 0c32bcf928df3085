// Counting by outcome and the application's own refusal, over HTTP and against a scripted node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { Client } from "../src/index.js";
import { allow, ScriptedNode, type SeenCheck } from "./scripted-node.js";
import { type Handler, type Options, SERVERS } from "./servers.js";
import { PATIENT_MS, until } from "./waiting.js";

const LOGIN = { outcome: { failures: [401, 403] } };
const answering = (status: number) => (it: ServerResponse) => it.writeHead(status).end();
const crash = () => assert.fail("a crash");

for (const [name, serve] of SERVERS) {
  const setUp = async (t: TestContext, handler: Handler, ...layers: Options[]) => {
    const node = await ScriptedNode.start(t, "unix");
    const client = new Client({ address: node.address, timeoutMs: PATIENT_MS, onSilence: "deny" });
    const warnings: string[] = [];
    const shared = { client, warn: (it: string) => warnings.push(it) };
    const server = await serve(
      layers.map((it) => ({ ...shared, ...it })),
      handler,
    );
    t.after(() => server.close().closeAllConnections());
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
    const committed = async () => {
      await until(() => node.checks.at(-1)?.op === "commit");
      return node.checks.at(-1)?.costs;
    };
    return { node, client, url, warnings, committed, ops: () => node.checks.map((it) => it.op) };
  };

  test(`${name}: commits the outcome`, async (t) => {
    const cases: [Handler, Options, object][] = [
      [answering(200), LOGIN, { failures: 0 }],
      [answering(404), LOGIN, { failures: 0 }],
      [answering(401), LOGIN, { failures: 1 }],
      // As failures, the errors of an outage got the application's users blocked.
      [crash, LOGIN, { failures: 0 }],
      [crash, { outcome: { failures: [500] } }, { failures: 1 }],
      [answering(503), LOGIN, { failures: 0 }],
      [answering(401), { outcome: {} }, {}],
      [answering(200), { outcome: { failures: crash } }, { failures: 1 }],
      [
        (it) => it.setHeader("Bad", 1).end(),
        { outcome: { failures: (_, it) => "bad" in it, unit: "bad" } },
        { bad: 1 },
      ],
    ];
    for (const [handler, options, cost] of cases) {
      const { url, committed } = await setUp(t, handler, options);
      await fetch(url);
      assert.deepEqual(await committed(), cost);
    }
  });

  test(`${name}: errors can have their own unit`, async (t) => {
    const afterHangUp = (status: number) => (it: ServerResponse) =>
      it.once("close", () => it.writeHead(status).end()).socket?.destroy();
    const cases: [Handler, object][] = [
      [answering(200), {}],
      [answering(401), { failures: 1 }],
      [answering(501), { failures: 1 }],
      [answering(503), { errors: 1 }],
      [crash, { errors: 1 }],
      [(it) => it.write("a", () => it.destroy(new Error("broken"))), { errors: 1 }],
      [afterHangUp(200), { failures: 1 }],
      [afterHangUp(504), { errors: 1 }],
    ];
    const outcome = { failures: [501], errorUnit: "errors" };
    for (const [handler, cost] of cases) {
      const { node, url, committed } = await setUp(t, handler, { outcome }, LOGIN);
      await fetch(url)
        .then((it) => it.text())
        .catch(() => undefined);
      assert.deepEqual(await committed(), { failures: 0, errors: 0, ...cost });
      assert.equal(node.checks[0]?.costs.errors, 1);
    }
  });

  test(`${name}: a caller that leaves fails, unless it has all that it needs`, async (t) => {
    const cases = [
      [200, 4, 1],
      [200, 2, 0],
      [302, 4, 0],
    ] as const;
    for (const [status, length, failures] of cases) {
      const handler: Handler = (it) =>
        it.setHeader("Content-Length", length).writeHead(status).write("ab");
      const { url, committed } = await setUp(t, handler, LOGIN);
      const [response] = (await once(get(url), "response")) as [IncomingMessage];
      response.socket.destroy();
      assert.deepEqual(await committed(), { failures });
    }
  });

  test(`${name}: after a hang-up, the slot stays until the handler is over`, async (t) => {
    const running: ServerResponse[] = [];
    const { client, url, committed, ops } = await setUp(t, (it) => running.push(it), LOGIN);
    const sent = get(url).on("error", () => undefined);
    await until(() => running.length > 0);
    sent.destroy();
    await until(() => running.every((it) => it.destroyed));
    // An early commit would reach the node before this call.
    await client.peek("-");
    assert(!ops().includes("commit"));
    running[0]?.end();
    assert.deepEqual(await committed(), { failures: 1 });
  });

  // The queue of a leaky bucket ran the handlers of callers that had given up.
  test(`${name}: a queued request whose caller has left does not run`, async (t) => {
    for (const options of [{}, LOGIN]) {
      let runs = 0;
      const handler: Handler = (it) => it.end(String(++runs));
      const { node, client, url, committed } = await setUp(t, handler, options);
      const delayNs = options === LOGIN ? 3600e9 : 300e6;
      node.answerWith((it) =>
        it.op === "commit" ? allow(it) : { ...allow(it), delay_ns: delayNs },
      );
      const sent = get(url).on("error", () => undefined);
      await until(() => node.checks.length > 0);
      // The answer to this call comes after that of the request.
      await client.peek("-");
      sent.destroy();
      if (options === LOGIN) assert.deepEqual([await committed(), runs], [{ failures: 0 }, 0]);
      else assert.equal(await (await fetch(url)).text(), "1");
    }
  });

  test(`${name}: nested middleware counts each unit once`, async (t) => {
    const notFound = { outcome: { failures: [404] } };
    const cases: [Options[], string[]][] = [
      [
        [{}, LOGIN],
        ["", "owed,failures,owed-slots,,paid,/"],
      ],
      [[LOGIN, {}], [""]],
      [[notFound, LOGIN], [""]],
      [
        [{ outcome: {} }, LOGIN],
        ["", "owed,failures,paid,/"],
      ],
      [
        [notFound, { outcome: { failures: [401], errorUnit: "e" } }],
        ["", "owed,e,paid,/"],
      ],
      [
        [{ cost: () => 2 }, LOGIN],
        ["", ""],
      ],
    ];
    for (const [layers, notes] of cases) {
      const { node, url } = await setUp(t, answering(401), ...layers);
      await fetch(url);
      const seen = (op: string) => node.checks.filter((it) => it.op === op);
      const holds = seen("forward").filter((it) => it.mode === 2);
      await until(() => seen("commit").length === holds.length);
      assert.deepEqual(
        seen("forward").map((it) => it.notes.join()),
        notes,
      );
      const failuresOf = (checks: SeenCheck[]) =>
        checks.filter((it) => it.costs.failures === 1).length;
      assert.equal(failuresOf(seen("commit")), failuresOf(holds));
    }
  });

  test(`${name}: reports the listed statuses, gRPC's status and the bytes`, async (t) => {
    const body: Handler = (it) => it.write("é", () => it.end(Buffer.from("abc")));
    const cases: [Handler, object, (string | number)[][]][] = [
      [answering(401), { statuses: [401] }, [[401, 0, ""]]],
      [answering(200), { statuses: [401] }, []],
      [answering(401), { token: "" }, []],
      [crash, {}, [[500, 0, ""]]],
      [
        (it) => it.writeHead(200, { "grpc-status": 16 }).end(),
        { statuses: [401] },
        [[200, 0, "16"]],
      ],
      [body, { statuses: [401], needs_bytes: true }, [[200, 5, ""]]],
      [(it) => it.once("close", () => it.writeHead(401).end()).destroy(), {}, [[401, 0, ""]]],
    ];
    for (const [handler, wanted, expected] of cases) {
      const { node, client, url } = await setUp(t, handler, {});
      node.answerWith(() => ({ token: "t", ...wanted }));
      await fetch(url)
        .then((it) => it.text())
        .catch(() => undefined);
      const reports = () => node.checks.filter((it) => it.op === "report" && it.token === "t");
      await until(() => reports().length >= expected.length);
      // A further report would reach the node before this call.
      await client.peek("-");
      assert.deepEqual(
        reports().map((it) => [it.http_status, it.body_bytes, it.grpc_status]),
        expected,
      );
    }
  });

  test(`${name}: a header of the application replaces its whole family`, async (t) => {
    const lines = ["x-ratelimit-limit", "ratelimit-limit", "ratelimit-policy"];
    for (const [own, kept] of [
      ["X-RateLimit-Used", ["ratelimit-limit", "ratelimit-policy"]],
      ["RateLimit-Reset", ["ratelimit-policy", "x-ratelimit-limit"]],
    ] as const) {
      const { node, url } = await setUp(t, (it) => it.writeHead(200, { [own]: "own" }).end(), {});
      node.answerWith(() => ({ lines: lines.flatMap((it) => [it, "node's"]) }));
      const headers = [...(await fetch(url)).headers].filter(([, value]) => value === "node's");
      assert.deepEqual(
        headers.map(([header]) => header),
        kept,
      );
    }
  });

  test(`${name}: the application's refusal replaces only a limit's denial`, async (t) => {
    const onDenied = () => ({ status: 418, headers: { "retry-after": "9" }, body: { calm: true } });
    const { node, url } = await setUp(t, crash, { onDenied });
    node.answerWith(() => ({ allowed: false, http_status: 503 }));
    const response = await fetch(url);
    assert.deepEqual([response.status, await response.json()], [418, { calm: true }]);
    assert.equal(response.headers.get("retry-after"), "9");
    assert.equal(response.headers.get("x-ratelimit-limit"), "2");
    await node.stop();
    assert.equal((await fetch(url)).status, 503);
  });

  test(`${name}: a broken refusal still refuses, and headers can be left out`, async (t) => {
    for (const onDenied of [crash, () => ({ status: 7 }), () => ({ headers: { a: "\n" } })]) {
      const { node, url, warnings } = await setUp(t, answering(200), { onDenied, headers: false });
      for (const denied of [false, true, true]) {
        node.answerWith(() => ({ allowed: !denied }));
        const { status, headers } = await fetch(url);
        assert.deepEqual([status, headers.has("retry-after")], [denied ? 429 : 200, denied]);
        assert(!headers.has("x-ratelimit-limit"));
      }
      assert.equal(warnings.length, 1);
    }
  });

  test(`${name}: an invalid outcome fails at the start`, async () => {
    const invalid = [
      [401],
      { failure: [401] },
      { failures: ["401"] },
      { unit: "" },
      { ttlMs: -1 },
      { errorUnit: "errors" },
      ...["", "requests", "failures", true].map((errorUnit) => ({ failures: [401], errorUnit })),
    ];
    for (const outcome of invalid) await assert.rejects(serve([{ outcome } as Options], crash));
  });
}
