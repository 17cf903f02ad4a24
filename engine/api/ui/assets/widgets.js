// The parts that several pages share: headings, notices, tables, lists and dialogs.

import { ApiError, acls, isDenied, isUnknownToken } from "./api.js";
import { h, patch, svg } from "./dom.js";
import { integer } from "./format.js";
import { agent, follow, isCurrent, onCurrentChange, pace } from "./live.js";
import { token } from "./login.js";
import { currentRoute, href, setParams } from "./routes.js";
import * as texts from "./texts.js";

/** @import { Child } from "./dom.js" */
/** @import { Options, Reply } from "./api.js" */

/**
 * What a page returns to the router.
 * @typedef {object} Page
 * @property {string} title
 * @property {Child[]} content
 * @property {() => boolean} [isDirty] whether leaving would lose an edit
 */

/** @typedef {"good" | "warn" | "bad" | "info" | "neutral"} Tone */

/** The rows that a list adds at a time. */
const ROWS_PER_STEP = 100;

/** Each tone has its own shape, so that no state is told by colour alone. */
const ICONS = {
  good: "M3.5 8.5l3 3 6-7",
  warn: "M8 2.5l6 11H2zM8 7v2.5M8 11.5v.01",
  bad: "M4 4l8 8M12 4l-8 8",
  info: "M8 1.5a6.5 6.5 0 100 13 6.5 6.5 0 000-13zM8 7.5V11M8 5v.01",
  neutral: "M4 8h8",
  folder: "M1.5 3.5H6l1.5 2h7V13h-13z",
  key: "M3.5 1.5h6l3 3v10h-9zM6 8h4M6 11h4",
  lock: "M3.5 7.5h9v6.5h-9zM5.5 7.5V5a2.5 2.5 0 015 0v2.5",
  theme: "M13.5 9.5A5.8 5.8 0 116.5 2.5a5 5 0 007 7z",
};

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  return svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: ICONS[name] }));
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => h("span", { class: `badge ${tone}` }, icon(tone), text);

/** @param {Child[]} text */
export const muted = (...text) => h("span", { class: "muted" }, text);

/** @param {Child[]} text */
export const mono = (...text) => h("span", { class: "mono" }, text);

/**
 * @param {string} url
 * @param {Child[]} text
 */
export const link = (url, ...text) => h("a", { href: url }, text);

/** @type {(url: string, label: string) => HTMLElement} */
export const buttonLink = (url, label) => h("a", { class: "button", href: url }, label);

/**
 * A long tag is cut to one line, and its tooltip has the whole text.
 * @param {string[] | null} names
 */
export const tags = (names) =>
  h("span", { class: "tags" }, names?.map((text) => h("span", { class: "tag cut", title: text }, text)));

/** @param {Record<string, string> | null} meta */
export function metaPairs(meta) {
  return Object.entries(meta ?? {}).flatMap(([key, value]) => (value ? `${key}=${value}` : []));
}

/**
 * @param {Child[]} title
 * @param {Child[]} controls
 */
export function heading(title, ...controls) {
  return h("div", { class: "heading" }, h("h1", {}, title), h("div", { class: "controls" }, controls));
}

/**
 * Links to the pages of a section.
 * @param {Record<string, string>} labels by page
 * @param {string} current
 */
export const pageLinks = (labels, current) =>
  Object.entries(labels).map(([page, label]) =>
    h("a", { href: href(page), "aria-current": page === current && "page" }, label),
  );

/** @type {(labels: Record<string, string>, current: string) => HTMLElement} */
export const tabs = (labels, current) => h("nav", { class: "tabs", "aria-label": "Pages" }, pageLinks(labels, current));

