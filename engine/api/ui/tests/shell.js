// Tests of what all pages share: the files, the login and the use of connections.

import assert from "node:assert/strict";
import { it } from "node:test";
import { click, go, secondTab, shows } from "./browser.js";
import { ROOT_TOKEN, eventually } from "./servers.js";

async function logIn(page, secret, button = "Log in") {
  await page.getByRole("button", { name: button, exact: true }).press("Enter");
  await page.keyboard.insertText(secret);
  await page.keyboard.press("Enter");
}

export function shellTests(world) {
  it("is served without a token, under a strict Content-Security-Policy", async () => {
    const get = (path, headers) => fetch(world.server.url + path, { headers, redirect: "manual" });
    const { status, headers } = await get("/ui/");
    assert.equal(status, 200);
    assert.match(headers.get("Content-Security-Policy"), /^default-src 'none'; script-src 'self';.*trusted-types/);
    assert.equal((await get("/ui/", { "If-None-Match": headers.get("ETag") })).status, 304);
    assert.equal((await get("/ui/main.js", { "If-None-Match": headers.get("ETag") })).status, 200);
    assert.equal((await get("/ui/missing.js")).status, 404);
    assert.equal((await get("/ui")).headers.get("Location"), "ui/");
    assert.equal((await get("/", { Accept: "text/html" })).headers.get("Location"), "ui/");
    assert.equal(await (await get("/")).text(), "curia agent\n");
  });

  it("names a missing right, and logs in and out by keyboard", async (test) => {
    const { server } = world;
    await server.put("acl/policy", { Name: "reader", Rules: 'key_prefix "open/" { policy = "read" }' });
    const reader = await server.put("acl/token", { Description: "Reader", Policies: [{ Name: "reader" }] });
    await server.put("kv/open/a", "stored");
    await server.put("kv/closed/a", "secret");
    const page = await world.open(test, "cluster", "");
    await shows(page, ".notice", "Permission denied", "'operator:read'", "Log in with a token");
    await logIn(page, "no-such-token");
    await shows(page, "dialog", "Unknown token");
    await page.keyboard.press("Escape");
    await page.locator("dialog").waitFor({ state: "detached" });
    await logIn(page, reader.SecretID);
    await shows(page, "header", "Reader");
    await shows(page, ".notice", "'operator:read'", "Your token lacks it");
    await go(page, "keys");
    await shows(page, "main", "open/", "Some results may be hidden");
    assert.doesNotMatch(await page.locator("main").innerText(), /closed/);

    await go(page, "key/open/a");
    await page.getByLabel("Value").fill("edited");
    await click(page, "Save");
    await shows(page, ".notice", `'key:write' on "open/a"`);
    await logIn(page, ROOT_TOKEN, "Switch");
    await page.locator("header", { hasText: "Reader" }).waitFor({ state: "detached" });
    await click(page, "Save");
    await shows(page, "[role=status]", /^Saved$/);
    assert.equal(await server.text("GET", "kv/open/a?raw"), "edited", "the edit survives the login");
    await click(page, "Log out");
    await shows(page, ".notice", "'key:read'");
    assert.equal(await page.getByLabel("Value").isVisible(), false);
  });

  it("keeps no secret and no edit in any tab after a log-out", async (test) => {
    const { AccessorID, SecretID } = await world.server.put("acl/token", { Description: "private" });
    const page = await world.open(test, `tokens/${AccessorID}`);
    const tabs = [page, await secondTab(page)];
    for (const tab of tabs) {
      await click(tab, "Show secret");
      await shows(tab, ".facts", SecretID);
      await tab.getByLabel("Description").fill("edited");
    }
    page.once("dialog", (dialog) => dialog.accept());
    await click(page, "Log out");
    for (const tab of tabs) {
      await shows(tab, ".notice", "Permission denied", "Log in with a token");
      assert.doesNotMatch(await tab.content(), new RegExp(`${SecretID}|Show secret|private|Description`));
      assert.ok(!(await tab.evaluate(() => JSON.stringify([localStorage, sessionStorage]))).includes(ROOT_TOKEN));
    }
  });

  it("drops a deleted token's page, and what the token has read except an edit", async (test) => {
    const { server } = world;
    await server.put("kv/revoked/a", "stored");
    const { AccessorID, SecretID } = await server.put("acl/token", { Policies: [{ Name: "global-management" }] });
    const observer = await world.open(test, `tokens/${AccessorID}`);
    await shows(observer, ".facts", AccessorID);
    const list = await world.open(test, "keys/revoked/", SecretID);
    await shows(list, "tbody tr", "6 B");
    const editor = await secondTab(list);
    await go(editor, "key/revoked/a");
    await editor.getByLabel("Value").fill("edited");

    await server.text("DELETE", `acl/token/${AccessorID}`);
    // A blocking query would end by itself after a minute.
    for (const page of [observer, list, editor]) page.setDefaultTimeout(30_000);
    await shows(observer, "main", "This token does not exist");
    await shows(list, "main .notice", "Unknown token");
    await list.locator("tbody").waitFor({ state: "detached" });
    await shows(editor, ".notice", "Your edit is kept");
    assert.equal(await editor.getByLabel("Value").isVisible(), false);
    await logIn(editor, ROOT_TOKEN);
    await click(editor, "Save");
    await shows(editor, "[role=status]", /^Saved$/);
    assert.equal(await server.text("GET", "kv/revoked/a?raw"), "edited");
  });

  it("stays live in more tabs than a browser has connections, and rests while hidden", async (test) => {
    const { server } = world;
    const waiting = (count) =>
      eventually(async () => {
        const { Gauges } = await server.get("agent/metrics");
        assert.equal(Gauges.find(({ Name }) => Name === "curia.http.requests_waiting").Value, count);
      });
    const tabs = [await world.open(test, "keys/tabs/")];
    while (tabs.length < 4) {
      await shows(tabs.at(-1), "main", "No keys");
      await waiting(2);
      tabs.push(await secondTab(tabs[0]));
    }
    await server.put("kv/tabs/first", "");
    for (const tab of tabs) await shows(tab, "tbody tr", "first");

    // A headless browser hides no tab by itself.
    const setHidden = (value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    };
    for (const tab of tabs) await tab.evaluate(setHidden, true);
    await waiting(0);
    await server.put("kv/tabs/second", "");
    await tabs[0].evaluate(setHidden, false);
    await shows(tabs[0], "tbody tr", "second");
    await waiting(2);
    assert.doesNotMatch(await tabs[1].locator("main").innerText(), /second/);
  });
}
