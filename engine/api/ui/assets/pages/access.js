// The pages for access control: a list and a form for each kind of object.
//
// The API has no check-and-set for these objects, so a save first reads the object again, and stops if it has changed.

import { KINDS, grants } from "../access/kinds.js";
import { ApiError, acls, isUnknownToken, pathOf, request } from "../api.js";
import { h, patch } from "../dom.js";
import { byName } from "../format.js";
import { href } from "../routes.js";
import { List, Sources, confirmAction, empty, errorNotice, heading, link, mono, notice } from "../widgets.js";
import { saveForm, table, tabs } from "../widgets.js";

/** @import { Field } from "../access/fields.js" */
/** @import { Kind } from "../access/kinds.js" */
/** @import { Reply } from "../api.js" */
/** @import { Route } from "../routes.js" */
/** @import { AclObject } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */

/**
 * @param {AbortSignal} end
 * @param {Route} route
 * @returns {Page | undefined} `undefined` if the route is no page for access control
 */
export function accessPage(end, { page, name, params }) {
  const kind = KINDS.find((other) => other.page === page);
  if (!kind) return undefined;
  if (!name && !params.has("new")) return listPage(end, kind);
  const view = new ObjectView(end, kind, name);
  return { title: kind.title, content: view.content, isDirty: () => view.isDirty() };
}

/**
 * What a search finds an object by. A token is also found by the permissions of its roles.
 * @param {AclObject} object
 * @param {Map<string | undefined, AclObject>} roles by ID
 * @returns {string[]}
 */
function textsOf(object, roles) {
  const { AccessorID, ID, Name, Description, AuthMethod, Selector, BindName, Policies, Roles } = object;
  const linked = [...(Policies ?? []), ...(Roles ?? [])].map((other) => other.ID);
  const texts = [AccessorID, ID, Name, Description, AuthMethod, Selector, BindName, ...linked];
  const ofRoles = (Roles ?? []).flatMap((role) => roles.get(role.ID) ?? []).flatMap((role) => textsOf(role, roles));
  return [...texts.map((text) => text ?? ""), ...grants(object), ...ofRoles];
}

/**
 * @param {AbortSignal} end
 * @param {Kind} kind
 * @returns {Page}
 */
function listPage(end, { page, title, idOf, nameOf, noun, columns }) {
  const sections = tabs(Object.fromEntries(KINDS.map((kind) => [kind.page, kind.title])), page);
  if (acls.areDisabled) {
    return { title, content: [heading([title]), sections, empty("ACLs are disabled. Set acl.enabled to use them.")] };
  }
  const sources = new Sources(end);
  /** @type {Column<AclObject>} */
  const first = { title: "Name", class: "name", cell: (object) => link(href(page, idOf(object)), nameOf(object)) };
  /** @type {AclObject[] | undefined} */
  let objects;
  /** @type {Map<string | undefined, AclObject> | undefined} */
  let roles = page === "tokens" ? undefined : new Map();
  /** @type {List<AclObject>} */
  const list = new List({
    noun: title.toLowerCase(),
    textsOf: (object) => textsOf(object, roles ?? new Map()),
    render: (rows) => table([first, ...columns], rows, idOf),
  });
  // Without the roles, a search of tokens would miss some.
  const show = () => list.show(roles && objects);
  sources.follow(`acl/${page}`, (/** @type {Reply<AclObject[]> | undefined} */ reply) => {
    objects = reply?.data?.toSorted((a, b) => byName(nameOf(a), nameOf(b)));
    show();
  });
  if (!roles) {
    sources.follow("acl/roles", (/** @type {Reply<AclObject[]> | undefined} */ reply) => {
      roles = reply && new Map(reply.data?.map((role) => [role.ID, role]));
      show();
    });
  }
  const create = h("a", { class: "button primary", href: href(page, "", { new: "1" }) }, `New ${noun}`);
  return { title, content: [heading([title], list.search, create), sections, sources.notices, list.element] };
}

/**
 * Focuses the control of a new form that stands for `old`, or else its button Save.
 * @param {HTMLElement} form
 * @param {Element} old
 */
function refocus(form, old) {
  /** @param {Element} control */
  const labelOf = (control) => control.getAttribute("aria-label") ?? control.closest("label")?.firstChild?.textContent;
  const controls = [...form.querySelectorAll("input:enabled, select:enabled, textarea")];
  const next = controls.find((control) => labelOf(control) === labelOf(old)) ?? form.querySelector("button.primary");
  if (next instanceof HTMLElement) next.focus({ preventScroll: true });
}

class ObjectView {
  content;
  #heading = h("div");
  #body = h("div", { class: "stack" });
  #outcome = h("div", { class: "stack" });
  #actions = h("div", { class: "line" });
  /** @type {Field[]} */
  #fields = [];
  /** @type {AclObject | undefined} the version that the form started from; `undefined` for a new object */
  #stored;
  /** The fields' values at that time. */
  #unedited = "{}";
  #isWriting = false;
  #end;
  #kind;
  #endpoint;

