// The sessions that have ended, with their causes.

import { isDenied } from "../api.js";
import { h, patch } from "../dom.js";
import { dateTime } from "../format.js";
import { read } from "../live.js";
import { keyLinks } from "../locks.js";
import { href, setParams } from "../routes.js";
import { Sources, empty, heading, link, muted, table, unreachableNotice } from "../widgets.js";
import { sessionTabs } from "./sessions.js";

/** @import { Reply } from "../api.js" */
/** @import { EndedSession } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */
/** @typedef {Reply<{Sessions: EndedSession[], Unreachable: string[]}>} Ends */

/** Most sessions in an answer of the server. */
const ANSWERED_MAX = 100;

/** @param {EndedSession} session */
const keyOf = ({ ID, Time }) => `${ID} ${Time}`;

/** @type {Column<EndedSession>[]} */
const COLUMNS = [
  { title: "Ended", class: "time", cell: ({ Time }) => dateTime(Time) },
  { title: "Session", cell: ({ Name, ID }) => [Name, h("div", { class: Name ? "id wide" : "id" }, ID)] },
  { title: "Cause", class: "name", cell: ({ Message }) => Message },
  { title: "Node", class: "fit wide", cell: ({ Node }) => link(href("nodes", Node), Node) },
  { title: "Keys", class: "wide", cell: ({ Keys, MoreKeys }) => [keyLinks(Keys), MoreKeys && muted("and others")] },
];

/**
 * @param {AbortSignal} end
 * @param {string} key the key to look up at first; empty for all sessions
 * @returns {Page}
 */
export function endedSessionsPage(end, key) {
  const body = h("div", { class: "stack" });
  const choices = [h("option", { value: "key" }, "Key"), h("option", { value: "session" }, "Session ID")];
  const by = h("select", { "aria-label": "Look up by" }, choices);
  const label = "Key, name of a lock, or ID";
  const field = h("input", { type: "search", placeholder: label, "aria-label": label, spellcheck: "false" });
  field.value = key;
  let lookup = new AbortController();
  /** @param {Record<string, string>} query */
  const lookUp = (query) => {
    lookup.abort();
    lookup = new AbortController();
    listEnds(AbortSignal.any([end, lookup.signal]), body, query);
  };
  const form = h("form", { class: "controls" }, by, field, h("button", {}, "Look up"));
  form.onsubmit = (event) => {
    event.preventDefault();
    // What the user has typed stays out of the address bar: a token's secret looks like a session's ID.
    setParams({ key: "" });
    lookUp(by.value === "key" ? { key: field.value } : { session: field.value.trim() });
  };
  lookUp({ key });
  return { title: "Ended sessions", content: [heading(["Sessions"], form), sessionTabs("ended-sessions"), body] };
}

/**
 * Keeps the answer to a lookup in `body`. The servers search, because they record more than one answer holds.
 * @param {AbortSignal} end
 * @param {HTMLElement} body
 * @param {Record<string, string>} query
 */
function listEnds(end, body, query) {
  const sources = new Sources(end);
  const list = h("div", { class: "stack" });
  body.replaceChildren(sources.notices, list);
  /** @param {Ends | undefined} reply */
  const show = (reply) => {
    if (!reply?.data) return patch(list);
    const { Sessions, Unreachable } = reply.data;
    const nothing = `No ${query.key || query.session ? "matching " : ""}end of a session is recorded.`;
    patch(
      list,
      unreachableNotice(Unreachable, "The ends recorded there are missing."),
      Sessions.length > 0 ? table(COLUMNS, Sessions, keyOf) : empty(nothing),
      Sessions.length >= ANSWERED_MAX && muted(`These are the newest ${ANSWERED_MAX}. A lookup searches all.`),
      muted("A server keeps the newest ends until it restarts, and none of a session that was destroyed without keys."),
    );
  };
  sources.poll((signal) => (query.key ? endsOfKey(query.key, signal) : readEnds(query, signal)), show);
}

/** @type {(query: Record<string, string>, signal: AbortSignal) => Promise<Ends>} */
const readEnds = (query, signal) => read("session/ended", { query, signal });

/**
 * The sessions that held a key, or the lock or semaphore that `curia lock` makes of that name.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Ends>}
 */
async function endsOfKey(name, signal) {
  const prefix = name.trim().replace(/^\/+|\/+$/g, "");
  const keys = [...new Set([name, prefix || name, `${prefix}/.lock`])];
  // A semaphore's key is named after its session, so only the newest ends can be searched for one.
  const queries = [...keys, ""].map((key) => readEnds({ key }, signal));
  const results = await Promise.allSettled(queries);
  const replies = results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
  const errors = results.flatMap((result) => (result.status === "rejected" ? result.reason : []));
  // The token may be allowed to read only one of the keys.
  const failure = errors.length >= keys.length ? errors[0] : errors.find((error) => !isDenied(error));
  if (failure || !replies[0]) throw failure;
  /** @type {(session: EndedSession) => boolean} */
  const isMatch = ({ ID, Keys }) => Keys.some((key) => keys.includes(key) || key === `${prefix}/${ID}`);
  const matches = replies.flatMap(({ data }) => data?.Sessions.filter(isMatch) ?? []);
  const distinct = [...new Map(matches.map((session) => [keyOf(session), session])).values()];
  const Sessions = distinct.sort((a, b) => Date.parse(b.Time) - Date.parse(a.Time)).slice(0, ANSWERED_MAX);
  return { ...replies[0], data: { Sessions, Unreachable: replies[0].data?.Unreachable ?? [] } };
}
