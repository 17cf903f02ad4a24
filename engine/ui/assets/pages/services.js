// The list of services, and one service with its instances.

import { pathOf } from "../api.js";
import { h, patch } from "../dom.js";
import { address } from "../format.js";
import { checkCounts, checkList, checkTexts, firstFailure, groupChecks } from "../health.js";
import { healthBadge, summary, worstFirst } from "../health.js";
import { href } from "../routes.js";
import { List, Sources, heading, link, metaPairs, mono, muted, table, tags } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Check, Instance } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */
/** @typedef {{name: string, tags: string[], checks: Check[]}} ServiceRow */
/** @typedef {{name: string, instance: Instance, checks: Check[]}} InstanceRow */

/** @type {Column<ServiceRow>[]} */
const COLUMNS = [
  { title: "Health", class: "fit", cell: ({ checks }) => healthBadge(checks) },
  { title: "Service", class: "name", cell: ({ name }) => link(href("services", name), name) },
  { title: "Tags", cell: (service) => tags(service.tags) },
  { title: "Checks", class: "fit wide", cell: ({ checks }) => checkCounts(checks) },
  { title: "Failing check", class: "wide", cell: ({ checks }) => firstFailure(checks) },
];

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function servicesPage(end) {
  const sources = new Sources(end);
  const totals = h("div", { class: "line" });
  /** @type {List<ServiceRow>} */
  const list = new List({
    noun: "services",
    textsOf: (service) => [service.name, ...service.tags, ...checkTexts(service.checks)],
    render: (rows) => table(COLUMNS, rows, ({ name }) => name),
  });
  /** @type {Reply<Record<string, string[]>> | undefined} */
  let services;
  /** @type {Reply<Check[]> | undefined} */
  let checks;
  const show = () => {
    const rows = services && checks && serviceRows(services.data ?? {}, checks.data ?? []);
    patch(totals, summary(rows));
    list.show(rows);
  };
  sources.follow("catalog/services", (/** @type {typeof services} */ reply) => {
    services = reply;
    show();
  });
  sources.follow("health/state/any", (/** @type {typeof checks} */ reply) => {
    checks = reply;
    show();
  });
  return { title: "Services", content: [heading(["Services"], totals, list.search), sources.notices, list.element] };
}

/**
 * A service has its own checks, and those of the nodes that run them.
 * @param {Record<string, string[]>} services
 * @param {Check[]} checks
 * @returns {ServiceRow[]}
 */
function serviceRows(services, checks) {
  const byService = groupChecks(checks, "ServiceName");
  const byNode = groupChecks(checks.filter((check) => !check.ServiceID), "Node");
  const rows = Object.entries(services).map(([name, serviceTags]) => {
    const own = byService.get(name) ?? [];
    const ofNodes = [...groupChecks(own, "Node").keys()].flatMap((node) => byNode.get(node) ?? []);
    return { name, tags: serviceTags, checks: [...own, ...ofNodes] };
  });
  return worstFirst(rows);
}

/**
 * @param {AbortSignal} end
 * @param {string} name
 * @returns {Page}
 */
export function servicePage(end, name) {
  const sources = new Sources(end);
  const totals = h("div", { class: "line" });
  /** @type {List<InstanceRow>} */
  const list = new List({
    noun: "instances",
    textsOf: ({ instance: { Node, Service }, checks }) => [
      Node.Node,
      Service.ID,
      address(Service.Address || Node.Address, Service.Port),
      ...(Service.Tags ?? []),
      ...metaPairs(Service.Meta),
      ...checkTexts(checks),
    ],
    render: (rows) => rows.map(instanceCard),
  });
  sources.follow(pathOf("health/service", name), (/** @type {Reply<Instance[]> | undefined} */ reply) => {
    const rows = reply?.data?.map((instance) => ({
      name: `${instance.Service.ID} ${instance.Node.Node}`,
      instance,
      checks: instance.Checks ?? [],
    }));
    patch(totals, summary(rows));
    list.show(rows && worstFirst(rows));
  });
  const title = [link(href("services"), "Services"), h("span", { class: "path" }, name)];
  return { title: name, content: [heading(title, totals, list.search), sources.notices, list.element] };
}

/** @param {InstanceRow} row */
function instanceCard({ name, instance: { Node, Service }, checks }) {
  const head = h(
    "div",
    { class: "card-head" },
    healthBadge(checks),
    h("h2", {}, Service.ID),
    h("span", {}, muted("on "), link(href("nodes", Node.Node), Node.Node)),
    mono(address(Service.Address || Node.Address, Service.Port)),
    tags([...(Service.Tags ?? []), ...metaPairs(Service.Meta)]),
  );
  return h("section", { class: "card", "data-key": name }, head, checkList(checks));
}
