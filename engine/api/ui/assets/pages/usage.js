// The keys and the memory of the largest folders below a prefix.

import { h, patch } from "../dom.js";
import { integer, plural, size } from "../format.js";
import { breadcrumbs } from "../kv.js";
import { read, refresh } from "../live.js";
import { href } from "../routes.js";
import { Sources, buttonLink, empty, facts, heading, icon, link, muted, table } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Amount, Usage } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */
/** @typedef {Amount & {id: string, name: Node}} Row */

/**
 * @param {AbortSignal} end
 * @param {string} folder empty for the root
 * @returns {Page}
 */
export function usagePage(end, folder) {
  const sources = new Sources(end);
  const body = h("div", { class: "stack" }, empty("Counting…"));
  /** @param {Reply<Usage> | undefined} reply */
  const show = (reply) => patch(body, reply?.data && report(folder, reply.data));
  sources.poll((signal) => read("operator/kv/usage", { query: { prefix: folder }, signal }), show);
  const controls = [h("button", { onclick: refresh }, "Refresh"), buttonLink(href("keys", folder), "Open folder")];
  const top = heading(breadcrumbs(folder, "usage", "Usage"), ...controls);
  const scope = muted(
    "Only keys are counted. The catalog, sessions, ACLs and tombstones take memory too: the ",
    link(href("cluster"), "Cluster page"),
    " shows the size of the whole state.",
  );
  return { title: `Usage of ${folder || "all keys"}`, content: [top, sources.notices, body, scope] };
}

/**
 * @param {string} folder
 * @param {Usage} usage
 */
function report(folder, { Keys, Bytes, Folders, OtherFolders, Direct }) {
  if (Keys === 0) return empty("No keys.");
  /** @param {string} prefix */
  const nameOf = (prefix) => link(href("usage", prefix), icon("folder"), prefix.slice(folder.length));
  /** @type {Row[]} */
  const rows = [
    ...Folders.map((row) => ({ ...row, id: row.Prefix, name: nameOf(row.Prefix) })),
    { ...OtherFolders, id: "others", name: muted(icon("folder"), plural(OtherFolders.Folders, "other folder")) },
    { ...Direct, id: "direct", name: muted(icon("key"), "keys in no folder") },
  ];
  /** @param {Row} row */
  const share = (row) => {
    const value = row.Bytes / Bytes;
    return h("span", { class: "usage share" }, h("meter", { value }), muted(`${Math.round(100 * value)} %`));
  };
  /** @type {Column<Row>[]} */
  const columns = [
    { title: "Folder", class: "name entry", cell: (row) => row.name },
    { title: "Share", class: "wide", cell: share },
    { title: "Memory", class: "number", cell: (row) => size(row.Bytes) },
    { title: "Keys", class: "number", cell: (row) => integer(row.Keys) },
  ];
  const totals = h("div", { class: "card" }, facts([["Memory", size(Bytes)], ["Keys", integer(Keys)]]));
  return [totals, table(columns, rows.filter((row) => row.Keys > 0), ({ id }) => id)];
}
