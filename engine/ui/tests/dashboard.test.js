// End-to-end tests of the dashboard. They run in order on three shared servers, which the last test kills.

import { after, before, describe } from "node:test";
import { launch, openDashboard } from "./browser.js";
import { catalogTests } from "./catalog.js";
import { clusterTests } from "./cluster.js";
import { keyTests } from "./keys.js";
import { leaderOf, startCluster } from "./servers.js";
import { shellTests } from "./shell.js";

describe("the dashboard", () => {
  /** `server` is a follower, so that the pages depend on forwarding. */
  const world = {
    servers: [],
    open: (test, route, token) => openDashboard(test, world.browser, world.server, route, token),
  };
  before(async () => {
    world.servers = await startCluster();
    world.browser = await launch();
    const leader = await leaderOf(world.servers);
    world.server = world.servers.find((server) => server !== leader);
  });
  after(async () => {
    await world.browser?.close();
    await Promise.all(world.servers.map((server) => server.remove()));
  });
  shellTests(world);
  catalogTests(world);
  keyTests(world);
  clusterTests(world);
});
