// The Sessions page.

import { request } from "../api.js";
import { h, patch } from "../dom.js";
import { byName, duration, goDuration, integer } from "../format.js";
import { isCurrent, refresh } from "../live.js";
import { affectedLocks, findLocks, keyLinks } from "../locks.js";
import { href } from "../routes.js";
import { List, Sources, confirmLive, errorNotice, heading, link, mono, muted, table } from "../widgets.js";
import { tabs, tags } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Locks } from "../locks.js" */
/** @import { Session } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */

/** The pages of keys, each of at most 1 MiB, that are searched for locks unless the user asks for all. */
const PAGES_MAX = 16;

/** @param {string} current */
export const sessionTabs = (current) => tabs({ sessions: "Active", "ended-sessions": "Ended" }, current);

/** @param {Session} session */
const checkIds = (session) => [...(session.NodeChecks ?? []), ...(session.ServiceChecks ?? []).map(({ ID }) => ID)];

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function sessionsPage(end) {
  const sources = new Sources(end);
  const outcome = h("div", { class: "stack" });
  const keyNotices = h("div", { class: "stack" });
  const searchState = h("div", { class: "line" });
  /** @type {Session[] | undefined} */
  let sessions;
  /** @type {Locks | undefined} */
  let locks;
  let pagesMax = PAGES_MAX;

  const searchAll = () => {
    pagesMax = Infinity;
    patch(searchState, muted("Searching…"));
    refresh();
  };
  const showLocks = (/** @type {Reply<unknown> | undefined} */ reply) => {
    if (!reply) locks = undefined;
    list.show(sessions);
    if (!locks || !sessions?.length) return patch(searchState);
    const scope = `${locks.hasMore ? "the first" : "all"} ${integer(locks.keys.length)} readable keys`;
    const button = locks.hasMore && h("button", { class: "small", onclick: searchAll }, "Search all keys");
    patch(searchState, muted(`Locks were searched for in ${scope}.`), button);
  };
  /** @type {AbortController | undefined} */
  let following;
  /** Without a session there is no lock, so no key is read. */
  const followLocks = () => {
    if (Boolean(following) === Boolean(sessions?.length)) return;
    following?.abort();
    following = following ? undefined : new AbortController();
    showLocks(undefined);
    if (!following) return patch(keyNotices);
    const keys = new Sources(AbortSignal.any([end, following.signal]));
    keyNotices.replaceChildren(keys.notices);
    // One entry is enough to wake for a change of any key.
    keys.follow("kv/", showLocks, { recurse: true, limit: "1" }, async (_, signal) => {
      locks = await findLocks("", signal, pagesMax);
    });
  };

  let isSearching = false;
  /** @param {Session} session */
  const destroy = async (session) => {
    if (isSearching) return;
    isSearching = true;
    patch(outcome, muted("Searching for its locks…"));
    const effect = session.Behavior === "delete" ? "The keys that it locks are deleted." : "Its locks are released.";
    /** @param {AbortSignal} signal */
    const ask = async (signal) => {
      const held = affectedLocks(await findLocks("", signal).catch(() => undefined), session.ID);
      return ["Destroy ", mono(session.Name || session.ID), `? ${effect} `, ...held];
    };
    const isConfirmed = await confirmLive(end, "Destroy session", ask, () => patch(outcome));
    isSearching = false;
    if (!isConfirmed) return;
    try {
      await request(`session/destroy/${session.ID}`, { method: "PUT" });
      patch(outcome);
    } catch (error) {
      patch(outcome, errorNotice(error, "Not destroyed."));
    }
  };

  /** @param {Session} session */
  const keysOf = (session) => locks?.bySession.get(session.ID) ?? [];
  /** @param {Session} session */
  const keysCell = (session) => {
    if (!locks || !isCurrent()) return muted("unknown");
    const keys = keysOf(session);
    return [keyLinks(keys), locks.hasMore && muted(keys.length > 0 ? "and maybe others" : "unknown")];
  };
  /** @type {Column<Session>[]} */
  const columns = [
    { title: "Name", class: "name session", cell: ({ Name, ID }) => Name || muted(ID.slice(0, 8)) },
    { title: "ID", class: "wide", cell: ({ ID }) => mono(ID) },
    { title: "Node", class: "wide", cell: ({ Node }) => link(href("nodes", Node), Node) },
    { title: "Keys", class: "locks", cell: keysCell },
    { title: "TTL", class: "number wide", cell: ({ TTL }) => (TTL ? goDuration(TTL) : muted("–")) },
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
    textsOf: (session) => [session.ID, session.Name, session.Node, ...checkIds(session), ...keysOf(session)],
    render: (rows) => table(columns, rows, ({ ID }) => ID),
  });
  sources.follow("session/list", (/** @type {Reply<Session[]> | undefined} */ reply) => {
    sessions = reply?.data?.toSorted((a, b) => byName(a.Name, b.Name));
    list.show(sessions);
    followLocks();
  });
  const top = [heading(["Sessions"], list.search), sessionTabs("sessions")];
  return { title: "Sessions", content: [...top, sources.notices, outcome, list.element, searchState, keyNotices] };
}
