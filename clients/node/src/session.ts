// The transport over TCP, with or without TLS: the hello, the welcome and the goaway. It is open
// once the node has welcomed it.

import { connect, isIP, type Socket } from "node:net";
import { checkServerIdentity, connect as connectTls, TLSSocket } from "node:tls";
import type { TcpAddress } from "./address.js";
import type { Keys } from "./credentials.js";
import { decodeRefusal, isGoaway, isWelcome } from "./reply.js";
import { encodeHello } from "./request.js";
import { failureOf, frameStream, type Transport, type TransportEvents } from "./transport.js";
import { CheckError } from "./types.js";

export interface Session extends SessionEvents {
  address: TcpAddress;
  ip: string;
  keys: Keys;
}

export interface SessionEvents {
  /** Fires after the handshakes of TCP and TLS. */
  handleProgress: () => void;
  /** Fires when the node has welcomed the client, or has not. Only its first call counts. */
  handleGreeting: (result: Greeting) => void;
}

/**
 * An error means that either side has refused the other, and `cut_short` that the node has ended a
 * connection that it had accepted. `overloaded` means that this process has no room for a socket.
 */
export type Greeting = "welcomed" | "cut_short" | "overloaded" | "failed" | CheckError;

export function openSession(session: Session, events: TransportEvents): Transport {
  const { address, ip, keys, handleProgress, handleGreeting } = session;
  const socket = openSocket(session).setNoDelay().setKeepAlive(true, KEEP_ALIVE_MS);
  const fail = (refusal: string | undefined) => {
    const node = `the node at \`${ip.includes(":") ? `[${ip}]` : ip}:${address.port}\``;
    handleGreeting(refusal ? new CheckError("credential", `${node} ${refusal}`) : "failed");
  };
  socket.once("connect", handleProgress).once("secureConnect", handleProgress);
  // The token must not leave before the node's certificate is verified.
  const ready = address.kind === "tls" ? "secureConnect" : "connect";
  socket.once(ready, () => socket.write(encodeHello(keys.token)));
  socket.on("error", (error: NodeJS.ErrnoException) => {
    const refusal = tlsRefusal(socket, error);
    const isReset = error.code === "ECONNRESET" || error.code === "EPIPE";
    if (isReset && !refusal) handleGreeting("cut_short");
    else if (failureOf(error) === "overloaded") handleGreeting("overloaded");
    else fail(refusal);
  });
  socket.on("end", () => handleGreeting("cut_short"));
  socket.on("close", () => handleGreeting("failed"));

  let isWelcomed = false;
  const handleFrame = (frame: Buffer) => {
    if (isWelcomed) {
      if (isGoaway(frame)) events.handleGoaway();
      else events.handleFrame(frame);
    } else if (isWelcome(frame)) {
      isWelcomed = true;
      events.handleOpen();
      handleGreeting("welcomed");
    } else {
      fail(decodeRefusal(frame));
      events.handleFailure("lost");
    }
  };
  return frameStream(socket, { ...events, handleFrame }, QUEUED_BYTES_MAX);
}

function openSocket({ address: { kind, host, port }, ip, keys }: Session): Socket {
  if (kind === "tcp") return connect({ host: ip, port });
  const name = keys.serverName ?? host;
  return connectTls({
    host: ip,
    port,
    secureContext: keys.secureContext,
    // RFC 6066 allows neither an IP address nor a trailing dot here.
    servername: isIP(name) === 0 ? name.replace(/\.$/, "") : undefined,
    checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate),
    // This overrides NODE_TLS_REJECT_UNAUTHORIZED.
    rejectUnauthorized: true,
  });
}

function tlsRefusal(socket: Socket, error: Error): string | undefined {
  if (!(socket instanceof TLSSocket)) return undefined;
  if (socket.authorizationError as Error | null) {
    const remedy = "check the CA file and the server name";
    return `has a certificate that is not trusted (${error.message}); ${remedy}`;
  }
  // An alert has a code of its own only if a read finds it, but OpenSSL's text always names it.
  const [, alert] = / alert ([a-z ]+)/.exec(error.message) ?? [];
  return alert && `sent a TLS alert (${alert}); check the client's certificate`;
}

/** It keeps an idle connection in the tables of firewalls. */
const KEEP_ALIVE_MS = 15_000;
/** A time-out closes the connection if more than this waits for a node that does not read. */
const QUEUED_BYTES_MAX = 8 << 20;
