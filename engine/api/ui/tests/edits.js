// Tests of what a change by someone else does to a form that the user is in.

import assert from "node:assert/strict";
import { it } from "node:test";
import { click, go, openDashboard, shows } from "./browser.js";
import { eventually, startAgent } from "./servers.js";

const field = (page, name) => page.getByLabel(name, { exact: true });
const saved = (page) => shows(page, "[role=status]", /^Saved$/);
const showsIndex = (page, index) => shows(page, ".facts", `Modify index${index.toLocaleString("en")}Create`);
const selection = (input) => input.value.slice(input.selectionStart, input.selectionEnd);

/** This starts a server of its own. */
export function featureLevelTests(world) {
  it("saves a key in a cluster whose feature level has no TTLs", async (test) => {
    const flags = ["-server", "-bootstrap", "-ui", "-node-meta=curia-hold-feature-level:9"];
    const server = await startAgent(test, "held", flags);
    await eventually(() => server.put("kv/plain", "first"));
    const page = await openDashboard(test, world.browser, server, "key/plain", "");
    await field(page, "Value").fill("second");
    await field(page, "TTL").fill("1h");
    await click(page, "Save");
    await shows(page, "[role=alert]", "Not saved", "needs feature level 10");
    await field(page, "TTL").fill("");
    await click(page, "Save");
    await saved(page);
    assert.equal(await server.text("GET", "kv/plain?raw"), "second");
  });
}

