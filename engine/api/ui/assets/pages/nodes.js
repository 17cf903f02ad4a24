// The list of nodes, and one node with its services.

import { pathOf } from "../api.js";
import { h, patch } from "../dom.js";
import { address } from "../format.js";
import { checkCounts, checkList, checkTexts, firstFailure, groupChecks } from "../health.js";
import { healthBadge, summary, worstFirst } from "../health.js";
import { href } from "../routes.js";
import { List, Sources, empty, facts, heading, link, metaPairs, mono, muted, table, tags } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { CatalogNode, Check, Service } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */
/** @typedef {{name: string, node: CatalogNode, checks: Check[]}} NodeRow */
/** @typedef {{name: string, service: Service, checks: Check[]}} ServiceRow */

/** @type {Column<NodeRow>[]} */
const COLUMNS = [
  { title: "Health", class: "fit", cell: ({ checks }) => healthBadge(checks) },
  { title: "Node", class: "name", cell: ({ name }) => link(href("nodes", name), name) },
  { title: "Address", cell: ({ node }) => mono(node.Address) },
  { title: "Metadata", class: "wide", cell: ({ node }) => tags(metaPairs(node.Meta)) },
  { title: "Checks", class: "fit wide", cell: ({ checks }) => checkCounts(checks) },
  { title: "Failing check", class: "wide", cell: ({ checks }) => firstFailure(checks) },
];

/**
 * @param {AbortSignal} end
 * @returns {Page}
 */
export function nodesPage(end) {
  const sources = new Sources(end);
  const totals = h("div", { class: "line" });
  /** @type {List<NodeRow>} */
  const list = new List({
    noun: "nodes",
    textsOf: ({ name, node, checks }) => [name, node.Address, ...metaPairs(node.Meta), ...checkTexts(checks)],
    render: (rows) => table(COLUMNS, rows, ({ name }) => name),
  });
  /** @type {Reply<CatalogNode[]> | undefined} */
  let nodes;
  /** @type {Reply<Check[]> | undefined} */
  let checks;
  const show = () => {
    const byNode = groupChecks(checks?.data ?? [], "Node");
    const rows = checks && nodes?.data?.map((node) => ({ name: node.Node, node, checks: byNode.get(node.Node) ?? [] }));
    patch(totals, summary(rows));
    list.show(rows && worstFirst(rows));
  };
  sources.follow("catalog/nodes", (/** @type {typeof nodes} */ reply) => {
    nodes = reply;
    show();
  });
  sources.follow("health/state/any", (/** @type {typeof checks} */ reply) => {
    checks = reply;
    show();
  });
  return { title: "Nodes", content: [heading(["Nodes"], totals, list.search), sources.notices, list.element] };
}

/**
 * @param {AbortSignal} end
 * @param {string} name
 * @returns {Page}
 */
export function nodePage(end, name) {
  const sources = new Sources(end);
  const about = h("div", { class: "stack" });
  /** @type {List<ServiceRow>} */
  const list = new List({
    noun: "services",
    textsOf: ({ service, checks }) => [service.ID, service.Service, ...(service.Tags ?? []), ...checkTexts(checks)],
    render: (rows) => rows.map(serviceCard),
  });
  /** @type {Reply<{Node: CatalogNode, Services: Record<string, Service> | null}> | undefined} */
  let catalog;
  /** @type {Reply<Check[]> | undefined} */
  let checks;
  const show = () => {
    if (!catalog?.data || !checks) {
      patch(about, catalog && checks && empty("This node is not in the catalog."));
      return list.show(undefined);
    }
    const byService = groupChecks(checks.data ?? [], "ServiceID");
    const { Node: node, Services } = catalog.data;
    const rows = Object.values(Services ?? {}).map((service) => ({
      name: service.ID,
      service: { ...service, Address: service.Address || node.Address },
      checks: byService.get(service.ID) ?? [],
    }));
    patch(about, nodeCard(node, byService.get("") ?? []));
    list.show(worstFirst(rows));
  };
  sources.follow(pathOf("catalog/node", name), (/** @type {typeof catalog} */ reply) => {
    catalog = reply;
    show();
  });
  sources.follow(pathOf("health/node", name), (/** @type {typeof checks} */ reply) => {
    checks = reply;
    show();
  });
  const title = [link(href("nodes"), "Nodes"), h("span", { class: "path" }, name)];
  return { title: name, content: [heading(title, list.search), sources.notices, about, list.element] };
}

/**
 * @param {CatalogNode} node
 * @param {Check[]} checks
 */
function nodeCard(node, checks) {
  const meta = metaPairs(node.Meta);
  const about = facts([
    ["Node health", healthBadge(checks)],
    ["Address", mono(node.Address)],
    ["ID", node.ID ? mono(node.ID) : muted("–")],
    ["Metadata", meta.length > 0 ? tags(meta) : muted("–")],
  ]);
  return h("section", { class: "card" }, about, checkList(checks));
}

/** @param {ServiceRow} row */
function serviceCard({ service, checks }) {
  const head = h(
    "div",
    { class: "card-head" },
    healthBadge(checks),
    h("h2", {}, link(href("services", service.Service), service.Service)),
    service.ID !== service.Service && muted(service.ID),
    mono(address(service.Address, service.Port)),
    tags([...(service.Tags ?? []), ...metaPairs(service.Meta)]),
  );
  return h("section", { class: "card", "data-key": service.ID }, head, checkList(checks));
}
