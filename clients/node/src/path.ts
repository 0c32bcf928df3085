// Gives all spellings of a path one endpoint (docs/reference/http.md#paths).

import { UnfitRequestError } from "./types.js";

/**
 * The endpoints of a request that a router dispatches by `target`: as a file server reads its
 * escapes, and if that differs, as the router does. Routers send `HEAD` to the handler of `GET` and
 * can serve a path with or without a trailing slash, so each pair is one.
 *
 * @throws {CheckError} if the target is not a path, or has a `.` or `..` segment. Routers match
 * such a segment literally and file servers resolve it, so either reading would open a way around
 * some limit.
 */
export function routedEndpoints(method: string, target: string): string[] {
  const routedMethod = method === "HEAD" ? "GET" : method;
  if (NORMAL_PATH.test(target)) return [`${routedMethod} ${target}`];
  const path = TARGET.exec(target)?.[2];
  const decoded = path?.replace(RESERVED_ESCAPE, decodeURIComponent);
  if (decoded === undefined ? target !== "*" : DOT_SEGMENT.test(decoded)) {
    throw new UnfitRequestError("the path is ambiguous; send it without `.` and `..` segments");
  }
  const readings = decoded === undefined || decoded === path ? [target] : [decoded, target];
  const routed = (reading: string) => normalEndpoint(reading).replace(/(?<=.)\/$/, "");
  return readings.map((reading) => `${routedMethod} ${routed(reading)}`);
}

/** The node's normal form of a path, optionally after a method. Any other endpoint is unchanged. */
export function normalEndpoint(endpoint: string): string {
  const [, word = "", path] = TARGET.exec(endpoint) ?? [];
  if (path === undefined) return endpoint;
  const segments: string[] = [];
  let endsInSlash = false;
  for (const segment of path.replace(ESCAPE_OR_UNSAFE, respell).split("/")) {
    endsInSlash = segment === "" || segment === "." || segment === "..";
    if (segment === "..") segments.pop();
    if (!endsInSlash) segments.push(segment);
  }
  if (endsInSlash) segments.push("");
  return `${word}/${segments.join("/")}`;
}

function respell(match: string, hex: string | undefined): string {
  if (hex === undefined)
    return Buffer.from(match).toString("hex").toUpperCase().replace(/../g, "%$&");
  const decoded = String.fromCharCode(parseInt(hex, 16));
  return UNRESERVED.test(decoded) ? decoded : match.toUpperCase();
}

/** Most paths have no other spelling, and no rule below changes them. */
const NORMAL_PATH = /^(?:\/|(?:\/[\w~-][\w.~-]*)+)$/;
/** Captures the leading word with its space, and the path without origin, query and fragment. */
const TARGET = /^([^ /]+ )?(?:https?:\/\/[^/?#]*|(?=\/))([^?#]*)/i;
const DOT_SEGMENT = /\/(?:\.|%2e){1,2}(?:\/|$)/i;
/** The reserved characters that a path may also have unescaped. */
const RESERVED_ESCAPE = /%(?:2[146-9A-CF]|3[ABD]|40|5[BD])/gi;
const ESCAPE_OR_UNSAFE = /%([\dA-Fa-f]{2})|[^\w.~{}!$&'()*+,;=:@[\]/-]/gu;
/** RFC 3986, 2.3, and the braces of route names such as `/users/{id}`. */
const UNRESERVED = /[\w.~{}-]/;
