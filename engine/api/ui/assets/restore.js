// The command that brings a prefix back from a snapshot archive, for the user to paste into a shell.

import { h } from "./dom.js";
import { datacenter } from "./routes.js";
import { muted } from "./widgets.js";

/** What stands before the command. */
export const ARCHIVE_NOTE =
  "If you have a snapshot archive from curia snapshot save or the snapshot agent, give its file as ARCHIVE. " +
  "The keys come back as they were when it was saved, without later changes: ";

/**
 * Quotes a word for a POSIX shell. An invisible character would not survive copying, so its bytes are spelled out.
 * @param {string} word
 */
function quoted(word) {
  if (/^[\w./-]+$/.test(word)) return word;
  if (!/(?! )[\p{C}\p{Z}]/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  /** @param {string} character */
  const octal = (character) =>
    Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `$'${word.replace(/[^\w./ -]/gu, octal)}'`;
}

/**
 * @param {string} prefix
 * @param {string[]} flags
 */
export function restoreCommand(prefix, ...flags) {
  // An argument ends at a NUL, and JSON has replaced the bytes that are not UTF-8.
  if (prefix.includes("\0") || prefix.includes("\ufffd")) {
    return muted("This name cannot be given as an argument. Use curia kv restore with a shorter prefix.");
  }
  const words = ["curia", "kv", "restore", ...flags];
  if (datacenter()) words.push(`-datacenter=${quoted(datacenter())}`);
  if (!prefix) return h("code", { class: "mono command" }, [...words, "-all", "ARCHIVE"].join(" "));
  if (!prefix.endsWith("/") && !flags.includes("-exact")) words.push("-prefix");
  if (prefix.startsWith("-")) words.push("--");
  // The command drops one leading slash.
  words.push("ARCHIVE", quoted(prefix.startsWith("/") ? `/${prefix}` : prefix));
  return h("code", { class: "mono command" }, words.join(" "));
}
