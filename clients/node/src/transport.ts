// Moves whole frames over a UDP or unix stream socket. No socket keeps the process alive.

import { createSocket, type Socket } from "node:dgram";
import { lookup } from "node:dns";
import { connect } from "node:net";
import type { Address } from "./address.js";
import { frameLength } from "./reply.js";
import { HEADER_BYTES } from "./request.js";

export interface Transport {
  /** Valid only after `handleOpen`. */
  send(frame: Buffer): void;
  /** Whether frames wait in this process because the node does not read them. */
  isStalled(): boolean;
  close(): void;
}

/** The events of a transport. None fires during a call to it, or after `close`. */
export interface TransportEvents {
  handleOpen(): void;
  handleFrame(frame: Buffer): void;
  handleFailure(cause: "lost" | "garbled"): void;
}

export function openTransport(address: Address, events: TransportEvents): Transport {
  return address.kind === "udp"
    ? openUdp(address.host, address.port, events)
    : openStream(address.path, events);
}

function openUdp(host: string, port: number, events: TransportEvents): Transport {
  let socket: Socket | undefined;
  let isClosed = false;
  const handleError = (error: Error | null) => {
    if (error && !isClosed) events.handleFailure("lost");
  };
  // A node listens on IPv4 by default, while `localhost` often resolves to `::1` first.
  // Node.js ignores `order` before 20.13.
  lookup(host, { order: "ipv4first", verbatim: false }, (error, ip, family) => {
    handleError(error);
    if (error || isClosed) return;
    socket = createSocket({ type: family === 6 ? "udp6" : "udp4", recvBufferSize: RECEIVE_BYTES });
    socket.on("connect", () => events.handleOpen());
    socket.on("message", (frame) => events.handleFrame(frame));
    socket.on("error", handleError);
    socket.unref().connect(port, ip);
  });
  return {
    send: (frame) => socket?.send(frame, handleError),
    isStalled: () => (socket?.getSendQueueSize() ?? 0) > 0,
    close() {
      isClosed = true;
      socket?.close();
    },
  };
}

function openStream(path: string, events: TransportEvents): Transport {
  const socket = connect({ path }).unref();
  let isClosed = false;
  let unread: Buffer = Buffer.alloc(0);
  const handleEnd = () => {
    if (!isClosed) events.handleFailure("lost");
  };
  socket.on("connect", () => events.handleOpen());
  socket.on("error", handleEnd).on("end", handleEnd);
  socket.on("data", (chunk) => {
    unread = unread.length === 0 ? chunk : Buffer.concat([unread, chunk]);
    while (unread.length >= HEADER_BYTES && !isClosed) {
      const length = frameLength(unread);
      if (length === null) events.handleFailure("garbled");
      if (length === null || length > unread.length) return;
      events.handleFrame(unread.subarray(0, length));
      unread = unread.subarray(length);
    }
  });
  return {
    send: (frame) => socket.write(frame),
    isStalled: () => socket.writableLength > 0,
    close() {
      isClosed = true;
      socket.destroy();
    },
  };
}

/** Room for the replies to all frames in flight while the event loop is busy. */
const RECEIVE_BYTES = 2 << 20;
