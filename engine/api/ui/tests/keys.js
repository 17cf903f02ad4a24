// Tests of the pages for keys.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { it } from "node:test";
import { click, go, secondTab, shows } from "./browser.js";
import { eventually } from "./servers.js";

const FLAGS_MAX = "18446744073709551615";

const base64 = (text) => Buffer.from(text).toString("base64");

export function keyTests(world) {
  const saved = (page) => shows(page, "[role=status]", /^Saved$/);
  const value = (page) => page.getByLabel("Value");
  const load = (page, buffer) =>
    page.locator("[type=file]").setInputFiles({ name: "f", mimeType: "text/plain", buffer });
  const stored = async (key) => Buffer.from((await world.server.get(`kv/${key}`))[0].Value, "base64");

  it("refuses to create keys that clients cannot request, and opens and deletes existing ones", async (test) => {
    const others = await world.server.get("kv/?keys");
    const names = async () => (await world.server.get("kv/?keys")).filter((key) => !others.includes(key));
    const page = await world.open(test, "keys");
    const mistakes = {
      "odd/%41 +?#é.../.a": null,
      "..": "a segment . or ..",
      "odd/../a//./%41 +?#é": "two slashes in a row",
      '/<img src=x onerror="alert(1)">': "a leading slash",
      "no\u00a0break": "unprintable character U+00A0",
    };
    for (const [key, mistake] of Object.entries(mistakes)) {
      await page.getByRole("link", { name: "New key" }).click();
      await page.getByLabel("Key", { exact: true }).fill(key);
      await value(page).fill(`<b>${key}</b>`);
      await page.keyboard.press("Control+Enter");
      if (mistake) {
        await shows(page, "[role=alert]", "Not created", mistake);
        await value(page).fill("");
        await go(page, `key/${encodeURIComponent(key)}`);
        await shows(page, ".notice", "does not exist", mistake);
        await click(page, "Save");
        await shows(page, "[role=alert]", "Not created", mistake);
        assert.deepEqual(await names(), []);
        await world.server.put("txn", [{ KV: { Verb: "set", Key: key, Value: base64(`<b>${key}</b>`) } }]);
      }
      await saved(page);
      assert.deepEqual(await names(), [key]);

      await go(page, "keys");
      for (const name of key.match(/[^/]*\/|[^/]+$/g)) {
        await page.locator("tbody").getByRole("link", { name, exact: true }).click();
      }
      await saved(page);
      assert.equal(await page.locator("h1 .path").textContent(), key);
      assert.equal(await value(page).inputValue(), `<b>${key}</b>`);
      assert.equal(await page.locator("main :is(img, b)").count(), 0);
      await click(page, "Delete");
      await click(page, "Delete key");
      await page.getByRole("link", { name: "New key" }).waitFor();
      assert.deepEqual(await names(), []);
    }
  });

  it("asks before it saves broken JSON", async (test) => {
    const page = await world.open(test, "new-key");
    await page.getByLabel("Key", { exact: true }).fill("syntax/settings.json");
    await value(page).fill('{"port": 80,}');
    await click(page, "Create");
    await shows(page, "dialog", "syntax/settings.json is not valid JSON", "position 12");
    await click(page, "Save invalid JSON");
    await saved(page);
    assert.equal(String(await stored("syntax/settings.json")), '{"port": 80,}');

    await world.server.put("kv/syntax/list", "[1]");
    await go(page, "key/syntax/list");
    await shows(page, "main", "list", /Saved/);
    await value(page).fill("[1, 2");
    await click(page, "Save");
    await click(page, "Cancel");
    assert.equal(String(await stored("syntax/list")), "[1]");
    await value(page).fill("[1, 2]");
    await click(page, "Save");
    await saved(page);
    assert.equal(String(await stored("syntax/list")), "[1, 2]");
  });

  it("finds a text anywhere in the names below a folder", async (test) => {
    for (const key of ["app/db/Host", "app/port", "hostname"]) await world.server.put(`kv/find/${key}`, "");
    const page = await world.open(test, "keys/find/");
    await page.getByRole("searchbox").fill("host");
    await shows(page, "[aria-label='Other matches']", "1 in all 3 keys");
    await shows(page, "tbody tr", "hostname");
    for (const text of ["app/port ", "/app/port", "/find/app/port", "PORT app"]) {
      await page.getByRole("searchbox").fill(text);
      await shows(page, "[aria-label='Other matches']", "1 in all 3 keys", "app/port");
    }
    await page.getByRole("searchbox").fill("db host");
    await page.getByRole("link", { name: "app/db/Host" }).click();
    await shows(page, "h1", "find/app/db/Host");
  });

  it("keeps the user's text and flags when a save loses a race", async (test) => {
    const { server } = world;
    await server.put("kv/race", "first");
    const page = await world.open(test, "key/race");
    await saved(page);
    await server.put("kv/race", "second");
    await eventually(async () => assert.equal(await value(page).inputValue(), "second"));

    await value(page).fill("mine");
    await page.getByLabel("Flags").fill(FLAGS_MAX);
    // The other write lands after the user has pressed Save, and before the server gets the request.
    const isSave = (url) => url.searchParams.has("cas");
    const overtake = (route) => server.put("kv/race?flags=7", "theirs").then(() => route.continue());
    await page.route(isSave, overtake, { times: 1 });
    await click(page, "Save");
    await shows(page, "[role=alert]", "Not saved");
    await shows(page, ".notice", "changed while you edited", "flags 7", "theirs");
    assert.equal(String(await stored("race")), "theirs");
    assert.equal(await value(page).inputValue(), "mine");
    assert.equal(await page.getByLabel("Flags").inputValue(), FLAGS_MAX);

    const asked = page.waitForEvent("dialog").then((dialog) => dialog.dismiss());
    await Promise.all([page.getByRole("link", { name: "Nodes" }).click(), asked]);
    await click(page, "Save my version");
    await saved(page);
    assert.match(await server.text("GET", "kv/race"), new RegExp(`"Flags":${FLAGS_MAX},"Value":"${btoa("mine")}"`));

    await value(page).fill("later");
    await server.text("DELETE", "kv/race");
    await shows(page, ".notice", "deleted while you edited");
    await click(page, "Discard my edit");
    await go(page, "new-key");
    await page.getByLabel("Key", { exact: true }).fill("race");
    await server.put("kv/race", "theirs");
    await click(page, "Create");
    await shows(page, "[role=alert]", "exists already");
    assert.equal(String(await stored("race")), "theirs");
  });

  it("marks the differences of a conflict, and shows the stored value once the edit is discarded", async (test) => {
    const text = (port) => `${"before\n".repeat(500)}port = ${port}\n${"after\n".repeat(500)}`;
    await world.server.put("kv/undone", text(80));
    const page = await world.open(test, "key/undone");
    await saved(page);
    await value(page).press("Control+End");
    await page.keyboard.type("x");
    await world.server.put("kv/undone", text(443));
    await shows(page, ".notice", "changed while you edited");
    assert.deepEqual(await page.locator("del").allTextContents(), ["443"]);
    assert.deepEqual(await page.locator("ins").allTextContents(), ["80", "x"]);
    await page.keyboard.press("Backspace");
    assert.equal(await value(page).inputValue(), text(80));
    await click(page, "Discard my edit");
    await saved(page);
    assert.equal(await value(page).inputValue(), text(443));
  });

  it("takes a loaded file for an edit of the version that was downloaded, in any tab", async (test) => {
    await world.server.put("kv/file", "first");
    const page = await world.open(test, "key/file");
    await Promise.all([page.waitForEvent("download"), click(page, "Download")]);
    await world.server.put("kv/file", "theirs");
    for (const tab of [page, await secondTab(page)]) {
      await eventually(async () => assert.equal(await value(tab).inputValue(), "theirs"));
      await load(tab, Buffer.from("first, edited"));
      await shows(tab, ".notice", "changed while you edited", "theirs");
      await click(tab, "Save");
      await shows(tab, "[role=alert]", "Not saved");
    }
    assert.equal(String(await stored("file")), "theirs");
    await click(page, "Save my version");
    await saved(page);
    await load(page, Buffer.from("edited again"));
    await shows(page, "[role=status]", "Unsaved changes");
    await click(page, "Save");
    await saved(page);
    assert.equal(String(await stored("file")), "edited again");
  });

  it("learns from the stored value that a save without a response was made", async (test) => {
    await world.server.put("kv/silent", "first");
    const page = await world.open(test, "key/silent");
    await value(page).fill("second");
    await page.route(/cas=/, (route) => route.fetch().then(() => route.abort()));
    await click(page, "Save");
    await saved(page);
    assert.equal(await page.getByRole("alert").count(), 0);
    assert.equal(String(await stored("silent")), "second");
  });

  it("names a folder's locks before it deletes it, and then leads to its keys' history", async (test) => {
    const { server } = world;
    await server.put("catalog/register", { Node: "tenant", Address: "192.0.2.10" });
    const { ID } = await server.put("session/create", { Node: "tenant", Checks: [], NodeChecks: [] });
    await server.put("kv/gone/setting", "last value");
    await server.put(`kv/gone/deep/leader?acquire=${ID}`, "");
    const page = await world.open(test, "keys/gone/");
    await click(page, "Delete folder");
    await shows(page, "dialog", "has 2 keys", "1 lock", "gone/deep/leader");
    await page.locator("dialog").getByRole("button", { name: "Delete folder" }).click();
    await page.getByRole("link", { name: "History of its keys" }).click();
    await shows(page, "main", "curia snapshot save", "without later changes", "curia kv restore ARCHIVE gone/");
    await page.getByRole("link", { name: "gone/setting" }).click();
    await shows(page, "tbody tr", "last value");
    await server.put("catalog/deregister", { Node: "tenant" });
  });

  it("follows a lock behind 1,000 other keys from one session to the next", async (test) => {
    const { server } = world;
    await server.put("catalog/register", { Node: "tenant", Address: "192.0.2.10" });
    await server.put("txn", Array.from({ length: 1000 }, (_, at) => ({ KV: { Verb: "set", Key: `pass/${at}` } })));
    // The server also ends a page of keys at 1 MiB.
    for (const name of "abc") await server.put(`kv/pass/${name}`, Buffer.alloc(500_000));
    const create = async (Name) =>
      (await server.put("session/create", { Name, Node: "tenant", Behavior: "delete", Checks: [], NodeChecks: [] })).ID;
    const first = await create("first");
    const second = await create("second");
    await server.put(`kv/pass/lock?acquire=${first}`, "");
    const page = await world.open(test, "sessions?q=pass/lock");
    await shows(page, "tbody tr:only-child", first, "pass/lock");
    await server.put(`kv/pass/lock?release=${first}`, "");
    await server.put(`kv/pass/lock?acquire=${second}`, "");
    await shows(page, "tbody tr:only-child", second, "pass/lock");
    await click(page, "Destroy");
    await shows(page, "dialog", "The keys that it locks are deleted", "1 lock", "pass/lock");
    await server.put("catalog/deregister", { Node: "tenant" });
    await server.text("DELETE", "kv/pass/?recurse");
  });

  it("keeps every byte of a value, and every digit of its flags", async (test) => {
    const { server } = world;
    const page = await world.open(test, "keys");
    const binary = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
    const values = { bom: "\ufeffa\n", crlf: "a\r\nb\r\n", mixed: "a\r\nb\nc\r", binary };
    for (const [key, bytes] of Object.entries(values)) {
      await server.put(`kv/bytes/${key}?flags=9007199254740993`, bytes);
      await go(page, `key/bytes/${key}`);
      await shows(page, "main", key, /Saved/);
      assert.equal(await page.getByLabel("Flags").inputValue(), "9007199254740993");
      await page.getByLabel("Flags").fill("1");
      await page.keyboard.press("Enter");
      await saved(page);
      assert.deepEqual(await stored(`bytes/${key}`), Buffer.from(bytes), key);
    }
    const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download")]);
    assert.deepEqual(await readFile(await download.path()), binary);

    await load(page, Buffer.alloc(1024 * 1024 + 1));
    await shows(page, ".editor", "too large for a value");
    await load(page, Buffer.from([0xff, 0]));
    await shows(page, ".editor", "2 B, binary");
    await click(page, "Save");
    await saved(page);
    assert.deepEqual([...(await stored("bytes/binary"))], [0xff, 0]);
  });

  it("sends back an index above 2^53 exactly", async (test) => {
    const index = "9007199254740993";
    await world.server.put("kv/large", "a");
    const page = await world.open(test, "sessions");
    // No log gets this long, so the test changes the response.
    await page.route(/v1\/kv\/large$/, async (route) => {
      const response = await route.fetch();
      const body = (await response.text()).replace(/"ModifyIndex":\d+/, `"ModifyIndex":${index}`);
      await route.fulfill({ response, body });
    });
    await go(page, "key/large");
    await shows(page, ".facts", "9,007,199,254,740,993");
    await value(page).fill("b");
    const [save] = await Promise.all([page.waitForRequest(/cas=/), click(page, "Save")]);
    assert.equal(new URL(save.url()).searchParams.get("cas"), index);
  });

  it("opens a folder of 100,000 keys by pages", async (test) => {
    const name = (number) => `&${String(number).padStart(5, "0")}`;
    for (let first = 0; first < 100_000; first += 1000) {
      const set = (_, at) => ({ KV: { Verb: "set", Key: `big/${name(first + at)}` } });
      await eventually(() => world.server.put("txn", Array.from({ length: 1000 }, set)));
    }
    const page = await world.open(test, "sessions");
    const listings = [];
    page.on("request", (request) => request.url().includes("/v1/kv/") && listings.push(request.url()));
    const startsWith = (number) => shows(page, "tbody tr:first-child", name(number));
    await go(page, "keys/big/");
    await startsWith(0);
    assert.equal(await page.locator("tbody tr").count(), 100);
    await page.getByRole("link", { name: "Next" }).click();
    await startsWith(100);
    await page.getByRole("link", { name: "Previous" }).click();
    await startsWith(0);
    await page.getByRole("searchbox").fill("&9999");
    await startsWith(99_990);
    await page.getByRole("searchbox").fill("77777");
    await shows(page, "[aria-label='Other matches']", "0 in the first 5,000 keys");
    await click(page, "Search all keys");
    await shows(page, "[aria-label='Other matches']", "1 in all 100,000 keys", name(77_777));
    await page.getByRole("searchbox").fill("1");
    await shows(page, "[aria-label='Other matches']", "the first 100;");
    assert.deepEqual(listings.filter((url) => !url.includes("limit=")), []);

    await click(page, "Delete folder");
    await shows(page, "dialog", "has 100,000 keys.");
    await page.locator("dialog").getByRole("button", { name: "Delete folder" }).click();
    await shows(page, "h1", /^Keys$/);
    await assert.rejects(world.server.get("kv/big/?keys"), /404/);
  });
}
