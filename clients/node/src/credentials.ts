// Reads the token and the TLS files, and keeps their last usable content.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import type { Credentials } from "./types.js";

/** What a new connection needs. The token may be empty. */
export interface Keys {
  token: string;
  secureContext: SecureContext;
  serverName: string | undefined;
}

interface Pem {
  ca?: string;
  cert?: string;
  key?: string;
}

export class Keyring {
  readonly #source: Credentials;
  #token = "";
  #pem: Pem = {};
  #secureContext: SecureContext | undefined;

  /** @throws {TypeError} if the credentials contradict each other, or one is unusable. */
  constructor(given: Credentials, environment: Record<string, string | undefined>) {
    const source = withDefaults(given, environment);
    if (source.token && source.tokenFile) {
      throw new TypeError("give a token or a token file, not both");
    }
    if (!source.certFile !== !source.keyFile) {
      throw new TypeError("give a certificate file and a key file, or neither");
    }
    this.#source = source;
    const [error] = this.#read();
    if (error) throw error;
  }

  /** Reads the files again. They are small, and an asynchronous read could wait for a thread. */
  current(): Keys {
    this.#read();
    return {
      token: this.#token,
      secureContext: (this.#secureContext ??= contextOf(this.#pem)),
      serverName: this.#source.serverName,
    };
  }

  /** Takes over each usable part, and returns the errors of the others. */
  #read(): TypeError[] {
    const { token, tokenFile, caFile, certFile, keyFile } = this.#source;
    const errors: TypeError[] = [];
    const attempt = (what: string, read: () => unknown) => {
      try {
        read();
      } catch (cause) {
        errors.push(new TypeError(`cannot use ${what}: ${(cause as Error).message}`, { cause }));
      }
    };
    if (token) attempt("the token", () => (this.#token = validToken(token)));
    if (tokenFile) {
      attempt(`the token file \`${tokenFile}\``, () => (this.#token = readToken(tokenFile)));
    }
    if (caFile) attempt(`the CA file \`${caFile}\``, () => this.#adopt({ ca: readText(caFile) }));
    if (certFile && keyFile) {
      attempt(`the certificate \`${certFile}\` with the key \`${keyFile}\``, () =>
        this.#adopt({ cert: readText(certFile), key: readText(keyFile) }),
      );
    }
    return errors;
  }

  #adopt(part: Pem): void {
    const pem = { ...this.#pem, ...part };
    if (isDeepStrictEqual(pem, this.#pem)) return;
    this.#secureContext = contextOf(pem);
    this.#pem = pem;
  }
}

function withDefaults(given: Credentials, env: Record<string, string | undefined>): Credentials {
  const first = (...values: (string | undefined)[]) => values.find(Boolean);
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
function contextOf(pem: Pem): SecureContext {
  const { ca, cert, key = "" } = pem;
  if (ca !== undefined) firstCertificate(ca);
  if (cert !== undefined && !firstCertificate(cert).checkPrivateKey(createPrivateKey(key))) {
    throw new Error("the key belongs to another certificate");
  }
  // Like the other clients, this one trusts each certificate of the CA file, and not only roots.
  const allowPartialTrustChain = ca !== undefined;
  return createSecureContext({ ...pem, allowPartialTrustChain, minVersion: "TLSv1.2" });
}

function firstCertificate(pem: string): X509Certificate {
  // Node.js would silently drop the last block of a file that is cut off.
  const lastAt = pem.lastIndexOf("\n-----BEGIN ");
  if (lastAt >= 0 && !/-----END [^-]+-----/.test(pem.slice(lastAt))) {
    throw new Error("its last PEM block is incomplete");
  }
  try {
    return new X509Certificate(pem);
  } catch (cause) {
    throw new Error("it has no PEM certificate", { cause });
  }
}

function readToken(path: string): string {
  // Trimming also removes a byte order mark.
  const lines = readText(path).split("\n");
  return validToken(lines.find((line) => /^\s*[^\s#]/.test(line)) ?? "");
}

function validToken(text: string): string {
  const token = text.trim();
  if (/^[!-~]+$/.test(token) && token.length <= TOKEN_BYTES_MAX) return token;
  throw new Error(`give 1 to ${TOKEN_BYTES_MAX} bytes of printable ASCII without spaces`);
}

/** Drops byte order marks. Joined files can have several. */
function readText(path: string): string {
  return readFileSync(path, "utf8").replaceAll("\uFEFF", "");
}

const TOKEN_BYTES_MAX = 256;
