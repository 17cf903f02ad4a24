// The Sessions page.

import { request } from "../api.js";
import { h, patch } from "../dom.js";
import { byName, duration } from "../format.js";
import { href } from "../routes.js";
import { List, Sources, confirmAction, errorNotice, heading, link, mono, muted, table, tags } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Session } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */

/** @param {Session} session */
const checkIds = (session) => [...(session.NodeChecks ?? []), ...(session.ServiceChecks ?? []).map(({ ID }) => ID)];

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function sessionsPage(end) {
  const sources = new Sources(end);
  const outcome = h("div", { class: "stack" });

  /** @param {Session} session */
  const destroy = async (session) => {
    const effect = session.Behavior === "delete" ? "The keys that it locks are deleted." : "Its locks are released.";
    if (!(await confirmAction("Destroy session", "Destroy ", mono(session.Name || session.ID), `? ${effect}`))) return;
    try {
      await request(`session/destroy/${session.ID}`, { method: "PUT" });
      patch(outcome);
    } catch (error) {
      patch(outcome, errorNotice(error));
    }
  };

  /** @type {Column<Session>[]} */
  const columns = [
    { title: "Name", class: "name", cell: ({ Name, ID }) => Name || muted(ID.slice(0, 8)) },
    { title: "ID", class: "wide", cell: ({ ID }) => mono(ID) },
    { title: "Node", cell: ({ Node }) => link(href("nodes", Node), Node) },
    { title: "TTL", class: "number", cell: ({ TTL }) => TTL || muted("–") },
    { title: "Lock delay", class: "number wide", cell: ({ LockDelay }) => duration(LockDelay / 1e6) },
    { title: "Behavior", class: "wide", cell: ({ Behavior }) => Behavior },
    { title: "Checks", class: "wide", cell: (session) => tags(checkIds(session)) },
    {
      title: "Action",
      class: "fit",
      cell: (session) => h("button", { class: "danger small", onclick: () => void destroy(session) }, "Destroy"),
    },
  ];
  /** @type {List<Session>} */
  const list = new List({
    noun: "sessions",
    textsOf: (session) => [session.ID, session.Name, session.Node, ...checkIds(session)],
    render: (rows) => table(columns, rows, ({ ID }) => ID),
  });
  sources.follow("session/list", (/** @type {Reply<Session[]> | undefined} */ reply) => {
    list.show(reply?.data?.toSorted((a, b) => byName(a.Name, b.Name)));
  });
  return { title: "Sessions", content: [heading(["Sessions"], list.search), sources.notices, outcome, list.element] };
}
