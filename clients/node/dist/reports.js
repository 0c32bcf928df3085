"use strict";
// Reports a response to the node, whose limits may count it by its status or its bytes
// (crates/wire/client-protocol.md#report).
Object.defineProperty(exports, "__esModule", { value: true });
exports.reportResponse = reportResponse;
const forward_js_1 = require("./forward.js");
const watch_js_1 = require("./watch.js");
/**
 * Sends the report of the head before the head itself, but does not await the node's reply. Only
 * fastify's hook `onSend` could wait. It would leave `reply.sent` false meanwhile, so a handler would
 * run after an async hook that has refused its request without returning the reply.
 */
function reportResponse(client, wanted, reply) {
    const { token, statuses, needsBytes } = wanted;
    const response = reply.raw;
    (0, watch_js_1.afterHead)(response, (status, given) => {
        const grpcStatus = given?.[GRPC_STATUS] ?? reply.getHeaders()[GRPC_STATUS];
        if (grpcStatus === undefined && statuses.length > 0 && !statuses.includes(status))
            return;
        client.report((0, forward_js_1.encodeReport)(token, status, 0, grpcStatus?.toString().slice(0, GRPC_CHARS_MAX)));
    });
    if (!needsBytes || response.req.method === "HEAD")
        return;
    const bodyBytes = (0, watch_js_1.countBody)(response);
    response.once("close", () => {
        const status = response.statusCode;
        // Node.js drops the body of these statuses.
        if (bodyBytes() > 0 && status !== 204 && status !== 304)
            client.report((0, forward_js_1.encodeReport)(token, status, bodyBytes()));
    });
}
const GRPC_STATUS = "grpc-status";
/** A valid status has two digits at most. The bound keeps any report within a frame. */
const GRPC_CHARS_MAX = 64;
