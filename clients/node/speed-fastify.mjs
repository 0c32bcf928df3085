// examples/fastify-rate-limit.mjs with a shared store and a limit that never denies. `scripts/figures`
// compares its CPU time with that of examples/fastify-rlnode.mjs.

import rateLimit from "@fastify/rate-limit";
import Fastify from "fastify";
import { Redis } from "ioredis";

const app = Fastify();
await app.register(rateLimit, {
  max: 1_000_000,
  timeWindow: "1 hour",
  keyGenerator: (request) => String(request.headers["x-api-key"] ?? "-"),
  redis: new Redis(Number(process.env.REDIS_PORT), "127.0.0.1"),
});
app.get("/", () => "hello\n");
await app.listen({ host: "127.0.0.1", port: Number(process.env.PORT) });
