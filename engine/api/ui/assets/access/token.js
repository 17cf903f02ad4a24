// What only a token's page has: its secret on request, and what the token may do.

import { pathOf, request } from "../api.js";
import { h, patch } from "../dom.js";
import { dateTime, integer } from "../format.js";
import { isCurrent, pace } from "../live.js";
import { href } from "../routes.js";
import { badge, errorNotice, facts, isAnonymous, link, mono, muted } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { AclObject, Explanation } from "../types.js" */

/** What the API gives in place of a secret. */
const HIDDEN = "<hidden>";
const NAMED = ["key", "service", "node", "session", "agent", "event", "query"];
const UNNAMED = ["acl", "operator", "mesh"];
/** The token's access to each node of a service is checked by a request, so many at a time. */
const NODES_PER_STEP = 20;
/** Most hidden nodes that are named. */
const NODES_NAMED_MAX = 10;

/** A random UUID. `crypto.randomUUID` exists only for HTTPS and localhost. */
export function newAccessorId() {
  const digits = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => (byte % 16).toString(16));
  return digits.join("").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** @param {AclObject} token */
export const expiry = ({ ExpirationTime }) => (ExpirationTime ? dateTime(ExpirationTime) : muted("never"));

/** @param {AclObject} token */
export function tokenFacts(token) {
  const { AccessorID, CreateTime, AuthMethod } = token;
  const about = facts([
    ["Accessor ID", mono(AccessorID)],
    ["Secret ID", secret(token)],
    ["Created", CreateTime && dateTime(CreateTime)],
    ["Expires", expiry(token)],
    ["Auth method", AuthMethod ? link(href("auth-methods", AuthMethod), AuthMethod) : muted("none")],
  ]);
  return h("div", { class: "card" }, about);
}

/**
 * The secret is read anew for each use, so it goes only to a token that may read it now.
 * @param {AclObject} token
 */
function secret({ AccessorID = "", SecretID }) {
  if (!isCurrent()) return muted("needs a leader");
  if (SecretID === HIDDEN) return muted("needs acl:write");
  const element = h("span", { class: "line" });
  /** @param {(id: string) => unknown} use */
  const withSecret = async (use) => {
    try {
      /** @type {Reply<AclObject>} */
      const { data } = await request(pathOf("acl/token", AccessorID));
      if (!data?.SecretID || data.SecretID === HIDDEN) patch(element, muted(data ? "needs acl:write" : "deleted"));
      else await use(data.SecretID);
    } catch (error) {
      show("", errorNotice(error));
    }
  };
  /**
   * @param {string} id empty to hide it
   * @param {Node} [failure]
   */
  const show = (id, failure) => {
    const toggle = () => (id ? show("") : void withSecret(show));
    const onclick = () => void withSecret((text) => navigator.clipboard.writeText(text));
    // Browsers have a clipboard only for HTTPS and localhost.
    const copy = isSecureContext && h("button", { class: "small", onclick }, "Copy");
    const button = h("button", { class: "small", onclick: toggle }, id ? "Hide" : "Show secret");
    patch(element, button, copy, id !== "" && mono(id), failure);
  };
  show("");
  return element;
}

/**
 * Asks what a token may do. The answer is renewed until the question changes.
 * @param {AclObject} token
 * @param {AbortSignal} end
 */
export function explainCard({ AccessorID }, end) {
  const options = [...NAMED, ...UNNAMED].map((word) => h("option", {}, word));
  const resource = h("select", { "aria-label": "Resource" }, options);
  const name = h("input", { class: "mono grow", "aria-label": "Key or name", placeholder: "Key or name" });
  const answer = h("div", { class: "stack answer", role: "status" });
  let asking = new AbortController();
  const form = h("form", { class: "line" }, resource, name, h("button", {}, "Check"));
  form.oninput = () => {
    asking.abort();
    name.disabled = UNNAMED.includes(resource.value);
    patch(answer);
  };
  /** @param {AbortSignal} signal */
  const check = async (signal) => {
    /** @type {Explain} */
    const explain = async (query) => {
      /** @type {Reply<Explanation>} */
      const { data } = await request(`acl/token/${AccessorID}/explain`, { query, signal });
      return data;
    };
    const decision = await explain({ resource: resource.value, name: name.value });
    const isReadableService = decision?.Resource === "service" && decision.Allowed.read;
    const nodes = isReadableService ? await nodesOf(name.value, explain, signal) : undefined;
    signal.throwIfAborted();
    patch(answer, decision ? explanation(decision, nodes) : []);
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    asking.abort();
    asking = new AbortController();
    patch(answer, muted("Checking…"));
    pace(AbortSignal.any([end, asking.signal]), check, (error) => patch(answer, errorNotice(error)));
  };
  return h("section", { class: "card padded stack" }, h("h2", {}, "What may this token do?"), form, answer);
}

