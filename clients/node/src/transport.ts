// Moves whole frames over a UDP socket or a stream. No socket keeps the process alive.

import { createSocket, type Socket } from "node:dgram";
import { closeSync, openSync } from "node:fs";
import { connect, isIPv6, type Socket as Stream } from "node:net";
import { devNull } from "node:os";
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
  /** The node wants no further frame, but still answers those that it has. */
  handleGoaway(): void;
  handleFailure(cause: Failure): void;
}

/** `overloaded` means that this process lacks the descriptors or the memory for a socket. */
export type Failure = "lost" | "garbled" | "overloaded";

export function failureOf(error?: NodeJS.ErrnoException): Failure {
  return ["EMFILE", "ENFILE", "ENOBUFS", "ENOMEM"].includes(error?.code ?? "")
    ? "overloaded"
    : "lost";
}

/** Why a host has no address. A resolver without a descriptor may report an unknown name. */
export function lookupFailure(): Failure {
  try {
    closeSync(openSync(devNull, "r"));
    return "lost";
  } catch (error) {
    return failureOf(error as NodeJS.ErrnoException);
  }
}

/** `found` resolves to the IP address, if the host has one. */
export function openUdp(
  found: Promise<string | undefined>,
  port: number,
  events: TransportEvents,
): Transport {
  let socket: Socket | undefined;
  let isClosed = false;
  const handleError = (error: Error | null) => {
    if (error && !isClosed) events.handleFailure(failureOf(error));
  };
  void found.then((ip) => {
    if (isClosed) return;
    if (ip === undefined) {
      events.handleFailure(lookupFailure());
      return;
    }
    socket = createSocket({ type: isIPv6(ip) ? "udp6" : "udp4", recvBufferSize: RECEIVE_BYTES });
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

export function openUnix(path: string, events: TransportEvents): Transport {
  const socket = connect({ path }, () => events.handleOpen());
  return frameStream(socket, events, 0);
}

/** Splits a stream into frames. It is stalled while more than `queuedBytesMax` wait to be sent. */
export function frameStream(
  socket: Stream,
  events: TransportEvents,
  queuedBytesMax: number,
): Transport {
  let isClosed = false;
  let unread: Buffer = Buffer.alloc(0);
  const handleEnd = (error?: Error) => {
    if (!isClosed) events.handleFailure(failureOf(error));
  };
  socket.unref().on("error", handleEnd).on("end", handleEnd);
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
    isStalled: () => socket.writableLength > queuedBytesMax,
    close() {
      isClosed = true;
      socket.destroy();
    },
  };
}

/** Room for the replies to all frames in flight while the event loop is busy. */
const RECEIVE_BYTES = 2 << 20;