/** @param {[string, Child][]} pairs */
export function facts(pairs) {
  return h("dl", { class: "facts" }, pairs.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

/** @param {Child[]} text */
export const empty = (...text) => h("p", { class: "card empty" }, text);

/**
 * @param {Tone} tone
 * @param {string} title
 * @param {Child[]} details
 */
export function notice(tone, title, ...details) {
  const body = h("div", {}, h("strong", {}, title), " ", details);
  return h("div", { class: `notice ${tone}`, role: tone === "bad" ? "alert" : "status" }, icon(tone), body);
}

/**
 * Whether a query failed because the servers' release lacks its route. It must name no object that can be missing.
 * @param {unknown} error
 */
export const needsNewerServers = (error) => error instanceof ApiError && [404, 501].includes(error.status);

const releaseNotice = () => notice("warn", "Not available yet.", "This page needs a newer release on the servers.");

/**
 * Explains a failed request.
 * @param {unknown} error
 * @param {string} [refused] the title for a write that the servers have refused
 */
export function errorNotice(error, refused) {
  if (!(error instanceof ApiError)) return notice("bad", "The dashboard failed.", String(error));
  if (error.isOutcomeUnknown) {
    const title = "The change may or may not have been made.";
    return notice("bad", title, "Check before you repeat it. ", muted(error.message));
  }
  if (error.status === 0) return notice("bad", "No response.", error.message);
  if (isUnknownToken(error)) {
    return notice("bad", "Unknown token.", "It has expired, was deleted, or is of another datacenter. Log in again.");
  }
  const right = error.message.split(texts.LACKS_PERMISSION)[1]?.split(texts.ANONYMOUS_HINT)[0];
  if (error.code === "permission-denied" && right) {
    const remedy = token() ? "Your token lacks it." : "Log in with a token that has it.";
    return notice("warn", "Permission denied.", `This needs ${right}. ${remedy}`);
  }
  return notice("bad", refused ?? `The request failed with status ${error.status}.`, error.message);
}

/**
 * Explains a failed read, unless the banner does.
 * @param {unknown} error
 */
export const readNotice = (error) => !agent.failure && errorNotice(error);

/**
 * Names the servers that are missing from an answer.
 * @param {string[] | null | undefined} names
 * @param {string} effect
 */
export const unreachableNotice = (names, effect) =>
  Boolean(names?.length) && notice("warn", `No report from ${names?.join(", ")}.`, effect);

/** Whether ACLs may hide results without a mark: the server does not tell the anonymous token that it has filtered. */
export const isAnonymous = () => acls.enabled && ["", "anonymous"].includes(token());

/** @param {boolean} isFiltered */
function aclNotice(isFiltered) {
  if (isFiltered) return notice("info", "Some results may be hidden.", "This shows only what your token may read.");
  if (!isAnonymous()) return false;
  return notice("info", "You are not logged in.", "This shows only what the anonymous token may read.");
}

/** The queries of a page, and the notices about them. */
export class Sources {
  notices = h("div", { class: "stack" });
  /** @type {Map<string, unknown>} */
  #errors = new Map();
  /** @type {Map<string, boolean>} */
  #filtered = new Map();
  #end;

  /** @param {AbortSignal} end aborts when the user leaves the page */
  constructor(end) {
    this.#end = end;
  }

  /**
   * Follows a query. The data stay after a failure, unless the right to read them is gone.
   * @template T
   * @param {string} path
   * @param {(reply: Reply<T> | undefined) => void} show is also called whenever `isCurrent()` changes
   * @param {Options["query"]} [query]
   * @param {(reply: Reply<T>, signal: AbortSignal) => Promise<void>} [complete] reads what a reply lacks
   */
  follow(path, show, query, complete) {
    /** @type {Reply<T> | undefined} */
    let last;
    /** @type {(reply: Reply<T>, signal: AbortSignal) => Promise<void>} */
    const onReply = async (reply, signal) => {
      await complete?.(reply, signal);
      signal.throwIfAborted();
      this.#errors.delete(path);
      this.#filtered.set(path, reply.isFiltered);
      this.#render();
      show((last = reply));
    };
    follow(this.#end, path, query, onReply, (error) => {
      this.#errors.set(path, error);
      this.#render();
      if (isDenied(error)) show((last = undefined));
    });
    onCurrentChange(this.#end, () => last && show(last));
  }

  /**
   * Repeats a read that cannot block and can cost much. After a failure there are no data.
   * @template T
   * @param {(signal: AbortSignal) => Promise<Reply<T>>} load
   * @param {(reply: Reply<T> | undefined) => void} show
   */
  poll(load, show) {
    /** @param {AbortSignal} signal */
    const step = async (signal) => {
      const reply = await load(signal);
      signal.throwIfAborted();
      patch(this.notices, aclNotice(reply.isFiltered));
      show(reply);
    };
    pace(this.#end, step, (error) => {
      patch(this.notices, needsNewerServers(error) ? releaseNotice() : readNotice(error));
      show(undefined);
    });
  }

  #render() {
    const [error] = this.#errors.values();
    if (needsNewerServers(error)) return patch(this.notices, releaseNotice());
    patch(this.notices, error ? readNotice(error) : aclNotice([...this.#filtered.values()].includes(true)));
  }
}

/**
 * @template R
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: R) => Child | Child[]} cell
 * @property {string} [class] `number` aligns right, `fit` does not wrap, `wide` hides the column on a narrow screen
 */

/**
 * @template R
 * @param {Column<R>[]} columns
 * @param {R[]} rows
 * @param {(row: R) => string} keyOf
 */
export function table(columns, rows, keyOf) {
  const head = h("tr", {}, columns.map((column) => h("th", { class: column.class, scope: "col" }, column.title)));
  const body = rows.map((row) =>
    h("tr", { "data-key": keyOf(row) }, columns.map((column) => h("td", { class: column.class }, column.cell(row)))),
  );
  // With its key, a table keeps its rows when a notice appears before it.
  const attributes = { class: "card table", "data-key": `table ${columns[0]?.title}` };
  return h("div", attributes, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/**
 * The heading of one of a page's several tables.
 * @param {string} title
 * @param {string} [scope] what the table covers
 */
export const tableHeading = (title, scope) => h("div", { class: "line" }, h("h2", {}, title), scope && muted(scope));

/**
 * What stands in for a table that could not be read.
 * @param {string} title
 * @param {unknown} error
 */
export const missingTable = (title, error) =>
  tableHeading(title, needsNewerServers(error) ? "the servers need a newer release" : "the servers have not reported");

/**
 * A search field, which the key `/` focuses. Its text is the parameter `q` of the URL, unless it may be a secret: URLs
 * are kept in the history, and shared.
 * @param {string} label
 * @param {() => void} onChange
 */
export function searchField(label, onChange) {
  const field = h("input", { type: "search", placeholder: label, "aria-label": label, spellcheck: "false" });
  field.value = currentRoute().params.get("q") ?? "";
  field.oninput = () => {
    const { value } = field;
    const hasOwnSecret = token() !== "" && value.includes(token());
    const mayBeSecret = currentRoute().page === "tokens" || hasOwnSecret || /[\da-f]{8}-[\da-f]{4}/i.test(value);
    setParams({ q: mayBeSecret ? "" : value });
    onChange();
  };
  return field;
}

/**
 * A searchable list. It renders a bounded number of rows, so that a large catalog stays quick.
 * @template R
 */
export class List {
  element = h("div", { class: "stack" });
  search;
  /** @type {R[] | undefined} */
  #rows;
  #shown = ROWS_PER_STEP;
  #options;

  /**
   * @param {object} options
   * @param {string} options.noun what the rows are, in the plural
   * @param {(row: R) => string[]} options.textsOf what a search looks at
   * @param {(rows: R[]) => Child | Child[]} options.render
   */
  constructor(options) {
    this.#options = options;
    this.search = searchField(`Search ${options.noun}`, () => this.show(this.#rows));
  }

  /** @param {R[] | undefined} rows `undefined` while they are unknown */
  show(rows) {
    this.#rows = rows;
    if (!rows) return patch(this.element);
    const { noun, textsOf, render } = this.#options;
    const words = this.search.value.toLowerCase().split(/\s+/).filter(Boolean);
    const matching = rows.filter((row) => {
      const text = words.length > 0 ? textsOf(row).join("\n").toLowerCase() : "";
      return words.every((word) => text.includes(word));
    });
    if (matching.length === 0) {
      return patch(this.element, empty(rows.length > 0 ? `No ${noun} match the search.` : `No ${noun}.`));
    }
    const visible = matching.slice(0, this.#shown);
    const showMore = () => {
      this.#shown += ROWS_PER_STEP;
      this.show(this.#rows);
    };
    const pager =
      visible.length < matching.length &&
      h(
        "div",
        { class: "pager", "data-key": "pager" },
        muted(`${integer(visible.length)} of ${integer(matching.length)} ${noun}`),
        h("button", { onclick: showMore }, "Show more"),
      );
    patch(this.element, render(visible), pager);
  }
}

/**
 * A form that Ctrl+S and Ctrl+Enter submit too.
 * @param {() => void} onSubmit
 * @param {Node[]} children
 */
export function saveForm(onSubmit, ...children) {
  const form = h("form", { class: "stack" }, children);
  form.onsubmit = (event) => {
    event.preventDefault();
    onSubmit();
  };
  form.onkeydown = (event) => {
    if (!(event.ctrlKey || event.metaKey) || !["s", "Enter"].includes(event.key)) return;
    event.preventDefault();
    form.requestSubmit();
  };
  return form;
}

/**
 * What a form says beside its buttons. It says "Saved" only of what is known to be stored.
 * @param {object} form
 * @param {string} form.pending the label of a write that is under way, or empty
 * @param {boolean} form.isDirty
 * @param {boolean} form.isStored whether the object exists, and the last write has not failed
 */
export function saveStatus({ pending, isDirty, isStored }) {
  const ofStored = isCurrent() ? "Saved" : "Last known version";
  const state = pending || (isDirty ? "Unsaved changes" : isStored && ofStored);
  return h("span", { class: "muted grow", role: "status" }, state);
}

/**
 * A button of a notice. It never turns into another one under the focus or the pointer.
 * @param {string} label
 * @param {() => void} onclick
 * @param {boolean} [isDangerous] whether it replaces or deletes what someone else has written
 */
export const choice = (label, onclick, isDangerous) =>
  h("button", { type: "button", class: isDangerous && "danger", "data-key": label, onclick }, label);

/**
 * Says that a form without an edit is out of date, because the user is in one of its fields.
 * @param {string} noun
 * @param {() => void} show
 * @param {Child[]} details
 */
export function newerNotice(noun, show, ...details) {
  const choices = h("div", { class: "line" }, choice("Show the new version", show));
  return notice("info", `The ${noun} has changed.`, "The form shows an earlier version. ", ...details, choices);
}

/** Stands in for a form with an edit, while the token may not read its object. */
export const keptEditNotice = () =>
  notice("info", "Your edit is kept.", "Log in with another token to go on. Logging out discards it.");

/**
 * Opens a modal dialog, which removes itself when it closes.
 * @param {string} title
 * @param {Child[]} content
 */
export function openDialog(title, ...content) {
  const dialog = h("dialog", { class: "card", "aria-label": title }, h("h2", {}, title), content);
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Closes the dialogs, which are about a page that is gone.
 * @param {string} [kept] the title of one that stays
 */
export function closeDialogs(kept) {
  for (const dialog of document.querySelectorAll("dialog")) if (dialog.ariaLabel !== kept) dialog.close();
}

/**
 * Asks before an action that cannot be undone.
 * @param {string} action the label of the button
 * @param {Child[]} question
 * @returns {Promise<boolean>}
 */
export function confirmAction(action, ...question) {
  const cancel = h("button", { autofocus: true, onclick: () => dialog.close() }, "Cancel");
  const proceed = h("button", { class: "danger solid", onclick: () => dialog.close("confirmed") }, action);
  const dialog = openDialog(action, h("p", {}, question), h("div", { class: "controls" }, cancel, proceed));
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "confirmed")));
}

/**
 * As `confirmAction`, for a question with facts that can change while the dialog is open.
 * @param {AbortSignal} end
 * @param {string} action
 * @param {(signal: AbortSignal) => Promise<Child[]>} ask words the question, also if it cannot read the facts
 * @param {() => void} onOpen
 */
export async function confirmLive(end, action, ask, onOpen) {
  const question = h("span", {}, await ask(end));
  onOpen();
  if (end.aborted) return false;
  const answered = new AbortController();
  let steps = 0;
  /** @param {AbortSignal} signal */
  const step = async (signal) => {
    if (steps++ === 0) return;
    const parts = await ask(signal);
    if (!signal.aborted) patch(question, parts);
  };
  pace(answered.signal, step, () => {});
  return confirmAction(action, question).finally(() => answered.abort());
}
