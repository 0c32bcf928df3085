// Serves one handler behind layers of middleware, in each framework.

import { once } from "node:events";
import { IncomingMessage, type Server, ServerResponse } from "node:http";
import { type ListenOptions, Socket } from "node:net";
import express from "express";
import Fastify from "fastify";
import type { HttpRequest } from "../src/checks.js";
import * as forExpress from "../src/express.js";
import * as forFastify from "../src/fastify.js";
import type { Gate, LimitOptions } from "../src/middleware.js";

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

const socket = new Socket();

export function newRequest(): HttpRequest {
  return { method: "POST", headers: {}, ip: "192.0.2.1", socket };
}

/** Passes a request to `gate` without a server. Returns the status of its refusal, or else 200. */
export async function pass(gate: Gate<HttpRequest>, path = "/", request = newRequest()) {
  const reply = { raw: new ServerResponse(new IncomingMessage(socket)), getHeaders: () => ({}) };
  const { refusal } = await gate.rule(request, reply, { path, query: "", otherPaths: [] });
  return refusal?.status ?? 200;
}
