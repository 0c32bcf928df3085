// Credentials from the environment, and in the output of `inspect`.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { Keyring } from "../src/credentials.js";
import { Client } from "../src/index.js";

const token = "the-secret-of-the-shop";

test("the environment has the defaults", (t) => {
  const folder = mkdtempSync(join(tmpdir(), "rlnode-"));
  t.after(() => rmSync(folder, { recursive: true }));
  const file = join(folder, "file");
  writeFileSync(file, "own");
  const env = { RLNODE_TOKEN: token, RLNODE_SERVER_NAME: "edge.test" };
  const keys = new Keyring({}, env).current();
  assert.deepEqual([keys.token, keys.serverName], [token, "edge.test"]);
  assert.equal(new Keyring({ tokenFile: file }, env).current().token, "own");
  const pair = { RLNODE_CERT_FILE: file, RLNODE_KEY_FILE: file };
  for (const name of ["TOKEN", "CA", "CERT", "KEY"]) {
    const wrong = { ...pair, [`RLNODE_${name}_FILE`]: join(folder, "absent") };
    assert.throws(() => new Keyring({}, wrong), /absent`/);
  }
});

test("inspecting a client shows no token", () => {
  const client = new Client({ address: "tcp://edge.test:1", token });
  assert(!inspect(client, { showHidden: true, depth: null }).includes(token));
});
