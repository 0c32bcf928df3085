"use strict";
// Observes what becomes of a response, where Node.js has no event for it.
Object.defineProperty(exports, "__esModule", { value: true });
exports.afterCall = afterCall;
exports.afterHandshake = afterHandshake;
exports.isFromExpressWs = isFromExpressWs;
exports.waitWithCaller = waitWithCaller;
/** Calls `listener` with the arguments of each call of a method, after that call. */
function afterCall(target, method, listener) {
    const original = target[method].bind(target);
    Object.assign(target, {
        [method]: (...args) => {
            const result = original(...args);
            listener(...args);
            return result;
        },
    });
}
/**
 * Calls `listener` with the status if a WebSocket library answers a handshake. Such a library writes
 * to the socket, so `response` does not learn of it.
 */
function afterHandshake(response, listener) {
    const request = response.req;
    if (!isUpgrade(request))
        return;
    if (isFromExpressWs(request)) {
        listener(101);
        return;
    }
    let isAnswered = false;
    const handleChunk = (chunk) => {
        if (isAnswered || response.headersSent)
            return;
        isAnswered = true;
        const status = /^HTTP\/1\.1 (\d{3})/.exec(String(chunk))?.[1];
        if (status !== undefined)
            listener(Number(status));
    };
    afterCall(request.socket, "write", handleChunk);
    afterCall(request.socket, "end", handleChunk);
}
/** express-ws accepts each handshake before it runs any middleware. */
function isFromExpressWs(request) {
    return isUpgrade(request) && "wsHandled" in request;
}
/** Waits for `ms`, or until the caller leaves. Returns whether the caller is still there. */
async function waitWithCaller(ms, socket, response) {
    // Node.js keeps the socket of a handshake open after its caller has closed it.
    const hasLeft = () => socket.destroyed || (isUpgrade(response.req) && socket.readableEnded);
    if (hasLeft())
        return false;
    await new Promise((resolve) => {
        const end = () => {
            clearTimeout(timer);
            response.off("close", end);
            resolve();
        };
        const timer = setTimeout(end, Math.min(ms, TIMER_MS_MAX));
        response.on("close", end);
    });
    return !hasLeft();
}
/** Whether the server has passed `request` to its listeners for `upgrade`. */
function isUpgrade(request) {
    return request.upgrade === true;
}
/** A longer timer fires at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
