// Tests of the Cluster page.

import assert from "node:assert/strict";
import { it } from "node:test";
import { go, shows } from "./browser.js";
import { eventually, leaderOf } from "./servers.js";

export function clusterTests(world) {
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

    await leader.kill();
    await tile("Status", "Warning");
    await shows(page, ".problems li", leader.name, "server-unreachable");
    await tile("Failure tolerance", /tolerance0/);
    await shows(page, "tbody tr", leader.name, "Voter", "Unreachable");
    await shows(page, "[aria-label=Resources] .notice", `No report from ${leader.name}.`);
    await tile("Leader", (await leaderOf(servers, server)).name);
    await page.getByRole("link", { name: "Events" }).click();
    await shows(page, "tbody tr", "Election", /^\d{4}-\d\d-\d\d \d\d:/);
    await shows(page, ".notice", "No report from", leader.name);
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
