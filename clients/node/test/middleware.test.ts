// One suite for express 4, express 5 and fastify, over HTTP and against a scripted node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type IncomingMessage, request, type RequestOptions, type Server } from "node:http";
import { connect } from "node:http2";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import express5, { type Request } from "express";
import Fastify, { type FastifyRequest, type FastifyServerOptions } from "fastify";
import { addressKey } from "../src/caller.js";
import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import { type Answer, Client, type ClientOptions, LocalLimit } from "../src/index.js";
import type { LimitOptions } from "../src/middleware.js";
import { ScriptedNode } from "./scripted-node.js";

const express4 = createRequire(__filename)("express4") as typeof express5;

type Options = LimitOptions<Request | FastifyRequest>;
type Handler = (answer: Answer | undefined) => string;
/** Serves `GET /api/login` behind a trusted proxy, with the limit mounted at `/api`. */
type Serve = (options: Options, handler: Handler) => Promise<Server>;

const onExpress =
  (express: typeof express5): Serve =>
  async (options, handler) => {
    const app = express().set("trust proxy", true).set("env", "test");
    app.use("/api", forExpress.rateLimit(options));
    app.get("/api/login", (request, response) => response.send(handler(request.rlnode)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    return server;
  };

const onFastify =
  (settings: FastifyServerOptions = {}): Serve =>
  async (options, handler) => {
    const app = Fastify({ trustProxy: true, ...settings });
    await app.register(forFastify.rateLimit, options);
    app.get("/api/login", (request) => handler(request.rlnode));
    await app.listen({ host: "127.0.0.1", port: 0 });
    return app.server;
  };

async function setUp(t: TestContext, serve: Serve, options: Options & ClientOptions = {}) {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: 30_000, ...options });
  options.warn ??= () => undefined;
  const served: (Answer | undefined)[] = [];
  const server = await serve({ client, ...options }, (answer) => String(served.push(answer)));
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const send = async (more: RequestOptions = {}) => {
    const sent = request({ host: "127.0.0.1", port, path: "/api/login", agent: false, ...more });
    const [response] = (await once(sent.end(), "response")) as [IncomingMessage];
    const limits = Object.entries(response.headers).filter(([name]) =>
      /ratelimit|retry/.test(name),
    );
    const { statusCode: status, headers } = response;
    return { status, headers, limits: Object.fromEntries(limits), body: await text(response) };
  };
  return { node, served, send };
}

const FRAMEWORKS = {
  "express 4": onExpress(express4),
  "express 5": onExpress(express5),
  fastify: onFastify(),
};

