// The input for the lifetime of a key or token. It takes days and weeks, which Go's notation lacks.

import { h } from "./dom.js";

/** Go's notation for no end. */
export const NEVER = "0";

/** @type {[names: RegExp, unit: string, factor: number][]} */
const UNITS = [
  [/^ms$/, "ms", 1],
  [/^(s|secs?|seconds?)$/, "s", 1],
  [/^(m|mins?|minutes?)$/, "m", 1],
  [/^(h|hours?)$/, "h", 1],
  [/^(d|days?)$/, "h", 24],
  [/^(w|weeks?)$/, "h", 7 * 24],
];
const PART = /(\d+(?:\.\d+)?)\s*([a-z]+)\s*/gi;

/**
 * A lifetime in Go's notation; empty for an empty text, and `null` for an invalid one.
 * @param {string} text
 */
function parseLifetime(text) {
  if (/^(never|none|until logout|0)$/i.test(text)) return NEVER;
  if (text.replace(PART, "") !== "") return null;
  let lifetime = "";
  for (const [, count, name = ""] of text.matchAll(PART)) {
    // A capital M may mean months.
    const [, unit, factor = 1] = UNITS.find(([names]) => name !== "M" && names.test(name.toLowerCase())) ?? [];
    if (!unit) return null;
    lifetime += `${Number(count) * factor}${unit}`;
  }
  return lifetime;
}

/** @param {string} placeholder */
export function lifetimeInput(placeholder) {
  return h("input", { class: "lifetime", placeholder, autocomplete: "off", autocapitalize: "off" });
}

/**
 * What `input` holds, in Go's notation; empty if it is empty. If it is invalid, the result is `null`, and its form
 * reports that on submit.
 * @param {HTMLInputElement} input
 */
export function readLifetime(input) {
  const text = input.value.trim();
  const lifetime = parseLifetime(text);
  const mistake = `"${text}" is no duration. Give one such as 90s, 1h30m or 7d, or the word never.`;
  input.setCustomValidity(lifetime === null ? mistake : "");
  return lifetime;
}