export function editTests(world) {
  const entry = async (key) => (await world.server.get(`kv/${key}`))[0];
  const stored = (key) => world.server.text("GET", `kv/${key}?raw`);
  const post = (path, body) => world.server.text("POST", `kv/${path}`, body);
  const openKey = async (test, key, value) => {
    await world.server.put(`kv/${key}`, value);
    const page = await world.open(test, `key/${key}`);
    await saved(page);
    return page;
  };
  /** Adds 1 to a key, and waits until the page has read the sum. */
  const add = async (page, key) => {
    await post(`${key}?add=1`);
    await showsIndex(page, (await entry(key)).ModifyIndex);
  };

  it("leaves the text and the selection of a focused editor alone", async (test) => {
    const page = await openKey(test, "selected", "18");
    await field(page, "Value").press("Control+a");
    await add(page, "selected");
    assert.equal(await field(page, "Value").evaluate(selection), "18");
    await shows(page, ".notice", "The key has changed", "19");
    await click(page, "Show the new version");
    assert.equal(await field(page, "Value").inputValue(), "19");

    await field(page, "Value").press("Control+a");
    await add(page, "selected");
    await page.keyboard.type("0");
    await click(page, "Save");
    await shows(page, "[role=alert]", "Not saved");
    await click(page, "Save my version");
    await saved(page);
    assert.equal(await stored("selected"), "0");
  });

  it("keeps an edit that equals a stored version", async (test) => {
    const page = await openKey(test, "passed", "10");
    await field(page, "Value").fill("12");
    await field(page, "Value").blur();
    for (let at = 0; at < 3; at++) await add(page, "passed");
    assert.equal(await field(page, "Value").inputValue(), "12");
    await shows(page, ".notice", "changed while you edited");
    await shows(page, "[role=status]", "Unsaved changes");
    await field(page, "Value").fill("10");
    await click(page, "Save my version");
    await saved(page);
    assert.equal(await stored("passed"), "10");
  });

  it("keeps the chosen encoding when the value changes", async (test) => {
    const page = await openKey(test, "encoded", "1");
    await click(page, "Base64");
    await add(page, "encoded");
    assert.equal(await field(page, "Value").inputValue(), btoa("2"));
  });

  it("overwrites and deletes a key that changes before every write", async (test) => {
    const page = await openKey(test, "busy", "100");
    await post("busy?expire=1h");
    await page.route("**/v1/kv/busy*", async (route) => {
      if (route.request().method() !== "GET") await post("busy?add=1");
      await route.continue();
    });
    await field(page, "Value").fill("0");
    await click(page, "Save");
    await click(page, "Overwrite any version");
    await saved(page);
    assert.equal(await stored("busy"), "0");
    assert.ok((await entry("busy")).TTL);
    for (const button of ["Delete", "Delete key", "Delete any version", "Delete key"]) await click(page, button);
    await shows(page, "h1", /^Keys$/);
    await assert.rejects(entry("busy"), /404/);
  });

  it("shows a TTL that is set on an open key", async (test) => {
    const page = await openKey(test, "brief", "one");
    // A blocking query would end by itself after a minute.
    page.setDefaultTimeout(30_000);
    await shows(page, ".facts", "TTLnone");
    await post("brief?expire=50h30m");
    await shows(page, ".facts", /expires at \d{4}-.* UTC.*, in 2 d 2 h/);
    const [, time, zone] = /expires at (.*) UTC(\S*),/.exec(await page.locator(".facts").innerText());
    assert.equal(Math.round((Date.parse(time + (zone || "Z")) - Date.now()) / 1800_000), 101);
    await world.server.text("DELETE", "kv/brief");
  });

  it("keeps a TTL that is set during a save", async (test) => {
    const page = await openKey(test, "overtaken", "one");
    await page.route(/cas=/, (route) => post("overtaken?expire=3h").then(() => route.continue()));
    await field(page, "Value").fill("two");
    await click(page, "Save");
    await saved(page);
    assert.match((await entry("overtaken")).TTL ?? "none", /^[23]h/);
  });

  it("sets, changes and removes a TTL", async (test) => {
    const page = await world.open(test, "new-key");
    await field(page, "Key").fill("lease");
    await field(page, "TTL").fill("7 months");
    assert.match(await field(page, "TTL").evaluate((input) => input.validationMessage), /"7 months" is no duration/);
    await field(page, "TTL").fill("7d");
    await click(page, "Create");
    await saved(page);
    const { TTL, ModifyIndex } = await entry("lease");
    assert.match(TTL, /^16[78]h/);
    for (const [typed, expected] of [["1 h 30 min", /^1h[23]\dm/], ["never", /^none$/]]) {
      await field(page, "TTL").fill(typed);
      await click(page, "Save");
      await saved(page);
      assert.match((await entry("lease")).TTL ?? "none", expected);
    }
    assert.equal((await entry("lease")).ModifyIndex, ModifyIndex);
  });

  it("says that a key has expired during an edit, and asks for a TTL", async (test) => {
    const page = await openKey(test, "expiring", "one");
    await field(page, "Value").fill("two");
    await post("expiring?expire=1s");
    await shows(page, ".notice", "expired while you edited");
    await click(page, "Save my version");
    assert.ok(await field(page, "TTL").evaluate((input) => input.matches(":invalid:focus")));
    await page.keyboard.type("3h");
    await click(page, "Save my version");
    await saved(page);
    assert.equal(await stored("expiring"), "two");
    assert.match((await entry("expiring")).TTL, /^[23]h/);
  });

  it("takes a loaded file for an edit of the oldest download", async (test) => {
    const page = await openKey(test, "twice", "1");
    const download = () => Promise.all([page.waitForEvent("download"), click(page, "Download")]);
    const load = (name) =>
      page.locator("[type=file]").setInputFiles({ name, mimeType: "text/plain", buffer: Buffer.from(name) });
    await download();
    await add(page, "twice");
    await download();
    for (const name of ["twice (1)", "twice"]) {
      await load(name);
      await shows(page, ".notice", "changed while you edited", "earlier download");
      await click(page, "Save");
      await shows(page, "[role=alert]", "Not saved");
      await click(page, "Save my version");
      await saved(page);
    }
  });

  it("leaves the focused field of a policy alone, also after its own save", async (test) => {
    const { ID } = await world.server.put("acl/policy", { Name: "focused", Description: "first" });
    const page = await world.open(test, `policies/${ID}`);
    await field(page, "Description").press("Control+a");
    await world.server.put(`acl/policy/${ID}`, { Name: "refocused", Description: "theirs" });
    await shows(page, "h1", "refocused");
    assert.equal(await field(page, "Description").evaluate(selection), "first");
    await click(page, "Show the new version");
    await field(page, "Description").press("End");
    await page.keyboard.type(", mine");
    await page.keyboard.press("Shift+ArrowLeft");
    await page.keyboard.press("Control+s");
    await saved(page);
    assert.equal(await field(page, "Description").evaluate(selection), "e");
    assert.equal((await world.server.get(`acl/policy/${ID}`)).Description, "theirs, mine");
  });

  it("keeps the question about a token when the token changes", async (test) => {
    const { AccessorID } = await world.server.put("acl/token", {});
    const page = await world.open(test, `tokens/${AccessorID}`);
    await field(page, "Key or name").fill("half");
    await world.server.put(`acl/token/${AccessorID}`, { Description: "described" });
    await shows(page, "h1", "described");
    await page.keyboard.type("way");
    assert.equal(await field(page, "Key or name").inputValue(), "halfway");
  });

  it("keeps the login dialog when the former token is deleted", async (test) => {
    const { AccessorID, SecretID } = await world.server.put("acl/token", {});
    const page = await world.open(test, "sessions", SecretID);
    await shows(page, "header", AccessorID.slice(0, 8));
    await click(page, "Switch");
    await page.keyboard.type("half");
    await world.server.text("DELETE", `acl/token/${AccessorID}`);
    await shows(page, "main .notice", "Unknown token");
    await shows(page, "header", "Unknown token");
    assert.equal(await page.locator("dialog[open] [type=password]").inputValue(), "half");
  });

  it("keeps the focus in a row that moves up", async (test) => {
    const register = (Node, Status) =>
      world.server.put("catalog/register", { Node, Address: "192.0.2.1", Check: { Name: "up", Status } });
    for (const node of ["moving-a", "moving-b"]) await register(node, "passing");
    const page = await world.open(test, "nodes?q=moving");
    await page.getByRole("link", { name: "moving-b" }).focus();
    await register("moving-b", "critical");
    await shows(page, "tbody tr:first-child", "moving-b");
    assert.deepEqual(await page.locator(":focus").allInnerTexts(), ["moving-b"]);
    for (const Node of ["moving-a", "moving-b"]) await world.server.put("catalog/deregister", { Node });
  });

  it("says that a refused change of an ACL object was not made", async (test) => {
    const page = await world.open(test, "policies?new=1");
    await field(page, "Name").fill("global-management");
    await click(page, "Create");
    await shows(page, "[role=alert]", "Not saved", "already exists");
    await page.route("**/v1/acl/policy", (route) => route.fulfill({ status: 500, body: "of a proxy" }));
    await click(page, "Create");
    await shows(page, "[role=alert]", "may or may not have been made");
    await field(page, "Name").fill("");
    await go(page, "tokens/00000000-0000-0000-0000-000000000002");
    await click(page, "Delete");
    await click(page, "Delete token");
    await shows(page, "[role=alert]", "Not deleted", "anonymous token");
  });

  it("takes never and days for the lifetime of a token", async (test) => {
    for (const [typed, days] of [["never", NaN], ["7d", 7]]) {
      const page = await world.open(test, "tokens?new=1");
      await field(page, "Expires after").fill(typed);
      await click(page, "Create");
      await saved(page);
      const { CreateTime, ExpirationTime } = await world.server.get(`acl/token/${page.url().split("/").at(-1)}`);
      assert.equal(Math.round((Date.parse(ExpirationTime) - Date.parse(CreateTime)) / 86_400_000), days);
    }
  });
}
