// Serves one handler behind layers of middleware, in each framework.

import { once } from "node:events";
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { ListenOptions } from "node:net";
import express from "express";
import Fastify from "fastify";
import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import type { LimitOptions } from "../src/middleware.js";

export type Options = LimitOptions<Pick<IncomingMessage, "headers">>;
export type Handler = (response: ServerResponse) => unknown;

const LOOPBACK = { host: "127.0.0.1", port: 0 };

async function onExpress(
  layers: Options[],
  handler: Handler,
  where: ListenOptions = LOOPBACK,
): Promise<Server> {
  const app = express().set("env", "test");
  for (const options of layers) app.use(forExpress.rateLimit(options));
  const server = app.use((_, response) => handler(response)).listen(where);
  await once(server, "listening");
  return server;
}

async function onFastify(
  layers: Options[],
  handler: Handler,
  where: ListenOptions = LOOPBACK,
): Promise<Server> {
  const app = Fastify();
  for (const options of layers) await app.register(forFastify.rateLimit, options);
  app.get("/*", (_, reply) => void handler(reply.raw));
  await app.listen(where);
  return app.server;
}

export const SERVERS = Object.entries({ express: onExpress, fastify: onFastify });