/** @typedef {(query: {resource: string, name: string}) => Promise<Explanation | null>} Explain */
/** @typedef {{total: number, checked: number, hidden: string[], isPartial: boolean}} Nodes */

/**
 * The nodes of a service that the user sees, and those that the token may not read. The check ends early once the
 * token sees some and not others.
 * @param {string} service
 * @param {Explain} explain
 * @param {AbortSignal} signal
 * @returns {Promise<Nodes>}
 */
async function nodesOf(service, explain, signal) {
  /** @type {Reply<{Node: string}[]>} */
  const { data, isFiltered } = await request(pathOf("catalog/service", service), { signal });
  const all = [...new Set(data?.map(({ Node }) => Node))];
  /** @type {string[]} */
  const hidden = [];
  let checked = 0;
  while (checked < all.length && [0, checked].includes(hidden.length)) {
    const names = all.slice(checked, checked + NODES_PER_STEP);
    const decisions = await Promise.all(names.map((name) => explain({ resource: "node", name })));
    hidden.push(...names.filter((_, at) => !decisions[at]?.Allowed.read));
    checked += names.length;
  }
  return { total: all.length, checked, hidden, isPartial: isFiltered || isAnonymous() };
}

/** @param {Nodes} nodes */
function nodesNote({ total, checked, hidden, isPartial }) {
  const rule = "An instance is listed only with node:read on its node.";
  if (total === 0) return h("p", {}, `${rule} You see no instance, so no node was checked.`);
  const more = hidden.length - NODES_NAMED_MAX;
  const names = hidden.slice(0, NODES_NAMED_MAX).join(", ") + (more > 0 ? ` and ${integer(more)} more` : "");
  const found = hidden.length > 0 ? `The token lacks that for ${names}` : "The token has that";
  const scope = checked < total ? `, among the first ${integer(checked)} of ${integer(total)} nodes` : "";
  return h("p", {}, `${rule} ${found}${scope}.`, isPartial && " Instances that you may not read were not checked.");
}

/**
 * @param {Explanation} decision
 * @param {Nodes} [nodes] of a service that the token may read
 */
function explanation({ Resource, Allowed, Rule, Sources, DefaultPolicy }, nodes) {
  const verdicts = ["read", "list", "write"].map((access) => {
    if (Allowed[access] === undefined) return null;
    if (access === "read" && nodes?.hidden.length) {
      if (nodes.hidden.length < nodes.total) return badge("warn", "Sees only some instances");
      return badge("warn", nodes.isPartial ? "Sees no instance that you see" : "Sees no instance");
    }
    return Allowed[access] ? badge("good", `May ${access}`) : badge("bad", `May not ${access}`);
  });
  const fallback = Resource === "acl" ? "acl is never granted by default" : `the default policy is ${DefaultPolicy}`;
  const sources = Sources.map(({ Kind, Name, ID, Roles }) =>
    h(
      "p",
      {},
      muted(`From the ${Kind.replace("-", " ")} `),
      ID ? link(href("policies", ID), Name) : Name,
      Roles && muted(`, through the role ${Roles.join(", ")}`),
    ),
  );
  const why = Rule === null ? [h("p", {}, `No rule matches, and ${fallback}.`)] : [h("pre", {}, Rule), ...sources];
  return [h("div", { class: "line" }, verdicts), nodes && nodesNote(nodes), ...why];
}
