// The form for a key's value, flags and TTL. What it was given comes back unchanged unless the user edits it.

import { h, hasFocusedField, patch } from "./dom.js";
import { size } from "./format.js";
import { asText, fromBase64, fromText, sizeOf, toBase64 } from "./kv.js";
import { lifetimeInput, readLifetime } from "./lifetime.js";

/**
 * @typedef {object} Content
 * @property {string} value in Base64
 * @property {string} flags in decimal
 */

const FLAGS_MAX = 2n ** 64n - 1n;
/** More than any server accepts, so that a file chosen by mistake does not freeze the page. */
const FILE_BYTES_MAX = 1024 * 1024;

export class Editor {
  element;
  #area = h("textarea", { "aria-label": "Value", spellcheck: "false", autocapitalize: "off", rows: 12 });
  #flags = h("input", { class: "flags", inputmode: "numeric", autocomplete: "off" });
  #ttl = lifetimeInput("");
  #encodings = h("div", { class: "segments", role: "group", "aria-label": "Encoding" });
  #size = h("span", { class: "muted" });
  /** @type {string | null} the line break of a text; `null` if the value is shown in Base64 */
  #newline = "\n";
  /** Whether the user has not chosen Base64. */
  #prefersText = true;
  #owner;

  /**
   * @param {object} owner
   * @param {() => string} owner.fileName
   * @param {() => void} owner.onEdit
   * @param {() => void} owner.onTtlEdit
   * @param {() => void} [owner.onDownload]
   * @param {(file: string) => void} [owner.onLoad] is called before `onEdit` when a file has replaced the value
   */
  constructor(owner) {
    this.#owner = owner;
    this.#area.oninput = this.#flags.oninput = () => this.#edited();
    this.#ttl.oninput = owner.onTtlEdit;
    const picker = h("input", { type: "file", hidden: true, onchange: () => void this.#loadFile(picker) });
    const tools = h(
      "div",
      { class: "controls" },
      h("label", { class: "line" }, "Flags", this.#flags),
      h("label", { class: "line" }, "TTL", this.#ttl),
      h("button", { type: "button", onclick: () => picker.click() }, "Load file"),
      h("button", { type: "button", onclick: () => this.#download() }, "Download"),
    );
    const head = h("div", { class: "card-head" }, this.#encodings, this.#size, tools, picker);
    this.element = h("div", { class: "card editor" }, head, this.#area);
    this.set({ value: "", flags: "0" });
    this.describeTtl({ isKept: false, isRequired: false });
  }

  /** @param {Content} content */
  set({ value, flags }) {
    this.#flags.value = flags;
    this.#showValue(value, this.#prefersText);
  }

  isFocused() {
    return hasFocusedField(this.element);
  }

  /** The TTL that the user has typed, as `readLifetime` returns it. */
  ttl() {
    return readLifetime(this.#ttl);
  }

  clearTtl() {
    this.#ttl.value = "";
  }

  /**
   * @param {object} field
   * @param {boolean} field.isKept whether the key keeps its TTL if the field is empty
   * @param {boolean} field.isRequired
   */
  describeTtl({ isKept, isRequired }) {
    this.#ttl.placeholder = isKept ? "empty to keep it" : "never, or 7d";
    this.#ttl.required = isRequired;
  }

  /** @returns {Content | null} `null` if a field is invalid, which the form then reports on submit */
  get() {
    const [value, digits] = [this.#value(), this.#flags.value.trim() || "0"];
    const flags = /^\d+$/.test(digits) && BigInt(digits) <= FLAGS_MAX ? String(BigInt(digits)) : null;
    this.#area.setCustomValidity(value === null ? "This is not valid Base64." : "");
    this.#flags.setCustomValidity(flags === null ? `Flags are a whole number from 0 to ${FLAGS_MAX}.` : "");
    return value === null || flags === null ? null : { value, flags };
  }

  #value() {
    if (this.#newline !== null) return fromText(this.#area.value, this.#newline);
    try {
      return btoa(atob(this.#area.value));
    } catch {
      return null;
    }
  }

  /**
   * @param {string} value
   * @param {boolean} preferText
   */
  #showValue(value, preferText) {
    const readable = preferText ? asText(value) : null;
    this.#newline = readable?.newline ?? null;
    this.#area.value = readable?.text ?? value;
    this.#area.classList.toggle("base64", !readable);
    this.#showEncodings();
  }

  #showEncodings() {
    const value = this.#value();
    const isText = this.#newline !== null;
    const isBinary = !isText && value !== null && !asText(value);
    /** @type {(label: string, wantsText: boolean) => Node} */
    const button = (label, wantsText) => {
      const onclick = () => this.#showValue(value ?? "", (this.#prefersText = wantsText));
      const disabled = wantsText !== isText && (value === null || isBinary);
      return h("button", { type: "button", "aria-pressed": String(wantsText === isText), disabled, onclick }, label);
    };
    patch(this.#encodings, button("Text", true), button("Base64", false));
    const kind = isBinary ? ", binary" : this.#newline === "\r\n" ? ", CRLF" : "";
    patch(this.#size, value === null ? "invalid Base64" : size(sizeOf(value)) + kind);
  }

  #edited() {
    this.#showEncodings();
    this.#owner.onEdit();
  }

  /** @param {HTMLInputElement} picker */
  async #loadFile(picker) {
    const [file] = picker.files ?? [];
    picker.value = "";
    if (!file) return;
    if (file.size > FILE_BYTES_MAX) return patch(this.#size, `${file.name} is too large for a value`);
    this.#showValue(toBase64(new Uint8Array(await file.arrayBuffer())), true);
    this.#owner.onLoad?.(file.name);
    this.#owner.onEdit();
  }

  #download() {
    const value = this.#value();
    if (value === null) return;
    const url = URL.createObjectURL(new Blob([fromBase64(value)], { type: "application/octet-stream" }));
    h("a", { href: url, download: this.#owner.fileName() }).click();
    URL.revokeObjectURL(url);
    this.#owner.onDownload?.();
  }
}