for (const [name, serve] of Object.entries(FRAMEWORKS)) {
  test(`${name}: a silent node causes one warning, however many requests pass`, async (t) => {
    const warnings: string[] = [];
    const { node, send } = await setUp(t, serve, { warn: (it) => warnings.push(it) });
    await node.stop();
    for (let sent = 0; sent < 3; sent++) await send();
    assert.deepEqual(warnings, [
      "rlnode: the node does not answer (unreachable); requests decided without a node: 1",
    ]);
  });

  test(`${name}: the application keeps all sixteen attributes`, async (t) => {
    const own = Object.fromEntries(Array.from({ length: 16 }, (_, at) => [`a${at}`, "x"]));
    const { send } = await setUp(t, serve, { attributes: () => own });
    assert.equal((await send()).status, 200);
  });

  test(`${name}: an allowed request waits for its turn and gets the headers`, async (t) => {
    const { node, served, send } = await setUp(t, serve);
    node.answerWith(() => ({
      delay_ns: 300e6,
      limit: 100,
      remaining: 99,
      headers: ['"a";r=99', '"a";q=100'],
    }));
    const startMs = performance.now();
    const { status, limits } = await send({ path: "/api/login?a=1", headers: { host: "shop" } });
    assert(performance.now() - startMs >= 290);
    assert.equal(status, 200);
    assert.deepEqual(limits, {
      "x-ratelimit-limit": "100",
      "x-ratelimit-remaining": "99",
      "x-ratelimit-reset": "1700000001",
      ratelimit: '"a";r=99',
      "ratelimit-policy": '"a";q=100',
    });
    assert.equal(served[0]?.remaining, 99);
    assert.deepEqual(served[0].headers, { rateLimit: '"a";r=99', rateLimitPolicy: '"a";q=100' });
    assert.deepEqual(
      node.checks.map((it) => [
        it.mode,
        it.key,
        it.method,
        it.target,
        it.address,
        it.host,
        it.wants_details,
      ]),
      [[0, "", "GET", "/api/login?a=1", "127.0.0.1", "shop", true]],
    );
  });

  test(`${name}: an unmatched request gets no headers`, async (t) => {
    const { node, send } = await setUp(t, serve);
    node.answerWith(() => ({ name: "", limit: null, remaining: null, headers: ["", ""] }));
    const { status, limits } = await send();
    assert.deepEqual([status, limits], [200, {}]);
  });

  test(`${name}: a denial has the node's problem body`, async (t) => {
    const { node, served, send } = await setUp(t, serve);
    const details = { details: ["per-key", "allows", "shadow"], detail_flags: [0, 1, 2] };
    node.answerWith(() => ({ allowed: false, remaining: 0, retry_ns: 1001e6, ...details }));
    const { status, headers, body } = await send();
    assert.deepEqual([status, served], [429, []]);
    assert.equal(headers["retry-after"], "2");
    assert.equal(headers["x-ratelimit-remaining"], "0");
    assert.equal(headers["cache-control"], "no-store");
    assert.equal(headers["content-type"], "application/problem+json");
    assert.deepEqual(JSON.parse(body), {
      type: "https://iana.org/assignments/http-problem-types#quota-exceeded",
      title: "Request cannot be satisfied as assigned quota has been exceeded",
      status: 429,
      detail: "denied by `per-key` (limit); it would pass in 1001 ms",
      "violated-policies": ["per-key"],
      limit_name: "per-key",
      limit: 2,
      remaining: 0,
      reset_after_ms: 60_000,
      retry_after_ms: 1001,
      reason: "limit",
    });
  });

  test(`${name}: a denial for ever names no time`, async (t) => {
    const { node, send } = await setUp(t, serve);
    node.answerWith(() => ({
      allowed: false,
      reason: 5,
      name: "",
      retry_ns: null,
      http_status: 403,
    }));
    const { status, limits, body } = await send();
    assert.deepEqual([status, limits], [403, {}]);
    assert.match(
      body,
      /"about:blank","title":"Request is denied","status":403.*"denied \(banned\); no wait helps"/,
    );
  });

  test(`${name}: the policy answers for a silent node`, async (t) => {
    const silent = async (onSilence: ClientOptions["onSilence"]) => {
      const { node, served, send } = await setUp(t, serve, { onSilence });
      await node.stop();
      return { first: await send(), second: await send(), served };
    };
    const allow = await silent("allow");
    assert.deepEqual([allow.second.status, allow.second.limits], [200, {}]);
    assert.equal(allow.served[0]?.silence, "unreachable");

    const deny = await silent("deny");
    assert.deepEqual(
      [deny.first.status, deny.first.limits, deny.served],
      [503, { "retry-after": "1" }, []],
    );
    assert.match(deny.first.body, /"detail":"the rate limiter does not answer"/);

    const local = await silent(new LocalLimit({ count: 1, periodMs: 3_600_000 }));
    assert.deepEqual([local.first.status, local.first.limits], [200, {}]);
    assert.deepEqual(
      [local.second.status, Object.keys(local.second.limits)],
      [429, ["retry-after"]],
    );
    assert.match(local.second.body, /"violated-policies":\["local"\],"limit_name":"local"/);
  });

  test(`${name}: an invalid, rejected or failing check never passes`, async (t) => {
    const key: Options["key"] = ({ url }) => {
      if (url.endsWith("throw")) throw new Error("no key");
      if (url.endsWith("number")) return 42 as unknown as string;
      return url.endsWith("long") ? "k".repeat(70_000) : "alice";
    };
    const { node, served, send } = await setUp(t, serve, { key });
    assert.equal((await send({ path: "/api/login?long" })).status, 431);
    assert.equal((await send({ path: "/api/login?throw" })).status, 500);
    assert.equal((await send({ path: "/api/login?number" })).status, 500);
    node.answerWith(() => ({ allowed: false, http_status: 400, detail: "two keys" }));
    assert.match((await send()).body, /"status":400,"detail":"two keys"/);
    node.answerWith(() => ({ status: 4 }));
    assert.equal((await send()).status, 500);
    assert.deepEqual(served, []);
  });

  test(`${name}: an old node leaves the request to the policy, with a warning`, async (t) => {
    const warnings: string[] = [];
    const { node, send } = await setUp(t, serve, {
      onSilence: "deny",
      warn: (it) => warnings.push(it),
    });
    node.answerWith(() => ({ status: 1 }));
    assert.equal((await send()).status, 503);
    assert.match(warnings.join(), /upgrade it first; requests decided without a node: 1$/);
  });

  test(`${name}: the address has no port`, async (t) => {
    const { node, send } = await setUp(t, serve);
    for (const ip of ["192.0.2.7:5001", "[2001:db8::7]:5002"])
      await send({ headers: { "X-Forwarded-For": ip } });
    assert.deepEqual(
      node.checks.map((it) => it.address),
      ["192.0.2.7", "2001:db8::7"],
    );
  });

  test(`${name}: a missing key header gives a dash, except in a preflight`, async (t) => {
    const { node, send } = await setUp(t, serve, { key: { header: "X-Api-Key" } });
    for (const headers of [{ "x-api-key": "alice" }, {}]) await send({ headers });
    await send({
      method: "OPTIONS",
      headers: { origin: "a", "access-control-request-method": "GET" },
    });
    assert.deepEqual(
      node.checks.map((it) => [it.key, it.key_header]),
      [
        ["", "x-api-key"],
        ["-", ""],
        ["", ""],
      ],
    );
  });

  test(`${name}: functions shape or skip the check`, async (t) => {
    const { node, served, send } = await setUp(t, serve, {
      key: () => Promise.resolve("alice"),
      endpoint: () => "login",
      attributes: () => ({ plan: "pro" }),
      cost: () => ({ bytes: 7 }),
      skip: ({ url }) => url.endsWith("skip"),
    });
    await send({ path: "/api/login?skip" });
    assert.deepEqual(served, [undefined]);
    await send();
    assert.deepEqual(
      node.checks.map(({ key, endpoint, attributes, costs }) => [key, endpoint, attributes, costs]),
      [["alice", "login", { plan: "pro" }, { bytes: 7 }]],
    );
  });
}

