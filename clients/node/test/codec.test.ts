// The codec against the byte vectors that all clients share, and against malformed input.

import assert from "node:assert/strict";
import { test } from "node:test";
import { encodeForward, type Forward, HeaderList } from "../src/forward.js";
import { decodeReply, frameId } from "../src/reply.js";
import {
  encodeCheck,
  encodeFrame,
  encodeReserve,
  encodeSettlement,
  pack,
  type Settlement,
} from "../src/request.js";
import type { Bytes, Check, Operation } from "../src/types.js";
import { readRepository } from "./fixtures.js";

interface Vector {
  file: string;
  id: string;
}

interface CheckMeaning {
  op: Operation;
  key: string;
  endpoint: string;
  attributes: [string, string][];
  costs: [string, number][];
  details: boolean;
  headers: boolean;
  max_wait_us: number | null;
}

const VECTORS = "crates/wire/tests/frame/vectors";
const meanings = JSON.parse(readRepository(`${VECTORS}/meanings.json`)) as {
  requests: (Vector & { checks: CheckMeaning[] })[];
  replies: (Vector & { answers: object[] })[];
  errors: (Vector & { code: number; versions: number[] })[];
};
assert(meanings.requests.length && meanings.replies.length && meanings.errors.length);

type ReservationMeaning = { costs: [string, number][]; ttl_ms: number | null } & (
  | (Omit<CheckMeaning, "op"> & { op: "reserve"; min_costs: [string, number][] })
  | { op: Settlement["op"]; reservation_id: string }
);

const reservations = JSON.parse(readRepository(`${VECTORS}/reservations.json`)) as {
  requests: (Vector & { checks: ReservationMeaning[] })[];
  replies: (Vector & {
    answers: { reservation: { id: string; ttl_ms: number; granted: number[] } }[];
  })[];
  settlements: (Vector & {
    answers: { outcome: string | null; accepted: boolean; ttl_ms: number }[];
  })[];
};
assert(
  reservations.requests.length && reservations.replies.length && reservations.settlements.length,
);

