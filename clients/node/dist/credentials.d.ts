import { type SecureContext } from "node:tls";
import type { Credentials } from "./types.js";
/** What a new connection needs. The token may be empty. */
export interface Keys {
    token: string;
    secureContext: SecureContext;
    serverName: string | undefined;
}
export declare class Keyring {
    #private;
    /** @throws {TypeError} if the credentials contradict each other, or one is unusable. */
    constructor(given: Credentials, environment: Record<string, string | undefined>);
    /** Reads the files again. They are small, and an asynchronous read could wait for a thread. */
    current(): Keys;
}
