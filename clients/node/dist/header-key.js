"use strict";
// Finds the key in a header, as the node does for a gateway
// (docs/connect/middleware.md#keys-from-a-header). Its strings have a character for each byte.
Object.defineProperty(exports, "__esModule", { value: true });
exports.headerKey = headerKey;
const types_js_1 = require("./types.js");
/**
 * The key in the header `name`, which is in lower case. It is empty if the request has none.
 *
 * @throws {CheckError} if the header has two keys. The application might serve another one than
 * the one that is counted.
 */
function headerKey(request, name) {
    const lines = linesOf(request, name);
    let key = "";
    for (const reading of CREDENTIALS.includes(name) ? lines.flatMap(credentials) : lines) {
        if (key === "")
            key = reading;
        else if (reading !== "" && reading !== key)
            throw new types_js_1.UnfitRequestError("the key header is repeated; send it once");
    }
    // Node.js decodes headers as Latin-1. The original bytes are the key that a gateway would send.
    return /^[ -~]*$/.test(key) ? key : Buffer.from(key, "latin1");
}
/** The lines that count, trimmed. */
function linesOf(request, name) {
    const value = String(request.headers[name] ?? "");
    const raw = request.rawHeaders ?? request.raw?.rawHeaders ?? [];
    const sent = [];
    for (let at = 0; at < raw.length; at += 2) {
        if (raw[at]?.length === name.length && raw[at]?.toLowerCase() === name)
            sent.push(raw[at + 1] ?? "");
    }
    // Node.js joins repeated lines, or keeps the first. Any other value is that of the application,
    // which may have put a verified user in place of the caller's claim.
    const isRepeated = sent.length > 1 && (value === sent[0] || value === sent.join(", "));
    if (!isRepeated)
        return [trim(value)];
    return (LISTS.includes(name) ? sent.slice(0, 1) : sent).map(trim);
}
/** The readings of a line without its scheme, which has many spellings. An honest line has one. */
function credentials(line) {
    const schemeEnd = line.search(/[\t\n\f\r ]|$/);
    const scheme = line.slice(0, schemeEnd).toLowerCase();
    const rest = trim(line.slice(schemeEnd));
    // Only some decoders stop at the padding.
    if (scheme === "basic")
        return [rest.replace(/=.*/s, ""), rest].map(canonicalBase64);
    if (scheme === "bearer" || scheme === "token")
        return [firstToken(rest)];
    return [rest === "" ? line : rest];
}
/** Many applications ignore what follows a token, and Rails also accepts `token="..."`. */
function firstToken(text) {
    const word = /[^\t\n\f\r ,;]+/.exec(text)?.[0] ?? "";
    return word.replace(/^token=/, "").replace(/^"(.*)"$/s, "$1");
}
/** Rewrites what lenient decoders ignore: foreign bytes, the padding and the spare bits. */
function canonicalBase64(text) {
    return Buffer.from(text.replace(/[^A-Za-z\d+/]/g, ""), "base64").toString("base64");
}
/** The method of strings would also drop the bytes 0x0B and 0xA0. */
function trim(text) {
    let start = 0;
    let end = text.length;
    while (start < end && WHITESPACE.includes(text.charCodeAt(start)))
        start++;
    while (start < end && WHITESPACE.includes(text.charCodeAt(end - 1)))
        end--;
    return text.slice(start, end);
}
const WHITESPACE = [0x09, 0x0a, 0x0c, 0x0d, 0x20];
const CREDENTIALS = ["authorization", "proxy-authorization"];
/** Proxies spread these lists over several lines, so honest callers repeat them. */
const LISTS = ["forwarded", "x-forwarded-for"];
