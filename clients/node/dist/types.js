"use strict";
// Checks, answers and errors: the values that callers see.
Object.defineProperty(exports, "__esModule", { value: true });
exports.UnfitRequestError = exports.CheckError = void 0;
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
/** An invalid check that a caller's HTTP request can cause, without any fault of the application. */
class UnfitRequestError extends CheckError {
    constructor(message) {
        super("invalid", message);
    }
}
exports.UnfitRequestError = UnfitRequestError;
