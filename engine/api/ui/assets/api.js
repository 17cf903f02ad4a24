// Calls the HTTP API with the user's token, which travels only in a header.

import { token } from "./login.js";
import { datacenter } from "./routes.js";

/** How long a request that does not block may take. The server holds one for 7 s while there is no leader. */
export const TIMEOUT_MS = 15_000;

/** A request that failed. */
export class ApiError extends Error {
  /**
   * @param {number} status 0 if no response arrived
   * @param {string} message
   * @param {boolean} isOutcomeUnknown whether the request is a write that may have been applied all the same
   * @param {string} [code] the header `X-Curia-Error`
   * @param {number} [line] the line of a policy's rules that the error is about
   */
  constructor(status, message, isOutcomeUnknown, code, line) {
    super(message);
    this.status = status;
    this.isOutcomeUnknown = isOutcomeUnknown;
    this.code = code;
    this.line = line;
  }
}

/**
 * Whether a request failed because a token does not exist: the user's own, or the one that it asked for.
 * @param {unknown} error
 */
export const isUnknownToken = (error) => error instanceof ApiError && error.code === "token-not-found";

/** @param {unknown} error */
export const isDenied = (error) => error instanceof ApiError && error.status === 403;

/**
 * Whether a write that got an error response may have been applied. Status 500 has many causes, of which only the
 * marked ones and those with these codes are known to change nothing. 502 and 504 come from a proxy.
 * @param {Response} response
 */
function mayBeApplied({ status, headers }) {
  if (![500, 502, 504].includes(status) || headers.get("X-Curia-Outcome") === "rejected") return false;
  return !["no-leader", "no-servers", "needs-level"].includes(headers.get("X-Curia-Error") ?? "");
}

/** Whether the agent has ACLs enabled. Both are false until it has answered. */
export const acls = { enabled: false, areDisabled: false };

/**
 * Appends a user's name or key to the path of an endpoint.
 * @param {string} endpoint
 * @param {string} name
 */
export function pathOf(endpoint, name) {
  const encoded = encodeURIComponent(name);
  // Browsers and the server rewrite `//`, `.` and `..`, unless the slashes around them are encoded.
  const isRewritten = /\/\/|\/\.\.?(\/|$)/.test(`/${name}`);
  return isRewritten ? `${endpoint}%2F${encoded}` : `${endpoint}/${encoded.replaceAll("%2F", "/")}`;
}

/**
 * @typedef {object} Options
 * @property {"PUT" | "POST" | "DELETE"} [method] none for GET
 * @property {Record<string, string | boolean>} [query] `false` and the empty string leave a parameter out
 * @property {BodyInit} [body]
 * @property {AbortSignal} [signal]
 * @property {number} [timeoutMs]
 * @property {string} [secret] another token than the user's
 */

/**
 * @template T
 * @typedef {object} Reply
 * @property {T | null} data `null` if the object does not exist
 * @property {string} index
 * @property {boolean} isFiltered whether ACLs may have hidden a part
 * @property {string} next where the next page of keys starts, percent-encoded; empty on the last page
 * @property {string} warning about an object that was written
 */

/**
 * Sends a request to the chosen datacenter. Throws an `ApiError`, or the reason of `signal`.
 * @template T
 * @param {string} path below `/v1/`, encoded; it may have a query
 * @param {Options} [options]
 * @returns {Promise<Reply<T>>}
 */
export async function request(path, options = {}) {
  try {
    return await send(path, options);
  } catch (error) {
    if (options.method || !isUnknownToken(error) || !/^acl\/token\/(?!self$)[^/]+$/.test(path)) throw error;
    // The API says the same of a missing token and of the user's own. This request fails only for the latter.
    await send("acl/templated-policies", { signal: options.signal, query: { stale: true } });
    return { data: null, index: "", isFiltered: false, next: "", warning: "" };
  }
}

/**
 * @template T
 * @param {string} path
 * @param {Options} options
 * @returns {Promise<Reply<T>>}
 */
async function send(path, options) {
  const { method = "GET", query, body, signal, timeoutMs = TIMEOUT_MS, secret = token() } = options;
  // Relative, so that a proxy may add a path prefix.
  const url = new URL(`../v1/${path}`, location.href);
  // As Consul does, the server refuses a path with an unprintable character, unless it is asked not to.
  const unprintable = /%(?!2F|20)/.test(url.pathname);
  /** @type {[string, string | boolean][]} */
  const pairs = Object.entries({ dc: datacenter(), ...query, unprintable }).filter(([, value]) => value);
  const added = pairs.map(([name, value]) => (value === true ? name : `${name}=${encodeURIComponent(value)}`));
  url.search = [url.search, ...added].filter(Boolean).join("&");

  let response, text;
  try {
    response = await fetch(url, {
      method,
      body,
      // No page of another origin can send the first, so the agent accepts a write whose `Host` a proxy has changed.
      headers: { "X-Curia-Dashboard": "1", ...(secret && { "X-Consul-Token": secret }) },
      // A browser also queues equal requests behind each other unless its cache is off.
      cache: "no-store",
      redirect: "error",
      signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]),
    });
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    throw new ApiError(0, `The agent at ${location.host} does not answer.`, method !== "GET");
  }
  const isMissing = response.status === 404 && method === "GET" && response.headers.has("X-Consul-Index");
  if (!response.ok && !isMissing) {
    const line = Number(response.headers.get("X-Curia-Error-Line")) || undefined;
    const code = response.headers.get("X-Curia-Error") ?? undefined;
    throw new ApiError(response.status, text.trim(), method !== "GET" && mayBeApplied(response), code, line);
  }
  return {
    data: isMissing || text === "" ? null : parse(text),
    index: response.headers.get("X-Consul-Index") ?? "",
    isFiltered: response.headers.has("X-Consul-Results-Filtered-By-ACLs"),
    next: response.headers.get("X-Curia-Next") ?? "",
    warning: response.headers.get("X-Curia-Warning") ?? "",
  };
}

/**
 * Parses JSON with indexes and flags as strings. Text inside a string cannot match, because its quotes are escaped.
 * @param {string} text
 */
function parse(text) {
  return JSON.parse(text.replace(/("(?:\w*Index|Since|Flags)":\s*)(\d+)/g, '$1"$2"'));
}
