// A program for the Node package of the releases since 0.2.0. It must compile and run.
//
// An input type must accept all that it accepted, and an output type must have all that it had.
// A new export, field or optional parameter therefore breaks nothing.

import assert from "node:assert/strict";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, rmdirSync } from "node:fs";
import { tmpdir } from "node:os";

import type { Request, RequestHandler } from "express";
import type { FastifyPluginCallback, FastifyRequest } from "fastify";
import * as rlnode from "rlnode";
import * as express from "rlnode/express";
import * as fastify from "rlnode/fastify";

/** Compiles if every `From` is a `To`. */
type Fits<From extends To, To> = [From, To];
/** An input of the release still compiles, also as a literal with all its fields. */
type Accepts<Now, Then extends Now & Record<Exclude<keyof Then, keyof Now>, never>> = [Now, Then];
type Optional<Fields> = { [Name in keyof Fields]?: Fields[Name] | undefined };
type From<Source, Value> = (request: Source) => Value | Promise<Value>;

type Bytes = string | Uint8Array;
type Cost = number | Readonly<Record<string, number>>;
type Operation = "check" | "peek" | "debit" | "refund";
type CheckOptions = Optional<{
  endpoint: Bytes;
  attributes: Readonly<Record<string, Bytes>>;
  cost: Cost;
  details: boolean;
  headers: boolean;
}>;
type Check = CheckOptions & { key: Bytes; op?: Operation | undefined };
type ReserveOptions = CheckOptions & Optional<{ minCost: Cost; ttlMs: number }>;
type ClientOptions = Optional<{
  address: string | readonly string[];
  timeoutMs: number;
  onSilence: "allow" | "deny" | rlnode.LocalLimit;
}>;
type LimitOptions<Source> = Optional<{
  client: rlnode.Client;
  key: { header: string } | From<Source, Bytes | null | undefined>;
  endpoint: From<Source, Bytes>;
  attributes: From<Source, CheckOptions["attributes"]>;
  cost: From<Source, CheckOptions["cost"]>;
  skip: From<Source, boolean>;
}>;
type FastifyOptions = LimitOptions<FastifyRequest> & Optional<{ hook: "onRequest" | "preHandler" }>;

interface Verdict {
  allowed: boolean;
  limitName: string;
  reason: rlnode.Reason | null;
  limit: number | null;
  remaining: number | null;
  resetAfterMs: number | null;
  retryAfterMs: number | null;
  delayMs: number | null;
}
interface Answer extends Verdict {
  silence: rlnode.Silence | null;
  resetAtMs: number | null;
  freshness: rlnode.Freshness | null;
  staleMs: number;
  details: (Verdict & { shadow: boolean })[];
  detailsCut: boolean;
  headers: { rateLimit: string; rateLimitPolicy: string } | null;
}
interface Settled {
  accepted: boolean;
  outcome: rlnode.SettleOutcome | null;
  ttlMs: number | null;
  silence: rlnode.Silence | null;
}
interface Reservation extends AsyncDisposable {
  readonly answer: Answer;
  readonly id: string | null;
  readonly granted: Readonly<Record<string, number>>;
  readonly allowed: boolean;
  readonly ttlMs: number | null;
  commit: (cost?: Cost) => Promise<Settled>;
  release: () => Promise<Settled>;
  renew: (ttlMs?: number) => Promise<Settled>;
}
type Client = Record<Operation, (key: Bytes, options?: CheckOptions) => Promise<Answer>> & {
  batch: (checks: readonly Check[]) => Promise<(Answer | rlnode.CheckError)[]>;
  reserve: (key: Bytes, options?: ReserveOptions) => Promise<Reservation>;
  commit: (id: string, cost?: Cost) => Promise<Settled>;
  release: (id: string) => Promise<Settled>;
  renew: (id: string, ttlMs?: number) => Promise<Settled>;
  close: () => void;
};

export type Promised = [
  Fits<Bytes, rlnode.Bytes>,
  Fits<Cost, rlnode.Cost>,
  Fits<Operation, rlnode.Operation>,
  Accepts<rlnode.CheckOptions, CheckOptions>,
  Accepts<rlnode.Check, Check>,
  Accepts<rlnode.ReserveOptions, ReserveOptions>,
  Accepts<rlnode.ClientOptions, ClientOptions>,
  Accepts<express.RateLimitOptions, LimitOptions<Request>>,
  Accepts<fastify.RateLimitOptions, FastifyOptions>,
  Fits<"ok" | "limit" | "share" | "isolated" | "deny" | "banned", rlnode.Reason>,
  Fits<"unmatched" | "full", rlnode.Reason>,
  Fits<"synced" | "stale" | "split" | "starting" | "alone", rlnode.Freshness>,
  Fits<"unreachable" | "starting" | "overloaded" | "not_asked", rlnode.Silence>,
  Fits<"timed_out" | "lost" | "garbled", rlnode.Silence>,
  Fits<"ok" | "pending" | "late" | "repeated" | "expired" | "unknown", rlnode.SettleOutcome>,
  Fits<"invalid" | "busy" | "rejected", rlnode.CheckError["code"]>,
  Fits<rlnode.Verdict, Verdict>,
  Fits<rlnode.Detail, Answer["details"][number]>,
  Fits<rlnode.Answer, Answer>,
  Fits<rlnode.Settled, Settled>,
  Fits<rlnode.Reservation, Reservation>,
  Fits<typeof rlnode.Client, new (options?: ClientOptions) => Client>,
  Fits<typeof express.rateLimit, (options?: LimitOptions<Request>) => RequestHandler>,
  Fits<typeof fastify.rateLimit, FastifyPluginCallback<FastifyOptions>>,
  Fits<Request["rlnode"], Answer | undefined>,
  Fits<FastifyRequest["rlnode"], Answer | undefined>,
];