test("an address has the key of its IPv6 network, unless it stands for an IPv4 one", () => {
  for (const [ip, key] of Object.entries({
    "192.0.2.7": "192.0.2.7",
    "::FFFF:c000:207": "192.0.2.7",
    "2001:0DB8:1:2:3:4:5:6": "2001:db8:1:2::/64",
    "2001::4:5:6:7:8": "2001:0:0:4::/64",
    "fe80::1%eth0": "fe80::/64",
    "::1": "::/64",
    "64:ff9b:1:0::c000:207": "64:ff9b:1::c000:207",
  }))
    assert.equal(addressKey(ip), key);
});

/** For each target that a caller sends, the one that is forwarded and any notes. */
const EXPRESS_TARGETS = {
  "/API/Login/?a/../b#c": "/API/Login/?a/../b",
  "/api/login\\#?a": "/api/login/",
  "ftp://host/api/login": "/api/login",
  "/api?a": "/api?a",
  "/api/": "/api/",
};
const lenient = { caseSensitive: false, useSemicolonDelimiter: true };
const TARGETS: [name: string, serve: Serve, targets: Record<string, string>][] = [
  ["express 4", onExpress(express4), EXPRESS_TARGETS],
  ["express 5", onExpress(express5), EXPRESS_TARGETS],
  ["fastify", onFastify(), { "/%6c;a?b": "/%6c;a?b", "http://host;/api/login": "/api/login" }],
  [
    "lenient fastify",
    onFastify({ routerOptions: lenient }),
    { "/api/login;a/b": "/api/login?a/b", "/%E2%84%AA%C3%89": "/%E2%84%AA%C3%89,path,/k%C3%A9" },
  ],
];

