// The entry point `rlnode/fastify`, for fastify 5.

import { escape, unescape } from "node:querystring";
import type {
  FastifyError,
  FastifyInstance,
  FastifyPluginCallback,
  FastifyReply,
  FastifyRequest,
} from "fastify";
import type { Route } from "./checks.js";
import { Client } from "./client.js";
import { Gate, handleException, type LimitOptions, PASSED } from "./middleware.js";
import type { Answer } from "./types.js";

export { credentialErrors, fallbacks } from "./middleware.js";
export type { OutcomeOptions } from "./outcome.js";
export type { OwnRefusal } from "./responses.js";

declare module "fastify" {
  interface FastifyRequest {
    /** The answer to this request's check, unless it was skipped. */
    rlnode: Answer | undefined;
  }
}

/** The settings of {@link rateLimit}. */
export interface RateLimitOptions extends LimitOptions<FastifyRequest> {
  /**
   * When to check. The default, `"onRequest"`, denies before the body is read. Use `"preHandler"`
   * if the key or the cost depends on the body.
   */
  hook?: "onRequest" | "preHandler" | undefined;
}

/**
 * A plugin that checks each request of the context that registers it, sets the rate limit headers
 * and answers denials. It closes its client with the server, unless the options supply one.
 */
export const rateLimit: FastifyPluginCallback<RateLimitOptions> = (app, options, done) => {
  const routeOf = routerView(app.initialConfig);
  let client: Client, gate: Gate<FastifyRequest>;
  try {
    client = options.client ?? new Client();
    gate = new Gate(client, options);
  } catch (error) {
    done(error as Error);
    return;
  }
  if (client !== options.client) app.addHook("onClose", () => client.close());
  for (const name of ["rlnode", PASSED])
    if (!app.hasRequestDecorator(name)) app.decorateRequest(name);
  if (options.outcome) {
    app.addHook("onError", (request, reply, error, next) => {
      // A handler may throw in order to answer 4xx. Such a response counts by its status.
      const status = (error as Partial<FastifyError> | undefined)?.statusCode ?? reply.statusCode;
      if (status < 400 || status > 499) handleException(request);
      next();
    });
  }

  // With a callback, the handler runs only after `next`, however long a denial takes to send.
  const hook = (request: FastifyRequest, reply: FastifyReply, next: (error?: Error) => void) => {
    gate
      .rule(request, reply, routeOf(request))
      .then(({ answer, refusal }) => {
        request.rlnode = answer;
        if (refusal) reply.code(refusal.status).headers(refusal.headers).send(refusal.body);
        else next();
      })
      .catch(next);
  };
  if (options.hook === "preHandler") app.addHook("preHandler", hook);
  else app.addHook("onRequest", hook);
  done();
};

// These marks do the work of `fastify-plugin`: the hook applies to the registering context.
Object.assign(rateLimit, {
  [Symbol.for("skip-override")]: true,
  [Symbol.for("plugin-meta")]: { name: "rlnode", fastify: "5.x" },
});

/** Returns a function that splits a request's URL as the router does. */
function routerView(config: FastifyInstance["initialConfig"]): (request: FastifyRequest) => Route {
  // The router's settings have two places, and the unused one may report the defaults.
  const places: { caseSensitive?: boolean; useSemicolonDelimiter?: boolean }[] = [
    config,
    config.routerOptions ?? {},
  ];
  const ignoresCase = places.some((place) => place.caseSensitive === false);
  const delimiter = places.some((place) => place.useSemicolonDelimiter) ? /[?#;]/ : /[?#]/;
  return ({ url, params }) => {
    // The router drops the scheme and the host first, whatever delimiters the host contains.
    const relative = url.startsWith("/") ? url : url.replace(/^https?:\/\/[^/?#]*(?=\/)/i, "");
    const end = relative.search(delimiter);
    const path = end < 0 ? relative : relative.slice(0, end);
    const otherPaths = withEmptyParameters(path, params);
    // The node ignores only the case of ASCII, but this router also takes the Kelvin sign for `k`.
    if (ignoresCase && /%[89a-f]|[^ -~]/i.test(path)) otherPaths.push(inLowerCase(path));
    return { path, query: end < 0 ? "" : `?${relative.slice(end + 1)}`, otherPaths };
  };
}

/** The router takes empty segments for a parameter, but the normal form would drop them. */
function withEmptyParameters(target: string, params: unknown): string[] {
  if (target === "/" || !(target.endsWith("/") || target.includes("//"))) return [];
  const isEmpty = (value: unknown) => typeof value === "string" && /^\/*$/.test(value);
  const isFilled = Object.values(params ?? {}).some(isEmpty);
  const inner = target.replace(/(?<!^https?:)\/(?=\/)/gi, "/-");
  // A trailing slash may end the route, or precede its last parameter.
  const readings = new Set([inner, inner.replace(/\/$/, "/-")]);
  return isFilled ? [...readings].filter((it) => it !== target) : [];
}

function inLowerCase(path: string): string {
  const decoded = path.replace(/(?:%[89a-f][\da-f])+/gi, (it) => unescape(it));
  return decoded.toLowerCase().replace(/[^ -~]+/g, (it) => escape(it));
}
