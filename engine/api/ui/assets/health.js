// Summarizes and shows health checks.

import { h } from "./dom.js";
import { byName, integer } from "./format.js";
import { badge, icon, mono, muted } from "./widgets.js";

/** @import { Check, Totals } from "./types.js" */
/** @import { Column } from "./widgets.js" */
/** @typedef {(typeof STATUSES)[number] | undefined} Status `undefined` without checks */

/** From worst to best. */
const STATUSES = /** @type {const} */ (["critical", "degraded", "warning", "passing"]);
/** Those that a single check can have. */
const CHECK_STATUSES = STATUSES.filter((status) => status !== "degraded");
const TONES = /** @type {const} */ ({ critical: "bad", degraded: "warn", warning: "warn", passing: "good" });
const LABELS = /** @type {const} */ ({
  critical: "Critical",
  degraded: "Degraded",
  warning: "Warning",
  passing: "Passing",
});

/** @param {Check} check */
const statusOf = (check) => CHECK_STATUSES.find((status) => status === check.Status) ?? "critical";

/** @param {Check[]} checks */
export const worst = (checks) => STATUSES.find((status) => checks.some((check) => statusOf(check) === status));

/** @param {Totals} totals */
const worstOfTotals = (totals) => CHECK_STATUSES.find((status) => totals[`Checks${LABELS[status]}`] > 0);

/**
 * A service or node with a critical check is only degraded while it has a healthy instance.
 * @param {Totals} totals
 * @returns {Status}
 */
export const statusOfTotals = (totals) =>
  totals.ChecksCritical > 0 && totals.InstancesPassing > 0 ? "degraded" : worstOfTotals(totals);

/**
 * Sorts what needs attention first, and otherwise by name.
 * @template {{name: string, status: Status}} R
 * @param {R[]} rows
 */
export function worstFirst(rows) {
  const rank = (/** @type {R} */ row) => STATUSES.indexOf(row.status ?? "passing");
  return rows.toSorted((a, b) => rank(a) - rank(b) || byName(a.name, b.name));
}

/**
 * What a search finds checks by.
 * @param {Check[]} checks
 */
export const checkTexts = (checks) => [worst(checks) ?? "", ...checks.flatMap((check) => [check.Name, check.Output])];

/**
 * What a search finds a summary by.
 * @param {Totals} totals
 */
export const totalsTexts = (totals) => [
  statusOfTotals(totals) ?? "",
  worstOfTotals(totals) ?? "",
  ...Object.values(totals.FailingCheck ?? {}),
];

/** @param {Status} status */
export const healthBadge = (status) => (status ? badge(TONES[status], LABELS[status]) : badge("neutral", "No checks"));

/**
 * The number of services, nodes or instances in each status.
 * @param {{status: Status}[]} rows
 */
export function summary(rows = []) {
  return STATUSES.map((status) => {
    const count = rows.filter((row) => row.status === status).length;
    return count > 0 && badge(TONES[status], `${integer(count)} ${status}`);
  });
}

/** @param {Totals} totals */
export function healthyInstances({ InstancesPassing, InstanceCount }) {
  if (InstanceCount === 0) return muted("none");
  const text = `${integer(InstancesPassing)} of ${integer(InstanceCount)} healthy`;
  if (InstancesPassing === InstanceCount) return text;
  const tone = InstancesPassing === 0 ? "bad" : "warn";
  return h("span", { class: `count ${tone}` }, icon(tone), text);
}

/** @param {Totals} totals */
function checkCounts(totals) {
  const counts = CHECK_STATUSES.map((status) => {
    const count = totals[`Checks${LABELS[status]}`];
    const attributes = { class: `count ${TONES[status]}`, role: "img", "aria-label": `${count} ${status}` };
    return count > 0 && h("span", attributes, icon(TONES[status]), integer(count));
  });
  return h("span", { class: "counts" }, counts);
}

/** @param {Totals} totals */
function failingCheck({ FailingCheck: check }) {
  return check && h("span", { class: "clamp" }, check.Name, check.Output && muted(`: ${check.Output}`));
}

/**
 * The last columns of the lists of services and nodes.
 * @type {Column<Totals>[]}
 */
export const CHECK_COLUMNS = [
  { title: "Checks", class: "fit wide", cell: checkCounts },
  { title: "Failing check", class: "wide", cell: failingCheck },
];

/**
 * Checks with their output.
 * @param {Check[]} checks
 */
export function checkList(checks) {
  const sorted = worstFirst(checks.map((check) => ({ name: check.Name, status: statusOf(check), check })));
  const items = sorted.map(({ check, status }) => {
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