for (const [name, serve, targets] of TARGETS) {
  test(`${name}: forwards the path that the router matches`, async (t) => {
    const { node, send } = await setUp(t, serve);
    for (const path of Object.keys(targets)) await send({ path });
    assert.deepEqual(
      node.checks.map((it) => [it.target, ...it.notes].join()),
      Object.values(targets),
    );
  });
}

test("express: after a rewrite, an inner middleware names the path that is paid", async (t) => {
  const { node, served, send } = await setUp(t, async (options, handler) => {
    const limit = forExpress.rateLimit(options);
    const app = express5().use(limit, (request, _, next) => {
      request.url = "/new";
      next();
    });
    app.get("/new", limit, (request, response) => response.send(handler(request.rlnode)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    return server;
  });
  node.answerWith(({ notes }) => ({ name: notes.length > 0 ? "" : "outer" }));
  await send();
  assert.deepEqual(
    [node.checks[1]?.target, node.checks[1]?.notes],
    ["/new", [["paid", "/api/login"]]],
  );
  assert.equal(served[0]?.limitName, "outer");
});

test("fastify: a wildcard of nothing but slashes still meets its limit", async (t) => {
  const node = await ScriptedNode.start(t);
  const app = Fastify();
  t.after(() => app.close());
  await app.register(forFastify.rateLimit, {
    client: new Client({ address: node.address, timeoutMs: 30_000 }),
  });
  app.get("/files/*", () => "ran");
  for (const url of ["/files/", "/files//", "/files///"]) {
    node.frames.length = 0;
    assert.equal((await app.inject({ url })).body, "ran");
    assert.match(String(node.checks[0]?.notes), /^path,\/files\/-/, url);
  }
});

test("fastify: can check after it has read the body", async (t) => {
  const node = await ScriptedNode.start(t);
  const app = Fastify();
  t.after(() => app.close());
  await app.register(forFastify.rateLimit, {
    client: new Client({ address: node.address, timeoutMs: 30_000 }),
    hook: "preHandler",
    key: (request) => (request.body as { user: string }).user,
  });
  app.post("/Login", () => "");
  const url = await app.listen({ host: "127.0.0.1", port: 0 });
  const headers = { "content-type": "application/json" };
  await fetch(`${url}/Login`, { method: "POST", headers, body: '{"user":"alice"}' });
  assert.deepEqual(
    node.checks.map(({ key, target }) => [key, target]),
    [["alice", "/Login"]],
  );
});

test("fastify: a caller that cancels its HTTP/2 stream has an address, a host and no pseudo-header", async (t) => {
  const node = await ScriptedNode.start(t);
  const app = Fastify({ http2: true });
  t.after(() => app.close());
  app.addHook("onRequest", async ({ raw }) => {
    session.destroy();
    await new Promise((resolve) => raw.stream.once("close", resolve));
  });
  const client = new Client({ address: node.address, timeoutMs: 30_000 });
  await app.register(forFastify.rateLimit, { client });
  const ran = new Promise((resolve) => app.get("/", resolve));
  const session = connect(await app.listen({ host: "127.0.0.1", port: 0 }));
  session.request({ ":path": "/", ":authority": "shop", a: "b" }).on("error", () => undefined);
  await ran;
  assert.deepEqual(
    node.checks.map((it) => [it.address, it.host, it.headers]),
    [["0.0.0.0", "shop", [["a", "b"]]]],
  );
});

for (const [name, serve] of Object.entries(FRAMEWORKS)) {
  test(`${name}: a refused credential is logged, counted and left to the policy`, async (t) => {
    const node = await ScriptedNode.start(t, "tcp");
    node.handleHello = (hello) => hello.reject(8);
    for (const [onSilence, ...statuses] of [
      ["allow", 200, 200],
      ["deny", 503, 503],
      [new LocalLimit({ count: 1, periodMs: 1e9 }), 200, 429],
    ] as const) {
      const warnings: string[] = [];
      const warn = (message: string) => warnings.push(message);
      const { send } = await setUp(t, serve, { address: node.address, onSilence, warn });
      const before = forExpress.credentialErrors();
      assert.deepEqual([(await send()).status, (await send()).status], statuses);
      assert.equal(forFastify.credentialErrors() - before, 2);
      assert.equal(warnings.length, 1);
      assert.match(warnings.join(), /requires a credential/);
    }
  });
}
