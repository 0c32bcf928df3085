"use strict";
// The transport over TCP, with or without TLS: the hello, the welcome and the goaway. It is open
// once the node has welcomed it.
Object.defineProperty(exports, "__esModule", { value: true });
exports.openSession = openSession;
const node_net_1 = require("node:net");
const node_tls_1 = require("node:tls");
const reply_js_1 = require("./reply.js");
const request_js_1 = require("./request.js");
const transport_js_1 = require("./transport.js");
const types_js_1 = require("./types.js");
function openSession(session, events) {
    const { address, ip, keys, handleProgress, handleGreeting } = session;
    const socket = openSocket(session).setNoDelay().setKeepAlive(true, KEEP_ALIVE_MS);
    const fail = (refusal) => {
        const node = `the node at \`${ip.includes(":") ? `[${ip}]` : ip}:${address.port}\``;
        handleGreeting(refusal ? new types_js_1.CheckError("credential", `${node} ${refusal}`) : "failed");
    };
    socket.once("connect", handleProgress).once("secureConnect", handleProgress);
    // The token must not leave before the node's certificate is verified.
    const ready = address.kind === "tls" ? "secureConnect" : "connect";
    socket.once(ready, () => socket.write((0, request_js_1.encodeHello)(keys.token)));
    socket.on("error", (error) => {
        const refusal = tlsRefusal(socket, error);
        const isReset = error.code === "ECONNRESET" || error.code === "EPIPE";
        if (isReset && !refusal)
            handleGreeting("cut_short");
        else if ((0, transport_js_1.failureOf)(error) === "overloaded")
            handleGreeting("overloaded");
        else
            fail(refusal);
    });
    socket.on("end", () => handleGreeting("cut_short"));
    socket.on("close", () => handleGreeting("failed"));
    let isWelcomed = false;
    const handleFrame = (frame) => {
        if (isWelcomed) {
            if ((0, reply_js_1.isGoaway)(frame))
                events.handleGoaway();
            else
                events.handleFrame(frame);
        }
        else if ((0, reply_js_1.isWelcome)(frame)) {
            isWelcomed = true;
            events.handleOpen();
            handleGreeting("welcomed");
        }
        else {
            fail((0, reply_js_1.decodeRefusal)(frame));
            events.handleFailure("lost");
        }
    };
    return (0, transport_js_1.frameStream)(socket, { ...events, handleFrame }, QUEUED_BYTES_MAX);
}
function openSocket({ address: { kind, host, port }, ip, keys }) {
    if (kind === "tcp")
        return (0, node_net_1.connect)({ host: ip, port });
    const name = keys.serverName ?? host;
    return (0, node_tls_1.connect)({
        host: ip,
        port,
        secureContext: keys.secureContext,
        // RFC 6066 allows neither an IP address nor a trailing dot here.
        servername: (0, node_net_1.isIP)(name) === 0 ? name.replace(/\.$/, "") : undefined,
        checkServerIdentity: (_, certificate) => (0, node_tls_1.checkServerIdentity)(name, certificate),
        // This overrides NODE_TLS_REJECT_UNAUTHORIZED.
        rejectUnauthorized: true,
    });
}
function tlsRefusal(socket, error) {
    if (!(socket instanceof node_tls_1.TLSSocket))
        return undefined;
    if (socket.authorizationError) {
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
