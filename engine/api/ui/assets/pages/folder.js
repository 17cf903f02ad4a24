// One folder of the key tree, a page at a time.

import { isDenied, pathOf, request } from "../api.js";
import { h, patch } from "../dom.js";
import { integer, plural, size } from "../format.js";
import { searchNames } from "../key-search.js";
import { Holders, breadcrumbs, parentOf, sizeOf } from "../kv.js";
import { follow, read } from "../live.js";
import { affectedLocks, findLocks } from "../locks.js";
import { onTokenChange } from "../login.js";
import { href, setParams } from "../routes.js";
import { Sources, confirmLive, empty, errorNotice, heading, icon, link, mono } from "../widgets.js";
import { buttonLink, isAnonymous, muted, notice, searchField, table } from "../widgets.js";
import { rememberKeys } from "./deleted.js";

/** @import { Reply } from "../api.js" */
/** @import { Amount, Entry } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */

/** Fewer than the 128 operations of a transaction, which reads the details of a page. */
const NAMES_PER_PAGE = 100;

/** @type {Map<string, string>} by the URL of a page, where the page before it starts */
const previousPages = new Map();
onTokenChange(() => previousPages.clear());
/** @type {HTMLElement | undefined} what the next folder's page says about the delete that has led to it */
let deletion;

/**
 * @param {AbortSignal} end
 * @param {string} folder empty for the root
 * @param {string} after where the page starts, as the server has encoded it; empty for the first page
 * @returns {Page}
 */
export function folderPage(end, folder, after) {
  const [outcome, body] = [h("div", { class: "stack" }, deletion), h("div", { class: "stack" })];
  deletion = undefined;
  const matches = h("section", { class: "stack", "aria-label": "Other matches" });
  let searched = new AbortController();
  /** @param {string} start where the page of names starts */
  const list = (start) => {
    searched.abort();
    searched = new AbortController();
    const signal = AbortSignal.any([end, searched.signal]);
    listNames(signal, body, { folder, prefix: search.value, after: start });
    searchNames(signal, matches, folder, search.value);
  };
  const search = searchField("Search keys", () => {
    setParams({ after: "" });
    list("");
  });
  list(after);

  let isCounting = false;
  const deleteFolder = async () => {
    if (isCounting) return;
    isCounting = true;
    patch(outcome, muted("Counting the keys…"));
    /** @type {string[] | undefined} */
    let keys;
    /** @param {AbortSignal} signal */
    const ask = async (signal) => {
      const pendingLocks = findLocks(folder, signal).catch(() => undefined);
      const [question, locks] = await Promise.all([deleteQuestion(folder, signal), pendingLocks]);
      if (!signal.aborted) keys = locks?.keys;
      return [...question, " ", ...affectedLocks(locks)];
    };
    const isConfirmed = await confirmLive(end, "Delete folder", ask, () => patch(outcome));
    isCounting = false;
    if (!isConfirmed) return;
    try {
      await request(pathOf("kv", folder), { method: "DELETE", query: { recurse: true } });
      if (end.aborted) return;
      if (keys) rememberKeys(folder, keys);
      const history = link(href("deleted", folder), "History of its keys");
      deletion = notice("info", "Deleted", mono(folder), ". ", history);
      location.hash = href("keys", parentOf(folder));
    } catch (error) {
      patch(outcome, errorNotice(error, "Not deleted."));
    }
  };
  const remove = folder.endsWith("/") && h("button", { class: "danger", onclick: deleteFolder }, "Delete folder");
  const create = h("a", { class: "button primary", href: href("new-key", folder) }, "New key");
  const top = heading(breadcrumbs(folder), search, buttonLink(href("usage", folder), "Usage"), remove, create);
  return { title: folder || "Keys", content: [top, outcome, body, matches] };
}

/**
 * Counts what deleting a folder would remove, and words the question.
 * @param {string} folder
 * @param {AbortSignal} signal
 */
async function deleteQuestion(folder, signal) {
  const question = ["Delete every key that begins with ", mono(folder), "? "];
  try {
    const { data, isFiltered } = await request("operator/kv/usage", { query: { prefix: folder, limit: "0" }, signal });
    const count = h("strong", {}, plural(/** @type {Amount} */ (data).Keys, "key"));
    const isPartial = isFiltered || isAnonymous();
    return [...question, "The folder has ", count, isPartial ? " that your token may read, and maybe others." : "."];
  } catch (error) {
    const cause = isDenied(error) ? "your token may not list them" : "the servers have not counted them";
    return [...question, h("strong", {}, "Their number is unknown"), `: ${cause}.`];
  }
}

/**
 * Keeps one page of names in `body`.
 * @param {AbortSignal} end
 * @param {HTMLElement} body
 * @param {{folder: string, prefix: string, after: string}} page
 */
