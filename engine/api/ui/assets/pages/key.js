// Views, creates, edits and deletes one key.
//
// A write is a check-and-set against a version that the user has seen, unless the user waives the check. A change by
// someone else never replaces an unsaved edit, or the text of a focused editor: the page shows both versions, and the
// user chooses.

import { ApiError, isDenied, pathOf, request } from "../api.js";
import { differences } from "../diff.js";
import { h, patch } from "../dom.js";
import { Downloads } from "../downloads.js";
import { Editor } from "../editor.js";
import { age, dateTime, goSeconds, integer } from "../format.js";
import { NO_ENTRY, saveKey, setTtl } from "../key-writes.js";
import { Holders, asText, breadcrumbs, jsonMistake, nameMistake, parentOf } from "../kv.js";
import { follow, isCurrent, onCurrentChange, read, refresh } from "../live.js";
import { href } from "../routes.js";
import { confirmAction, errorNotice, facts, heading, mono, muted, notice, readNotice } from "../widgets.js";
import { buttonLink, choice, keptEditNotice, newerNotice, saveForm, saveStatus } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Child } from "../dom.js" */
/** @import { Content } from "../editor.js" */
/** @import { Version } from "../key-writes.js" */
/** @import { Entry, KeyHistory } from "../types.js" */
/** @import { Page } from "../widgets.js" */

/** In place of a modify index, for a write without a check. */
const ANY_INDEX = "";
const CHECK_FAILED = "The key was changed or deleted first.";

/** @type {(a: Content | null, b: Content) => boolean} */
const isSame = (a, b) => a?.value === b.value && a.flags === b.flags;

/** @type {(entry: Entry | undefined) => Version} */
const versionOf = (entry) =>
  entry ? { value: entry.Value ?? "", flags: entry.Flags, index: entry.ModifyIndex } : NO_ENTRY;

/**
 * Whether a key that is gone has expired, as far as its history tells.
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function hasExpired(key, signal) {
  /** @type {Reply<KeyHistory> | null} */
  const reply = await read("operator/kv/history", { query: { key, limit: "1" }, signal }).catch(() => null);
  return reply?.data?.Changes[0]?.Expired === true;
}

/**
 * Shows the stored version beside the one in the editor.
 * @param {Version} stored
 */
function storedVersion({ value, flags }) {
  const text = asText(value)?.text;
  const about = `The key now has the flags ${flags} and this value${text === undefined ? ", in Base64" : ""}:`;
  return [about, h("pre", {}, text ?? value)];
}

/**
 * @param {string} stored in Base64
 * @param {string} edited in Base64
 */
function valueDifferences(stored, edited) {
  if (stored === edited) return false;
  const [theirs, mine] = [asText(stored)?.text, asText(edited)?.text];
  const areTexts = theirs !== undefined && mine !== undefined && theirs !== mine;
  return areTexts ? differences(theirs, mine) : differences(stored, edited);
}

/**
 * Asks before a value that should be JSON is saved with a syntax error.
 * @param {string} key
 * @param {Content} content
 * @param {Content} replaced
 */
async function confirmSyntax(key, content, replaced) {
  const mistake = jsonMistake(key, content.value, replaced.value);
  return !mistake || confirmAction("Save invalid JSON", "The value of ", mono(key), ` is not valid JSON: ${mistake}`);
}

/**
 * @param {AbortSignal} end
 * @param {string} folder
 * @returns {Page}
 */
export function newKeyPage(end, folder) {
  const name = h("input", { class: "mono", required: true, autofocus: true, autocapitalize: "off" });
  name.value = folder;
  const validate = () => void [editor.get(), editor.ttl()];
  /** @type {Editor} */
  const editor = new Editor({ fileName: () => name.value, onEdit: validate, onTtlEdit: validate });
  const outcome = h("div", { class: "stack" });
  let isCreated = false;

  const create = async () => {
    const [key, content, ttl] = [name.value, editor.get(), editor.ttl()];
    const mistake = nameMistake(key);
    if (mistake) return patch(outcome, notice("bad", "Not created.", mistake));
    if (!content || ttl === null || !(await confirmSyntax(key, content, NO_ENTRY))) return;
    try {
      isCreated = (await saveKey(key, content, NO_ENTRY.index, ttl)) !== null;
      if (!isCreated) patch(outcome, notice("bad", "Not created.", "The key ", mono(key), " exists already."));
      else if (!end.aborted) location.replace(href("key", key));
    } catch (error) {
      patch(outcome, errorNotice(error, "Not created."));
    }
  };
  const cancel = buttonLink(href("keys", folder), "Cancel");
  const actions = h("div", { class: "line" }, h("button", { class: "primary" }, "Create"), cancel);
  const footer = h("div", { class: "stack footer" }, outcome, actions);
  const form = saveForm(() => void create(), h("label", { class: "field" }, "Key", name), editor.element, footer);
  return {
    title: "New key",
    content: [heading(["New key"]), form],
    isDirty: () => !isCreated && !isSame(editor.get(), NO_ENTRY),
  };
}

