// Adds the check that the options describe to an HTTP request
// (docs/connect/middleware.md#the-check).

import { isDeepStrictEqual } from "node:util";
import { addressOf, type Peer } from "./caller.js";
import { chooseLines, type Forward, type HeaderLines } from "./forward.js";
import type { Bytes, CheckOptions } from "./types.js";

export type From<Request, Value> = (request: Request) => Value | Promise<Value>;

/** The options of middleware that shape its check. */
export interface CheckSources<Request> {
  /**
   * The header that has the key, or a function. The default is the key that `[request]` in the node's
   * file names, or else the caller's address. A request with a missing or empty key has the key `-`,
   * which counts under its address.
   */
  key?: { header: string } | From<Request, Bytes | null | undefined> | undefined;
  /** Replaces the default: the method and the path, as in `GET /users/7`. */
  endpoint?: From<Request, Bytes> | undefined;
  /** Attributes in addition to those that the node reads from the request. */
  attributes?: From<Request, CheckOptions["attributes"]> | undefined;
  /** The default is one request. */
  cost?: From<Request, CheckOptions["cost"]> | undefined;
}

export interface HttpRequest extends HeaderLines, Peer {
  method: string;
}

/** The target of a request, as its router sees it. */
export interface Route extends Pick<Forward, "path" | "query"> {
  /** Further escaped paths by which the application may route. */
  otherPaths: string[];
}

/** What the application's functions have returned. */
interface OwnParts extends CheckOptions {
  key?: Bytes | null | undefined;
}

export class CheckReader<Request extends HttpRequest> {
  readonly #sources: CheckSources<Request>;
  readonly #keyHeader: string;
  readonly #hasFunctions: boolean;

  constructor(sources: CheckSources<Request>) {
    const { key, endpoint, attributes, cost } = sources;
    this.#sources = sources;
    this.#keyHeader = key && typeof key !== "function" ? key.header.toLowerCase() : "";
    this.#hasFunctions = typeof key === "function" || [endpoint, attributes, cost].some(Boolean);
  }

  /**
   * Only the application's functions make the result a promise, because each `await` shows in the
   * profile of a request.
   */
  read(request: Request, route: Route, isPreflight: boolean): Forward | Promise<Forward> {
    const address = addressOf(request) ?? "";
    const complete = (own: OwnParts): Forward => {
      const claim = this.#keyHeader === "" ? undefined : request.headers[this.#keyHeader];
      const missing = this.#sources.key === undefined || isPreflight ? "" : NO_KEY;
      const key = claim !== undefined ? "" : isEmpty(own.key) ? missing : own.key;
      return {
        key,
        keyHeader: claim === undefined ? "" : this.#keyHeader,
        localKey: claim === undefined ? key : localKeyOf(this.#keyHeader, String(claim)),
        endpoint: own.endpoint ?? "",
        attributes: own.attributes,
        cost: own.cost,
        details: true,
        method: request.method,
        path: route.path,
        query: route.query,
        address,
        notes: route.otherPaths.map((it) => ["path", it]),
        request,
      };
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
}

/** Whether two middlewares describe the same check of a request, apart from its path. */
export function isSameCheck(outer: Forward, inner: Forward): boolean {
  const partsOf = (it: Forward) => [
    [it.localKey, isCredential(it.keyHeader), it.address, it.query, { ...it.attributes }, it.cost],
    isEmpty(it.endpoint) ? { method: it.method } : it.endpoint,
  ];
  if (!isDeepStrictEqual(partsOf(outer), partsOf(inner))) return false;
  // Middleware in between may have put a verified user in place of the caller's claim.
  const { sent, keyHeader } = outer;
  return !sent || isDeepStrictEqual(sent.lines, chooseLines(inner.request, sent.list, keyHeader));
}

/** Each spelling of one credential would otherwise have a bucket in a local limit. */
export function localKeyOf(name: string, value: string): string {
  const token = isCredential(name) ? CREDENTIAL.exec(value)?.[1] : undefined;
  return token ?? (value.trim() || NO_KEY);
}

/** Whether the node drops a scheme from this header. */
function isCredential(name: string): boolean {
  return name.endsWith("authorization");
}

/** A value of another type is not empty, so that the check refuses it. */
export function isEmpty(value: Bytes | null | undefined): value is "" | null | undefined {
  return value === null || value === undefined || value.length === 0;
}

const NO_KEY = "-";
const CREDENTIAL = /^(?:bearer|token|basic)\s+(?:token=)?"?([^\s,;"]+)/i;