  /**
   * @param {AbortSignal} end
   * @param {Kind} kind
   * @param {string} id empty for a new object
   */
  constructor(end, kind, id) {
    this.#end = end;
    this.#kind = kind;
    this.#endpoint = `acl/${kind.noun.replace(" ", "-")}`;
    this.content = [this.#heading, this.#body];
    this.#showHeading(id);
    if (!id) this.#show(undefined);
    else {
      this.#read(id).then(
        (object) => (object ? this.#show(object) : patch(this.#body, empty(`This ${kind.noun} does not exist.`))),
        (error) => patch(this.#body, errorNotice(error)),
      );
    }
  }

  isDirty() {
    try {
      return JSON.stringify(this.#values()) !== this.#unedited;
    } catch {
      return true;
    }
  }

  /** Throws a `SyntaxError` for invalid JSON. */
  #values() {
    return Object.assign({}, ...this.#fields.map((field) => field.read()));
  }

  /**
   * @param {string} id
   * @returns {Promise<AclObject | null>}
   */
  async #read(id) {
    try {
      return /** @type {Reply<AclObject>} */ (await request(pathOf(this.#endpoint, id))).data;
    } catch (error) {
      if (!isUnknownToken(error)) throw error;
      // The API says this of a missing token and of the user's own. This request fails only for the latter.
      await request("acl/templated-policies");
      return null;
    }
  }

  /** @param {string} name */
  #showHeading(name) {
    const { page, title } = this.#kind;
    patch(this.#heading, heading([link(href(page), title), h("span", { class: "path" }, name)]));
  }

  /** @param {AclObject | undefined} object */
  #show(object) {
    const { fields, noun, nameOf, above, below } = this.#kind;
    const focused = this.#body.contains(document.activeElement) ? document.activeElement : null;
    this.#stored = object;
    this.#fields = fields(object ?? {}, !object);
    this.#unedited = JSON.stringify(this.#values());
    this.#showHeading(object ? nameOf(object) : `New ${noun}`);
    const card = h("div", { class: "card padded fields" }, this.#fields.map((field) => field.element));
    const footer = h("div", { class: "stack footer" }, this.#outcome, this.#actions);
    const form = saveForm(() => void this.#save(false), card, footer);
    form.oninput = () => this.#showActions();
    patch(this.#outcome);
    this.#showActions();
    const parts = [object && above?.(object), form, object && below?.(object)];
    this.#body.replaceChildren(...parts.filter((part) => part instanceof Node));
    if (focused) refocus(form, focused);
  }

  #showActions() {
    const { page } = this.#kind;
    const [stored, isDirty] = [this.#stored, this.isDirty()];
    const isIdle = this.#isWriting || (stored !== undefined && !isDirty);
    const state = this.#isWriting ? "Saving…" : stored && (isDirty ? "Unsaved changes" : "Saved");
    patch(
      this.#actions,
      h("button", { class: "primary", "aria-disabled": String(isIdle) }, stored ? "Save" : "Create"),
      !stored && h("a", { class: "button", href: href(page) }, "Cancel"),
      h("span", { class: "muted grow", role: "status" }, state),
      stored && h("button", { type: "button", class: "danger", onclick: () => void this.#delete(stored) }, "Delete"),
    );
  }

  /** @param {boolean} overwrites whether to save over a change by someone else */
  async #save(overwrites) {
    if (this.#isWriting) return;
    const [{ page, idOf }, stored] = [this.#kind, this.#stored];
    this.#isWriting = true;
    this.#showActions();
    try {
      const values = { ...this.#values(), ExpirationTime: stored?.ExpirationTime };
      // Creating an auth method would replace one of the same name.
      const id = stored ? idOf(stored) : idOf(values);
      const current = id && !overwrites ? await this.#read(id) : stored;
      if (current?.ModifyIndex !== stored?.ModifyIndex) return patch(this.#outcome, this.#conflict(current));
      const path = stored ? pathOf(this.#endpoint, id) : this.#endpoint;
      /** @type {Reply<AclObject>} */
      const { data, warning } = await request(path, { method: "PUT", body: JSON.stringify(values) });
      if (!data || this.#end.aborted) return;
      history.replaceState(null, "", href(page, idOf(data)));
      this.#show(data);
      patch(this.#outcome, warning !== "" && notice("warn", "Saved with a warning.", warning));
    } catch (error) {
      patch(this.#outcome, this.#failure(error));
    } finally {
      this.#isWriting = false;
      this.#showActions();
    }
  }

  /** @param {unknown} error */
  #failure(error) {
    const isRefusal = error instanceof ApiError && [400, 409, 500].includes(error.status);
    if (!isRefusal && !(error instanceof SyntaxError)) return errorNotice(error);
    const line = this.#fields.map((field) => field.point?.(error)).find(Boolean);
    return notice("bad", line ? `Error in line ${line}.` : "The request failed.", error.message);
  }

  /** @param {AclObject | null | undefined} current */
  #conflict(current) {
    const { noun } = this.#kind;
    if (!this.#stored) return notice("bad", "Not created.", `This ${noun} exists already.`);
    if (!current) return notice("bad", "Not saved.", `The ${noun} was deleted while you edited it.`);
    const choices = h(
      "div",
      { class: "line" },
      h("button", { type: "button", class: "danger", onclick: () => void this.#save(true) }, "Save my version"),
      h("button", { type: "button", onclick: () => this.#show(current) }, "Discard my edit"),
    );
    return notice("warn", "Not saved.", `The ${noun} was changed while you edited it.`, choices);
  }

  /** @param {AclObject} object */
  async #delete(object) {
    const { page, noun, idOf, nameOf, loss } = this.#kind;
    if (!(await confirmAction(`Delete ${noun}`, "Delete ", mono(nameOf(object)), `? ${loss}`))) return;
    try {
      await request(pathOf(this.#endpoint, idOf(object)), { method: "DELETE" });
      [this.#fields, this.#unedited] = [[], "{}"];
      if (!this.#end.aborted) location.replace(href(page));
    } catch (error) {
      patch(this.#outcome, this.#failure(error));
    }
  }
}