/**
 * @param {AbortSignal} end
 * @param {string} key
 * @returns {Page}
 */
export function keyPage(end, key) {
  const view = new KeyView(end, key);
  const ended = buttonLink(href("ended-sessions", "", { key }), "Ended sessions");
  const top = heading(breadcrumbs(key), buttonLink(href("history", key), "History"), ended);
  return { title: key, content: [top, ...view.content], isDirty: () => view.isDirty() };
}

class KeyView {
  content;
  #readFailure = h("div", { class: "stack" });
  #outcome = h("div", { class: "stack" });
  #about = h("div", { class: "stack" });
  #actions = h("div", { class: "line" });
  #holders = new Holders();
  /** @type {Entry | undefined} the key as it was read last */
  #entry;
  /** When that was, in ms since 1970. */
  #readAt = 0;
  /** @type {{hasExpired: boolean, hadTtl: boolean} | undefined} how the key has gone while the page was open */
  #loss;
  /** @type {Version} the version that was read or written last */
  #stored = NO_ENTRY;
  /** @type {Version} the version that the user's edit started from */
  #base = NO_ENTRY;
  /** Whether the user has typed. The text may equal that of `#base` all the same, as when a counter is reset. */
  #hasTyped = false;
  /** The label of the write that is under way. */
  #pending = "";
  /** @type {Content & {ttl: string} | undefined} what a save has sent whose outcome is unknown */
  #unconfirmed;
  /** @type {string | undefined} the name of the file that the edit was loaded from */
  #file;
  #downloads;
  #end;
  #key;
  #editor;
  #form;

