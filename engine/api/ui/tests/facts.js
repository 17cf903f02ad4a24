// Tests that an open page drops a fact that no longer holds, also if no blocking query wakes for it.

import assert from "node:assert/strict";
import { it } from "node:test";
import { click, go, shows } from "./browser.js";

/** Less than the minute for which a blocking query commonly waits. */
const SOON_MS = 30_000;

const gone = (page, selector, hasText) =>
  page.locator(selector, { hasText }).first().waitFor({ state: "detached", timeout: SOON_MS });

export function factTests(world) {
  const createSession = async (Name) => {
    await world.server.put("catalog/register", { Node: "facts", Address: "192.0.2.1" });
    return (await world.server.put("session/create", { Name, Node: "facts", Checks: [], NodeChecks: [] })).ID;
  };

  it("drops the data of every page when a role is deleted or a policy narrowed", async (test) => {
    const { server } = world;
    const Rules = 'key_prefix "granted/" { policy = "read" }\nnode_prefix "" { policy = "read" }\nacl = "read"';
    const policy = await server.put("acl/policy", { Name: "granted", Rules });
    const role = await server.put("acl/role", { Name: "granted", Policies: [{ Name: "granted" }] });
    const direct = await server.put("acl/token", { Policies: [{ Name: "granted" }] });
    const byRole = await server.put("acl/token", { Roles: [{ Name: "granted" }] });
    await server.put("kv/granted/deep/name", "private");
    const withdraw = async ({ SecretID }, routes, change) => {
      const pages = [];
      for (const [route, selector] of Object.entries(routes)) {
        const page = await world.open(test, route, SecretID);
        await shows(page, selector);
        pages.push([page, selector]);
      }
      await change();
      for (const [page, selector] of pages) {
        await gone(page, selector);
        await page.close();
      }
    };
    const followed = { "key/granted/deep/name": "dd", nodes: "tbody", [`policies/${policy.ID}`]: "textarea" };
    await withdraw(byRole, followed, () => server.text("DELETE", `acl/role/${role.ID}`));
    const polled = { "history/granted/deep/name": "tbody", "usage/granted/": "tbody", "keys/granted/?q=ame": "tbody" };
    await withdraw(direct, polled, () => server.put(`acl/policy/${policy.ID}`, { Name: "granted" }));
  });

  it("renews what a token may do, and the policies of an open role", async (test) => {
    const { server } = world;
    const policy = await server.put("acl/policy", { Name: "linked", Rules: 'key "asked" { policy = "read" }' });
    const role = await server.put("acl/role", { Name: "linking", Policies: [{ Name: "linked" }] });
    const { AccessorID } = await server.put("acl/token", { Roles: [{ Name: "linking" }] });
    const [token, open] = [await world.open(test, `tokens/${AccessorID}`), await world.open(test, `roles/${role.ID}`)];
    await token.getByLabel("Key or name").fill("asked");
    await click(token, "Check");
    await shows(token, ".answer", "May read");
    await shows(open, ".tag", "linked");
    await server.text("DELETE", `acl/policy/${policy.ID}`);
    await Promise.all([gone(open, ".tag", "linked"), gone(token, ".answer", "May read")]);
    await shows(token, ".answer", "May not read");
  });

  it("drops an expired key from the matches of a search", async (test) => {
    await world.server.put("kv/matched/deep/lease", "");
    const page = await world.open(test, "keys/matched/?q=lease");
    await shows(page, "[aria-label='Other matches'] tbody", "deep/lease");
    await world.server.text("POST", "kv/matched/deep/lease?expire=1s");
    await gone(page, "tbody", "deep/lease");
  });

  it("renews the keys and locks that an open dialog names", async (test) => {
    const { server } = world;
    const ID = await createSession("late");
    await server.put("kv/counted/a", "");
    const [folder, sessions] = [await world.open(test, "keys/counted/"), await world.open(test, `sessions?q=${ID}`)];
    await click(folder, "Delete folder");
    await click(sessions, "Destroy");
    for (const page of [folder, sessions]) await shows(page, "dialog", "It has no lock");
    await server.put(`kv/counted/b?acquire=${ID}`, "");
    await shows(folder, "dialog", "has 2 keys", "1 lock");
    await shows(sessions, "dialog", "1 lock", "counted/b");
    assert.equal(await folder.locator(":focus").innerText(), "Cancel");
    await server.put("catalog/deregister", { Node: "facts" });
  });

  it("finds ended sessions by the name that `curia lock` was given", async (test) => {
    const { server } = world;
    const [lock, semaphore] = [await createSession("of a lock"), await createSession("of a semaphore")];
    await server.put(`kv/named/job/.lock?acquire=${lock}`, "");
    await server.put(`kv/named/job/${semaphore}?acquire=${semaphore}`, "");
    await server.put("catalog/deregister", { Node: "facts" });
    const Rules = 'key_prefix "named/job/" { policy = "read" }\nsession_prefix "" { policy = "read" }';
    await server.put("acl/policy", { Name: "job", Rules });
    const { SecretID } = await server.put("acl/token", { Policies: [{ Name: "job" }] });
    const page = await world.open(test, "ended-sessions?key=named/job", SecretID);
    for (const id of [lock, semaphore]) await shows(page, "tbody tr", id);
    assert.equal(await page.locator("tbody tr").count(), 2);
  });

  it("tells the return of a quorum from its loss", async (test) => {
    const page = await world.open(test, "sessions");
    const Time = new Date().toISOString();
    const event = { Time, FirstTime: Time, Count: 1, Kind: "quorum", Server: "s1", Node: "" };
    const messages = ["Server s1 reaches a quorum again", "Server s1 reaches no quorum of voters"];
    const json = { Events: messages.map((Message) => ({ ...event, Message })), Unreachable: [] };
    await page.route("**/v1/operator/events*", (route) => route.fulfill({ json }));
    await go(page, "events");
    await shows(page, "tr:has(.badge.warn)", "no quorum");
    await shows(page, "tr:has(.badge.good)", "quorum again");
  });

  it("gives every badge a contrast of 4.5 in both themes", async (test) => {
    const page = await world.open(test, "sessions");
    await shows(page, "h1", "Sessions");
    const tooLow = await page.evaluate(() => {
      const canvas = new OffscreenCanvas(1, 1).getContext("2d");
      const luminance = (...layers) => {
        for (const colour of layers) Object.assign(canvas, { fillStyle: colour }).fillRect(0, 0, 1, 1);
        const linear = (byte) => (byte <= 10 ? byte / 255 / 12.92 : ((byte / 255 + 0.055) / 1.055) ** 2.4);
        const [red, green, blue] = Array.from(canvas.getImageData(0, 0, 1, 1).data, linear);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
      };
      const ground = document.body.appendChild(document.createElement("div"));
      const badge = ground.appendChild(document.createElement("span"));
      const found = [];
      for (const theme of ["light", "dark"]) {
        for (const surface of ["page", "card"]) {
          for (const tone of ["good", "warn", "bad", "info", "neutral"]) {
            document.documentElement.dataset.theme = theme;
            ground.style.background = `var(--${surface})`;
            badge.className = `badge ${tone}`;
            const { color, backgroundColor } = getComputedStyle(badge);
            const ratio = luminance(color) / luminance(getComputedStyle(ground).backgroundColor, backgroundColor);
            if (Math.max(ratio, 1 / ratio) < 4.5) found.push(`${theme} ${tone} on ${surface}`);
          }
        }
      }
      return found;
    });
    assert.deepEqual(tooLow, []);
  });
}
