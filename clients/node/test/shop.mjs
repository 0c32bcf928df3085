// The application of tests/daemon/integrations/middleware.rs, which describes its routes.
//
// Usage: shop.mjs PACKAGE, where PACKAGE names a release of express or fastify.
// SHOP_MODE=login counts by outcome, and SHOP_MODE=own refuses in its own words.
// SHOP_MODE=policy is the application of tests/daemon/integrations/policy.

import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "rlnode";
import * as forExpress from "rlnode/express";
import * as forFastify from "rlnode/fastify";

const [, , name = ""] = process.argv;
const [port, files] = [Number(process.env.PORT), process.env.FILES ?? ""];
const mode = process.env.SHOP_MODE;
const options = {
  client: new Client({ timeoutMs: mode === "login" ? undefined : 10_000 }),
  key: { header: process.env.SHOP_KEY_HEADER ?? "X-Api-Key" },
  skip: (/** @type {{ url: string }} */ request) => request.url === "/runs",
  ...(mode === "login" && { outcome: { failures: [401, 403] } }),
  ...(mode === "own" && { headers: false, onDenied: () => ({ status: 418, body: "slow down" }) }),
};
const SHOP = { "Access-Control-Allow-Origin": "https://shop.example" };
const PREFLIGHT = { ...SHOP, "Access-Control-Allow-Headers": "x-api-key" };
/** @type {["get" | "post" | "all", string, Record<string, string>][]} */
const ROUTES = [
  ["post", "/resetPassword", {}],
  ["post", "/orders/", {}],
  ["post", "/forgot", {}],
  ["get", "/users/:id", {}],
  ["get", "/relay", { "X-RateLimit-Remaining": "4999" }],
  ["get", "/api", SHOP],
  ["all", "/any", { "Access-Control-Allow-Origin": "*" }],
];
if (mode !== "login") ROUTES.push(["post", "/login", {}]);
let runs = 0;

function run() {
  runs++;
  return "ran";
}

/** @param {import("node:http").IncomingMessage} request */
function keys(request) {
  return request.headersDistinct["x-api-key"]?.join("\n");
}

/** @param {string} url */
async function loginStatus(url) {
  const query = new URLSearchParams(url.split("?")[1]);
  run();
  await sleep(Number(query.get("ms")));
  if (query.get("password") === "crash") throw new Error("the login has crashed");
  return query.get("password") === "right" ? 200 : 401;
}

/** @param {string} url */
async function* chunks(url) {
  yield "first\n";
  await sleep(Number(new URLSearchParams(url.split("?")[1]).get("ms")));
  yield "last\n";
}

/**
 * Returns the status, the headers and the body that a request's headers ask for.
 * @param {import("node:http").IncomingMessage} request
 */
async function asAsked(request) {
  await text(request);
  const { "answer-status": status = 200, "answer-bytes": size } = request.headers;
  /** @type {Record<string, string[]>} */
  const headers = {};
  for (const line of request.headersDistinct["answer-header"] ?? []) {
    const [header = "", value = ""] = line.split(/: ?/);
    headers[header] = [...(headers[header] ?? []), value];
  }
  return { status: Number(status), headers, body: size ? "x".repeat(Number(size)) : "application" };
}

/** @param {typeof import("express")} express */
function servePolicyByExpress(express) {
  const app = express().use(forExpress.rateLimit({ client: options.client }));
  app.use(async (request, response) => {
    const { status, headers, body } = await asAsked(request);
    response.status(status).set(headers).send(body);
  });
  app.listen(port, "127.0.0.1");
}

/** @param {typeof import("fastify").fastify} fastify */
async function servePolicyByFastify(fastify) {
  const app = fastify();
  app.addContentTypeParser("*", (_request, _body, done) => done(null));
  await app.register(forFastify.rateLimit, { client: options.client });
  app.all("/*", async ({ raw }, reply) => {
    const { status, headers, body } = await asAsked(raw);
    return reply.code(status).headers(headers).send(body);
  });
  await app.listen({ host: "127.0.0.1", port });
}

/** @param {typeof import("express")} express */
function serveExpress(express) {
  const app = express().set("trust proxy", "loopback");
  const limit = forExpress.rateLimit(options);
  app.use("/forgot", (_request, _response, next) => void setTimeout(next, 30));
  app.use(limit);
  if (mode === "login") {
    app.post("/login", ({ url }, response, next) => {
      loginStatus(url).then((status) => response.status(status).send("ran"), next);
    });
    app.get("/stream", ({ url }, response) => Readable.from(chunks(url)).pipe(response));
  }
  app.options("/api", (_, response) => response.status(204).set(PREFLIGHT).end());
  for (const [method, path, headers] of ROUTES) {
    app[method](path, (_, response) => response.set(headers).send(run()));
  }
  app.get("/twice", limit, (_, response) => response.send(run()));
  app.get("/keys", (request, response) => response.send(keys(request)));
  app.get("/runs", (_, response) => response.json(runs));
  app.use(express.static(files)).listen(port, "127.0.0.1");
}

/** @param {typeof import("fastify").fastify} fastify */
async function serveFastify(fastify) {
  const app = fastify({ trustProxy: "127.0.0.1" });
  app.addHook("onRequest", async ({ url }) => (url === "/forgot" ? sleep(30) : undefined));
  await app.register(forFastify.rateLimit, options);
  if (mode === "login") {
    app.post("/login", async ({ url }, reply) => reply.code(await loginStatus(url)).send("ran"));
    app.get("/stream", ({ url }, reply) => reply.send(Readable.from(chunks(url))));
  }
  app.options("/api", (_, reply) => reply.code(204).headers(PREFLIGHT).send());
  for (const [method, path, headers] of ROUTES) {
    app[method](path, (_, reply) => reply.headers(headers).send(run()));
  }
  await app.register(async (inner) => {
    await inner.register(forFastify.rateLimit, options);
    inner.get("/twice", run);
  });
  app.get("/keys", ({ raw }) => keys(raw));
  app.get("/runs", () => runs);
  app.get("/*", ({ params }) => readFile(join(files, Object.values(params ?? {}).join())));
  await app.listen({ host: "127.0.0.1", port });
}

/** @type {unknown} */
const framework = createRequire(import.meta.url)(name);
const byExpress = mode === "policy" ? servePolicyByExpress : serveExpress;
const byFastify = mode === "policy" ? servePolicyByFastify : serveFastify;
if (name.startsWith("express")) byExpress(/** @type {typeof import("express")} */ (framework));
else await byFastify(/** @type {typeof import("fastify").fastify} */ (framework));
