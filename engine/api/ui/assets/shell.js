// What surrounds every page: navigation, the choice of datacenter, the login, and the banner about the agent.

import { ApiError, acls, isUnknownToken, request } from "./api.js";
import { h, patch } from "./dom.js";
import { clock } from "./format.js";
import { agent, refresh, repeat, setAgent } from "./live.js";
import { announceTokenChange, logIn, logOut, onTokenChange, token } from "./login.js";
import { datacenter, href } from "./routes.js";
import { errorNotice, icon, notice, openDialog, pageLinks } from "./widgets.js";

/** @import { Reply } from "./api.js" */
/** @typedef {{AccessorID: string, Description: string, ModifyIndex: string}} Token */

export const LOGIN_TITLE = "Log in";
const PROBE_INTERVAL_MS = 2000;
const PROBE_TIMEOUT_MS = 5000;
/** The datacenters, and whether ACLs are enabled, are read at every so many probes. */
const PROBES_PER_LIST = 15;
const FIRST_PROBE_WAIT_MS = 1500;
const THEME_ITEM = "curia.theme";
const SECTIONS = { cluster: "Cluster", services: "Services", nodes: "Nodes", keys: "Keys", sessions: "Sessions" };

export class Shell {
  main = h("main", { tabindex: -1 });
  #nav = h("nav", { "aria-label": "Sections" });
  #datacenters = h("select", { "aria-label": "Datacenter", hidden: true });
  #account = h("div", { class: "account" });
  #banner = h("div", { class: "banner" });
  #section = "cluster";
  #answeredAt = 0;
  /** @type {string[]} the agent's own datacenter is the first */
  #known = [];
  /** @type {Token | null | undefined} the user's token; `null` if it does not exist, `undefined` until that is known */
  #self;
  #mayLeave;

