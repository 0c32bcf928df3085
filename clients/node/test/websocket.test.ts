// WebSocket handshakes with the usual libraries, against a scripted node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type IncomingMessage, request, type Server } from "node:http";
import { createRequire } from "node:module";
import { type AddressInfo, connect } from "node:net";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import fastifyWebsocket from "@fastify/websocket";
import express5 from "express";
import Fastify from "fastify";
import { type ServerOptions, WebSocket, WebSocketServer } from "ws";
import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import { Client } from "../src/index.js";
import { allow, ScriptedNode } from "./scripted-node.js";
import type { Options } from "./servers.js";
import { PATIENT_MS, until } from "./waiting.js";

const load = createRequire(__filename);
const express4 = load("express4") as typeof express5;
const LOGIN = { outcome: { failures: [401] } };
const HANDSHAKE =
  "GET /chat HTTP/1.1\r\nHost: shop\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
  "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";

/** Serves a WebSocket at `/chat` that greets its caller. */
type Serve = (options: Options, ws: ServerOptions) => Promise<Server>;

const greet = (socket: WebSocket) => socket.send("hello");

async function listening(server: Server): Promise<Server> {
  await once(server, "listening");
  return server;
}

const withWs =
  (express: typeof express5): Serve =>
  (options, ws) => {
    const sockets = new WebSocketServer({ ...ws, noServer: true });
    const app = express().use(forExpress.rateLimit(options));
    app.post("/echo", express.text({ limit: "1mb" }), (it, response) => response.send(it.body));
    app.get("/chat", (request, _, next) => {
      if (!(request as { upgrade?: boolean }).upgrade) next();
      else sockets.handleUpgrade(request, request.socket, Buffer.alloc(0), greet);
    });
    return listening(app.listen(0, "127.0.0.1").on("upgrade", forExpress.routeUpgrades(app)));
  };

const withExpressWs: Serve = (options) => {
  const app = express5();
  (load("express-ws") as (app: unknown) => unknown)(app);
  app.use(forExpress.rateLimit(options));
  (app as unknown as { ws(path: string, handler: typeof greet): void }).ws("/chat", greet);
  return listening(app.listen(0, "127.0.0.1"));
};

const withFastify: Serve = async (options, ws) => {
  const app = Fastify();
  await app.register(fastifyWebsocket, { options: ws });
  await app.register(forFastify.rateLimit, options);
  app.get("/chat", { websocket: true }, greet);
  await app.listen({ host: "127.0.0.1", port: 0 });
  return app.server;
};

async function setUp(t: TestContext, serve: Serve, options: Options, ws: ServerOptions = {}) {
  const node = await ScriptedNode.start(t, "unix");
  const client = new Client({ address: node.address, timeoutMs: PATIENT_MS });
  const server = await serve({ client, warn: () => undefined, ...options }, ws);
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  /** Resolves to the open socket, or else to the refusal. */
  const open = () =>
    new Promise<WebSocket | string>((resolve) => {
      const socket = new WebSocket(`ws://127.0.0.1:${port}/chat`);
      t.after(() => socket.terminate());
      socket.on("message", () => resolve(socket)).on("close", () => resolve("closed"));
      socket.on("error", ({ message }) => resolve(message.slice(-3)));
    });
  const commits = () => node.checks.filter((it) => it.op === "commit").map((it) => it.costs);
  const committed = async () => {
    await until(() => commits().length > 0);
    return commits();
  };
  return { node, client, port, open, commits, committed };
}

const ROUTED = {
  "express 4": withWs(express4),
  "express 5": withWs(express5),
  fastify: withFastify,
};

for (const [name, serve] of Object.entries({ ...ROUTED, "express-ws": withExpressWs })) {
  test(`${name}: the limit of its path refuses a handshake`, async (t) => {
    const { node, open } = await setUp(t, serve, {});
    assert((await open()) instanceof WebSocket);
    node.answerWith(({ target, notes }) => ({
      allowed: target !== "/chat" && notes.join() !== "path,/chat/",
    }));
    assert.equal(await open(), name === "express-ws" ? "closed" : "429");
  });

  // Each counted as a hang-up, and kept its slot for a time to live.
  test(`${name}: a WebSocket holds its slot until it closes, and is no failure`, async (t) => {
    for (const end of ["close", "terminate"] as const) {
      const { client, open, commits, committed } = await setUp(t, serve, LOGIN);
      const socket = await open();
      assert(socket instanceof WebSocket);
      // An early commit would reach the node before this call.
      await client.peek("-");
      assert.deepEqual(commits(), []);
      socket[end]();
      assert.deepEqual(await committed(), [{ failures: 0 }]);
    }
  });
}

for (const [name, serve] of Object.entries(ROUTED)) {
  test(`${name}: a handshake that the library refuses counts by its status`, async (t) => {
    const { node, open, committed } = await setUp(t, serve, LOGIN, { verifyClient: () => false });
    assert.equal(await open(), "401");
    assert.deepEqual(await committed(), [{ failures: 1 }]);
    await node.stop();
    for (let count = 0; count < 5; count++) assert.equal(await open(), "401");
    assert.equal(await open(), "429");
  });

  test(`${name}: a caller may leave while its handshake is queued`, async (t) => {
    for (const leave of ["end", "resetAndDestroy"] as const) {
      const { node, port, committed } = await setUp(t, serve, LOGIN);
      node.answerWith((it) => (it.op === "commit" ? allow(it) : { delay_ns: 1e9 }));
      const socket = connect(port, "127.0.0.1").resume();
      socket.write(HANDSHAKE);
      await until(() => node.checks.length > 0);
      socket[leave]();
      assert.deepEqual(await committed(), [{ failures: 0 }]);
    }
  });
}

test("express: a request without an upgrade passes the route of a WebSocket", async (t) => {
  const { port, committed } = await setUp(t, ROUTED["express 5"], { outcome: {} });
  assert.equal((await fetch(`http://127.0.0.1:${port}/chat`)).status, 404);
  await committed();
});

test("express: a refused or pipelined handshake ends its connection", async (t) => {
  const { node, port } = await setUp(t, ROUTED["express 5"], {});
  node.answerWith(() => ({ allowed: false }));
  const send = (bytes: string) => {
    const socket = connect(port, "127.0.0.1");
    socket.write(bytes);
    return text(socket);
  };
  assert.equal(await send(`GET / HTTP/1.1\r\nHost: shop\r\n\r\n${HANDSHAKE}`), "");
  assert.match(await send(HANDSHAKE), /^HTTP\/1.1 429.*Connection: close/s);
});

// Such a request ran its route without its body.
test("express: a request that offers an upgrade keeps its body, and counts once", async (t) => {
  const { node, port } = await setUp(t, ROUTED["express 5"], {});
  const offer = { Connection: "Upgrade", Upgrade: "h2c", "Content-Type": "text/plain" };
  for (const body of ["short", "long".repeat(100_000)]) {
    for (const headers of [offer, { ...offer, "Transfer-Encoding": "chunked" }]) {
      const sent = request({ host: "127.0.0.1", port, method: "POST", path: "/echo", headers });
      const [response] = (await once(sent.end(body), "response")) as [IncomingMessage];
      assert.equal(await text(response), body);
    }
  }
  assert.equal(node.checks.length, 4);
});
