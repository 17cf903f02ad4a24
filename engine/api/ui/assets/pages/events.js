// The cluster's recent events.

import { h, patch } from "../dom.js";
import { dateTime, integer } from "../format.js";
import { ARCHIVE_NOTE, restoreCommand } from "../restore.js";
import { href } from "../routes.js";
import * as texts from "../texts.js";
import { List, Sources, badge, heading, link, muted, table, unreachableNotice } from "../widgets.js";
import { clusterTabs } from "./cluster.js";

/** @import { Reply } from "../api.js" */
/** @import { ClusterEvent } from "../types.js" */
/** @import { Column, Page, Tone } from "../widgets.js" */

/** @type {Record<string, [Tone, string]>} */
const KINDS = {
  election: ["warn", "Election"],
  quorum: ["warn", "Quorum"],
  join: ["info", "Join"],
  leave: ["neutral", "Leave"],
  "node-failed": ["bad", "Failed"],
  "node-recovered": ["good", "Recovered"],
  restore: ["warn", "Restore"],
  "delete-tree": ["warn", "Recursive delete"],
  "feature-level": ["info", "Feature level"],
  refusal: ["bad", "Refusal"],
};

/** @type {(event: ClusterEvent) => [Tone, string]} */
function kindOf({ Kind, Message }) {
  const [tone, label] = KINDS[Kind] ?? ["neutral", Kind];
  return [Kind === "quorum" && Message.endsWith(texts.QUORUM_AGAIN) ? "good" : tone, label];
}

/** @param {ClusterEvent} event */
function undo({ Prefix, PrefixTruncated }) {
  if (Prefix === undefined) return null;
  // A shorter prefix could bring back other keys too.
  const command = PrefixTruncated ? muted("run curia kv restore with the whole prefix.") : restoreCommand(Prefix);
  const history = !PrefixTruncated && [link(href("deleted", Prefix), "History of its keys"), ". "];
  return h("p", { class: "undo" }, history, muted(ARCHIVE_NOTE), command);
}

/** @param {ClusterEvent} event */
function description(event) {
  const { Message, Count, FirstTime } = event;
  const repeats = Count > 1 && muted(` (${integer(Count)} times since ${dateTime(FirstTime)})`);
  return [h("span", { class: "event" }, badge(...kindOf(event)), h("span", {}, Message, repeats)), undo(event)];
}

/** @type {Column<ClusterEvent>[]} */
const COLUMNS = [
  { title: "Time", class: "time", cell: ({ Time }) => dateTime(Time) },
  { title: "Event", cell: description },
  { title: "Node", class: "fit wide", cell: ({ Node }) => (Node ? link(href("nodes", Node), Node) : muted("–")) },
  { title: "Recorded by", class: "fit wide", cell: ({ Server }) => Server },
];

/** @param {ClusterEvent} event */
const keyOf = ({ Server, FirstTime, Kind, Node, Message }) => JSON.stringify([Server, FirstTime, Kind, Node, Message]);

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function eventsPage(end) {
  const sources = new Sources(end);
  const unreachable = h("div", { class: "stack" });
  /** @type {List<ClusterEvent>} */
  const list = new List({
    noun: "events",
    textsOf: (event) => [dateTime(event.Time), event.Kind, kindOf(event)[1], event.Message, event.Node, event.Server],
    render: (rows) => table(COLUMNS, rows, keyOf),
  });
  /** @param {Reply<{Events: ClusterEvent[], Unreachable: string[]}> | undefined} reply */
  const show = (reply) => {
    patch(unreachable, unreachableNotice(reply?.data?.Unreachable, "The events recorded there are missing."));
    list.show(reply?.data?.Events);
  };
  sources.follow("operator/events", show);
  const top = [heading(["Events"], list.search), clusterTabs("events")];
  const bound = muted("Each server keeps only its newest events of each kind. Those of removed servers are gone.");
  return { title: "Events", content: [...top, sources.notices, unreachable, list.element, bound] };
}
