// Tests of what the dashboard says while servers fail. They run in order, on three servers and a client agent.

import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { click, go, openDashboard, shows } from "./browser.js";
import { eventually, leaderOf, startClient, startCluster } from "./servers.js";

const UNKNOWN_OUTCOME = "may or may not have been made";
const SHORT_HOLD = "-set=performance.rpc_hold_timeout=1s";

const status = (page, text) => shows(page, "form [role=status]", text);
const textOf = (page) => page.locator("main").innerText();

export function outageTests(world) {
  let servers = [];
  before(() => (servers = startCluster([SHORT_HOLD])));
  after(() => Promise.all(servers.map((server) => server.remove())));

  /** Waits until all servers are healthy voters, and returns the leader first. */
  const roles = async () => {
    await eventually(async () => assert.equal((await servers[0].get("operator/autopilot/state")).FailureTolerance, 1));
    const leader = await leaderOf(servers);
    return [leader, ...servers.filter((server) => server !== leader)];
  };

  /** Presses a button, whose write the leader appends to its log and cannot commit. Then kills the followers. */
  const writeWithoutQuorum = async (page, button, followers) => {
    await page.route("**/v1/**", async (route) => {
      if (route.request().method() !== "GET") await Promise.all(followers.map((follower) => follower.freeze()));
      await route.continue();
    });
    await click(page, button);
    await shows(page, "[role=alert]", UNKNOWN_OUTCOME);
    await page.unrouteAll({ behavior: "wait" });
    await Promise.all(followers.map((follower) => follower.kill()));
  };

  it("keeps an edit that a change of the leader has dropped from the log", async (test) => {
    const [leader, ...followers] = await roles();
    await eventually(() => leader.put("kv/draft", "first"));
    const page = await openDashboard(test, world.browser, leader, "key/draft");
    await page.getByLabel("Value").fill("mine");
    await writeWithoutQuorum(page, "Save", followers);
    await shows(page, ".facts", /Locked byunknown/);

    await leader.freeze();
    for (const follower of followers) follower.start();
    await eventually(() => followers[0].put("kv/elected", ""));
    leader.thaw();
    await shows(page, ".facts", "no session");
    await status(page, "Unsaved changes");
    assert.equal(await followers[0].text("GET", "kv/draft?raw"), "first");
    await click(page, "Save");
    await status(page, /^Saved$/);
    assert.equal(await followers[0].text("GET", "kv/draft?raw"), "mine");
  });

  it("claims nothing without a quorum, and makes a token of unknown outcome only once", async (test) => {
    const [leader, ...followers] = await roles();
    const policy = await leader.put("acl/policy", { Name: "kept", Description: "from before" });
    const { AccessorID } = await leader.put("acl/token", { Description: "old" });
    const page = await openDashboard(test, world.browser, leader, "services");
    await shows(page, "tbody tr", "consul", "3 of 3 healthy");
    const old = await openDashboard(test, world.browser, leader, `tokens/${AccessorID}`);
    await status(old, /^Saved$/);
    const form = await openDashboard(test, world.browser, leader, "tokens?new=1");
    await form.getByLabel("Description").fill("once");
    await writeWithoutQuorum(form, "Create", followers);

    await shows(page, "tbody tr", "consul", /^Unknown/, "3, health unknown");
    for (const route of ["nodes", `nodes/${followers[0].name}`, "services/consul"]) {
      await go(page, route);
      await shows(page, "h1", route.split("/").at(-1));
      await shows(page, ".badge", "Unknown");
      assert.doesNotMatch(await textOf(page), /passing|healthy|alive and reachable/i, route);
    }
    await go(page, `policies/${policy.ID}`);
    await status(page, "Last known version");
    assert.equal(await page.getByLabel("Description").inputValue(), "from before");
    await status(old, "Last known version");
    await click(old, "Delete");
    await click(old, "Delete token");
    await shows(old, "form [role=alert]", "No cluster leader");
    assert.doesNotMatch(await textOf(old), /Saved|Show secret/);

    // Only the former leader can win against one follower, because its log is longer. So its entry is committed.
    followers[0].start();
    await status(page, /^Saved$/);
    followers[1].start();
    await click(form, "Create");
    await shows(form, "[role=alert]", "An earlier attempt has made this token");
    await click(form, "Open it");
    await status(form, /^Saved$/);
    const made = (await leader.get("acl/tokens")).filter(({ Description }) => Description === "once");
    assert.deepEqual(made.map((token) => token.AccessorID), [form.url().split("/").at(-1)]);
  });

  it("saves through a client agent, and shows no figure there once the servers are gone", async (test) => {
    const [leader] = await roles();
    const client = await startClient(test, servers, [SHORT_HOLD]);
    await eventually(() => client.put("kv/through", "first"));
    const key = await openDashboard(test, world.browser, client, "key/through");
    await key.getByLabel("Value").fill("second");
    await click(key, "Save");
    await status(key, /^Saved$/);
    assert.equal(await leader.text("GET", "kv/through?raw"), "second");
    const page = await openDashboard(test, world.browser, client, "policies?new=1");
    await page.getByLabel("Name").fill("no spaces");
    await click(page, "Create");
    await shows(page, "[role=alert]", "Not saved");
    await page.getByLabel("Name").fill("");
    await go(page, "cluster");
    await shows(page, ".tile", "Failure tolerance1");
    await shows(page, "tbody tr", leader.name, "Leader");
    await shows(page, "[aria-label=Resources] tr", leader.name);

    await Promise.all(servers.map((server) => server.kill()));
    await shows(page, ".banner", "The agent cannot reach the servers");
    for (const label of ["Status", "Leader", "Failure tolerance", "Commit index"]) {
      await shows(page, ".tile", `${label}Unknown`);
    }
    for (const { name } of servers) await shows(page, "tbody tr", `${name}UnknownUnknown`);
    for (const title of ["Resources", "Heaviest clients"]) await shows(page, `[aria-label="${title}"]`, "not reported");
    assert.doesNotMatch(await textOf(page), /Healthy|Answered by|Commits per second/);
    await status(key, "Last known version");
  });
}
