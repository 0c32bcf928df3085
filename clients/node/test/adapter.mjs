// Lets the repository's contract tests drive this client. The argument has its settings as JSON.
// Each line of the input is a JSON call, and each line of the output has that call's results.

import { createInterface } from "node:readline";
import { CheckError, Client, LocalLimit } from "rlnode";

/**
 * @typedef {object} Settings
 * @property {string[]} addresses
 * @property {number} [timeout_ms]
 * @property {"allow" | "deny" | { count: number, period_ms: number }} on_silence
 * @property {string} [token]
 * @property {string} [token_file]
 * @property {string} [ca_file]
 * @property {string} [cert_file]
 * @property {string} [key_file]
 * @property {string} [server_name]
 *
 * @typedef {object} Call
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
 */

/** @type {(text: string) => unknown} */
const parse = JSON.parse;
const settings = /** @type {Settings} */ (parse(process.argv[2] ?? ""));
const policy = settings.on_silence;
const client = new Client({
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

for await (const line of createInterface({ input: process.stdin })) {
  const call = /** @type {Call} */ (parse(line));
  if (call.reservation) {
    console.log(JSON.stringify([await reserveOrSettle(call.reservation).catch(errorToJson)]));
    continue;
  }
  const checks = call.checks.map((check) => ({ ...check, cost: check.costs }));
  const results = await (call.concurrent ? Promise.all(checks.map(single)) : client.batch(checks));
  console.log(JSON.stringify(results.map(toJson)));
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
async function reserveOrSettle({ op, subject, cost, min_cost, ttl_ms }) {
  if (op === "reserve") {
    const reservation = await client.reserve(subject, { cost, minCost: min_cost, ttlMs: ttl_ms });
    const { answer, id, granted, ttlMs } = reservation;
    return { ...toJson(answer), id, granted, ttl_ms: ttlMs };
  }
  const settling = op === "commit" ? client.commit(subject, cost) : client[op](subject, ttl_ms);
  const { accepted, outcome, ttlMs } = await settling;
  return { accepted, outcome, ttl_ms: ttlMs };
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
  if (!(error instanceof CheckError)) throw error;
  const { code, message } = error;
  return code === "credential" ? { error: code, message } : { error: message };
}