  /** @param {() => boolean} mayLeave asks the user if leaving the page would lose an edit */
  constructor(mayLeave) {
    this.#mayLeave = mayLeave;
    onTokenChange(() => {
      this.#self = undefined;
      this.#showAccount();
    });
    this.#datacenters.onchange = () => {
      location.hash = href(this.#section, "", { dc: this.#datacenters.value });
    };
    document.documentElement.dataset.theme = localStorage.getItem(THEME_ITEM) ?? "";
    const skip = h("button", { class: "skip", onclick: () => this.main.focus() }, "Skip to content");
    const brand = h("span", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "curia");
    const theme = h("button", { "aria-label": "Switch between light and dark", onclick: toggleTheme }, icon("theme"));
    const tools = h("div", { class: "tools" }, this.#datacenters, this.#account, theme);
    document.body.replaceChildren(skip, h("header", {}, brand, this.#nav, tools), this.#banner, this.main);
  }

  /** @param {string} section the section of the page that is open */
  showSection(section) {
    this.#section = section;
    this.#showNav();
    this.#showDatacenters();
  }

  #showNav() {
    patch(this.#nav, pageLinks({ ...SECTIONS, ...(acls.enabled && { tokens: "Access" }) }, this.#section));
  }

  /**
   * Starts to probe the agent, since a blocking query shows no lost leader, silent network or deleted token.
   * Resolves once pages know whether there is a leader and whether ACLs are enabled, or that takes too long.
   * @returns {Promise<void>}
   */
  start() {
    return new Promise((resolve) => {
      setTimeout(resolve, FIRST_PROBE_WAIT_MS);
      let probes = 0;
      /** @param {AbortSignal} signal */
      const step = async (signal) => {
        const options = { signal, timeoutMs: PROBE_TIMEOUT_MS };
        const isListDue = probes % PROBES_PER_LIST === 0;
        const [isAnswered] = await Promise.all([
          this.#probe(options),
          isListDue && this.#loadDatacenters(options),
          (isListDue || (token() && !acls.areDisabled)) && this.#loadAccount(options),
        ]);
        signal.throwIfAborted();
        probes = isAnswered ? probes + 1 : 0;
        resolve();
        return PROBE_INTERVAL_MS;
      };
      void repeat(new AbortController().signal, step, (error) => patch(this.#banner, errorNotice(error)));
    });
  }

  /**
   * Updates the banner, and returns whether a server answered.
   * @param {{signal: AbortSignal, timeoutMs: number}} options
   */
  async #probe(options) {
    try {
      /** @type {Reply<string>} */
      const { data: leader } = await request("status/leader", { ...options, secret: "" });
      this.#answeredAt = Date.now();
      const effect = "Writes fail until one is elected. Health is unknown, and other data may be out of date.";
      patch(this.#banner, !leader && notice("bad", "The cluster has no leader.", effect));
      setAgent(leader ?? "");
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // `block_endpoints` or a rate limit has refused the probe, which says nothing about the servers.
      if (error.status === 403 || error.status === 429) {
        if (agent.failure) patch(this.#banner);
        setAgent(undefined);
        return true;
      }
      // A client agent, or a server asked about another datacenter, may be up and have nobody to ask.
      const isAgentUp = error.status !== 0 || (await servesFiles());
      const title = isAgentUp ? "The agent cannot reach the servers." : "The agent is unreachable.";
      const cause = error.status === 0 ? `Retrying ${location.host}.` : `It reports: ${error.message}.`;
      const age = this.#answeredAt ? ` The last answer came at ${clock(this.#answeredAt / 1000)}.` : "";
      patch(this.#banner, notice("bad", title, cause + age));
      setAgent(undefined, error);
      return false;
    }
  }

  /** @param {{signal: AbortSignal, timeoutMs: number}} options */
  async #loadDatacenters(options) {
    /** @type {Reply<string[]> | null} */
    const reply = await request("catalog/datacenters", { ...options, query: { dc: "" }, secret: "" }).catch(() => null);
    this.#known = reply?.data ?? this.#known;
    this.#showDatacenters();
  }

  #showDatacenters() {
    const chosen = datacenter() || this.#known[0] || "";
    const names = [...new Set([...this.#known, chosen])];
    patch(this.#datacenters, names.map((name) => h("option", { value: name }, name)));
    this.#datacenters.value = chosen;
    this.#datacenters.hidden = chosen === "";
  }

  /** @param {{signal: AbortSignal, timeoutMs: number}} options */
  async #loadAccount(options) {
    const before = this.#self;
    try {
      /** @type {Reply<Token>} */
      const { data } = await request("acl/token/self", { ...options, query: { dc: "", stale: true } });
      this.#self = data;
      acls.enabled = true;
    } catch (error) {
      if (!(error instanceof ApiError) || error.status === 0) return;
      if (isUnknownToken(error)) this.#self = null;
      acls.enabled = error.status !== 401;
    }
    acls.areDisabled = !acls.enabled;
    this.#showNav();
    this.#showAccount();
    if (before && !this.#self) announceTokenChange();
    else if (before !== undefined && before?.ModifyIndex !== this.#self?.ModifyIndex) refresh();
  }

  #showAccount() {
    const self = this.#self;
    const name = self === null ? "Unknown token" : self && (self.Description || `Token ${self.AccessorID.slice(0, 8)}`);
    const onclick = () => this.#openLogin();
    const isLoggedIn = token() !== "" && self !== null;
    const enter = h("button", { class: isLoggedIn ? "wide" : "primary", onclick }, isLoggedIn ? "Switch" : "Log in");
    const leave = h("button", { onclick: () => this.#mayLeave() && logOut() }, "Log out");
    patch(this.#account, acls.enabled && (token() ? [h("span", { title: name }, name), enter, leave] : enter));
  }

  #openLogin() {
    // The field has no name, so not even a submitted form could put the token into a URL.
    const secret = h("input", { type: "password", required: true, autofocus: true, pattern: "[ -~]+" });
    const remember = h("input", { type: "checkbox" });
    const outcome = h("div", { class: "stack" });
    const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
    const form = h(
      "form",
      { class: "stack" },
      h("label", { class: "field" }, "Secret ID of an ACL token", secret),
      h("label", { class: "line" }, remember, "Stay logged in after this tab closes"),
      outcome,
      h("div", { class: "controls" }, cancel, h("button", { class: "primary" }, "Log in")),
    );
    form.onsubmit = async (event) => {
      event.preventDefault();
      const given = secret.value.trim();
      try {
        await request("acl/token/self", { secret: given, query: { stale: true } });
      } catch (error) {
        const isUnknown = isUnknownToken(error);
        return patch(outcome, isUnknown ? notice("bad", "Unknown token.", "Give its SecretID.") : errorNotice(error));
      }
      dialog.close();
      logIn(given, remember.checked);
    };
    const dialog = openDialog(LOGIN_TITLE, form);
  }
}

async function servesFiles() {
  const signal = AbortSignal.timeout(PROBE_INTERVAL_MS);
  const response = await fetch("icon.svg", { cache: "no-store", signal }).catch(() => null);
  return Boolean(response?.ok);
}

/** Switches the theme. Choosing that of the system follows the system again. */
function toggleTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const { dataset } = document.documentElement;
  const chosen = (dataset.theme || system) === "dark" ? "light" : "dark";
  dataset.theme = chosen === system ? "" : chosen;
  localStorage.setItem(THEME_ITEM, dataset.theme);
}
