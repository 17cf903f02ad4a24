// Tests that start agents of their own: `-dev`, a client agent, and two datacenters.

import assert from "node:assert/strict";
import { it } from "node:test";
import { click, go, openDashboard, shows } from "./browser.js";
import { eventually, startAgent } from "./servers.js";

export function agentTests(world) {
  it("is at the URL that -dev logs, and needs no login there", async (test) => {
    const server = await startAgent(test, "dev", ["-dev"]);
    await eventually(() => assert.ok(server.log.includes(` ui=${server.url}/ui/ `), server.log));
    const page = await openDashboard(test, world.browser, server, "", "");
    await shows(page, "tbody tr", "dev", "Leader", "Healthy");
    assert.equal(await page.getByRole("button", { name: "Log in" }).count(), 0);
    await go(page, "tokens");
    await shows(page, "main", "ACLs are disabled");
  });

  it("shows each shard's leader and rate, and the keys of all shards", async (test) => {
    const server = await startAgent(test, "sharded", ["-server", "-bootstrap", "-ui", "-shards=4"]);
    const page = await openDashboard(test, world.browser, server, "", "");
    const rows = page.locator("table", { hasText: "Commits per second" }).locator("tbody tr");
    await eventually(async () => {
      // These keys are in the shards 3 and 0.
      await Promise.all(["a/x", "config/x"].map((key) => server.put(`kv/${key}`, String(Date.now()))));
      assert.equal(await rows.count(), 4);
      assert.match(await rows.last().innerText(), /^3\s+sharded\s.*\s[1-9]\d*$/s);
    });
    await eventually(async () => {
      await Promise.all(Array.from({ length: 20 }, (_, at) => server.put(`kv/a/${at}`, String(Date.now()))));
      assert.match(await page.locator(".legend b").first().innerText(), /^\d\d/, "the plot counts shard 3");
    });
    await page.getByRole("link", { name: "Keys" }).click();
    await shows(page, "main", "a/", "config/");
  });

  it("shows the shards that each server leads, and a server with unused executors", async (test) => {
    const server = await startAgent(test, "s1", ["-server", "-bootstrap", "-ui", "-shards=4"]);
    await eventually(() => server.put("kv/a", "1"));
    await server.kill();
    server.start(["-executors=2"]);
    await eventually(() => fetch(server.url));
    const page = await openDashboard(test, world.browser, server, "", "");
    await shows(page, "tbody tr", "s1", "Leader", "0–3", "Healthy");
    await shows(page, "[aria-label=Recommendations] li", "s1: it runs 4 shards on 1 executor", "Replace this server");
    await shows(page, "[aria-label=Status]", "Healthy", "1 recommendation");

    // The leaders of a real cluster gather on one server, so the responses get a second one that leads two shards.
    const amend = (route, change) =>
      page.route(`**/v1/operator/${route}*`, async (intercepted) => {
        const json = await (await fetch(intercepted.request().url())).json();
        change(json);
        await intercepted.fulfill({ json });
      });
    await amend("raft/activity", ({ Shards }) => [1, 3].forEach((shard) => (Shards[shard].Leader = "s2")));
    await amend("autopilot/state", ({ Servers }) => {
      Servers.s2 = { ...Object.values(Servers)[0], ID: "s2", Name: "s2", Status: "voter" };
    });
    await shows(page, "tbody tr", "s2", "Shard leader", "1, 3");
    await shows(page, "tbody tr", "s1", "Leader", "0, 2");
    await page.unrouteAll({ behavior: "wait" });
  });

  it("shows a server's view on a client agent, and says when the servers are gone", async (test) => {
    const server = await startAgent(test, "only", ["-server", "-bootstrap"]);
    const flags = ["-ui", `-retry-join=${server.serverAddress}`, "-set=performance.rpc_hold_timeout=500ms"];
    const client = await startAgent(test, "client", flags);
    const page = await openDashboard(test, world.browser, client, "", "");
    await shows(page, "main", "Answered by only", "Healthy");
    await page.getByRole("link", { name: "Client agents" }).click();
    await shows(page, "tbody tr", "Alive", "client", /\d+\.\d+\.\d+only$/);
    await shows(page, ".heading", /1 alive, version \d/);
    assert.match(await (await fetch(`${server.url}/ui/`)).text(), /The dashboard is disabled.*-ui/);
    await server.kill();
    await shows(page, ".banner", "The agent cannot reach the servers");
  });

  it("reads and writes in the chosen datacenter", async (test) => {
    const flags = ["-server", "-bootstrap", "-ui"];
    const far = await startAgent(test, "far", [...flags, "-datacenter=dc2"]);
    const near = await startAgent(test, "near", [...flags, `-retry-join-wan=${far.serverAddress}`]);
    await eventually(() => near.put("kv/place?dc=dc2", "far"));
    const page = await openDashboard(test, world.browser, near, "cluster?dc=elsewhere", "");
    await shows(page, ".notice", "No path to datacenter");
    await page.getByLabel("Datacenter").selectOption("dc2");
    await shows(page, "main", "Answered by far", "Healthy");
    await page.getByRole("link", { name: "Keys" }).click();
    await page.getByRole("link", { name: "place" }).click();
    await page.getByLabel("Value").fill("edited");
    await click(page, "Save");
    await shows(page, "[role=status]", /^Saved$/);
    assert.equal(await far.text("GET", "kv/place?raw"), "edited");
    await page.getByLabel("Datacenter").selectOption("dc1");
    await shows(page, "main", "No keys");
  });
}
