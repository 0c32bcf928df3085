// A scripted node on a real socket. It has its own codec, written from docs/reference/protocol.md.

import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { createServer as createTlsServer, type TlsOptions } from "node:tls";

export interface SeenCheck {
  op: number;
  flags: number;
  maxWaitUs: number;
  key: string;
  endpoint: string;
  attributes: Record<string, string>;
  costs: Record<string, number>;
  extra: string;
  /** Only in a reserve or a settlement. */
  ttlMs?: number;
  minimums?: number[];
}

export interface SeenFrame {
  length: number;
  checks: SeenCheck[];
  /** Encodes the reply to this frame. */
  reply(answers: FakeAnswer[]): Buffer;
  /** Encodes an error frame for this frame. */
  error(code: number): Buffer;
  /** Encodes the notice that this frame is deferred. */
  notice(waitUs: number): Buffer;
  /** These two have bytes after the header, which a client must skip. */
  welcome(): Buffer;
  goaway(): Buffer;
  send(bytes: Buffer): void;
}

/** Where a node on UDP or TCP listens. */
export interface Listener {
  ip?: string;
  port?: number;
  tls?: TlsOptions;
}

export interface FakeAnswer {
  status?: number;
  denied?: boolean;
  reason?: number;
  name?: string;
  /** `null` stands for all ones. */
  limit?: number | null;
  remaining?: number | null;
  resetAtMs?: number | null;
  retryAfterMs?: number | null;
  delayMs?: number;
  details?: { name: string; flags: number }[];
  headers?: [string, string];
  /** The amounts of a reservation with the id {@link RESERVATION_ID} that lives for 30 seconds. */
  granted?: number[];
  settled?: { outcome: number; ttlMs?: number };
}

export const [RESERVE, COMMIT, RELEASE, RENEW] = [5, 6, 7, 8];
/** Its bytes are text, like the keys of {@link SeenCheck}. */
export const RESERVATION_ID = Buffer.from("a reservation id").toString("hex");

/** Grants a reserve its minimums, and accepts a settlement. */
export function grantOrSettle({ op, ttlMs, minimums }: SeenCheck): FakeAnswer {
  if (op === RESERVE) return { granted: minimums };
  return op > RESERVE ? { name: "", settled: { outcome: 0, ttlMs } } : {};
}

export class FakeNode {
  address = "";
  readonly frames: SeenFrame[] = [];
  /** By default, it allows every check and names the limit after the key. */
  handleFrame = (frame: SeenFrame): void => {
    frame.send(frame.reply(frame.checks.map(({ key }) => ({ name: key.slice(0, 100) }))));
  };
  /** The token of each hello. */
  readonly tokens: string[] = [];
  handleHello = (hello: SeenFrame): void => hello.send(hello.welcome());
  readonly sockets = new Set<Socket>();
  #stop: (() => Promise<unknown>) | undefined;

  private constructor(
    readonly transport: "udp" | "unix" | "tcp",
    readonly listener: Listener & { ip: string; port: number },
  ) {}

  /** Starts a node that stops with the test. */
  static async start(
    t: TestContext,
    transport: FakeNode["transport"] = "udp",
    listener: Listener = {},
  ): Promise<FakeNode> {
    const node = new FakeNode(transport, { ip: "127.0.0.1", port: 0, ...listener });
    t.after(() => node.stop());
    if (transport === "unix") {
      const folder = mkdtempSync(join(tmpdir(), "rlnode-"));
      t.after(() => rmSync(folder, { recursive: true }));
      node.address = join(folder, "rlnode.sock");
    }
    await node.listen();
    return node;
  }

  get checks(): SeenCheck[] {
    return this.frames.flatMap((frame) => frame.checks);
  }

  answerWith(answer: (check: SeenCheck) => FakeAnswer): void {
    this.handleFrame = (frame) => frame.send(frame.reply(frame.checks.map(answer)));
  }

  /** Makes each frame need a connection of its own. */
  goAwayAfterEachFrame(): void {
    this.handleFrame = (frame) => frame.send(Buffer.concat([frame.goaway(), frame.reply([{}])]));
  }

  /** Listens, at the same address as before if it ran earlier. */
  listen(): Promise<void> {
    return this.transport === "udp" ? this.#listenOnUdp() : this.#listenOnStream();
  }

  async stop(): Promise<void> {
    for (const socket of this.sockets) socket.destroy();
    await this.#stop?.();
    this.#stop = undefined;
  }

