// Measures how long the lists of services and nodes take to open with a large catalog.
//
// `scripts/test-ui CURIA-BINARY --measure [NODES]` runs it. Each node has 17 instances, of 2,000 services in all.

import { launch, openDashboard, shows } from "./browser.js";
import { ROOT_TOKEN, eventually, startAgent } from "./servers.js";

const NODES = Number(process.argv[2] || 10_000);
const INSTANCES_PER_NODE = 17;
const SERVICES = 2000;
const NODES_PER_TXN = 25;

/** The operation that sets a check of a service, or with an empty name that of the node. */
function check(Node, ServiceID, Status) {
  const CheckID = ServiceID ? `service:${ServiceID}` : "alive";
  return { Check: { Verb: "set", Check: { Node, CheckID, Name: CheckID, ServiceID, Status, Output: "200 OK" } } };
}

function* operationsOf(number) {
  const [Node, Address] = [`node-${number}`, `10.0.${number >> 8}.${number & 255}`];
  yield { Node: { Verb: "set", Node: { Node, Address, Meta: { zone: `z${number % 3}` } } } };
  yield check(Node, "", "passing");
  for (let at = 0; at < INSTANCES_PER_NODE; at++) {
    const ID = `svc-${(number * INSTANCES_PER_NODE + at) % SERVICES}`;
    yield { Service: { Verb: "set", Node, Service: { ID, Service: ID, Address, Port: 8080, Tags: ["http", "v1"] } } };
    yield check(Node, ID, "passing");
  }
}

const cleanups = [];
const run = { after: (cleanup) => cleanups.unshift(cleanup) };
const acls = ["enabled=true", "default_policy=deny", `tokens.initial_management=${ROOT_TOKEN}`];
const flags = ["-server", "-bootstrap", "-ui", "-set=limits.txn_max_ops=1000", ...acls.map((it) => `-set=acl.${it}`)];
try {
  const server = await startAgent(run, "s1", flags);
  await eventually(() => server.put("kv/ready", ""));
  for (let first = 0; first < NODES; first += NODES_PER_TXN) {
    const numbers = Array.from({ length: Math.min(NODES_PER_TXN, NODES - first) }, (_, at) => first + at);
    await server.put("txn", numbers.flatMap((number) => [...operationsOf(number)]));
  }
  const browser = await launch();
  run.after(() => browser.close());
  console.log(`${NODES * INSTANCES_PER_NODE} instances on ${NODES} nodes; each page opens in a new browser context`);
  // Only the first read finds the server's cache empty.
  for (const [at, route] of ["services", "nodes", "services", "nodes"].entries()) {
    await server.put("txn", [check(`node-${at}`, "", "critical")]);
    const begun = performance.now();
    const page = await openDashboard(run, browser, server, route);
    await shows(page, "tbody tr:first-child", route === "services" ? "Degraded" : "Critical");
    const ms = Math.round(performance.now() - begun);
    await page.close();
    const { length } = await server.text("GET", `internal/ui/${route}?brief`);
    console.log(`${route}${at === 0 ? ", cold" : ", after a change"}: ${ms} ms, ${Math.round(length / 1000)} kB`);
  }
} finally {
  for (const cleanup of cleanups) await cleanup();
}
