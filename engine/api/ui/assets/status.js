// The verdict and the problems of `/v1/operator/status`. The servers judge, so `curia status` says the same.

import { h } from "./dom.js";
import { badge, mono, muted } from "./widgets.js";

/** @import { Problem, Recommendation } from "./types.js" */
/** @import { Tone } from "./widgets.js" */

/** @type {Record<string, [Tone, string]>} */
const VERDICTS = { healthy: ["good", "Healthy"], warning: ["warn", "Warning"], critical: ["bad", "Critical"] };

/** @type {(verdict: string) => [Tone, string]} */
export const toneAndLabel = (verdict) => VERDICTS[verdict] ?? ["neutral", "Unknown"];

/** @param {string} remedy has commands between backticks */
const withCommands = (remedy) => remedy.split("`").map((part, at) => (at % 2 === 1 ? mono(part) : part));

/**
 * @param {HTMLElement} label
 * @param {Problem | Recommendation} finding
 */
const item = (label, { Kind, Server, Message, Remedy }) =>
  h(
    "li",
    {},
    label,
    h("div", {}, h("p", {}, h("strong", {}, Server || "Cluster"), `: ${Message}`), muted(...withCommands(Remedy))),
    h("span", { class: "mono muted wide" }, Kind),
  );

/** @type {(name: string, items: HTMLElement[]) => HTMLElement | false} */
const list = (name, items) => items.length > 0 && h("ul", { class: "card problems", "aria-label": name }, items);

/** @param {Problem[]} problems */
export const problemList = (problems) =>
  list("Problems", problems.map((problem) => item(badge(...toneAndLabel(problem.Severity)), problem)));

/** @param {Recommendation[]} recommendations */
export const recommendationList = (recommendations) =>
  list("Recommendations", recommendations.map((found) => item(badge("info", "Recommendation"), found)));
