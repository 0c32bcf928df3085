// Paths against the table that the node's own tests use.

import assert from "node:assert/strict";
import { test } from "node:test";
import { normalEndpoint, routedEndpoints } from "../src/path.js";
import { readRepository } from "./fixtures.js";

test("normalises paths like the node, and only once", () => {
  const lines = readRepository("tests/node/paths.tsv").trimEnd().split("\n");
  assert(lines.length > 50);
  for (const line of lines) {
    const [sent = "", normal = ""] = line.split("\t");
    assert.equal(normalEndpoint(sent), normal, sent);
    assert.equal(normalEndpoint(normal), normal);
  }
});

test("keeps the root, the asterisk and dots within a segment", () => {
  for (const path of ["/", "*", "/a/...", "/.well-known/a..b"]) {
    assert.deepEqual(routedEndpoints("OPTIONS", path), [`OPTIONS ${path}`]);
  }
});

test("a path has the same endpoint with and without a query", () => {
  const characters = ["/", "a", "A", ".", "-", "~", "%", " "];
  let paths = ["/"];
  for (let length = 0; length < 4; length++) {
    paths = paths.flatMap((path) => characters.map((it) => path + it));
    for (const path of paths) {
      if (/\/\.\.?(\/|$)/.test(path)) assert.throws(() => routedEndpoints("HEAD", path), path);
      else assert.deepEqual(routedEndpoints("HEAD", path), routedEndpoints("GET", `${path}?`));
    }
  }
});

test("refuses a dot segment", () => {
  for (const target of [
    "/a/../b",
    "/a/.",
    "/%2E%2e/b",
    "http://host/./a",
    "/a/..?x",
    "*login",
    "/a%2f..%2Fb",
  ]) {
    assert.throws(() => routedEndpoints("GET", target), { code: "invalid" }, target);
  }
});

test("an escaped reserved character gives a second reading", () => {
  assert.deepEqual(routedEndpoints("GET", "/a%2fb%40?%2F"), ["GET /a/b@", "GET /a%2Fb%40"]);
  assert.deepEqual(routedEndpoints("GET", "/a%252F%3F%20?%2F"), ["GET /a%252F%3F%20"]);
});
