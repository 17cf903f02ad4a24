// The fields of the forms for access control. Each reads its part of the request's body.

import { request } from "../api.js";
import { h, patch } from "../dom.js";
import { NEVER, lifetimeInput, readLifetime } from "../lifetime.js";
import { icon, link, muted } from "../widgets.js";

/** @import { Reply } from "../api.js" */

/**
 * @typedef {object} Field
 * @property {HTMLElement} element
 * @property {() => object} read
 * @property {(error: Error) => number | undefined} [point] marks the line that an error is about, and returns it
 */

/** @typedef {{required?: boolean, disabled?: boolean, placeholder?: string, class?: string}} InputAttributes */

const CODE_ROWS_MIN = 10;
let datalists = 0;

/** @param {string} text */
export const words = (text) => text.split(/[\s,]+/).filter(Boolean);

/**
 * @param {string} label
 * @param {string | undefined} value
 * @param {(text: string) => object} read
 * @param {InputAttributes} [attributes]
 * @returns {Field}
 */
export function textField(label, value, read, attributes = {}) {
  const input = h("input", { ...attributes, autocomplete: "off", autocapitalize: "off", spellcheck: "false" });
  input.value = value ?? "";
  // A text field drops line breaks, which an untouched value must keep.
  const shown = input.value;
  const element = h("label", { class: "field" }, label, input);
  return { element, read: () => read(input.value === shown ? (value ?? "") : input.value) };
}

/**
 * @param {string} label
 * @param {string | undefined} value in Go's notation
 * @param {(lifetime: string) => object} read gets an empty text for no end
 * @param {string} placeholder
 * @returns {Field}
 */
export function lifetimeField(label, value, read, placeholder) {
  const input = lifetimeInput(placeholder);
  input.value = value ?? "";
  const lifetime = () => readLifetime(input) ?? input.value;
  const element = h("label", { class: "field" }, label, input);
  return { element, read: () => read(lifetime() === NEVER ? "" : lifetime()) };
}

/**
 * @param {string} label
 * @param {string[]} choices
 * @param {string | undefined} value
 * @param {(choice: string) => object} read
 * @param {InputAttributes} [attributes]
 * @returns {Field}
 */
export function choiceField(label, choices, value, read, attributes = {}) {
  const all = [...new Set([...choices, value || []].flat())];
  const select = h("select", { ...attributes, "aria-label": label }, all.map((choice) => h("option", {}, choice)));
  if (value) select.value = value;
  return { element: h("label", { class: "field" }, label, select), read: () => read(select.value) };
}

/**
 * The names in a list of the API, as suggestions. Without them, names can still be typed.
 * @param {string} path
 */
async function namesAt(path) {
  /** @type {Reply<{Name: string}[] | Record<string, unknown>> | null} */
  const reply = await request(path, { query: { stale: true } }).catch(() => null);
  const data = reply?.data ?? [];
  return Array.isArray(data) ? data.map(({ Name }) => Name) : Object.keys(data);
}

/**
 * Lets an input suggest names. Returns the element that holds them.
 * @param {Element} input
 * @param {string} path of their list, which is read whenever the input gets the focus
 */
export function suggest(input, path) {
  const list = h("datalist", { id: `suggestions-${datalists++}` });
  input.setAttribute("list", list.id);
  const load = async () => patch(list, (await namesAt(path)).map((value) => h("option", { value })));
  input.addEventListener("focus", load);
  return list;
}

/**
 * A list to which items are added from one or two inputs. What is typed and not yet added counts as an item too.
 * @template T
 * @param {object} options
 * @param {string} options.label
 * @param {T[] | null | undefined} options.items
 * @param {string[]} options.inputs their placeholders
 * @param {string} [options.names] the path of the suggestions for the first input
 * @param {(first: string, second: string) => T} options.make
 * @param {(item: T) => string} options.textOf
 * @param {(item: T) => string | undefined} [options.hrefOf] the page of an item
 * @param {(items: T[]) => object} options.read
 * @returns {Field}
 */
export function itemsField({ label, items: given, inputs: placeholders, names, make, textOf, hrefOf, read }) {
  let items = given ?? [];
  const list = h("div", { class: "tags" });
  const inputs = placeholders.map((placeholder) => h("input", { placeholder, "aria-label": placeholder }));
  const typed = () => {
    const [first = "", second = ""] = inputs.map((input) => input.value.trim());
    return first ? [make(first, second)] : [];
  };
  /** @param {T[]} changed */
  const set = (changed) => {
    items = changed;
    const shown = items.map((item, at) => {
      const onclick = () => set(items.toSpliced(at, 1));
      const remove = h("button", { type: "button", "aria-label": `Remove ${textOf(item)}`, onclick }, icon("bad"));
      const url = hrefOf?.(item);
      return h("span", { class: "tag" }, url ? link(url, textOf(item)) : textOf(item), remove);
    });
    patch(list, shown);
    list.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const add = () => {
    const added = typed();
    if (added.length > 0) for (const input of inputs) input.value = "";
    set([...items, ...added]);
    inputs[0]?.focus();
  };
  for (const input of inputs) {
    input.onkeydown = (event) => {
      if (event.key !== "Enter" || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      add();
    };
  }
  set(items);
  const suggestions = names && inputs[0] && suggest(inputs[0], names);
  const adder = h("div", { class: "adder" }, inputs, suggestions, h("button", { type: "button", onclick: add }, "Add"));
  const element = h("div", { class: "field", role: "group", "aria-label": label }, label, adder, list);
  return { element, read: () => read([...items, ...typed()]) };
}

/**
 * A text with line numbers.
 * @param {string} label
 * @param {string} value
 * @param {(text: string) => object} read
 * @param {(error: Error) => number | undefined} lineOf the line that an error is about
 * @param {string} hint
 * @returns {Field}
 */
export function codeField(label, value, read, lineOf, hint) {
  const area = h("textarea", { "aria-label": label, spellcheck: "false", autocapitalize: "off", wrap: "off" });
  area.value = value;
  // A text area turns CRLF into LF, which an untouched value must keep.
  const shown = area.value;
  const numbers = h("div", { class: "numbers", "aria-hidden": "true" });
  /** @param {number} [marked] */
  const number = (marked = 0) => {
    const all = area.value.split("\n").map((_, at) => `${at + 1}\n`);
    area.rows = Math.max(CODE_ROWS_MIN, all.length + 1);
    const mark = marked > 0 && h("mark", {}, String(marked));
    patch(numbers, all.slice(0, Math.max(0, marked - 1)).join(""), mark, all.slice(marked).join(""));
  };
  area.oninput = () => number();
  number();
  /** @param {Error} error */
  const point = (error) => {
    const [line, lines] = [lineOf(error), area.value.split("\n")];
    if (!line || line > lines.length) return undefined;
    number(line);
    const end = lines.slice(0, line).join("\n").length;
    area.focus({ preventScroll: true });
    area.setSelectionRange(end - (lines[line - 1]?.length ?? 0), end);
    numbers.querySelector("mark")?.scrollIntoView({ block: "center" });
    return line;
  };
  const code = h("div", { class: "code" }, numbers, area);
  const element = h("div", { class: "field whole" }, label, code, muted(hint));
  return { element, read: () => read(area.value === shown ? value : area.value), point };
}
