// The recent changes of one key, a page at a time.

import { h, patch } from "../dom.js";
import { integer } from "../format.js";
import { asText, breadcrumbs } from "../kv.js";
import { read } from "../live.js";
import { restoreCommand } from "../restore.js";
import { href } from "../routes.js";
import { Sources, badge, buttonLink, empty, heading, mono, muted, notice, table } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Change, KeyHistory } from "../types.js" */
/** @import { Column, Page, Tone } from "../widgets.js" */

const CHANGES_PER_PAGE = 20;

/** @type {Record<string, [Tone, string]>} */
const OPERATIONS = {
  set: ["good", "Set"],
  lock: ["info", "Lock"],
  unlock: ["info", "Unlock"],
  delete: ["bad", "Delete"],
  expired: ["bad", "Expired"],
  "delete-tree": ["bad", "Recursive delete"],
  earlier: ["neutral", "Earlier"],
};

/** @param {Change} change */
function valueCell({ Op, Prefix, Value }) {
  if (Op === "delete-tree") {
    if (Prefix === undefined) return muted("a prefix that your token may not read");
    return Prefix === "" ? muted("all keys") : [muted("prefix "), mono(Prefix)];
  }
  if (Value === undefined) return muted("–");
  if (!Value) return muted("empty");
  const text = asText(Value)?.text;
  return [text === undefined && muted("binary, in Base64"), h("pre", {}, text ?? Value)];
}

/** @type {Column<Change>[]} */
const COLUMNS = [
  { title: "Index", class: "number fit", cell: ({ Index }) => mono(Index) },
  {
    title: "Change",
    class: "fit",
    cell: ({ Op, Expired }) => badge(...(OPERATIONS[Expired ? "expired" : Op] ?? ["neutral", Op])),
  },
  { title: "Value", cell: valueCell },
  { title: "Flags", class: "number fit wide", cell: ({ Flags }) => Flags ?? muted("–") },
  { title: "Session", class: "fit wide", cell: ({ Session }) => (Session ? mono(Session) : muted("–")) },
];

/**
 * @param {AbortSignal} end
 * @param {string} key
 * @param {string} from where the page starts, as the server has named it; empty for the newest changes
 * @returns {Page}
 */
export function historyPage(end, key, from) {
  const sources = new Sources(end);
  const body = h("div", { class: "stack" });
  /** @param {Reply<KeyHistory> | undefined} reply */
  const show = (reply) => patch(body, reply?.data && [changeTable(reply.data), footer(key, reply.data)]);
  const query = { key, from, limit: String(CHANGES_PER_PAGE) };
  sources.poll((signal) => read("operator/kv/history", { query, signal }), show);
  const newest = from !== "" && buttonLink(href("history", key), "Newest changes");
  const title = [...breadcrumbs(key), h("span", { class: "path" }, "History")];
  const top = heading(title, newest, buttonLink(href("key", key), "Open key"));
  return { title: `History of ${key}`, content: [top, sources.notices, body] };
}

/** @param {KeyHistory} history */
function changeTable({ Changes, Earlier }) {
  const rows = Earlier?.State === "present" ? [...Changes, { ...Earlier, Op: "earlier" }] : Changes;
  // A transaction can change a key twice at one index.
  /** @type {(row: Change) => string} */
  const keyOf = (row) => `${row.Index} ${rows.filter(({ Index }) => Index === row.Index).indexOf(row)}`;
  return rows.length > 0 ? table(COLUMNS, rows, keyOf) : empty("No change is recorded.");
}

/**
 * Leads to the next page, or says where the history ends.
 * @param {string} key
 * @param {KeyHistory} history
 */
function footer(key, { Next, Since = "0", Earlier }) {
  if (Next) return h("div", { class: "pager" }, buttonLink(href("history", key, { from: Next }), "Older changes"));
  return notice(
    "info",
    `The history begins after index ${integer(Since)}.`,
    Earlier?.State === "absent" && "The key did not exist then. ",
    Earlier?.State === "unknown" && "What the key held then is unknown. ",
    "For older values, use a snapshot archive: ",
    restoreCommand(key, "-exact", "-overwrite"),
    ". This replaces the current value.",
  );
}
