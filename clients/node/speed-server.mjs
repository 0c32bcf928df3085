// Serves one route with a limit that never denies, so that `scripts/figures interfaces` can compare
// the CPU time of the middleware with that of its usual alternative.
//
//   node speed-server.mjs express|fastify none|rlnode|redis ADDRESS PORT

import assert from "node:assert/strict";
import fastifyRateLimit from "@fastify/rate-limit";
import express from "express";
import Fastify from "fastify";
import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { Client } from "rlnode";
import { rateLimit as middleware } from "rlnode/express";
import { rateLimit as plugin } from "rlnode/fastify";

const LIMIT = 1_000_000;
const HOST = "127.0.0.1";

const [framework, limiter, address, port] = process.argv.slice(2);
assert(address && port, "give a framework, a limiter, the address of its server and a port");
const options = () => ({ client: new Client({ address }), key: { header: "X-Api-Key" } });
const redis = () => new Redis(`redis://${address}`, { enableAutoPipelining: true });
/** @param {{ headers: import("node:http").IncomingHttpHeaders }} request */
const keyOf = (request) => String(request.headers["x-api-key"] ?? "-");

if (framework === "express") {
  const app = express();
  if (limiter === "rlnode") app.use(middleware(options()));
  if (limiter === "redis") app.use(flexible());
  app.get("/", (_request, response) => response.json({ hello: "world" }));
  app.listen(Number(port), HOST);
} else {
  const app = Fastify();
  if (limiter === "rlnode") await app.register(plugin, options());
  if (limiter === "redis") {
    const limit = { max: LIMIT, timeWindow: "1 hour", keyGenerator: keyOf };
    await app.register(fastifyRateLimit, { ...limit, redis: redis() });
  }
  app.get("/", () => ({ hello: "world" }));
  await app.listen({ host: HOST, port: Number(port) });
}

/** @returns {import("express").RequestHandler} */
function flexible() {
  const counter = new RateLimiterRedis({ storeClient: redis(), points: LIMIT, duration: 3600 });
  return (request, response, next) => {
    counter.consume(keyOf(request)).then(({ remainingPoints, msBeforeNext }) => {
      response.set({
        "X-RateLimit-Limit": String(LIMIT),
        "X-RateLimit-Remaining": String(remainingPoints),
        "X-RateLimit-Reset": String(Math.ceil((Date.now() + msBeforeNext) / 1000)),
      });
      next();
    }, next);
  };
}
