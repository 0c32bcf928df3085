// Lets the shared tests drive this client. clients/conformance/README.md lists the messages.

import dns from "node:dns/promises";
import { createInterface } from "node:readline";
import { inspect } from "node:util";
import { CheckError, Client, LocalLimit } from "rlnode";

/**
 * @typedef {object} Settings
 * @property {string[]} addresses
 * @property {number} [timeout_ms]
 * @property {"allow" | "deny" | { count: number, period_ms: number }} [on_silence]
 * @property {string[]} [ips]
 * @property {string} [token]
 * @property {string} [token_file]
 * @property {string} [ca_file]
 * @property {string} [cert_file]
 * @property {string} [key_file]
 * @property {string} [server_name]
 *
 * @typedef {object} Call
 * @property {Settings} [open]
 * @property {(import("rlnode").Check & { costs?: Record<string, number> })[]} checks
 * @property {boolean} [concurrent] Whether each check is a call of its own, instead of one batch.
 * @property {ReservationCall} [reservation] One reserve or settlement, instead of checks.
 *
 * @typedef {object} ReservationCall
 * @property {"reserve" | "commit" | "release" | "renew"} op
 * @property {string} subject The key of a reserve, or else the id.
 * @property {import("rlnode").Cost} [cost]
 * @property {import("rlnode").Cost} [min_cost]
 * @property {number} [ttl_ms]
 * @property {(ReservationCall & { op: "commit" | "release" | "renew" })[]} [steps]
 */

/** @type {(text: string) => unknown} */
const parse = JSON.parse;
const systemLookup = dns.lookup;
let client = new Client();

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await serve(/** @type {Call} */ (parse(line)))));
}

/** @param {Call} call */
async function serve(call) {
  try {
    if (call.open) return open(call.open);
    if (call.reservation) return await reserveOrSettle(call.reservation);
  } catch (error) {
    return [errorToJson(error)];
  }
  const checks = call.checks.map((check) => ({ ...check, cost: check.costs }));
  const results = await (call.concurrent ? Promise.all(checks.map(single)) : client.batch(checks));
  return results.map(toJson);
}

/** @param {Settings} settings */
function open(settings) {
  client.close();
  const found = settings.ips?.map((address) => ({ address }));
  Object.assign(dns, { lookup: found ? () => Promise.resolve(found) : systemLookup });
  const policy = settings.on_silence;
  client = new Client({
    address: settings.addresses,
    timeoutMs: settings.timeout_ms,
    onSilence:
      typeof policy === "object"
        ? new LocalLimit({ count: policy.count, periodMs: policy.period_ms })
        : policy,
    token: settings.token,
    tokenFile: settings.token_file,
    caFile: settings.ca_file,
    certFile: settings.cert_file,
    keyFile: settings.key_file,
    serverName: settings.server_name,
  });
  return [];
}

/** @param {import("rlnode").Check} check */
async function single(check) {
  try {
    return await client[check.op ?? "check"](check.key, check);
  } catch (error) {
    if (error instanceof CheckError) return error;
    throw error;
  }
}

/** @param {ReservationCall} call */
async function reserveOrSettle({ op, subject, cost, min_cost, ttl_ms, steps }) {
  if (op !== "reserve") {
    const settling = op === "commit" ? client.commit(subject, cost) : client[op](subject, ttl_ms);
    return [settledToJson(await settling)];
  }
  const guard = await client.reserve(subject, { cost, minCost: min_cost, ttlMs: ttl_ms });
  const { answer, allowed, id, granted, ttlMs } = guard;
  const outcomes = [];
  for (const step of steps ?? []) {
    const settling = step.op === "commit" ? guard.commit(step.cost) : guard[step.op](step.ttl_ms);
    outcomes.push(await settling.then(settledToJson, errorToJson));
  }
  if (steps) await guard[Symbol.asyncDispose]();
  return [{ ...toJson(answer), allowed, id, granted, ttl_ms: ttlMs }, ...outcomes];
}

/** @param {import("rlnode").Settled} settled */
function settledToJson({ accepted, outcome, ttlMs, unknownUnits }) {
  return { accepted, outcome, ttl_ms: ttlMs, unknown_units: unknownUnits };
}

/** @param {import("rlnode").Answer | CheckError} result */
function toJson(result) {
  if (result instanceof CheckError) return errorToJson(result);
  return {
    allowed: result.allowed,
    silence: result.silence,
    limit_name: result.limitName,
    limit: result.limit,
    remaining: result.remaining,
    retry_after_ms: result.retryAfterMs,
    reason: result.reason,
    details: result.details.map((detail) => detail.limitName),
  };
}

/** @param {unknown} error */
function errorToJson(error) {
  // The cause must not show a token either.
  const message = `${String(error)} ${inspect(/** @type {Error} */ (error).cause ?? "")}`;
  if (error instanceof CheckError) return { error: error.code, message };
  if (error instanceof TypeError) return { error: "settings", message };
  throw error;
}