  /**
   * @param {AbortSignal} end
   * @param {string} key
   */
  constructor(end, key) {
    this.#end = end;
    this.#key = key;
    this.#downloads = new Downloads(key);
    this.#editor = new Editor({
      fileName: () => key.slice(parentOf(key).length),
      onEdit: () => {
        this.#hasTyped = true;
        this.#show();
      },
      onTtlEdit: () => this.#show(),
      onDownload: () => this.#downloads.noteDownload(this.#base.index),
      onLoad: (file) => this.#rebaseOnDownload(file),
    });
    const footer = h("div", { class: "stack footer" }, this.#outcome, this.#actions);
    this.#form = saveForm(() => void this.#save(this.#base.index), this.#about, this.#editor.element, footer);
    this.#form.hidden = true;
    this.content = [this.#readFailure, this.#form];
    /** @type {(reply: Reply<Entry[]>, signal: AbortSignal) => Promise<void>} */
    const onReply = async ({ data }, signal) => {
      const [entry, before] = [data?.[0], this.#entry];
      const readAt = Date.now();
      const loss = before && !entry && { hasExpired: await hasExpired(key, signal), hadTtl: Boolean(before.TTL) };
      await this.#holders.load([entry?.Session], signal);
      signal.throwIfAborted();
      this.#readAt = readAt;
      this.#loss = entry ? undefined : loss || this.#loss;
      this.#receive(entry);
    };
    follow(end, pathOf("kv", key), {}, onReply, (error) => {
      if (isDenied(error)) this.#dropData();
      patch(this.#readFailure, readNotice(error), isDenied(error) && this.isDirty() && keptEditNotice());
    });
    onCurrentChange(end, () => this.#show());
  }

  isDirty() {
    return this.#isEdited() || this.#editor.ttl() !== "";
  }

  /** Whether the user has changed the value or the flags. */
  #isEdited() {
    return !isSame(this.#editor.get(), this.#base) || (this.#hasTyped && this.#isBehind());
  }

  #isBehind() {
    return this.#stored.index !== this.#base.index;
  }

  /** Forgets what the token may no longer read, except an edit. */
  #dropData() {
    if (!this.isDirty()) this.#reset(NO_ENTRY);
    this.#stored = this.#base;
    this.#entry = undefined;
    this.#form.hidden = true;
    this.#show();
  }

  /** @param {Entry | undefined} entry */
  #receive(entry) {
    // A failure to create the key says nothing about one that someone else has created.
    if (entry && !this.#entry && !this.isDirty()) patch(this.#outcome);
    this.#entry = entry;
    this.#stored = versionOf(entry);
    if (entry && this.#unconfirmed && isSame(this.#unconfirmed, this.#stored)) {
      this.#adoptSaved(this.#stored, this.#unconfirmed.ttl);
      patch(this.#outcome);
    }
    this.#form.hidden = false;
    patch(this.#readFailure);
    this.#show();
  }

  /**
   * Takes the result of a save. What the user has typed since it was sent stays as an edit.
   * @param {Version} version
   * @param {string} ttl that was sent
   */
  #adoptSaved(version, ttl) {
    this.#base = this.#stored = version;
    this.#unconfirmed = this.#loss = undefined;
    this.#hasTyped = !isSame(this.#editor.get(), version);
    if (this.#editor.ttl() === ttl) this.#editor.clearTtl();
    if (this.#file !== undefined) this.#downloads.noteSave(this.#file, version.index);
    this.#file = undefined;
  }

  /** @param {string} file */
  #rebaseOnDownload(file) {
    const index = this.#downloads.originOf(file);
    this.#file = file;
    // Only the index of that version is kept. No content has empty flags, so none passes for it.
    if (index !== undefined && index !== this.#base.index) this.#base = { value: "", flags: "", index };
  }

  /** @param {Version} version */
  #reset(version) {
    this.#base = version;
    this.#unconfirmed = this.#file = undefined;
    this.#hasTyped = false;
    this.#editor.set(version);
    this.#editor.clearTtl();
  }

  /** Moves on to the stored version, unless that would change what the user types, or hide a change by someone else. */
  #catchUp() {
    const stored = this.#stored;
    const isFocused = this.#editor.isFocused();
    const isUnchanged = isSame(stored, this.#base) && stored !== NO_ENTRY && this.#base !== NO_ENTRY;
    if (isUnchanged || !this.#isBehind()) this.#base = stored;
    else if (!isFocused && !this.isDirty()) this.#reset(stored);
    if (!isFocused && !this.#isEdited()) this.#hasTyped = false;
  }

  #show() {
    if (!this.#pending) this.#catchUp();
    const about = this.#entry ? this.#facts(this.#entry) : this.#missing();
    patch(this.#about, about, this.#isBehind() && !this.#pending && this.#conflict(this.#stored));
    this.#editor.describeTtl({ isKept: Boolean(this.#entry?.TTL), isRequired: this.#needsTtl() });
    this.#showActions();
  }

  /** Whether a save without a TTL would bring an expiring key back for ever. */
  #needsTtl() {
    return Boolean(this.#loss?.hasExpired || this.#loss?.hadTtl);
  }

  /** @param {Entry} entry */
  #facts({ ModifyIndex, CreateIndex, LockIndex, Session, TTL }) {
    /** @type {(text: string) => Node} */
    const lacking = (text) => muted(isCurrent() ? text : "unknown");
    const leftS = goSeconds(TTL ?? "");
    const expiry = dateTime(this.#readAt + 1000 * leftS);
    const about = facts([
      ["Modify index", integer(ModifyIndex)],
      ["Create index", integer(CreateIndex)],
      ["Lock index", integer(LockIndex)],
      ["Locked by", Session ? this.#holders.render(Session) : lacking("no session")],
      ["TTL", TTL && isCurrent() ? `expires at ${expiry}, in ${age(Math.ceil(leftS))}` : lacking("none")],
    ]);
    return h("div", { class: "card" }, about);
  }

  #missing() {
    const isUtf8 = !this.#key.includes("\ufffd");
    const creation = this.#needsTtl() ? "To create it again, give a TTL, or the word never." : "Saving creates it.";
    const hint = isUtf8 ? (nameMistake(this.#key) ?? creation) : "A key that is not UTF-8 cannot be opened here.";
    const title = isCurrent() ? "This key does not exist." : "This key was not found.";
    return notice("info", title, this.#loss?.hasExpired && "It has expired. ", hint);
  }

  /** @param {Version} stored */
  #conflict(stored) {
    const discard = () => {
      this.#reset(stored);
      patch(this.#outcome);
      this.#show();
    };
    /** @type {(label: string, index: string) => Node} */
    const save = (label, index) => choice(label, () => void (this.#form.reportValidity() && this.#save(index)), true);
    const choices = h(
      "div",
      { class: "line", "data-key": "choices" },
      save("Save my version", stored.index),
      choice("Discard my edit", discard),
      // A key that changes several times a second fails every check.
      this.#entry && save("Overwrite any version", ANY_INDEX),
    );
    if (!this.#entry) {
      const title = `The key ${this.#loss?.hasExpired ? "expired" : "was deleted"} while you edited it.`;
      return notice("warn", title, "Your edit is below.", choices);
    }
    if (!this.#isEdited()) {
      const show = () => {
        this.#editor.set((this.#base = stored));
        this.#show();
      };
      return newerNotice("key", show, ...storedVersion(stored));
    }
    const origin = this.#base.flags === "" && "The file may come from an earlier download. ";
    const marked = valueDifferences(stored.value, this.#editor.get()?.value ?? stored.value);
    const title = "The key was changed while you edited it.";
    return notice("warn", title, origin, ...storedVersion(stored), marked, choices);
  }

  #showActions() {
    const isDirty = this.isDirty();
    // A disabled button would drop the keyboard focus at each save.
    const isIdle = this.#pending !== "" || (!isDirty && this.#entry !== undefined);
    const isStored = this.#entry !== undefined && !this.#isBehind() && !this.#outcome.hasChildNodes();
    const remove = () => void this.#delete(this.#stored.index);
    patch(
      this.#actions,
      h("button", { class: "primary", "aria-disabled": String(isIdle) }, "Save"),
      saveStatus({ pending: this.#pending, isDirty, isStored }),
      this.#entry && h("button", { type: "button", class: "danger", onclick: remove }, "Delete"),
    );
  }

  /** @param {string} index */
  async #save(index) {
    const [content, ttl] = [this.#editor.get(), this.#editor.ttl()];
    if (!content || ttl === null || (ttl === "" && this.#needsTtl())) return;
    if (this.#entry && !this.#isEdited()) return ttl ? this.#saveTtl(ttl) : undefined;
    const mistake = index === NO_ENTRY.index && nameMistake(this.#key);
    if (mistake) return patch(this.#outcome, notice("bad", "Not created.", mistake));
    if (!(await confirmSyntax(this.#key, content, this.#stored))) return;
    await this.#write("Saving…", "Not saved.", async () => {
      const saved = await saveKey(this.#key, content, index, ttl).catch((error) => {
        if (error instanceof ApiError && error.isOutcomeUnknown) this.#unconfirmed = { ...content, ttl };
        throw error;
      });
      if (saved) this.#adoptSaved(saved, ttl);
      return saved ? undefined : [CHECK_FAILED];
    });
  }

  /** @param {string} ttl */
  #saveTtl(ttl) {
    return this.#write("Saving…", "Not saved.", async () => {
      await setTtl(this.#key, ttl);
      if (this.#editor.ttl() === ttl) this.#editor.clearTtl();
      return undefined;
    });
  }

  /** @param {string} index */
  async #delete(index) {
    const lock = this.#entry?.Session && " A session holds its lock.";
    const scope = index === ANY_INDEX && ", whatever it holds by then";
    if (!(await confirmAction("Delete key", "Delete ", mono(this.#key), scope, "?", lock))) return;
    await this.#write("Deleting…", "Not deleted.", async () => {
      const { data } = await request(pathOf("kv", this.#key), { method: "DELETE", query: { cas: index } });
      if (data !== true) {
        const anyVersion = choice("Delete any version", () => void this.#delete(ANY_INDEX), true);
        return [CHECK_FAILED, h("div", { class: "line" }, anyVersion)];
      }
      this.#reset((this.#stored = NO_ENTRY));
      if (!this.#end.aborted) location.replace(href("keys", parentOf(this.#key)));
      return undefined;
    });
  }

  /**
   * @param {string} label
   * @param {string} refused the title of a refusal
   * @param {() => Promise<Child[] | undefined>} write returns what the user is told if its check fails
   */
  async #write(label, refused, write) {
    if (this.#pending) return;
    this.#pending = label;
    this.#showActions();
    try {
      const refusal = await write();
      patch(this.#outcome, refusal && notice("bad", refused, ...refusal));
    } catch (error) {
      patch(this.#outcome, errorNotice(error, refused));
    }
    this.#pending = "";
    this.#show();
    refresh();
  }
}
