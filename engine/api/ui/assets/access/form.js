// Views, creates, edits and deletes one token, policy, role, auth method or binding rule.
//
// The API has no check-and-set for these objects, so a save first reads the object again, and stops if it has changed.
// A change by someone else never replaces an unsaved edit, or the fields while one of them has the focus.

import { ApiError, isDenied, pathOf, request } from "../api.js";
import { differences } from "../diff.js";
import { h, hasFocusedField, patch } from "../dom.js";
import { follow, isCurrent, onCurrentChange, refresh } from "../live.js";
import { token } from "../login.js";
import { href } from "../routes.js";
import { confirmAction, empty, errorNotice, heading, keptEditNotice, link, mono, notice } from "../widgets.js";
import { choice, newerNotice, readNotice, saveForm, saveStatus } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { AclObject } from "../types.js" */
/** @import { Field } from "./fields.js" */
/** @import { Kind } from "./kinds.js" */

/** @param {Element | null} control */
const hasText = (control) => control instanceof HTMLInputElement || control instanceof HTMLTextAreaElement;

/**
 * Focuses the control of a new form that stands for `old`, with the same selection, or else its button Save.
 * @param {HTMLElement} form
 * @param {Element} old
 */
function refocus(form, old) {
  /** @param {Element} control */
  const labelOf = (control) => control.getAttribute("aria-label") ?? control.closest("label")?.firstChild?.textContent;
  const controls = [...form.querySelectorAll("input:enabled, select:enabled, textarea")];
  const next = controls.find((control) => labelOf(control) === labelOf(old)) ?? form.querySelector("button.primary");
  if (next instanceof HTMLElement) next.focus({ preventScroll: true });
  if (!hasText(old) || !hasText(next) || next.value !== old.value) return;
  next.setSelectionRange(old.selectionStart, old.selectionEnd, old.selectionDirection ?? undefined);
}

/**
 * What tells the versions of an object apart. Its modify index stays when a linked object is renamed or deleted.
 * @param {AclObject | null | undefined} object
 */
const versionOf = (object) => JSON.stringify([object?.ModifyIndex, object?.Policies ?? [], object?.Roles ?? []]);

/**
 * The parts of an object that a form has, as a text to compare. What the server adds or leaves out is not in it.
 * @param {Record<string, unknown>} object
 * @param {object} values of the form
 */
function comparable(object, values) {
  /** @type {(name: string, value: unknown) => unknown} */
  const withoutEmpty = (_, value) => (!value || (Array.isArray(value) && value.length === 0) ? undefined : value);
  const lines = Object.keys(values).map((name) => {
    const value = object[name];
    const isLinks = Array.isArray(value) && ["Policies", "Roles"].includes(name);
    const shown = isLinks ? value.map(({ Name }) => Name) : value;
    return `${name}: ${typeof shown === "string" ? shown : (JSON.stringify(shown, withoutEmpty, 2) ?? "")}`;
  });
  return lines.join("\n");
}

export class ObjectView {
  content;
  #heading = h("div");
  #notices = h("div", { class: "stack" });
  #body = h("div", { class: "stack", hidden: true });
  #above = h("div", { class: "stack" });
  #card = h("div", { class: "card padded fields" });
  #below = h("div", { class: "stack" });
  #conflict = h("div", { class: "stack" });
  #outcome = h("div", { class: "stack" });
  #actions = h("div", { class: "line" });
  /** @type {Field[]} */
  #fields = [];
  /** @type {AclObject | null | undefined} the version that was read or written last; `null` if there is none */
  #stored;
  /** @type {AclObject | undefined} the version that the edit started from; `undefined` for a new object */
  #base;
  /** The fields' values for that version. */
  #unedited = "{}";
  /** Whether the user has typed. The fields may have those values all the same. */
  #hasTyped = false;
  /** What the parts above and below the form were built from. */
  #sources = { above: "", below: "" };
  #belowEnd = new AbortController();
  /** The label of the write that is under way. */
  #pending = "";
  #hasFailed = false;
  /** @type {AclObject | undefined} what a save has sent whose outcome is unknown */
  #unconfirmed;
  #end;
  #kind;
  #endpoint;
  #identity;

