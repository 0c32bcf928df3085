"use strict";
// Reads the token and the TLS files, and keeps their last usable content.
Object.defineProperty(exports, "__esModule", { value: true });
exports.Keyring = void 0;
const node_crypto_1 = require("node:crypto");
const node_fs_1 = require("node:fs");
const node_tls_1 = require("node:tls");
const node_util_1 = require("node:util");
class Keyring {
    #source;
    #token = "";
    #pem = {};
    #secureContext;
    /** @throws {TypeError} if the credentials contradict each other, or one is unusable. */
    constructor(given, environment) {
        const source = withDefaults(given, environment);
        if (source.token && source.tokenFile) {
            throw new TypeError("give a token or a token file, not both");
        }
        if (!source.certFile !== !source.keyFile) {
            throw new TypeError("give a certificate file and a key file, or neither");
        }
        this.#source = source;
        const [error] = this.#read();
        if (error)
            throw error;
    }
    /** Reads the files again. They are small, and an asynchronous read could wait for a thread. */
    current() {
        this.#read();
        return {
            token: this.#token,
            secureContext: (this.#secureContext ??= contextOf(this.#pem)),
            serverName: this.#source.serverName,
        };
    }
    /** Takes over each usable part, and returns the errors of the others. */
    #read() {
        const { token, tokenFile, caFile, certFile, keyFile } = this.#source;
        const errors = [];
        const attempt = (what, read) => {
            try {
                read();
            }
            catch (cause) {
                errors.push(new TypeError(`cannot use ${what}: ${cause.message}`, { cause }));
            }
        };
        if (token)
            attempt("the token", () => (this.#token = validToken(token)));
        if (tokenFile) {
            attempt(`the token file \`${tokenFile}\``, () => (this.#token = readToken(tokenFile)));
        }
        if (caFile)
            attempt(`the CA file \`${caFile}\``, () => this.#adopt({ ca: readText(caFile) }));
        if (certFile && keyFile) {
            attempt(`the certificate \`${certFile}\` with the key \`${keyFile}\``, () => this.#adopt({ cert: readText(certFile), key: readText(keyFile) }));
        }
        return errors;
    }
    #adopt(part) {
        const pem = { ...this.#pem, ...part };
        if ((0, node_util_1.isDeepStrictEqual)(pem, this.#pem))
            return;
        this.#secureContext = contextOf(pem);
        this.#pem = pem;
    }
}
exports.Keyring = Keyring;
function withDefaults(given, env) {
    const first = (...values) => values.find(Boolean);
    const hasToken = first(given.token, given.tokenFile) !== undefined;
    return {
        token: hasToken ? given.token : env.RLNODE_TOKEN,
        tokenFile: hasToken ? given.tokenFile : env.RLNODE_TOKEN_FILE,
        caFile: first(given.caFile, env.RLNODE_CA_FILE),
        certFile: first(given.certFile, env.RLNODE_CERT_FILE),
        keyFile: first(given.keyFile, env.RLNODE_KEY_FILE),
        serverName: first(given.serverName, env.RLNODE_SERVER_NAME),
    };
}
/** Node.js itself accepts a CA file without a certificate, and a key of another algorithm. */
function contextOf(pem) {
    const { ca, cert, key = "" } = pem;
    if (ca !== undefined)
        firstCertificate(ca);
    if (cert !== undefined && !firstCertificate(cert).checkPrivateKey((0, node_crypto_1.createPrivateKey)(key))) {
        throw new Error("the key belongs to another certificate");
    }
    // Like the other clients, this one trusts each certificate of the CA file, and not only roots.
    const allowPartialTrustChain = ca !== undefined;
    return (0, node_tls_1.createSecureContext)({ ...pem, allowPartialTrustChain, minVersion: "TLSv1.2" });
}
function firstCertificate(pem) {
    // Node.js would silently drop the last block of a file that is cut off.
    const lastAt = pem.lastIndexOf("\n-----BEGIN ");
    if (lastAt >= 0 && !/-----END [^-]+-----/.test(pem.slice(lastAt))) {
        throw new Error("its last PEM block is incomplete");
    }
    try {
        return new node_crypto_1.X509Certificate(pem);
    }
    catch (cause) {
        throw new Error("it has no PEM certificate", { cause });
    }
}
function readToken(path) {
    // Trimming also removes a byte order mark.
    const lines = readText(path).split("\n");
    return validToken(lines.find((line) => /^\s*[^\s#]/.test(line)) ?? "");
}
function validToken(text) {
    const token = text.trim();
    if (/^[!-~]+$/.test(token) && token.length <= TOKEN_BYTES_MAX)
        return token;
    throw new Error(`give 1 to ${TOKEN_BYTES_MAX} bytes of printable ASCII without spaces`);
}
/** Drops byte order marks. Joined files can have several. */
function readText(path) {
    return (0, node_fs_1.readFileSync)(path, "utf8").replaceAll("\uFEFF", "");
}
const TOKEN_BYTES_MAX = 256;