function bytesOf(file: string): Buffer {
  return Buffer.from(readRepository(`${VECTORS}/${file}`).replace(/#.*|\s/g, ""), "hex");
}

/** Converts the fields of meanings.json to the names and units of this client. */
function expected(meaning: object): object {
  const fields = Object.entries(meaning).map(([name, value]: [string, unknown]) => {
    const field = name.replace(/_ns$/, "_ms").replace(/_(.)/g, (_, it: string) => it.toUpperCase());
    if (value === null) return [field, null];
    if (name.endsWith("_ns")) return [field, Math.ceil(Number(value) / 1e6)];
    if (name === "details") return [field, (value as object[]).map(expected)];
    if (name !== "headers") return [field, value];
    const [rateLimit, rateLimitPolicy] = value as string[];
    return [field, { rateLimit, rateLimitPolicy }];
  });
  return Object.fromEntries(fields) as object;
}

for (const { file, id, checks } of meanings.requests) {
  test(`encodes ${file}`, () => {
    const encoded = checks.map((it) => {
      const key = Buffer.from(it.key, "latin1");
      const attributes = Object.fromEntries(it.attributes);
      const cost = Object.fromEntries(it.costs);
      return encodeCheck({ ...it, key, attributes, cost }, it.max_wait_us);
    });
    assert.deepEqual(encodeFrame(BigInt(id), encoded, false), bytesOf(file));
  });
}

for (const { file, id, answers } of meanings.replies) {
  test(`decodes ${file}`, () => {
    assert.equal(frameId(bytesOf(file)), BigInt(id));
    assert.deepEqual(decodeReply(bytesOf(file)), {
      kind: "answers",
      answers: answers.map((it) =>
        "status" in it ? it.status : { ...expected(it), silence: null },
      ),
    });
  });
}

for (const { file, id, code, versions } of meanings.errors) {
  test(`decodes ${file}, whatever its version`, () => {
    const frame = bytesOf(file);
    assert.equal(frameId(frame), BigInt(id));
    assert.deepEqual(decodeReply(frame), { kind: "error", code, versions });
    assert.deepEqual(decodeReply(frame.fill(9, 2, 3)), { kind: "error", code, versions });
  });
}

for (const { file, id, checks } of reservations.requests) {
  test(`encodes ${file}`, () => {
    const encoded = checks.map((it) => {
      const terms = { cost: Object.fromEntries(it.costs), ttlMs: it.ttl_ms ?? undefined };
      if (it.op !== "reserve") return encodeSettlement(it.reservation_id, { op: it.op, ...terms });
      const attributes = Object.fromEntries(it.attributes);
      const minCost = Object.fromEntries(it.min_costs);
      return encodeReserve(it.key, { ...it, ...terms, attributes, minCost }, it.max_wait_us);
    });
    assert.deepEqual(encodeFrame(BigInt(id), encoded, false), bytesOf(file));
  });
}

for (const { file, answers } of reservations.replies) {
  test(`decodes ${file}`, () => {
    assert.deepEqual(decodeReply(bytesOf(file)), {
      kind: "answers",
      answers: answers.map(({ reservation: { id, ttl_ms, granted }, ...decision }) => ({
        ...expected(decision),
        silence: null,
        grant: { id, ttlMs: ttl_ms, amounts: granted },
      })),
    });
  });
}

for (const { file, answers } of reservations.settlements) {
  test(`decodes ${file}`, () => {
    const reply = decodeReply(bytesOf(file));
    assert(reply?.kind === "answers");
    assert.deepEqual(
      reply.answers.map((it) => typeof it === "object" && "settled" in it && it.settled),
      answers.map(({ ttl_ms, ...rest }) => ({ ...rest, ttlMs: ttl_ms || null, silence: null })),
    );
  });
}

test("encodes middleware_request.hex, and decodes middleware_reply.hex", () => {
  const forward: Forward = {
    ...{ key: "", keyHeader: "x-api-key", localKey: "ann", cost: { failures: 1 }, details: true },
    ...{ method: "POST", path: "/login", query: "?a=1", address: "192.0.2.1" },
    notes: [
      ["paid", "/api/login"],
      ["owed", "failures"],
    ],
    request: { headers: { host: "shop", "x-api-key": "ann" } },
    reserve: { ttlMs: 30_000 },
  };
  const checks = [encodeForward(forward, new HeaderList(9, []), null)];
  // This client sends names in lower case.
  const vector = bytesOf("middleware_request.hex");
  vector.write("x-api-key", vector.indexOf("X-Api-Key"));
  assert.deepEqual(encodeFrame(7n, checks, false), vector);

  const bytes = bytesOf("middleware_reply.hex");
  for (let length = 64; length < bytes.length - 20; length++)
    assert.equal(decodeReply(Buffer.from(bytes).fill(length, 20, 21), checks), null);
  const reply = decodeReply(bytes, checks);
  assert(
    reply?.kind === "answers" && typeof reply.answers[0] === "object" && "list" in reply.answers[0],
  );
  const { answer, status, lines, list, reports } = reply.answers[0];
  assert.deepEqual([answer.remaining, status, lines], [9, 200, ["x-ratelimit-limit", "10"]]);
  assert.deepEqual([list?.id, list?.has("X_Forwarded.For"), list?.has("accept")], [9, true, false]);
  assert.deepEqual(reports, {
    token: Buffer.from("opaque"),
    statuses: [401, 403],
    needsBytes: true,
  });
});

test("refuses a record that ends within its reservation or outcome", () => {
  for (const file of ["reservation_reply_allowed.hex", "reservation_reply_settled.hex"]) {
    const frame = bytesOf(file);
    for (let length = 0; length < frame.length - 20; length++) {
      frame.writeUInt16LE(length, 20);
      assert.equal(decodeReply(frame), null, `${length} bytes of ${file}`);
    }
  }
});

for (const { file } of [
  ...meanings.replies,
  ...meanings.errors,
  ...reservations.replies,
  ...reservations.settlements,
]) {
  test(`refuses every truncation of ${file}, even with a matching length`, () => {
    for (let length = 0; length < bytesOf(file).length; length++) {
      const cut = bytesOf(file).subarray(0, length);
      assert.equal(decodeReply(cut), null);
      if (length >= 8) cut.writeUInt32LE(length, 4);
      assert.equal(decodeReply(cut), null, `${length} bytes`);
    }
  });

  test(`never throws when one byte of ${file} changes`, () => {
    const frame = bytesOf(file);
    for (let at = 0; at < frame.length; at++) {
      for (let byte = 0; byte < 256; byte++) decodeReply(Buffer.from(frame).fill(byte, at, at + 1));
    }
  });
}

test("refuses a reply with an inconsistent field", () => {
  const detail = 20 + 64 + "login/pro".length;
  const faults = {
    magic: [0, 0],
    version: [2, 2],
    kind: [3, 1],
    "no records": [18, 0],
    "a missing record": [18, 3],
    "a short record": [20, 0],
    "a missing detail": [27, 4],
    "a short detail": [detail, 47],
    "a name beyond its detail": [detail + 4, 8],
  } as const;
  for (const [fault, [at, byte]] of Object.entries(faults)) {
    assert.equal(
      decodeReply(bytesOf("reply_denied_never.hex").fill(byte, at, at + 1)),
      null,
      fault,
    );
  }
  assert.equal(decodeReply(bytesOf("reply_allowed.hex").fill(8, 26, 27)), null, "a long name");
});

test("skips header values that are not printable", () => {
  const frame = bytesOf("reply_headers.hex");
  frame.write("\n", frame.indexOf("r=0"));
  const reply = decodeReply(frame);
  assert(reply?.kind === "answers" && typeof reply.answers[0] === "object");
  assert("headers" in reply.answers[0] && reply.answers[0].headers === null);
});

test("refuses a check beyond a bound, and accepts one at the bound", () => {
  const names = (count: number) => Array.from({ length: count }, (_, index) => `n${index}`);
  const attributes = (count: number) => Object.fromEntries(names(count).map((name) => [name, ""]));
  const units = (count: number) => Object.fromEntries(names(count).map((name) => [name, 1]));
  const pairs: [valid: Partial<Check>, invalid: object][] = [
    [{ key: "k" }, { key: "" }],
    [{ key: new Uint8Array(1) }, { key: 7 }],
    [{ key: "k".repeat(65_473) }, { key: "k".repeat(65_474) }],
    [{ op: "refund" }, { op: "reserve" }],
    [{ attributes: attributes(16) }, { attributes: attributes(17) }],
    [{ attributes: { ["é".repeat(32)]: "" } }, { attributes: { ["é".repeat(33)]: "" } }],
    [{ attributes: { a: "" } }, { attributes: { "": "" } }],
    [{ attributes: { a: "" } }, { attributes: { a: undefined } }],
    [{ cost: 0 }, { cost: -1 }],
    [{ cost: 1 }, { cost: 1.5 }],
    [{ cost: 1 }, { cost: "1" }],
    [{ cost: 2 ** 63 }, { cost: 2 ** 64 }],
    [{ cost: units(4) }, { cost: units(5) }],
    [{ cost: { ["u".repeat(64)]: 1 } }, { cost: { ["u".repeat(65)]: 1 } }],
    [{ cost: { requests: 1 } }, { cost: { requests: 1, "": 1 } }],
  ];
  for (const [valid, invalid] of pairs) {
    encodeCheck({ key: "k", ...valid }, null);
    assert.throws(() => encodeCheck({ key: "k", ...invalid }, null), { code: "invalid" });
  }
});

test("encodes text as UTF-8, whatever its length", () => {
  for (const text of ["a", "\x7f", "\x80", "aé", "€😀", "a".repeat(64), "é".repeat(300)]) {
    const recordOf = (it: Bytes) =>
      encodeCheck({ key: it, endpoint: it, attributes: { é: it } }, null).record;
    assert.deepEqual(recordOf(text), recordOf(Buffer.from(text)));
  }
});

test("packs checks by count and by size", () => {
  const sizes = (count: number, key: string) => {
    const checks = Array.from({ length: count }, () => encodeCheck({ key }, null));
    return [...pack(checks)].map((group) => group.length);
  };
  assert.deepEqual(sizes(0, "k"), []);
  assert.deepEqual(sizes(513, "k"), [256, 256, 1]);
  assert.deepEqual(sizes(3, "k".repeat(30_000)), [2, 1]);
});

test("pads with zeros to the longest reply, within a frame", () => {
  const plain = encodeCheck({ key: "k" }, null);
  const full = encodeCheck({ key: "k", details: true, headers: true }, null);
  const frame = encodeFrame(1n, [plain], true);
  assert.equal(frame.readUInt32LE(4), 213);
  assert.deepEqual(frame.subarray(35), Buffer.alloc(213 - 35));
  assert.equal(encodeFrame(1n, [full], true).length, 213 + 644 + 3 * 177);
  assert.equal(encodeFrame(1n, Array<typeof full>(256).fill(full), true).length, 65_507);
});