  /**
   * @param {AbortSignal} end
   * @param {Kind} kind
   * @param {string} id empty for a new object
   */
  constructor(end, kind, id) {
    this.#end = end;
    this.#kind = kind;
    this.#endpoint = `acl/${kind.noun.replace(" ", "-")}`;
    this.#identity = id ? undefined : kind.identify?.();
    const footer = h("div", { class: "stack footer" }, this.#outcome, this.#actions);
    const form = saveForm(() => void this.#save(this.#base), this.#conflict, this.#card, footer);
    form.oninput = () => {
      this.#hasTyped = true;
      this.#show();
    };
    this.#body.append(this.#above, form, this.#below);
    this.content = [this.#heading, this.#notices, this.#body];
    this.#showHeading(id || `New ${kind.noun}`);
    onCurrentChange(end, () => this.#show());
    if (id) this.#follow(id);
    else {
      this.#reset(undefined);
      this.#body.hidden = false;
      this.#show();
    }
  }

  isDirty() {
    return this.#isEdited() || (this.#hasTyped && this.#isBehind());
  }

  #isEdited() {
    return JSON.stringify(this.#validValues()) !== this.#unedited;
  }

  #isBehind() {
    return this.#stored !== undefined && !this.#pending && versionOf(this.#stored) !== versionOf(this.#base);
  }

  /** Throws a `SyntaxError` for invalid JSON. */
  #values() {
    return Object.assign({}, ...this.#fields.map((field) => field.read()));
  }

  /** @returns {AclObject | undefined} `undefined` for invalid JSON */
  #validValues() {
    try {
      return this.#values();
    } catch {
      return undefined;
    }
  }

  /** @param {string} id */
  #follow(id) {
    /** @param {Reply<AclObject>} reply */
    const onReply = ({ data }) => {
      // The end of the write starts another read.
      if (this.#pending) return;
      const sent = this.#unconfirmed;
      const isNewer = data && data.ModifyIndex !== this.#base?.ModifyIndex;
      if (isNewer && sent && comparable(data, sent) === comparable(sent, sent)) this.#adoptSaved(data, sent);
      this.#stored = data;
      this.#body.hidden = false;
      patch(this.#notices);
      this.#show();
    };
    follow(this.#end, pathOf(this.#endpoint, id), {}, onReply, (error) => {
      patch(this.#notices, readNotice(error), isDenied(error) && this.isDirty() && keptEditNotice());
      if (!isDenied(error)) return;
      if (!this.isDirty()) this.#clear();
      this.#stored = undefined;
      this.#body.hidden = true;
      this.#showHeading(id);
      this.#show();
    });
  }

  /** @param {string} name */
  #showHeading(name) {
    const { page, title } = this.#kind;
    patch(this.#heading, heading([link(href(page), title), h("span", { class: "path" }, name)]));
  }

  /**
   * Replaces the fields, and with them any edit.
   * @param {AclObject | undefined} object
   */
  #reset(object) {
    const focused = this.#card.contains(document.activeElement) ? document.activeElement : null;
    this.#base = object;
    this.#unconfirmed = undefined;
    this.#hasTyped = false;
    this.#fields = this.#kind.fields(object ?? {}, !object);
    this.#unedited = JSON.stringify(this.#values());
    this.#card.replaceChildren(...this.#fields.map((field) => field.element));
    if (focused) refocus(this.#body, focused);
  }

  /** Removes the fields, and with them any edit. */
  #clear() {
    this.#base = undefined;
    this.#fields = [];
    this.#unedited = "{}";
    this.#hasTyped = false;
    this.#card.replaceChildren();
  }

  /**
   * Takes the result of a save. What the user has typed since it was sent stays as an edit.
   * @param {AclObject} saved
   * @param {AclObject} sent
   */
  #adoptSaved(saved, sent) {
    this.#unedited = JSON.stringify(sent);
    if (!this.#isEdited()) this.#reset(saved);
    this.#base = this.#stored = saved;
    this.#unconfirmed = undefined;
    this.#report(false);
  }

  /** @param {Node | false} failure of the last write */
  #report(failure) {
    this.#hasFailed = failure !== false;
    patch(this.#outcome, failure);
  }

  #show() {
    const stored = this.#stored;
    if (!hasFocusedField(this.#card) && !this.isDirty()) {
      this.#hasTyped = false;
      if (stored && this.#isBehind()) this.#reset(stored);
    }
    if (stored === null && !this.isDirty()) {
      this.#body.hidden = true;
      patch(this.#notices, empty(`This ${this.#kind.noun} ${isCurrent() ? "does not exist" : "was not found"}.`));
    }
    if (stored) this.#showHeading(this.#kind.nameOf(stored));
    patch(this.#conflict, this.#isBehind() && this.#conflictNotice(stored));
    this.#surround();
    this.#showActions();
  }

  /** Builds a part around the form anew only if what it shows may no longer hold, because it has the user's input. */
  #surround() {
    const { above, below, idOf } = this.#kind;
    const stored = this.#stored;
    const before = this.#sources;
    const object = stored ? JSON.stringify([idOf(stored), stored.Name]) : "";
    this.#sources = { above: JSON.stringify([object, stored?.SecretID, token(), isCurrent()]), below: object };
    if (this.#sources.above !== before.above) this.#above.replaceChildren(...(stored && above ? [above(stored)] : []));
    if (this.#sources.below === before.below) return;
    this.#belowEnd.abort();
    this.#belowEnd = new AbortController();
    const end = AbortSignal.any([this.#end, this.#belowEnd.signal]);
    this.#below.replaceChildren(...(stored && below ? [below(stored, end)] : []));
  }

  #showActions() {
    const base = this.#base;
    const pending = this.#pending;
    const isDirty = this.isDirty();
    const isIdle = pending !== "" || (base !== undefined && !isDirty);
    const isStored = Boolean(this.#stored) && !this.#hasFailed && !this.#isBehind();
    patch(
      this.#actions,
      h("button", { class: "primary", "aria-disabled": String(isIdle) }, base ? "Save" : "Create"),
      !base && h("a", { class: "button", href: href(this.#kind.page) }, "Cancel"),
      saveStatus({ pending, isDirty: isDirty && Boolean(base), isStored }),
      base && h("button", { type: "button", class: "danger", onclick: () => void this.#delete(base) }, "Delete"),
    );
  }

  /** @param {AclObject | null | undefined} stored */
  #conflictNotice(stored) {
    const { noun } = this.#kind;
    if (!stored) return notice("warn", `The ${noun} was deleted while you edited it.`, "Your edit is below.");
    const discard = () => {
      this.#reset(stored);
      this.#report(false);
      this.#show();
    };
    if (!this.isDirty()) return newerNotice(noun, discard);
    const overwrite = choice("Save my version", () => void this.#save(stored), true);
    const choices = h("div", { class: "line", "data-key": "choices" }, overwrite, choice("Discard my edit", discard));
    const values = this.#validValues();
    const marked = values && differences(comparable(stored, values), comparable(values, values));
    return notice("warn", `The ${noun} was changed while you edited it.`, marked, choices);
  }

  /**
   * @param {string} id
   * @returns {Promise<AclObject | null>}
   */
  async #read(id) {
    return /** @type {Reply<AclObject>} */ (await request(pathOf(this.#endpoint, id))).data;
  }

  /** @param {AclObject | undefined} replaced the version that the user has seen; `undefined` for a new object */
  #save(replaced) {
    const write = () => (replaced ? this.#update(replaced) : this.#create());
    return this.#write("Saving…", write, (error) => this.#saveFailure(error));
  }

  /** @param {AclObject} replaced */
  async #update(replaced) {
    const values = this.#values();
    const id = this.#kind.idOf(replaced);
    this.#stored = await this.#read(id);
    if (versionOf(this.#stored) !== versionOf(replaced)) {
      return this.#report(notice("bad", "Not saved.", `Someone else changed the ${this.#kind.noun} first.`));
    }
    const body = JSON.stringify({ ...values, ExpirationTime: replaced.ExpirationTime });
    /** @type {Reply<AclObject>} */
    const { data, warning } = await request(pathOf(this.#endpoint, id), { method: "PUT", body }).catch((error) => {
      if (error instanceof ApiError && error.isOutcomeUnknown) this.#unconfirmed = values;
      throw error;
    });
    if (data) this.#adoptSaved(data, values);
    this.#warn(warning);
  }

  async #create() {
    const { noun, idOf } = this.#kind;
    const values = { ...this.#values(), ...this.#identity };
    // Creating an auth method would replace one of the same name, and an earlier attempt may have made a token.
    const existing = idOf(values) ? await this.#read(idOf(values)) : null;
    if (existing) {
      const cause = this.#identity ? `An earlier attempt has made this ${noun}. ` : `This ${noun} exists already. `;
      const open = h("button", { type: "button", class: "small", onclick: () => this.#open(existing) }, "Open it");
      return this.#report(notice("bad", "Not created.", cause, open));
    }
    /** @type {Reply<AclObject>} */
    const { data, warning } = await request(this.#endpoint, { method: "PUT", body: JSON.stringify(values) });
    if (data && !this.#end.aborted) this.#open(data);
    this.#warn(warning);
  }

  /**
   * Turns the form for a new object into that of a stored one.
   * @param {AclObject} object
   */
  #open(object) {
    const { page, idOf } = this.#kind;
    history.replaceState(null, "", href(page, idOf(object)));
    this.#reset((this.#stored = object));
    this.#report(false);
    this.#follow(idOf(object));
  }

  /** @param {string} warning */
  #warn(warning) {
    if (warning) patch(this.#outcome, notice("warn", "Saved with a warning.", warning));
  }

  /** @param {AclObject} object */
  async #delete(object) {
    const { page, noun, idOf, nameOf, loss } = this.#kind;
    if (!(await confirmAction(`Delete ${noun}`, "Delete ", mono(nameOf(object)), `? ${loss}`))) return;
    const remove = async () => {
      await request(pathOf(this.#endpoint, idOf(object)), { method: "DELETE" });
      this.#clear();
      this.#stored = null;
      if (!this.#end.aborted) location.replace(href(page));
    };
    await this.#write("Deleting…", remove, (error) => errorNotice(error, "Not deleted."));
  }

  /**
   * @param {string} label
   * @param {() => Promise<void>} write
   * @param {(error: unknown) => Node} explain
   */
  async #write(label, write, explain) {
    if (this.#pending) return;
    this.#pending = label;
    this.#showActions();
    // A stored object has other fields than a new one, so an edit could not be carried over.
    const focused = !this.#base && this.#card.contains(document.activeElement) ? document.activeElement : null;
    this.#card.inert = !this.#base;
    const failure = await write().then(() => null, (error) => ({ error }));
    this.#card.inert = false;
    if (focused) refocus(this.#body, focused);
    if (failure) this.#report(explain(failure.error));
    this.#pending = "";
    this.#show();
    refresh();
  }

  /** @param {unknown} error */
  #saveFailure(error) {
    if (!(error instanceof ApiError || error instanceof SyntaxError)) return errorNotice(error);
    const line = this.#fields.map((field) => field.point?.(error)).find(Boolean);
    if (line) return notice("bad", `Error in line ${line}.`, error.message);
    return error instanceof ApiError ? errorNotice(error, "Not saved.") : notice("bad", "Not saved.", error.message);
  }
}
