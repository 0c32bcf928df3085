// Turns an HTTP request into its checks (docs/connect/middleware.md#the-check).

import type { Socket } from "node:net";
import { addressKey, addressOf } from "./caller.js";
import { headerKey, type HeaderLines } from "./header-key.js";
import { routedEndpoints } from "./path.js";
import { ATTRIBUTES_MAX } from "./request.js";
import type { Bytes, Check, CheckOptions } from "./types.js";

export type From<Request, Value> = (request: Request) => Value | Promise<Value>;

/** The options of middleware that shape its check. */
export interface CheckSources<Request> {
  /**
   * The header that has the key, or a function. The default is the caller's address, with IPv6 cut
   * to its /64 network. A request with a missing or empty key has the key `-`, which counts under
   * its address.
   */
  key?: { header: string } | From<Request, Bytes | null | undefined> | undefined;
  /** Replaces the default: the method and the normalised path, as in `GET /users/7`. */
  endpoint?: From<Request, Bytes> | undefined;
  /** Attributes in addition to `ip`, the caller's address. */
  attributes?: From<Request, CheckOptions["attributes"]> | undefined;
  /** The default is one request. */
  cost?: From<Request, CheckOptions["cost"]> | undefined;
}

export interface HttpRequest extends HeaderLines {
  method: string;
  ip: string | undefined;
  socket: Socket;
}

/** What the application's functions have returned. */
interface OwnParts extends CheckOptions {
  key?: Bytes | null | undefined;
}

export class CheckReader<Request extends HttpRequest> {
  readonly #sources: CheckSources<Request>;
  readonly #keyHeader: string | undefined;
  readonly #hasFunctions: boolean;
  readonly #pathIgnores: string;

  /** `ignoresCase` describes the router. Any router may ignore a trailing slash. */
  constructor(sources: CheckSources<Request>, ignoresCase: boolean) {
    const { key, endpoint, attributes, cost } = sources;
    this.#sources = sources;
    this.#keyHeader = key && typeof key !== "function" ? key.header.toLowerCase() : undefined;
    this.#hasFunctions = typeof key === "function" || [endpoint, attributes, cost].some(Boolean);
    this.#pathIgnores = ignoresCase ? "case,slash" : "slash";
  }

  /**
   * Returns a check for each reading of the path. Only the application's functions make that a
   * promise, because each `await` shows in the profile of a request.
   */
  read(request: Request, targets: string[], isPreflight: boolean): Check[] | Promise<Check[]> {
    const ip = addressOf(request);
    const complete = (own: OwnParts): Check[] => {
      let key = this.#keyHeader === undefined ? own.key : headerKey(request, this.#keyHeader);
      if (isEmpty(key) && ip && (this.#sources.key === undefined || isPreflight))
        key = addressKey(ip);
      const endpoints =
        own.endpoint == null ? endpointsOf(request.method, targets) : [own.endpoint];
      const attributes = this.#attributesOf(ip, own);
      return endpoints.map((endpoint) => ({
        key: isEmpty(key) ? "-" : key,
        endpoint,
        attributes,
        cost: own.cost,
        details: true,
        headers: true,
      }));
    };
    return this.#hasFunctions ? this.#callFunctions(request).then(complete) : complete({});
  }

  async #callFunctions(request: Request): Promise<OwnParts> {
    const { key, endpoint, attributes, cost } = this.#sources;
    return {
      key: typeof key === "function" ? await key(request) : undefined,
      endpoint: endpoint && (await endpoint(request)),
      attributes: attributes && (await attributes(request)),
      cost: cost && (await cost(request)),
    };
  }

  #attributesOf(ip: string | undefined, own: OwnParts): CheckOptions["attributes"] {
    const attributes: Record<string, Bytes> = ip ? { ip } : {};
    if (own.attributes) Object.assign(attributes, own.attributes);
    if (own.endpoint == null && Object.keys(attributes).length < ATTRIBUTES_MAX)
      attributes["path-ignores"] ??= this.#pathIgnores;
    return attributes;
  }
}

function endpointsOf(method: string, targets: string[]): string[] {
  const endpoints: string[] = [];
  for (const target of targets) endpoints.push(...routedEndpoints(method, target));
  return endpoints;
}

/** A value of another type is not empty, so that the check refuses it. */
function isEmpty(key: Bytes | null | undefined): key is "" | null | undefined {
  return key === null || key === undefined || key.length === 0;
}
