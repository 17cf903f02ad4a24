// Tests that the dashboard answers the questions of docs/operating/incidents.md.

import assert from "node:assert/strict";
import { join } from "node:path";
import { it } from "node:test";
import { MARKUP, click, go, openDashboard, shows, showsText } from "./browser.js";
import { eventually, startAgent } from "./servers.js";

const STATUS_TILE = ".tile[aria-label=Status]";

const follow = (page, name) => page.locator("main").getByRole("link", { name, exact: true }).click();

/** These start a server of their own. */
export function statusTests(world) {
  it("has the verdict and the problems of `curia status` while new data is refused", async (test) => {
    const server = await startAgent(test, "full", ["-server", "-bootstrap", "-ui", "-set=limits.memory_mb=128"]);
    const page = await openDashboard(test, world.browser, server, "", "");
    await shows(page, STATUS_TILE, "Healthy", "no problems");
    const fill = async () => {
      for (let at = 0; at < 300; at++) await server.put(`kv/fill/${at}`, Buffer.alloc(500_000));
    };
    await assert.rejects(fill, /507/);
    await shows(page, STATUS_TILE, "Critical");
    await eventually(async () => {
      const { Summary, Problems } = JSON.parse(await server.shell("curia status -format=json || [ $? = 2 ]"));
      assert.equal(Problems[0].Kind, "memory-full");
      const shown = await page.locator("main").innerText();
      for (const text of [Summary, ...Problems.flatMap(({ Message, Remedy }) => [Message, Remedy])]) {
        assert.ok(shown.includes(text.replaceAll("`", "")), text);
      }
    });
  });

  it("says where a key's history ends", async (test) => {
    const flags = ["-server", "-bootstrap", "-ui", "-set=limits.watch_history_bytes=1048576"];
    const server = await startAgent(test, "short", flags);
    await eventually(() => server.put("kv/old", "last year"));
    for (let at = 0; at < 30; at++) await server.put("kv/other", Buffer.alloc(100_000, at));
    await server.put("kv/old", "today");
    const page = await openDashboard(test, world.browser, server, "history/old", "");
    await shows(page, "tbody tr:first-child", "Set", "today");
    await shows(page, "tbody tr:last-child", "Earlier", "last year");
    await shows(page, ".notice", /begins after index \d+/, "curia kv restore -exact -overwrite ARCHIVE old");
  });
}

