// Searches the names of the keys below a folder for words.
//
// The API lists keys only by prefix, so the browser reads pages of names and compares them. It reads one page, and
// the others only when the user asks, because a folder can have millions of keys. It repeats the search, so that
// the matches stay current.

import { pathOf, request } from "./api.js";
import { h, patch } from "./dom.js";
import { integer } from "./format.js";
import { pace } from "./live.js";
import { href } from "./routes.js";
import { icon, link, muted, readNotice, table, tableHeading } from "./widgets.js";

/** @import { Reply } from "./api.js" */
/** @import { Column } from "./widgets.js" */
/** @typedef {{matches: string[], searched: number, after: string}} Found `after` is empty if no key is left */

/** Names in one request. */
const NAMES_PER_REQUEST = 5000;
/** The search ends once it has found this many keys. */
const MATCHES_MAX = 100;
/** The pause in typing after which a search starts. */
const TYPING_PAUSE_MS = 200;

/**
 * Shows in `element` the keys below `folder` whose names contain each word of `text`, in upper or lower case. It leaves
 * out the keys that begin with `text`, which the folder's own list covers.
 * @param {AbortSignal} end
 * @param {HTMLElement} element
 * @param {string} folder
 * @param {string} text
 */
export function searchNames(end, element, folder, text) {
  patch(element);
  // A pasted path may have slashes around it.
  const words = text.toLowerCase().split(/\s+/).map((word) => word.replace(/^\/+|\/+$/g, "")).filter(Boolean);
  if (words.length === 0) return;

  /** @param {string} key */
  const isMatch = (key) => {
    const name = key.slice(folder.length);
    /** @type {(word: string) => boolean} a path may also begin above the folder */
    const has = (word) => name.toLowerCase().includes(word) || (word.includes("/") && key.toLowerCase().includes(word));
    return !name.startsWith(text) && words.every(has);
  };
  /** @type {Column<string>[]} */
  const columns = [
    { title: "Key", class: "name entry", cell: (key) => link(href("key", key), icon("key"), key.slice(folder.length)) },
  ];

  const firstPage = new AbortController();

  /** @type {(found: Found, isSearching: boolean) => void} */
  const show = ({ matches, searched, after }, isSearching) => {
    const isFull = matches.length >= MATCHES_MAX;
    const scope = isFull
      ? `the first ${MATCHES_MAX}; type more to narrow the search`
      : `${integer(matches.length)} in ${after ? "the first" : "all"} ${integer(searched)} keys below this folder`;
    const onclick = () => {
      show({ matches, searched, after }, true);
      firstPage.abort();
      keepSearching(end, true);
    };
    const rest = isSearching ? muted("Searching…") : h("button", { class: "small", onclick }, "Search all keys");
    patch(
      element,
      tableHeading("Other matches", scope),
      matches.length > 0 && table(columns, matches.slice(0, MATCHES_MAX), (key) => key),
      after !== "" && !isFull && h("div", { class: "line", "data-key": "rest" }, rest),
    );
  };

  /**
   * @param {AbortSignal} until
   * @param {boolean} readsAll whether to go on after one page
   */
  const keepSearching = (until, readsAll) => {
    const path = pathOf("kv", folder);
    const query = { keys: true, stale: true, limit: String(NAMES_PER_REQUEST) };
    let showsProgress = true;
    /** @param {AbortSignal} signal */
    const step = async (signal) => {
      /** @type {Found} */
      const found = { matches: [], searched: 0, after: "" };
      do {
        if (found.after && showsProgress) show(found, true);
        const page = found.after ? `${path}?start-after=${found.after}` : path;
        /** @type {Reply<string[]>} */
        const { data, next } = await request(page, { query, signal });
        signal.throwIfAborted();
        found.matches.push(...(data ?? []).filter(isMatch));
        found.searched += data?.length ?? 0;
        found.after = next;
      } while (readsAll && found.after && found.matches.length < MATCHES_MAX);
      showsProgress = false;
      show(found, false);
    };
    pace(until, step, (error) => patch(element, readNotice(error)));
  };
  setTimeout(() => keepSearching(AbortSignal.any([end, firstPage.signal]), false), TYPING_PAUSE_MS);
}