  async #listenOnUdp(): Promise<void> {
    const socket = createSocket("udp4", (bytes, from) => {
      this.#receive(bytes, (reply) => socket.send(reply, from.port, from.address));
    });
    const { listener } = this;
    await once(socket.bind(listener.port, listener.ip), "listening");
    listener.port = socket.address().port;
    this.address = `${listener.ip}:${listener.port}`;
    this.#stop = () => once(socket.close(), "close");
  }

  async #listenOnStream(): Promise<void> {
    const serve = (socket: Socket) => {
      this.sockets.add(socket);
      let unread = Buffer.alloc(0);
      socket.on("error", () => socket.destroy());
      socket.on("data", (chunk) => {
        unread = Buffer.concat([unread, chunk]);
        while (unread.length >= 20 && unread.length >= unread.readUInt32LE(4)) {
          const length = unread.readUInt32LE(4);
          this.#receive(unread.subarray(0, length), (reply) => socket.write(reply));
          unread = unread.subarray(length);
        }
      });
    };
    const { ip, port, tls } = this.listener;
    const server = tls ? createTlsServer(tls, serve) : createServer({ noDelay: true }, serve);
    if (this.transport === "unix") {
      await once(server.listen(this.address), "listening");
    } else {
      await once(server.listen(port, ip), "listening");
      this.listener.port = (server.address() as AddressInfo).port;
      this.address = `${tls ? "tls" : "tcp"}://${ip}:${this.listener.port}`;
    }
    this.#stop = () => once(server.close(), "close");
  }

  #receive(bytes: Buffer, send: (reply: Buffer) => void): void {
    const checks: SeenCheck[] = [];
    for (let at = 20; checks.length < bytes.readUInt16LE(18); at += bytes.readUInt16LE(at)) {
      checks.push(decodeCheck(bytes.subarray(at, at + bytes.readUInt16LE(at))));
    }
    const withHeader = (kind: number, count: number, body: Buffer[]) => {
      const frame = Buffer.concat([bytes.subarray(0, 20), ...body]);
      frame.writeUInt8(kind, 3);
      frame.writeUInt32LE(frame.length, 4);
      frame.writeUInt16LE(count, 18);
      return frame;
    };
    const frame: SeenFrame = {
      length: bytes.length,
      checks,
      reply: (answers) => withHeader(2, answers.length, answers.map(encodeAnswer)),
      notice: (waitUs) => {
        const wait = Buffer.alloc(4);
        wait.writeUInt32LE(waitUs);
        return withHeader(4, 0, [wait]);
      },
      error: (code) => withHeader(3, 0, [Buffer.from([code, 0, 2, 3])]),
      welcome: () => withHeader(6, 0, [Buffer.from("later")]),
      goaway: () => withHeader(7, 0, [Buffer.from("later")]).fill(0, 8, 16),
      send,
    };
    if (bytes[3] === 5) {
      this.tokens.push(bytes.toString("utf8", 20));
      this.handleHello(frame);
      return;
    }
    this.frames.push(frame);
    this.handleFrame(frame);
  }
}

function decodeCheck(record: Buffer): SeenCheck {
  let at = 14;
  const take = (length: number) => record.subarray(at, (at += length));
  const key = take(record.readUInt16LE(10)).toString();
  const endpoint = take(record.readUInt16LE(12)).toString();
  const attributes: SeenCheck["attributes"] = {};
  for (let left = record.readUInt8(8); left > 0; left--) {
    const lengths = take(3);
    attributes[take(lengths.readUInt8()).toString()] = take(lengths.readUInt16LE(1)).toString();
  }
  const costs: SeenCheck["costs"] = {};
  for (let left = record.readUInt8(9); left > 0; left--) {
    const fixed = take(9);
    costs[take(fixed.readUInt8()).toString()] = Number(fixed.readBigUInt64LE(1));
  }
  const [op, flags, maxWaitUs] = [record.readUInt8(2), record.readUInt8(3), record.readUInt32LE(4)];
  const check = {
    op,
    flags,
    maxWaitUs,
    key,
    endpoint,
    attributes,
    costs,
    extra: take(1).toString(),
  };
  if (op < RESERVE) return check;
  const ttlMs = take(4).readUInt32LE();
  const minimums = op === RESERVE ? Object.keys(costs).map(() => take(8).readUInt32LE()) : [];
  return { ...check, ttlMs, minimums };
}

function encodeAnswer(answer: FakeAnswer): Buffer {
  const { status = 0, denied = false, reason = Number(denied), name = "per-key" } = answer;
  const { limit = 100, remaining = 99, resetAtMs = 1_700_000_000_100 } = answer;
  const { retryAfterMs = 0, delayMs = 0, details = [], headers = [], granted, settled } = answer;
  const numbers = [
    limit,
    remaining,
    600e6,
    resetAtMs,
    retryAfterMs && retryAfterMs * 1e6,
    delayMs * 1e6,
  ];
  const record = Buffer.concat([
    Buffer.from([
      0,
      0,
      status,
      Number(!denied) | (granted ? 4 : 0) | (settled ? 8 : 0),
      reason,
      4,
      Buffer.byteLength(name),
      details.length,
    ]),
    Buffer.from(BigUint64Array.from(numbers, (number) => BigInt(number ?? -1)).buffer),
    Buffer.alloc(8),
    Buffer.from(name),
    ...details.flatMap(({ name, flags }) => [
      Buffer.from([48 + name.length, 0, flags, 0, name.length]),
      Buffer.alloc(43),
      Buffer.from(name),
    ]),
    ...(granted
      ? [Buffer.from(RESERVATION_ID, "hex"), uint32(30_000), Buffer.from([granted.length])]
      : []),
    Buffer.from(BigUint64Array.from(granted ?? [], BigInt).buffer),
    ...(settled ? [Buffer.from([settled.outcome]), uint32(settled.ttlMs ?? 0)] : []),
    ...headers.flatMap((value) => [Buffer.from([value.length, 0]), Buffer.from(value)]),
  ]);
  record.writeUInt16LE(record.length);
  return record;
}

function uint32(number: number): Buffer {
  return Buffer.from(Uint32Array.of(number).buffer);
}
