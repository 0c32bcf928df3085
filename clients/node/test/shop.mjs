// The application of tests/node/clients/middleware.rs, which describes its routes.
//
// Usage: shop.mjs PACKAGE, where PACKAGE names a release of express or fastify.
// SHOP_MODE=login counts by outcome, and SHOP_MODE=own refuses in its own words.

import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import { Readable } from "node:stream";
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
if (name.startsWith("express")) serveExpress(/** @type {typeof import("express")} */ (framework));
else await serveFastify(/** @type {typeof import("fastify").fastify} */ (framework));
