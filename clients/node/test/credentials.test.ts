// Tokens, certificates and refusals. `openssl` makes the certificates.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test, type TestContext } from "node:test";
import type { TlsOptions } from "node:tls";
import { inspect } from "node:util";
import { Keyring } from "../src/credentials.js";
import { CheckError, Client, type ClientOptions } from "../src/index.js";
import { FakeNode, RESERVATION_ID } from "./fake-node.js";
import { PATIENT_MS, until } from "./waiting.js";

const token = "the-secret-of-the-shop";
const folder = mkdtempSync(join(tmpdir(), "rlnode-"));
after(() => rmSync(folder, { recursive: true }));
const [own, foreign] = [newIdentity(), newIdentity()];

function newFile(content = ""): string {
  const path = join(folder, randomUUID());
  writeFileSync(path, content);
  return path;
}

/** A certificate for `edge.test` and 127.0.0.1 that is its own authority. */
function newIdentity() {
  const [certFile, keyFile] = [newFile(), newFile()];
  const request = "req -x509 -newkey ed25519 -nodes -subj /CN=test -addext".split(" ");
  const names = "subjectAltName=DNS:edge.test,IP:127.0.0.1";
  execFileSync("openssl", [...request, names, "-out", certFile, "-keyout", keyFile], {
    stdio: "pipe",
  });
  return { caFile: certFile, certFile, keyFile };
}

/** The node has the identity `own`, and requires it of its clients. */
function startTls(t: TestContext, more: TlsOptions = {}): Promise<FakeNode> {
  const [cert, key] = [readFileSync(own.certFile), readFileSync(own.keyFile)];
  return FakeNode.start(t, "tcp", { tls: { cert, key, ca: cert, requestCert: true, ...more } });
}

function open(t: TestContext, options: ClientOptions): Client {
  const client = new Client({ timeoutMs: PATIENT_MS, ...options });
  t.after(() => client.close());
  return client;
}

const says = (part: string) => (error: unknown) =>
  String(error).includes(part) && !inspect(error).includes(token);
const refusal = (part: string) => (error: unknown) =>
  error instanceof CheckError && error.code === "credential" && says(part)(error);

for (const maxVersion of ["TLSv1.2", "TLSv1.3"] as const) {
  test(`${maxVersion}: each side verifies the other before the hello`, async (t) => {
    process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";
    t.after(() => delete process.env.NODE_TLS_REJECT_UNAUTHORIZED);
    const { address, tokens } = await startTls(t, { maxVersion });
    const check = (options: ClientOptions) => open(t, { address, token, ...options }).check("a");
    for (const wrong of [
      { caFile: undefined },
      { caFile: foreign.caFile },
      { serverName: "other.test" },
      { serverName: "127.0.0.2" },
    ]) {
      await assert.rejects(check({ ...own, ...wrong }), refusal("not trusted"));
    }
    await assert.rejects(check({ caFile: own.caFile }), refusal("TLS alert"));
    for (const serverName of [undefined, "edge.test"]) {
      assert.equal((await check({ ...own, serverName })).silence, null);
    }
    assert.deepEqual(tokens, [token, token]);
  });
}

for (const [code, part] of Object.entries({ 8: "requires", 9: "not accept", 10: "`check`" })) {
  test(`error ${code} fails every call, unless another node answers`, async (t) => {
    const [node, other] = [await FakeNode.start(t, "tcp"), await FakeNode.start(t, "unix")];
    node.handleHello = (hello) => hello.send(hello.error(Number(code)));
    await other.stop();
    const client = open(t, { address: [node.address, other.address], token });
    for (let call = 0; call < 100; call++) await assert.rejects(client.check("a"), refusal(part));
    assert(node.tokens.length < 50, "the client backs off");
    assert((await client.batch([{ key: "a" }, { key: "b" }])).every(refusal(part)));
    await assert.rejects(client.reserve("a"), refusal(part));
    await assert.rejects(client.release(RESERVATION_ID), refusal(part));
    assert(!inspect(client, { showHidden: true, depth: null }).includes(token));
    await other.listen();
    await until(() =>
      client.check("a").then(
        ({ silence }) => silence === null,
        () => false,
      ),
    );
  });
}

test("files rotate, and their last usable content serves", async (t) => {
  const node = await startTls(t);
  node.goAwayAfterEachFrame();
  const files = { ...newIdentity(), tokenFile: newFile("\ufeff#old\r\n\r\n first \r\nother\r\n") };
  const client = open(t, { address: node.address, ...files });
  await assert.rejects(client.check("a"), refusal("not trusted"));
  copyFileSync(own.certFile, files.certFile);
  copyFileSync(own.keyFile, files.keyFile);
  await until(() => client.check("a").then(Boolean, () => false));
  writeFileSync(files.certFile, "");
  for (const content of ["second", ""]) {
    writeFileSync(files.tokenFile, content);
    assert.equal((await client.check("a")).silence, null);
  }
  assert.deepEqual(node.tokens, ["first", "second", "second"]);
});

test("unusable credentials fail only a client with TCP", (t) => {
  const empty = newFile("\n");
  for (const [part, options] of Object.entries<ClientOptions>({
    "not both": { token, tokenFile: empty },
    "printable ASCII": { token: `${token} x` },
    "256 bytes": { token: "x".repeat(257) },
    [empty]: { tokenFile: empty },
    "no such file": { tokenFile: `${empty}.absent` },
    "no PEM certificate": { caFile: own.keyFile },
    "or neither": { certFile: own.certFile },
    "another certificate": { ...own, keyFile: foreign.keyFile },
  })) {
    assert.throws(() => open(t, { address: "tls://edge.test:1", ...options }), says(part));
    open(t, { address: join(folder, "rlnode.sock"), ...options });
  }
});

test("the environment has the defaults", () => {
  const env = { RLNODE_TOKEN: token, RLNODE_SERVER_NAME: "edge.test" };
  const keys = new Keyring({}, env).current();
  assert.deepEqual([keys.token, keys.serverName], [token, "edge.test"]);
  assert.equal(new Keyring({ tokenFile: newFile("own") }, env).current().token, "own");
  const pair = { RLNODE_CERT_FILE: own.certFile, RLNODE_KEY_FILE: own.keyFile };
  for (const name of ["TOKEN", "CA", "CERT", "KEY"]) {
    const empty = newFile();
    assert.throws(() => new Keyring({}, { ...pair, [`RLNODE_${name}_FILE`]: empty }), says(empty));
  }
});
