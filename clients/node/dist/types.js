"use strict";
// Checks, answers and errors: the values that callers see.
Object.defineProperty(exports, "__esModule", { value: true });
exports.StatusError = exports.UnfitRequestError = exports.CheckError = void 0;
/** A check that got no decision and spent nothing. A denial or a silent node is not an error. */
class CheckError extends Error {
    code;
    name = "CheckError";
    constructor(
    /**
     * - `invalid`: the check breaks a bound of the protocol, so the client did not send it.
     * - `busy`: the client has too many calls in progress.
     * - `rejected`: the node refused the check or its frame.
     * - `credential`: no node answered, and one refused the {@link Credentials} or is not trusted.
     */
    code, message) {
        super(message);
        this.code = code;
    }
}
exports.CheckError = CheckError;
/** A check that is too long. A caller's HTTP request can cause that without any fault of the application. */
class UnfitRequestError extends CheckError {
    constructor(message) {
        super("invalid", message);
    }
}
exports.UnfitRequestError = UnfitRequestError;
/** A check that the node has answered with a status other than 0. */
class StatusError extends CheckError {
    status;
    constructor(status, message) {
        super("rejected", message);
        this.status = status;
    }
}
exports.StatusError = StatusError;
