// The bounds of the memory of preflights. tests/daemon/integrations/middleware.rs shows it at work.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ANSWERS_MAX, KEPT_MS, PreflightMemory } from "../src/cors.js";

const ALLOWED = { "access-control-allow-origin": "*", "set-cookie": "secret" };
const DENIAL = { status: 429, headers: {} };
const preflight = (key: string) => ({ key, headers: "", isPreflight: true });

test("repeats only the CORS headers of an approval, and not for ever", () => {
  const memory = new PreflightMemory();
  memory.remember(preflight("a"), 200, ALLOWED, 0);
  const replay = { status: 204, headers: { "access-control-allow-origin": "*" } };
  assert.deepEqual(memory.adapt(preflight("a"), DENIAL, KEPT_MS - 1), replay);
  assert.equal(memory.adapt(preflight("a"), DENIAL, KEPT_MS), DENIAL);
  memory.remember(preflight("a"), 403, ALLOWED, 0);
  assert.equal(memory.adapt(preflight("a"), DENIAL, 0), DENIAL);
});

test("keeps a bounded number of small answers", () => {
  const memory = new PreflightMemory();
  const keys = [...Array(ANSWERS_MAX + 1).keys()].map(String).concat("x".repeat(2048));
  for (const key of keys) memory.remember(preflight(key), 204, ALLOWED, 0);
  const kept = keys.filter((key) => memory.adapt(preflight(key), DENIAL, 0) !== DENIAL);
  assert.deepEqual(kept, [String(ANSWERS_MAX)]);
});
