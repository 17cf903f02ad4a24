// The requests that save a key and change its TTL.

import { ApiError, pathOf, request } from "./api.js";
import { fromBase64 } from "./kv.js";
import { NEVER } from "./lifetime.js";

/** @import { Content } from "./editor.js" */
/** @typedef {Content & {index: string}} Version */

/** The version of a key that does not exist. A check-and-set at index 0 only creates. */
export const NO_ENTRY = { value: "", flags: "0", index: "0" };

/**
 * Whether a `POST` was refused because the cluster's feature level has no TTLs.
 * @param {unknown} error
 */
const lacksTtls = (error) => error instanceof ApiError && error.code === "needs-level";

/**
 * Writes a key if its modify index is still `index`, and returns the new version, or else `null`.
 * @param {string} key
 * @param {Content} content
 * @param {string} index empty to replace any version
 * @param {string} ttl in Go's notation; empty to keep the TTL that the key has when the write is applied
 * @returns {Promise<Version | null>}
 */
export async function saveKey(key, { value, flags }, index, ttl) {
  /** @type {(method: "PUT" | "POST", query?: Record<string, string | boolean>) => ReturnType<typeof request>} */
  const write = (method, query) =>
    request(pathOf("kv", key), { method, query: { cas: index, flags, ...query }, body: fromBase64(value) });
  const keepTtl = () =>
    write("POST", { "keep-ttl": true }).catch((error) => (lacksTtls(error) ? write("PUT") : Promise.reject(error)));
  let reply;
  if (ttl === NEVER || (!ttl && index === NO_ENTRY.index)) reply = await write("PUT");
  else reply = await (ttl ? write("POST", { ttl }) : keepTtl());
  return reply.data === true ? { value, flags, index: reply.index } : null;
}

/**
 * Sets or removes a key's TTL, and leaves its value alone.
 * @param {string} key
 * @param {string} ttl in Go's notation
 */
export const setTtl = (key, ttl) => request(pathOf("kv", key), { method: "POST", query: { expire: ttl } });
