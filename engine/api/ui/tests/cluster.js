// Tests of the Cluster page.

import assert from "node:assert/strict";
import { it } from "node:test";
import { go, shows } from "./browser.js";
import { eventually, leaderOf } from "./servers.js";

export function clusterTests(world) {
  it("draws a line over idle seconds, and none over unreported ones", async (test) => {
    const page = await world.open(test, "keys");
    const Points = Object.entries({ 1: 1, 2: null, 3: 1, 60: 1, 61: 1 }).map(([time, ms]) => ({
      ...{ Time: Number(time), Commits: ms ?? 0 },
      ...{ CommitP50: ms, CommitP99: ms, FlushP50: ms, FlushP99: ms },
    }));
    const activity = await world.server.get("operator/raft/activity");
    await page.route("**/raft/activity?*", (route) =>
      route.fulfill({ json: { ...activity, Points: route.request().url().includes("after=") ? [] : Points } }),
    );
    await go(page, "cluster");
    const trace = page.locator(".plot", { hasText: "Commit latency" }).locator(".series-0 .trace").first();
    assert.equal(await trace.getAttribute("d"), "M0 0.0L2 0.0M59 0.0L60 0.0");
  });

  it("says that a node may be hidden, and that a table could not be read", async (test) => {
    await shows(await world.open(test, "nodes/s1", ""), ".empty", "or your token may not read it");
    const page = await world.open(test, "cluster");
    await page.route("**/operator/servers*", (route) => route.fulfill({ status: 500, body: "failed" }));
    await shows(page, "[aria-label=Resources]", "the servers have not reported");
  });

  it("plots all servers' measurements, and shows one server after another fail", async (test) => {
    const { servers } = world;
    const leader = await leaderOf(servers);
    const [server, third] = servers.filter((other) => other !== leader);
    world.server = server;
    const page = await world.open(test, "");
    const tile = (label, ...texts) => shows(page, `.tile[aria-label="${label}"]`, ...texts);
    await tile("Status", "Healthy", "no problems");
    await tile("Failure tolerance", /tolerance1/, "3 voters");
    await shows(page, "tbody tr", leader.name, "Leader");
    await shows(page, ".heading", `Answered by ${server.name}`, /measured on s\d, s\d, s\d/);
    for (const { name } of servers) await shows(page, "[aria-label=Resources] tr", name, /\d MiB of [\d.]+ [MGT]iB/);
    await eventually(async () => {
      await server.put("kv/load", String(Date.now()));
      const legends = await page.locator(".legend b").allInnerTexts();
      assert.match(legends.join(), /^[1-9][\d.K]*(,[\d.]+ (µs|ms|s)){4}$/);
    });
    for (const { name } of servers) await shows(page, "tbody tr", name, "Healthy", /([\d.]+ (µs|ms|s)){2}/);
    for (const title of ["Servers", "Resources", "Heaviest clients"]) await shows(page, "h2", title);
    const lastContact = page.locator("tbody tr", { hasText: "Voter" }).first().locator("td").nth(8);
    assert.match(await lastContact.textContent(), /^(0|[\d.]+ (µs|ms|s))$/);

    await leader.kill();
    await tile("Status", "Warning");
    await shows(page, ".problems li", leader.name, "server-unreachable");
    await tile("Failure tolerance", /tolerance0/);
    await shows(page, "tbody tr", leader.name, "Voter", "Unreachable");
    await shows(page, "[aria-label=Resources] .notice", `No report from ${leader.name}.`);
    await shows(page, "[aria-label='Heaviest clients'] .notice", `No report from ${leader.name}.`);
    await tile("Leader", (await leaderOf(servers, server)).name);
    await page.getByRole("link", { name: "Events" }).click();
    await shows(page, "tbody tr", "Election", /^\d{4}-\d\d-\d\d \d\d:/);
    await shows(page, ".notice", "No report from", leader.name);
    await shows(page, "main", "only its newest events");
    await page.getByRole("link", { name: "Overview" }).click();

    await third.kill();
    await tile("Status", "Critical");
    await shows(page, ".problems li", "no-quorum");
    await shows(page, "tbody tr", server.name, "Up, no leader");
    await shows(page, "tbody tr", third.name, "Unreachable");
    await shows(page, ".heading", `measured on ${server.name}`);
    await shows(page, ".banner", "The cluster has no leader");
    assert.equal(await page.locator("table", { hasText: /Role/ }).locator("tbody tr").count(), 3);
    await go(page, "keys");
    await shows(page, "tbody tr", "load");

    await server.kill();
    await shows(page, ".banner", "The agent is unreachable");
    await shows(page, "tbody tr", "load");
    server.start();
    third.start();
    await eventually(() => server.put("kv/again", ""));
    await shows(page, "tbody tr", "again");
    await page.locator(".banner").waitFor({ state: "hidden" });
  });
}
