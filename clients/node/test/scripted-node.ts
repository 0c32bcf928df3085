// Steers the scripted node of clients/conformance, whose README lists the messages.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { TestContext } from "node:test";
import { PACKAGE } from "./fixtures.js";

export type Transport = "udp" | "unix" | "tcp";

export interface SeenCheck {
  op:
    | "check"
    | "peek"
    | "debit"
    | "refund"
    | "reserve"
    | "commit"
    | "release"
    | "renew"
    | "forward"
    | "report";
  key: string;
  endpoint: string;
  attributes: Record<string, string>;
  costs: Record<string, number>;
  wants_details: boolean;
  wants_headers: boolean;
  ttl_ms: number;
  minimums: number[];
  /** These are the fields of a forwarded request. */
  mode: number;
  list_id: number;
  method: string;
  target: string;
  address: string;
  host: string;
  key_header: string;
  notes: [string, string][];
  headers: [string, string][];
  /** These are the fields of a report. */
  http_status: number;
  body_bytes: number;
  token: string;
  grpc_status: string;
}

export interface SeenFrame {
  checks: SeenCheck[];
  reply(answer?: (check: SeenCheck) => ScriptedAnswer): void;
  reject(code: number): void;
  order(what: "welcome" | "go_away" | "freeze"): void;
}

/** A `status`, `settled`, or the arguments of `decision` in frames.py. */
type ScriptedAnswer = Record<string, unknown>;

type Report =
  | { event: "start"; address: string }
  | { event: "hello" | "request"; frame: number; records: SeenCheck[] }
  | { event: "close" };

/** Grants a reserve its minimums, accepts a settlement, and names a limit after its key. */
export function allow({ op, key, ttl_ms, minimums }: SeenCheck): ScriptedAnswer {
  if (["commit", "release", "renew"].includes(op)) return { settled: { ttl_ms } };
  if (op === "forward") return {};
  return { name: key.slice(0, 100), granted: op === "reserve" ? minimums : null };
}

export const deny = (): ScriptedAnswer => ({ allowed: false });

export class ScriptedNode {
  address = "";
  readonly frames: SeenFrame[] = [];
  hellos = 0;
  closes = 0;
  handleFrame = (frame: SeenFrame): void => frame.reply();
  handleHello = (hello: SeenFrame): void => hello.order("welcome");

  private constructor(private readonly remote: Socket) {}

  /** Starts a node that stops with the test. With a `script`, it needs and reports nothing. */
  static async start(t: TestContext, transport: Transport = "udp", script?: "allow" | "deny") {
    const node = new ScriptedNode(connect(await remotePath));
    t.after(() => node.stop());
    const reports = createInterface({ input: node.remote });
    reports.on("line", (line) => node.#handle(JSON.parse(line) as Report));
    node.#send({ transport, script });
    await once(reports, "line");
    return node;
  }

  get checks(): SeenCheck[] {
    return this.frames.flatMap((frame) => frame.checks);
  }

  answerWith(answer: (check: SeenCheck) => ScriptedAnswer): void {
    this.handleFrame = (frame) => frame.reply(answer);
  }

  async stop(): Promise<void> {
    if (!this.remote.closed) await once(this.remote.end(), "close");
  }

  #handle(report: Report): void {
    if (report.event === "start") {
      this.address = report.address;
    } else if (report.event === "close") {
      this.closes++;
    } else if (report.event === "hello") {
      this.hellos++;
      this.handleHello(this.#toFrame(report.frame, []));
    } else {
      const frame = this.#toFrame(report.frame, report.records);
      this.frames.push(frame);
      this.handleFrame(frame);
    }
  }

  #toFrame(frame: number, checks: SeenCheck[]): SeenFrame {
    return {
      checks,
      reply: (answer = allow) => this.#send({ frame, do: "reply", with: checks.map(answer) }),
      reject: (code) => this.#send({ frame, do: "reject", with: code }),
      order: (what) => this.#send({ frame, do: what }),
    };
  }

  #send(message: object): void {
    if (this.remote.writable) this.remote.write(`${JSON.stringify(message)}\n`);
  }
}

/** One program runs all nodes of this process, and ends with it. */
const remotePath = (async () => {
  const program = join(PACKAGE, "../conformance/remote.py");
  const child = spawn("python3", ["-B", program], { stdio: ["pipe", "pipe", "inherit"] });
  const [path] = (await once(createInterface({ input: child.stdout }), "line")) as [string];
  child.stdout.destroy();
  child.unref();
  return path;
})();
