// Summarizes and shows health checks.

import { h } from "./dom.js";
import { byName, integer } from "./format.js";
import { badge, icon, mono, muted } from "./widgets.js";

/** @import { Check } from "./types.js" */

/** From worst to best. */
const STATUSES = /** @type {const} */ (["critical", "warning", "passing"]);
const TONES = /** @type {const} */ ({ critical: "bad", warning: "warn", passing: "good" });
const LABELS = { critical: "Critical", warning: "Warning", passing: "Passing" };

/** @param {Check} check */
const statusOf = (check) => STATUSES.find((status) => status === check.Status) ?? "critical";

/**
 * The worst status; `undefined` without checks.
 * @param {Check[]} checks
 */
const worst = (checks) => STATUSES.find((status) => checks.some((check) => statusOf(check) === status));

/**
 * Sorts what needs attention first, and otherwise by name.
 * @template {{name: string, checks: Check[]}} R
 * @param {R[]} rows
 */
export function worstFirst(rows) {
  const ranked = rows.map((row) => ({ row, rank: STATUSES.indexOf(worst(row.checks) ?? "passing") }));
  return ranked.sort((a, b) => a.rank - b.rank || byName(a.row.name, b.row.name)).map(({ row }) => row);
}

/**
 * What a search finds checks by.
 * @param {Check[]} checks
 */
export const checkTexts = (checks) => [worst(checks) ?? "", ...checks.flatMap((check) => [check.Name, check.Output])];

/** @param {Check[]} checks */
export function healthBadge(checks) {
  const status = worst(checks);
  return status ? badge(TONES[status], LABELS[status]) : badge("neutral", "No checks");
}

/**
 * The number of checks in each status.
 * @param {Check[]} checks
 */
export function checkCounts(checks) {
  const counts = STATUSES.map((status) => {
    const count = checks.filter((check) => statusOf(check) === status).length;
    const attributes = { class: `count ${TONES[status]}`, role: "img", "aria-label": `${count} ${status}` };
    return count > 0 && h("span", attributes, icon(TONES[status]), integer(count));
  });
  return h("span", { class: "counts" }, counts);
}

/**
 * The number of services, nodes or instances in each status.
 * @param {{checks: Check[]}[]} rows
 */
export function summary(rows = []) {
  const statuses = rows.map((row) => worst(row.checks));
  return STATUSES.map((status) => {
    const count = statuses.filter((other) => other === status).length;
    return count > 0 && badge(TONES[status], `${integer(count)} ${status}`);
  });
}

/**
 * The first line of the worst failing check's output.
 * @param {Check[]} checks
 */
export function firstFailure(checks) {
  const status = worst(checks);
  const check = checks.find((other) => statusOf(other) === status);
  if (!check || status === "passing") return null;
  const [line] = check.Output.trim().split("\n", 1);
  return h("span", { class: "clamp" }, check.Name, line && muted(`: ${line}`));
}

/**
 * Checks with their output.
 * @param {Check[]} checks
 */
export function checkList(checks) {
  const sorted = worstFirst(checks.map((check) => ({ name: check.Name, checks: [check], check })));
  const items = sorted.map(({ check }) => {
    const status = statusOf(check);
    // Routine output fits beside the name.
    const isBrief = status === "passing" && /^.{0,80}\s*$/.test(check.Output);
    const scope = [check.ServiceID ? "service check" : "node check", check.Type].filter(Boolean).join(", ");
    const about = h("span", { class: "muted about" }, `${check.CheckID} · ${scope}`);
    return h(
      "li",
      { "data-key": check.CheckID },
      h("span", { class: `count ${TONES[status]}`, role: "img", "aria-label": LABELS[status] }, icon(TONES[status])),
      h("div", { class: "line" }, h("strong", {}, check.Name), about, isBrief && mono(check.Output)),
      check.Notes !== "" && h("p", { class: "muted" }, check.Notes),
      !isBrief && check.Output !== "" && h("pre", {}, check.Output),
    );
  });
  return items.length > 0 && h("ul", { class: "checks" }, items);
}

/**
 * Groups checks by a field.
 * @param {Check[]} checks
 * @param {"Node" | "ServiceName" | "ServiceID"} field
 */
export const groupChecks = (checks, field) => Map.groupBy(checks, (check) => check[field]);
