// Runs the examples and the code blocks of the README against the built package and a scripted node.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { allow, ScriptedNode, type SeenCheck } from "./scripted-node.js";
import { PACKAGE, readRepository } from "./fixtures.js";
import { until } from "./waiting.js";

const keyOf = (it: SeenCheck) => it.key || new Map(it.headers).get(it.key_header);

/** A node that admits 100 checks for each key. */
async function startNode(t: TestContext): Promise<ScriptedNode> {
  const node = await ScriptedNode.start(t, "unix");
  node.answerWith((seen) => {
    if (["reserve", "commit", "release", "renew"].includes(seen.op)) return allow(seen);
    const remaining = 100 - node.checks.filter((check) => keyOf(check) === keyOf(seen)).length;
    return { allowed: remaining >= 0, limit: 100, remaining: Math.max(remaining, 0) };
  });
  return node;
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

/** Starts a server, and expects it to limit each API key. */
async function assertLimits(t: TestContext, args: string[]): Promise<void> {
  const env = { RLNODE_ADDR: (await startNode(t)).address, PORT: String(await freePort()) };
  const child = spawn(process.execPath, args, {
    cwd: PACKAGE,
    env,
    stdio: ["ignore", "ignore", "inherit"],
  });
  t.after(() => child.kill());
  const get = async (key: string) => {
    const response = await fetch(`http://127.0.0.1:${env.PORT}/`, {
      headers: { "X-Api-Key": key },
    });
    await response.text();
    return response;
  };
  while (!(await get("ready").catch(() => false))) {
    assert.equal(child.exitCode, null);
    await sleep(50);
  }
  // On a busy host, some checks exceed the default time-out and pass.
  let response = await get("alice");
  let passed = 0;
  for (; response.ok && passed < 200; passed++) response = await get("alice");
  assert(passed >= 100, `only ${passed} requests passed`);
  assert.equal(response.status, 429);
  assert.equal(response.headers.get("x-ratelimit-limit"), "100");
  assert(response.headers.has("retry-after"));
  assert.equal((await get("bob")).status, 200);
}

const LOGIN = "express-login.mjs";

test(`${LOGIN} counts only wrong passwords`, async (t) => {
  const node = await startNode(t);
  const env = { RLNODE_ADDR: node.address, PORT: String(await freePort()) };
  const child = spawn(process.execPath, [join("examples", LOGIN)], { cwd: PACKAGE, env });
  t.after(() => child.kill());
  for (const [password, status, failures] of [
    ["right", 200, 0],
    ["guess", 401, 1],
  ] as const) {
    await until(async () => {
      const response = await fetch(`http://127.0.0.1:${env.PORT}/login`, {
        method: "POST",
        headers: { "Content-Type": "application/json" },
        body: JSON.stringify({ account: " ANN", password }),
      }).catch(() => undefined);
      if (response) assert.equal(response.status, status, await response.text());
      return node.checks.some(({ op, costs }) => op === "commit" && costs.failures === failures);
    });
  }
  assert.equal(node.checks.find((it) => it.endpoint === "account")?.key, "ann");
});

for (const file of readdirSync(join(PACKAGE, "examples")).filter((it) => it !== LOGIN)) {
  test(`${file} limits each key`, (t) => assertLimits(t, [join("examples", file)]));
}

const readme = readRepository("clients/node/README.md");
const blocks = [...readme.matchAll(/^```js\n(.*?)^```/gms)];
assert(blocks.length > 0);
for (const [index, [, code = ""]] of blocks.entries()) {
  test(`code block ${index + 1} of the README runs`, async (t) => {
    const args = ["--input-type=module", "--eval", code];
    if (code.includes(".listen(")) return assertLimits(t, args);
    const node = await startNode(t);
    await promisify(execFile)(process.execPath, args, {
      cwd: PACKAGE,
      env: { RLNODE_ADDR: node.address },
    });
    while (node.checks.length === 0) await sleep(5, undefined, { signal: t.signal });
  });
}

test("the first example warns that no node answers", async () => {
  const code = /<!--test:first-->\n```js\n(.*?)^```/ms.exec(readme)?.[1] ?? "";
  const args = ["--input-type=module", "--eval", code];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, {
    cwd: PACKAGE,
    env: { RLNODE_ADDR: "unix:///nonexistent/rlnode.sock" },
  });
  assert.equal(stdout, "");
  assert.match(stderr, /no node answered \(\w+\)/);
});