export function incidentTests(world) {
  const createToken = async (Name, Rules, Description = "") => {
    await world.server.put("acl/policy", { Name, Rules });
    return world.server.put("acl/token", { Description, Policies: [{ Name }] });
  };

  it("shows a follower's slow flushes, and no verdict that it lacks", async (test) => {
    const { name } = world.server;
    const page = await world.open(test, "sessions");
    // scripts/test-manual slows real disks, which needs root.
    const status = await world.server.get("operator/status");
    const slow = { Verdict: "warning", FlushMs: 301, RoundTripMs: null, StateAgeMs: 40 };
    Object.assign(status.Servers.find(({ Name }) => Name === name), slow);
    const Problems = [{ Kind: "slow-disk", Severity: "warning", Server: name, Message: MARKUP, Remedy: "Mend it." }];
    let answer = { json: { ...status, Verdict: "warning", Summary: "1 problem", Problems } };
    await page.route("**/v1/operator/status", (route) => route.fulfill(answer));
    await go(page, "cluster");
    await shows(page, STATUS_TILE, "Warning", "1 problem");
    await shows(page, ".problems li", `${name}: ${MARKUP}`, "Mend it.");
    await shows(page, "tbody tr", name, "Warning", /301 msunknown40 ms/);
    answer = { status: 404, body: "Invalid URL path" };
    await shows(page, STATUS_TILE, "Unknown", "newer release");
    assert.equal(await page.locator(".problems").count(), 0);
  });

  it("calls a server without a vote a non-voter", async (test) => {
    const page = await world.open(test, "sessions");
    const json = await world.server.get("operator/autopilot/state");
    Object.values(json.Servers).find(({ Status }) => Status === "voter").Status = "non-voter";
    await page.route("**/v1/operator/autopilot/state", (route) => route.fulfill({ json }));
    await go(page, "cluster");
    await shows(page, ".tile", "2 voters, 1 non-voter;");
    await shows(page, "tbody tr", "Non-voter");
  });

  it("names a client by its token's description, and tells its writes from its reads", async (test) => {
    const rules = 'operator = "read"\nkey_prefix "top/" { policy = "write" }';
    const { AccessorID, SecretID } = await createToken("writer", rules, MARKUP);
    test.after(() => world.server.text("DELETE", `acl/token/${AccessorID}`));
    const send = async (options) => {
      const headers = { "X-Consul-Token": SecretID };
      const response = await fetch(`${world.server.url}/v1/kv/top/key`, { headers, ...options });
      assert.ok(response.ok, await response.text());
    };
    for (let at = 0; at < 3; at++) await send({ method: "PUT", body: Buffer.alloc(350_000) });
    await send({});
    const rows = "[aria-label='Heaviest clients'] tbody tr";
    const page = await world.open(test, "cluster");
    const cells = page.locator(rows, { hasText: MARKUP + AccessorID }).locator("td");
    const figures = async () => (await cells.allInnerTexts()).slice(3, 7);
    await eventually(async () => assert.deepEqual(await figures(), ["4", "1", "3", "1.0 MiB"]));
    await shows(await world.open(test, "cluster", SecretID), rows, "none or hidden", "1.0 MiB");
  });

  it("says why a session has ended, by key and by ID", async (test) => {
    const { server } = world;
    const setCheck = (Status) =>
      server.put("catalog/register", { Node: "holder", Address: "192.0.2.6", Check: { Name: "disk", Status } });
    const lock = async (Name, keys) => {
      const { ID } = await server.put("session/create", { Name, Node: "holder", NodeChecks: ["disk"] });
      for (const key of keys) assert.equal(await server.put(`kv/ended/${key}?acquire=${ID}`, ""), true);
      return ID;
    };
    await setCheck("passing");
    const failed = await lock(MARKUP, ["a"]);
    const destroyed = await lock("many", "123456789");
    const page = await world.open(test, "sessions");
    await follow(page, "Ended");
    await server.put(`session/destroy/${destroyed}`);
    await setCheck("critical");
    await showsText(page, "tbody tr:first-child", failed, MARKUP, "ended/a", 'check "disk" became critical');
    await follow(page, "ended/a");
    await follow(page, "Ended sessions");
    await shows(page, "tbody tr:only-child", failed);
    await page.getByRole("searchbox").fill(destroyed);
    await click(page, "Look up");
    await shows(page, "main", "No matching end of a session is recorded", "until it restarts");
    await page.getByLabel("Look up by").selectOption("Session ID");
    await click(page, "Look up");
    await shows(page, "tbody tr:only-child", destroyed, "and others", "it was destroyed");
    await shows(await world.open(test, "ended-sessions?key=ended/a", ""), ".notice", "Permission denied", "key:read");
  });

  it("shows the folders' usage as `curia kv usage` does, and counts before it deletes", async (test) => {
    const { server } = world;
    const sizes = { "large/deep/a": 200_000, "large/b": 100_000, "<b>small/a": 20_000, direct: 10 };
    for (const [key, bytes] of Object.entries(sizes)) await server.put(`kv/du/${encodeURI(key)}`, Buffer.alloc(bytes));
    const page = await world.open(test, "keys/du/");
    await follow(page, "Usage");
    const [memory, keys] = (await server.shell("curia kv usage du/")).split("\n")[1].split(/ {2,}/);
    await shows(page, "tbody tr:first-child", "large/", memory + keys);
    await showsText(page, "tbody tr:nth-child(2)", "<b>small/");
    await shows(page, "tbody tr:last-child", "keys in no folder");
    await shows(page, "main", "Only keys are counted");
    await follow(page, "large/");
    await shows(page, "tbody tr:first-child", "deep/");
    await server.put("kv/du/large/c", "");
    await click(page, "Refresh");
    await shows(page, ".facts", /Keys3$/);
    await follow(page, "Open folder");
    await click(page, "Delete folder");
    await shows(page, "dialog", "du/large/", "has 3 keys.");
    await click(page, "Cancel");
    await page.route("**/v1/operator/kv/usage?*", (route) => route.fulfill({ status: 500, body: "failed" }));
    await click(page, "Delete folder");
    await shows(page, "dialog", "Their number is unknown");

    const { SecretID } = await createToken("deep", 'key_prefix "du/large/deep/" { policy = "read" }');
    const narrow = await world.open(test, "usage/du/", SecretID);
    await shows(narrow, "main", "Some results may be hidden");
    await shows(narrow, "tbody tr:only-child", "large/", /KiB1$/);
    await follow(narrow, "Open folder");
    await click(narrow, "Delete folder");
    await shows(narrow, "dialog", "1 key that your token may read, and maybe others");
    const anonymous = await world.open(test, "keys/du/", "");
    await click(anonymous, "Delete folder");
    await shows(anonymous, "dialog", "0 keys that your token may read, and maybe others");
  });

  it("lists a key's changes by pages", async (test) => {
    const { server } = world;
    for (let at = 0; at < 18; at++) await server.put("kv/past/key", `value ${at}`);
    await server.put("kv/past/key", Buffer.from([0xff, 0]));
    await server.put("kv/past/key?flags=18446744073709551615", MARKUP);
    const [{ ModifyIndex }] = await server.get("kv/past/key");
    await server.text("DELETE", "kv/past/?recurse");
    const page = await world.open(test, "key/past/key");
    await follow(page, "History");
    await shows(page, "tbody tr:nth-child(1)", "Recursive delete", "prefix past/");
    await showsText(page, "tbody tr:nth-child(2)", `${ModifyIndex}Set${MARKUP}18446744073709551615`);
    await shows(page, "tbody tr:nth-child(3)", "binary", "/wA=");
    await follow(page, "Older changes");
    await shows(page, "tbody tr:only-child", "value 0");
    await shows(await world.open(test, "history/past/key", ""), ".notice", "Permission denied", "key:read");
  });

  it("gives each recursive delete a command that undoes it in a shell", async (test) => {
    const { server } = world;
    const prefixes = ["plain/", `it's $HOME "!*" <b>\\/`, "-dry-run/", "/slash/", "line\n1'\u202e/"];
    const txn = (Verb, keys) => server.put("txn", keys.map((Key) => ({ KV: { Verb, Key } })));
    const deleteTree = (prefix) => server.text("DELETE", `kv%2F${encodeURIComponent(prefix)}?recurse&unprintable`);
    await txn("set", prefixes.map((prefix) => `${prefix}key`));
    const keys = await server.get("kv/?keys");
    const archive = join(server.dataDir, "backup.snap");
    await server.shell(`curia snapshot save ${archive}`);
    for (const prefix of [...prefixes, "long".repeat(200)]) await deleteTree(prefix);
    assert.equal((await server.get("kv/?keys")).length, keys.length - prefixes.length);

    const page = await world.open(test, "events");
    const { AccessorID } = await server.get("acl/token/self");
    await showsText(page, "tbody tr", "Recursive delete", AccessorID, "curia kv restore ARCHIVE plain/");
    await shows(page, "tbody tr", "longlong", "with the whole prefix");
    const commands = (await page.locator(".command").allInnerTexts()).slice(0, prefixes.length);
    for (const command of commands) await server.shell(command.replace("ARCHIVE", archive));
    assert.deepEqual(await server.get("kv/?keys"), keys);
    await txn("delete-tree", prefixes);
  });
}