type Warns = Optional<{ warn: (message: string) => void }>;

/** What release 0.3.0 added. */
export type PromisedLater = [
  Accepts<express.RateLimitOptions, Warns>,
  Accepts<fastify.RateLimitOptions, Warns>,
  Fits<rlnode.Settled["unknownUnits"], string[] | undefined>,
];

type Credentials = Optional<
  Record<"token" | "tokenFile" | "caFile" | "certFile" | "keyFile" | "serverName", string>
>;

/** What came with `tls://` and `tcp://`. */
export type PromisedForTcp = [
  Accepts<rlnode.Credentials, Credentials>,
  Accepts<rlnode.ClientOptions, Credentials>,
  Fits<"credential", rlnode.CheckError["code"]>,
  Fits<rlnode.Client["fallBack"], (check: Check) => Answer>,
  Fits<typeof express.credentialErrors, () => number>,
  Fits<typeof fastify.credentialErrors, () => number>,
  Fits<typeof express.fallbacks, () => number>,
  Fits<typeof fastify.fallbacks, () => number>,
];

type Outcome = Optional<{
  failures: readonly number[] | ((status: number, headers: Record<string, unknown>) => boolean);
  unit: string;
  errorUnit: string;
  ttlMs: number;
}>;
type OwnRefusal = Optional<{ status: number; headers: Record<string, string>; body: Bytes | object }>;
type LoginOptions<Source> = Optional<{
  outcome: Outcome;
  onDenied: (request: Source, answer: Answer) => OwnRefusal | Promise<OwnRefusal>;
  headers: boolean;
}>;

/** What came with counting by outcome. */
export type PromisedForLogins = [
  Accepts<express.OutcomeOptions, Outcome>,
  Accepts<fastify.OutcomeOptions, Outcome>,
  Accepts<express.OwnRefusal, OwnRefusal>,
  Accepts<fastify.OwnRefusal, OwnRefusal>,
  Accepts<express.RateLimitOptions, LoginOptions<Request>>,
  Accepts<fastify.RateLimitOptions, LoginOptions<FastifyRequest>>,
];

/** The defaults, which show while no node answers. */
async function checkDefaults(address: string): Promise<void> {
  const open = new rlnode.Client({ address });
  const answer = await open.check("alice");
  assert.deepEqual([answer.allowed, answer.silence], [true, "unreachable"]);
  const reservation = await open.reserve("alice", { cost: { tokens: 5 } });
  assert.deepEqual([reservation.id, reservation.granted.tokens], [null, 5]);
  await assert.rejects(
    open.check(""),
    (error) => error instanceof rlnode.CheckError && error.code === "invalid",
  );
  open.close();

  const onSilence = new rlnode.LocalLimit({ count: 2, periodMs: 3_600_000 });
  const local = new rlnode.Client({ address, onSilence });
  assert.equal((await local.check("alice")).remaining, 1);
  local.close();
}

/** A silent node delays a call by 20 ms. A busy host gets many attempts. */
async function checkTimeout(): Promise<void> {
  const silent = createSocket("udp4").bind(0, "127.0.0.1");
  await once(silent, "listening");
  let waitedMs = Infinity;
  for (let attempt = 0; attempt < 100 && waitedMs >= 30; attempt++) {
    const client = new rlnode.Client({ address: `127.0.0.1:${silent.address().port}` });
    const startMs = performance.now();
    assert.equal((await client.check("alice")).silence, "timed_out");
    waitedMs = performance.now() - startMs;
    client.close();
  }
  silent.close();
  assert.ok(waitedMs > 10 && waitedMs < 30, `the default time-out is ${waitedMs} ms`);
}

async function main(): Promise<void> {
  assert.equal((require("rlnode/package.json") as { name: string }).name, "rlnode");
  assert.equal(typeof express.rateLimit, "function");
  assert.equal(typeof fastify.rateLimit, "function");
  assert.equal((await import("rlnode")).Client, rlnode.Client);
  assert.deepEqual([express.credentialErrors(), fastify.credentialErrors()], [0, 0]);
  new rlnode.Client({ address: "tls://limiter.test:7400,tcp://[::1]:7400" }).close();
  const folder = mkdtempSync(`${tmpdir()}/rlnode-`);
  await checkDefaults(`${folder}/absent.sock`).finally(() => rmdirSync(folder));
  await checkTimeout();
  console.log("the package has every released item");
}

void main();
