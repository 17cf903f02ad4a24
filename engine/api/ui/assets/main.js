// Opens the page that the URL names, and ends the queries of the previous one.

import { landingPage } from "./landing.js";
import { refresh } from "./live.js";
import { onTokenChange, token } from "./login.js";
import { accessPage } from "./pages/access.js";
import { clientsPage } from "./pages/clients.js";
import { clusterPage } from "./pages/cluster.js";
import { deletedPage } from "./pages/deleted.js";
import { endedSessionsPage } from "./pages/ended.js";
import { eventsPage } from "./pages/events.js";
import { folderPage } from "./pages/folder.js";
import { historyPage } from "./pages/history.js";
import { keyPage, newKeyPage } from "./pages/key.js";
import { nodePage, nodesPage } from "./pages/nodes.js";
import { servicePage, servicesPage } from "./pages/services.js";
import { sessionsPage } from "./pages/sessions.js";
import { usagePage } from "./pages/usage.js";
import { currentRoute, datacenter, href } from "./routes.js";
import { LOGIN_TITLE, Shell } from "./shell.js";
import { closeDialogs, empty, heading, link } from "./widgets.js";

/** @import { Route } from "./routes.js" */
/** @import { Page } from "./widgets.js" */

/**
 * @param {Route} route
 * @param {AbortSignal} end
 * @returns {[section: string, page: Page]}
 */
function pageOf(route, end) {
  const { page, name, params } = route;
  if (page === "cluster") return [page, clusterPage(end)];
  if (page === "clients") return ["cluster", clientsPage(end)];
  if (page === "events") return ["cluster", eventsPage(end)];
  if (page === "services") return [page, name ? servicePage(end, name) : servicesPage(end)];
  if (page === "nodes") return [page, name ? nodePage(end, name) : nodesPage(end)];
  if (page === "sessions") return [page, sessionsPage(end)];
  if (page === "ended-sessions") return ["sessions", endedSessionsPage(end, params.get("key") ?? "")];
  if (page === "keys") return [page, folderPage(end, name, params.get("after") ?? "")];
  if (page === "key" && name) return ["keys", keyPage(end, name)];
  if (page === "history" && name) return ["keys", historyPage(end, name, params.get("from") ?? "")];
  if (page === "deleted") return ["keys", deletedPage(name)];
  if (page === "usage") return ["keys", usagePage(end, name)];
  if (page === "new-key") return ["keys", newKeyPage(end, name)];
  const access = accessPage(end, route);
  if (access) return ["tokens", access];
  const content = [heading(["No such page"]), empty(link(href("cluster"), "Go to the cluster"))];
  return ["", { title: "No such page", content }];
}

const mayLeave = () => !opened?.page.isDirty?.() || confirm("Discard your unsaved changes?");

// What was read with the former token goes. An edit waits for the next token, but outlives no log-out.
onTokenChange(() => {
  closeDialogs(LOGIN_TITLE);
  if (!token() || !opened?.page.isDirty?.()) open();
  refresh();
});

const shell = new Shell(mayLeave);
/** @type {{page: Page, end: AbortController, datacenter: string, section: string} | undefined} */
let opened;
/** Whether the dashboard has chosen the page, and so chooses again for another token. */
let isLanding = !currentRoute().page;

function open() {
  opened?.end.abort();
  if (opened && opened.datacenter !== datacenter()) refresh();
  const end = new AbortController();
  if (!isLanding) return show(end);
  opened = { page: { title: "", content: [] }, end, datacenter: datacenter(), section: "" };
  shell.main.replaceChildren();
  void landingPage(end.signal).then((page) => {
    if (end.signal.aborted) return;
    history.replaceState(null, "", href(page));
    show(end);
  });
}

/** @param {AbortController} end */
function show(end) {
  const [section, page] = pageOf(currentRoute(), end.signal);
  opened = { page, end, datacenter: datacenter(), section };
  document.title = `${page.title} · curia`;
  shell.showSection(section);
  shell.main.replaceChildren(...page.content.filter((child) => child instanceof Node));
}

shell.showSection(currentRoute().page);
await shell.start();
open();

addEventListener("hashchange", ({ oldURL }) => {
  closeDialogs();
  if (opened && !mayLeave()) {
    history.pushState(null, "", oldURL);
    return shell.showSection(opened.section);
  }
  isLanding = !currentRoute().page;
  open();
  scrollTo(0, 0);
  /** @type {HTMLElement} */ (shell.main.querySelector("[autofocus]") ?? shell.main).focus({ preventScroll: true });
});

addEventListener("beforeunload", (event) => {
  if (opened?.page.isDirty?.()) event.preventDefault();
});

addEventListener("keydown", (event) => {
  const search = shell.main.querySelector("input[type=search]");
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (event.key === "/" && !isTyping && search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
});
