// End-to-end tests of the dashboard. Most run in order on three shared servers, which the last one kills.

import { after, before, describe } from "node:test";
import { accessTests } from "./access.js";
import { agentTests } from "./agents.js";
import { launch, openDashboard } from "./browser.js";
import { catalogTests } from "./catalog.js";
import { clusterTests } from "./cluster.js";
import { editTests, featureLevelTests } from "./edits.js";
import { factTests } from "./facts.js";
import { incidentTests, statusTests } from "./incidents.js";
import { keyTests } from "./keys.js";
import { outageTests } from "./outages.js";
import { leaderOf, startCluster } from "./servers.js";
import { shellTests } from "./shell.js";

describe("the dashboard", { concurrency: 2 }, () => {
  /** `server` is a follower, so that the pages depend on forwarding. */
  const world = {
    servers: [],
    open: (test, route, token) => openDashboard(test, world.browser, world.server, route, token),
  };
  before(async () => {
    world.servers = startCluster();
    world.browser = await launch();
    const leader = await leaderOf(world.servers);
    world.server = world.servers.find((server) => server !== leader);
  });
  after(async () => {
    await world.browser?.close();
    await Promise.all(world.servers.map((server) => server.remove()));
  });
  describe("on other agents", { concurrency: 1 }, () => {
    agentTests(world);
    statusTests(world);
    featureLevelTests(world);
    describe("in an outage", () => outageTests(world));
  });
  describe("on three servers with ACLs", { concurrency: 1 }, () => {
    shellTests(world);
    catalogTests(world);
    incidentTests(world);
    keyTests(world);
    accessTests(world);
    editTests(world);
    factTests(world);
    clusterTests(world);
  });
});
