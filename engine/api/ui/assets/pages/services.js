// The list of services, and one service with its instances.

import { pathOf, request } from "../api.js";
import { h, patch } from "../dom.js";
import { address } from "../format.js";
import { checkCounts, checkList, checkTexts, firstFailure, groupChecks } from "../health.js";
import { healthBadge, summary, worstFirst } from "../health.js";
import { repeat } from "../live.js";
import { href } from "../routes.js";
import { List, Sources, heading, link, metaPairs, mono, muted, table, tags } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { Check, Instance, Service } from "../types.js" */
/** @import { Column, Page } from "../widgets.js" */
/** @typedef {{name: string, tags: string[], checks: Check[]}} ServiceRow */
/** @typedef {{name: string, instance: Instance, checks: Check[]}} InstanceRow */

/** How long the services of a failing node are shown before they are read again. */
const NODE_REFRESH_MS = 10_000;
/** With the pause between two steps, this bounds the load when many nodes fail at once. */
const NODES_PER_STEP = 50;
const STEP_PAUSE_MS = 500;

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
  const failing = new FailingNodes();
  const show = () => {
    const rows = services && checks && serviceRows(services.data ?? {}, checks.data ?? [], failing.byService());
    patch(totals, summary(rows));
    list.show(rows);
  };
  sources.follow("catalog/services", (/** @type {typeof services} */ reply) => {
    services = reply;
    failing.expire();
    show();
  });
  sources.follow("health/state/any", (/** @type {typeof checks} */ reply) => {
    checks = reply;
    failing.update(reply?.data ?? []);
    show();
  });
  /** @param {AbortSignal} signal */
  const step = async (signal) => {
    if (await failing.read(signal)) show();
    return STEP_PAUSE_MS;
  };
  // The two queries above report the failures.
  void repeat(end, step, () => {});
  return { title: "Services", content: [heading(["Services"], totals, list.search), sources.notices, list.element] };
}

/**
 * The services of the nodes that have a failing node check. The list of checks does not show an instance without a
 * check of its own, and no endpoint lists all instances, so these nodes are read one by one.
 */
class FailingNodes {
  /** @type {Map<string, {services: string[], dueAt: number}>} */
  #nodes = new Map();

  /** @param {Check[]} checks all checks of the catalog */
  update(checks) {
    const failed = checks.filter((check) => !check.ServiceID && check.Status !== "passing");
    this.#nodes = new Map(failed.map(({ Node }) => [Node, this.#nodes.get(Node) ?? { services: [], dueAt: 0 }]));
  }

  /** Makes all nodes due, in their present order. */
  expire() {
    for (const node of this.#nodes.values()) node.dueAt -= NODE_REFRESH_MS;
  }

  /**
   * Reads the nodes that are due longest, and returns whether there were any.
   * @param {AbortSignal} signal
   */
  async read(signal) {
    const due = [...this.#nodes].filter(([, node]) => node.dueAt <= Date.now());
    for (const [name, node] of due.sort(([, a], [, b]) => a.dueAt - b.dueAt).slice(0, NODES_PER_STEP)) {
      /** @type {Reply<{Services: Record<string, Service> | null}> | null} */
      const reply = await request(pathOf("catalog/node", name), { query: { stale: true }, signal }).catch(() => null);
      signal.throwIfAborted();
      if (reply) node.services = Object.values(reply.data?.Services ?? {}).map((service) => service.Service);
      node.dueAt = Date.now() + NODE_REFRESH_MS;
    }
    return due.length > 0;
  }

  byService() {
    const instances = [...this.#nodes].flatMap(([Node, { services }]) => services.map((name) => ({ Node, name })));
    return Map.groupBy(instances, ({ name }) => name);
  }
}

/**
 * A service has its own checks, those of the nodes that run them, and those of its failing nodes.
 * @param {Record<string, string[]>} services
 * @param {Check[]} checks
 * @param {Map<string, {Node: string}[]>} failing by service, its instances on failing nodes
 * @returns {ServiceRow[]}
 */
function serviceRows(services, checks, failing) {
  const byService = groupChecks(checks, "ServiceName");
  const byNode = groupChecks(checks.filter((check) => !check.ServiceID), "Node");
  const rows = Object.entries(services).map(([name, serviceTags]) => {
    const own = byService.get(name) ?? [];
    const nodes = new Set([...own, ...(failing.get(name) ?? [])].map(({ Node }) => Node));
    const ofNodes = [...nodes].flatMap((node) => byNode.get(node) ?? []);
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