function listNames(end, body, page) {
  const { folder, prefix, after } = page;
  const sources = new Sources(end);
  const holders = new Holders();
  const list = h("div", { class: "stack" });
  body.replaceChildren(sources.notices, list);
  /** @type {Reply<string[]> | undefined} */
  let names;
  /** @type {Map<string, Entry>} */
  let entries = new Map();
  let lacksDetails = false;
  /** @param {string} name */
  const isKey = (name) => name === folder || !name.endsWith("/");

  const show = () => {
    if (!names) return patch(list);
    const rows = names.data ?? [];
    const nothing = empty(prefix ? "No name in this folder begins with that text." : "No keys.");
    const content = rows.length > 0 ? table(columns(folder, isKey, entries, holders), rows, (name) => name) : nothing;
    const note = lacksDetails && muted("The sizes and locks of these keys could not be read at once. Open a key.");
    patch(list, content, note, pager(page, names.next));
  };
  let latest = 0;
  /** @param {AbortSignal} signal */
  const showDetails = async (signal) => {
    const number = ++latest;
    const found = await readEntries(names?.data?.filter(isKey) ?? [], signal);
    await holders.load(found?.map((entry) => entry.Session) ?? [], signal);
    if (number !== latest) return;
    lacksDetails = !found;
    entries = new Map(found?.map((entry) => [entry.Key, entry]));
    show();
  };

  const path = pathOf("kv", folder + prefix);
  const start = `start-after=${encodeURIComponent(after).replaceAll("%25", "%")}`;
  /** @param {typeof names} reply */
  const showNames = (reply) => {
    names = reply;
    show();
  };
  const query = { keys: true, separator: "/", limit: String(NAMES_PER_PAGE) };
  sources.follow(after ? `${path}?${start}` : path, showNames, query, (reply, signal) => {
    showNames(reply);
    return showDetails(signal);
  });
  // A listing of names does not wake for a new value or lock. This one does; the other reports the failures.
  let detailed = "";
  /** @type {(reply: Reply<unknown>, signal: AbortSignal) => Promise<void>} */
  const onChange = async ({ index }, signal) => {
    if (index !== detailed) await showDetails(signal);
    detailed = index;
  };
  follow(end, path, { recurse: true, limit: "1" }, onChange, () => {});
}

/**
 * Reads keys in one transaction. Returns nothing if the server refuses it: the values may exceed 4 MiB, or the
 * client's network may not send a PUT.
 * @param {string[]} keys
 * @param {AbortSignal} signal
 */
async function readEntries(keys, signal) {
  if (keys.length === 0) return [];
  const body = JSON.stringify(keys.map((Key) => ({ KV: { Verb: "get-or-empty", Key } })));
  /** @type {Reply<{Results: {KV: Entry}[] | null}> | null} */
  const reply = await read("txn", { method: "PUT", body, signal }).catch(() => null);
  signal.throwIfAborted();
  return reply?.data?.Results?.map(({ KV }) => KV).filter((entry) => entry.ModifyIndex !== "0");
}

/**
 * @param {string} folder
 * @param {(name: string) => boolean} isKey
 * @param {Map<string, Entry>} entries
 * @param {Holders} holders
 * @returns {Column<string>[]}
 */
function columns(folder, isKey, entries, holders) {
  /** @type {(cell: (entry: Entry) => Node | string | undefined) => Column<string>["cell"]} */
  const detail = (cell) => (name) => {
    const entry = entries.get(name);
    return entry && cell(entry);
  };
  /** @param {string} name */
  const nameCell = (name) => {
    const label = name.slice(folder.length) || muted("(the folder's own key)");
    return link(href(isKey(name) ? "key" : "keys", name), icon(isKey(name) ? "key" : "folder"), label);
  };
  return [
    { title: "Name", class: "name entry", cell: nameCell },
    { title: "Locked by", cell: detail(({ Session }) => Session && holders.render(Session)) },
    { title: "Size", class: "number", cell: detail(({ Value }) => size(sizeOf(Value ?? ""))) },
    { title: "Flags", class: "number wide", cell: detail(({ Flags }) => (Flags === "0" ? muted(Flags) : Flags)) },
    { title: "Modify index", class: "number wide", cell: detail(({ ModifyIndex }) => integer(ModifyIndex)) },
  ];
}

/**
 * @param {{folder: string, prefix: string, after: string}} page
 * @param {string} next
 */
function pager({ folder, prefix, after }, next) {
  if (!after && !next) return null;
  /** @param {string} start */
  const url = (start) => href("keys", folder, { q: prefix, after: start });
  if (next) previousPages.set(url(next), after);
  /** @type {(label: string, start: string | undefined) => Node} */
  const button = (label, start) =>
    start === undefined ? h("button", { disabled: true }, label) : buttonLink(url(start), label);
  return h(
    "nav",
    { class: "pager", "aria-label": "Pages" },
    button("First", after ? "" : undefined),
    button("Previous", previousPages.get(url(after))),
    button("Next", next || undefined),
  );
}
