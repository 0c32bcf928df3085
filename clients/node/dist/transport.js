"use strict";
// Moves whole frames over a UDP socket or a stream. No socket keeps the process alive.
Object.defineProperty(exports, "__esModule", { value: true });
exports.failureOf = failureOf;
exports.lookupFailure = lookupFailure;
exports.openUdp = openUdp;
exports.openUnix = openUnix;
exports.frameStream = frameStream;
const node_dgram_1 = require("node:dgram");
const node_fs_1 = require("node:fs");
const node_net_1 = require("node:net");
const node_os_1 = require("node:os");
const reply_js_1 = require("./reply.js");
const request_js_1 = require("./request.js");
function failureOf(error) {
    return ["EMFILE", "ENFILE", "ENOBUFS", "ENOMEM"].includes(error?.code ?? "")
        ? "overloaded"
        : "lost";
}
/** Why a host has no address. A resolver without a descriptor may report an unknown name. */
function lookupFailure() {
    try {
        (0, node_fs_1.closeSync)((0, node_fs_1.openSync)(node_os_1.devNull, "r"));
        return "lost";
    }
    catch (error) {
        return failureOf(error);
    }
}
/** `found` resolves to the IP address, if the host has one. */
function openUdp(found, port, events) {
    let socket;
    let isClosed = false;
    const handleError = (error) => {
        if (error && !isClosed)
            events.handleFailure(failureOf(error));
    };
    void found.then((ip) => {
        if (isClosed)
            return;
        if (ip === undefined) {
            events.handleFailure(lookupFailure());
            return;
        }
        socket = (0, node_dgram_1.createSocket)({ type: (0, node_net_1.isIPv6)(ip) ? "udp6" : "udp4", recvBufferSize: RECEIVE_BYTES });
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
function openUnix(path, events) {
    const socket = (0, node_net_1.connect)({ path }, () => events.handleOpen());
    return frameStream(socket, events, 0);
}
/** Splits a stream into frames. It is stalled while more than `queuedBytesMax` wait to be sent. */
function frameStream(socket, events, queuedBytesMax) {
    let isClosed = false;
    let unread = Buffer.alloc(0);
    const handleEnd = (error) => {
        if (!isClosed)
            events.handleFailure(failureOf(error));
    };
    socket.unref().on("error", handleEnd).on("end", handleEnd);
    socket.on("data", (chunk) => {
        unread = unread.length === 0 ? chunk : Buffer.concat([unread, chunk]);
        while (unread.length >= request_js_1.HEADER_BYTES && !isClosed) {
            const length = (0, reply_js_1.frameLength)(unread);
            if (length === null)
                events.handleFailure("garbled");
            if (length === null || length > unread.length)
                return;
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
