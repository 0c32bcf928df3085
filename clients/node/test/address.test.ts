// The spellings of addresses in docs/connect/clients.md. These tests open no socket.

import assert from "node:assert/strict";
import { test } from "node:test";
import { needsPadding, parseAddresses } from "../src/address.js";

test("parses every spelling, in a list with commas", () => {
  assert.deepEqual(parseAddresses("127.0.0.1:1, [::1]:2,udp://edge-1:65535,/a,./b,unix://c"), [
    { kind: "udp", host: "127.0.0.1", port: 1 },
    { kind: "udp", host: "::1", port: 2 },
    { kind: "udp", host: "edge-1", port: 65_535 },
    { kind: "unix", path: "/a" },
    { kind: "unix", path: "./b" },
    { kind: "unix", path: "c" },
  ]);
  assert.deepEqual(parseAddresses("tls://edge-1:1,tcp://[::1]:2"), [
    { kind: "tls", host: "edge-1", port: 1 },
    { kind: "tcp", host: "::1", port: 2 },
  ]);
});

test("quotes an invalid address", () => {
  const hosts = [
    "",
    "edge",
    "edge:0",
    "edge:65536",
    "::1:2",
    "[edge]:1",
    "http://edge:1",
    "tls://edge",
  ];
  const paths = ["unix://", "/run/", "/a.seq", "seqpacket:///a", `/${"a".repeat(107)}`];
  for (const text of [...hosts, ...paths]) {
    const quotesIt = (error: Error) => error.message.startsWith(`\`${text}\` is not`);
    assert.throws(() => parseAddresses(text), quotesIt);
  }
});

test("takes 1 to 16 addresses", () => {
  assert.equal(parseAddresses(Array<string>(16).fill("/a")).length, 16);
  assert.throws(() => parseAddresses(Array<string>(17).fill("/a")), /give 1 to 16/);
  assert.throws(() => parseAddresses([]), /give 1 to 16/);
});

test("pads only beyond loopback", () => {
  assert(!parseAddresses("127.0.0.2:1,[::1]:1,localhost:1,/a,tls://edge:1").some(needsPadding));
  assert(parseAddresses("192.0.2.1:1,[2001:db8::1]:1,127.example:1").every(needsPadding));
});
