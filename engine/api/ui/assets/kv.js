// Keys and values: encodings, breadcrumbs and lock holders.

import { request } from "./api.js";
import { h } from "./dom.js";
import { isCurrent } from "./live.js";
import { href } from "./routes.js";
import { icon, link, muted } from "./widgets.js";

/** @import { Session } from "./types.js" */

/**
 * Throws if `base64` is invalid.
 * @param {string} base64
 */
export const fromBase64 = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/** @param {Uint8Array} bytes */
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

/**
 * The number of bytes in a value.
 * @param {string} base64
 */
export const sizeOf = (base64) => Math.floor((base64.replace(/=+$/, "").length * 3) / 4);

/**
 * A value as a text area can hold it; `null` if it would not come back unchanged. A text area turns every line
 * break into LF, so `newline` says which one the value has.
 * @param {string} base64
 */
export function asText(base64) {
  const decoded = new TextDecoder("utf-8", { ignoreBOM: true }).decode(fromBase64(base64));
  const newline = decoded.includes("\r\n") ? "\r\n" : "\n";
  const text = decoded.replaceAll(newline, "\n");
  return /[^\P{Cc}\t\n]/u.test(text) || fromText(text, newline) !== base64 ? null : { text, newline };
}

/**
 * The inverse of `asText`.
 * @param {string} text
 * @param {string} newline
 */
export const fromText = (text, newline) => toBase64(new TextEncoder().encode(text.replaceAll("\n", newline)));

/**
 * The folder that holds a key or a folder; empty for the root.
 * @param {string} key
 */
export const parentOf = (key) => key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);

/**
 * Why Consul's clients and `curia kv` could not request a key of this name, with the remedy; `null` if they can.
 * @param {string} key
 */
export function nameMistake(key) {
  if (key.startsWith("/")) return "Clients drop a leading slash, and would read another key. Remove the slash.";
  if (key.includes("//")) return "Clients cannot request a key with two slashes in a row. Remove one of them.";
  if (/(^|\/)\.\.?(\/|$)/.test(key)) return "Clients cannot request a key with a segment . or .. in it. Remove it.";
  const [unprintable] = /[^\p{L}\p{M}\p{N}\p{P}\p{S} ]/u.exec(key) ?? [];
  const code = unprintable?.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0");
  return code ? `Clients cannot request a key with the unprintable character U+${code}. Remove it.` : null;
}

/**
 * Why a value is not JSON although it should be; `null` otherwise. It should be if its key ends in `.json`, or if it
 * replaces a JSON object or array.
 * @param {string} key
 * @param {string} value in Base64
 * @param {string} replaced in Base64
 */
export function jsonMistake(key, value, replaced) {
  /** @param {string} base64 */
  const decode = (base64) => new TextDecoder().decode(fromBase64(base64));
  /** @param {string} text */
  const syntaxError = (text) => {
    try {
      JSON.parse(text);
      return null;
    } catch (error) {
      return error instanceof Error ? error.message : String(error);
    }
  };
  const former = decode(replaced);
  const wasJson = /^\s*[[{]/.test(former) && !syntaxError(former);
  return wasJson || /\.json$/i.test(key) ? syntaxError(decode(value)) : null;
}

/**
 * Links to the folders above a key or folder, followed by its own name.
 * @param {string} key
 * @param {string} page the page that the links open
 * @param {string} root the name of the topmost folder
 */
export function breadcrumbs(key, page = "keys", root = "Keys") {
  if (key === "") return [root];
  const segments = key.match(/[^/]*\/|[^/]+$/g) ?? [];
  const crumbs = segments.map((segment, at) => {
    const folder = segments.slice(0, at + 1).join("");
    return folder === key ? h("span", {}, segment) : link(href(page, folder), segment);
  });
  return [link(href(page), root), h("span", { class: "path" }, crumbs)];
}

/** A session's name and node never change, but the right to read them does. */
const HOLDER_AGE_MS_MAX = 10_000;

/** The sessions that hold the locks on a page. */
export class Holders {
  /** @type {Map<string, {session: Session | undefined, readAt: number}>} */
  #sessions = new Map();

  /**
   * Looks up the sessions that were not read lately. One that cannot be read is shown by its ID.
   * @param {(string | undefined)[]} ids
   * @param {AbortSignal} signal
   */
  async load(ids, signal) {
    for (const id of ids) {
      if (!id || Date.now() - (this.#sessions.get(id)?.readAt ?? 0) < HOLDER_AGE_MS_MAX) continue;
      const reply = await request(`session/info/${id}`, { query: { stale: true }, signal }).catch(() => null);
      const session = /** @type {Session[] | undefined} */ (reply?.data)?.[0];
      // A server that lags may not have a new session yet.
      if (session || reply?.isFiltered) this.#sessions.set(id, { session, readAt: Date.now() });
      else if (reply) this.#sessions.delete(id);
    }
  }

  /** @param {string} id */
  render(id) {
    const session = this.#sessions.get(id)?.session;
    const name = link(href("sessions", "", { q: id }), session?.Name || id);
    const node = session ? [" on ", link(href("nodes", session.Node), session.Node)] : [];
    return h("span", { class: "holder" }, icon("lock"), name, node, !isCurrent() && muted(" (last known)"));
  }
}
