// Searches keys for locks, because no route lists the locks of a session or a folder.

import { pathOf } from "./api.js";
import { h } from "./dom.js";
import { integer, plural } from "./format.js";
import { read } from "./live.js";
import { href } from "./routes.js";
import { isAnonymous, muted } from "./widgets.js";

/** @import { Reply } from "./api.js" */
/** @import { Entry } from "./types.js" */

/**
 * @typedef {object} Locks
 * @property {Map<string, string[]>} bySession the locked keys
 * @property {string[]} keys all that were searched
 * @property {boolean} hasMore whether the search has ended before the last key
 * @property {boolean} isFiltered whether ACLs may have hidden keys
 */

/** The server also ends a page at 1 MiB. */
const KEYS_PER_PAGE = 10_000;
/** Most keys that are named in one place. */
const KEYS_SHOWN_MAX = 10;

/**
 * @param {string} prefix
 * @param {AbortSignal} signal
 * @param {number} [pagesMax]
 * @returns {Promise<Locks>}
 */
export async function findLocks(prefix, signal, pagesMax = Infinity) {
  /** @type {Locks} */
  const locks = { bySession: new Map(), keys: [], hasMore: true, isFiltered: isAnonymous() };
  const query = { recurse: true, limit: String(KEYS_PER_PAGE) };
  for (let page = 0, start = ""; locks.hasMore && page < pagesMax; page++) {
    /** @type {Reply<Entry[]>} */
    const { data, next, isFiltered } = await read(pathOf("kv", prefix) + start, { query, signal });
    for (const { Key, Session } of data ?? []) {
      locks.keys.push(Key);
      if (Session && !locks.bySession.get(Session)?.push(Key)) locks.bySession.set(Session, [Key]);
    }
    start = `?start-after=${next}`;
    locks.hasMore = next !== "";
    locks.isFiltered ||= isFiltered;
  }
  return locks;
}

/** @param {string[]} keys */
export function keyLinks(keys) {
  const links = keys.slice(0, KEYS_SHOWN_MAX).map((key) => h("a", { href: href("key", key), "data-key": key }, key));
  const more = keys.length - links.length;
  return h("span", { class: "tags" }, links, more > 0 && muted(`${integer(more)} more`));
}

/**
 * Names the locks that an action would end, for the question before it.
 * @param {Locks | undefined} locks `undefined` if the search has failed
 * @param {string} [session] the only one whose locks count
 */
export function affectedLocks(locks, session) {
  if (!locks) return [h("strong", {}, "Its locks are unknown"), ": the keys could not be read."];
  const keys = session ? (locks.bySession.get(session) ?? []) : [...locks.bySession.values()].flat();
  const scope = locks.isFiltered ? " among the keys that your token may read" : "";
  if (keys.length === 0) return [`It has no lock${scope}.`];
  return ["It has ", h("strong", {}, plural(keys.length, "lock")), `${scope}:`, keyLinks(keys)];
}
