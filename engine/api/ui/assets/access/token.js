// What only a token's page has: its secret on request, and what the token may do.

import { pathOf, request } from "../api.js";
import { h, patch } from "../dom.js";
import { dateTime, integer } from "../format.js";
import { href } from "../routes.js";
import { badge, errorNotice, facts, isAnonymous, link, mono, muted } from "../widgets.js";

/** @import { Reply } from "../api.js" */
/** @import { AclObject, Explanation } from "../types.js" */

const NAMED = ["key", "service", "node", "session", "agent", "event", "query"];
const UNNAMED = ["acl", "operator", "mesh"];
/** Most nodes of a service for which the token's access is checked, each by a request. */
const NODES_CHECKED_MAX = 20;

/** @param {AclObject} token */
export const expiry = ({ ExpirationTime }) => (ExpirationTime ? dateTime(ExpirationTime) : muted("never"));

/** @param {AclObject} token */
export function tokenFacts(token) {
  const { AccessorID, CreateTime, AuthMethod } = token;
  const about = facts([
    ["Accessor ID", mono(AccessorID)],
    ["Secret ID", secret(token.SecretID ?? "")],
    ["Created", CreateTime && dateTime(CreateTime)],
    ["Expires", expiry(token)],
    ["Auth method", AuthMethod ? link(href("auth-methods", AuthMethod), AuthMethod) : muted("none")],
  ]);
  return h("div", { class: "card" }, about);
}

/** @param {string} id */
function secret(id) {
  if (id === "<hidden>") return muted("needs acl:write");
  const element = h("span", { class: "line" });
  /** @param {boolean} isShown */
  const show = (isShown) => {
    const toggle = h("button", { class: "small", onclick: () => show(!isShown) }, isShown ? "Hide" : "Show secret");
    const onclick = () => void navigator.clipboard.writeText(id);
    // Browsers have a clipboard only for HTTPS and localhost.
    const copy = isSecureContext && h("button", { class: "small", onclick }, "Copy");
    patch(element, toggle, copy, isShown && mono(id));
  };
  show(false);
  return element;
}

/** @param {AclObject} token */
export function explainCard({ AccessorID }) {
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
  form.onsubmit = async (event) => {
    event.preventDefault();
    asking.abort();
    const { signal } = (asking = new AbortController());
    try {
      /** @type {Explain} */
      const explain = async (query) => {
        /** @type {Reply<Explanation>} */
        const { data } = await request(`acl/token/${AccessorID}/explain`, { query, signal });
        return data;
      };
      const decision = await explain({ resource: resource.value, name: name.value });
      const isReadableService = decision?.Resource === "service" && decision.Allowed.read;
      const nodes = isReadableService ? await nodesOf(name.value, explain, signal) : undefined;
      patch(answer, decision ? explanation(decision, nodes) : []);
    } catch (error) {
      if (!signal.aborted) patch(answer, errorNotice(error));
    }
  };
  return h("section", { class: "card padded stack" }, h("h2", {}, "What may this token do?"), form, answer);
}

/** @typedef {(query: {resource: string, name: string}) => Promise<Explanation | null>} Explain */
/** @typedef {{total: number, checked: number, hidden: string[], isPartial: boolean}} Nodes */

/**
 * The nodes of a service that the user sees, and those of the first ones that the token may not read.
 * @param {string} service
 * @param {Explain} explain
 * @param {AbortSignal} signal
 * @returns {Promise<Nodes>}
 */
async function nodesOf(service, explain, signal) {
  /** @type {Reply<{Node: string}[]> | null} */
  const reply = await request(pathOf("catalog/service", service), { signal }).catch(() => null);
  signal.throwIfAborted();
  const all = [...new Set(reply?.data?.map(({ Node }) => Node))];
  const checked = all.slice(0, NODES_CHECKED_MAX);
  const decisions = await Promise.all(checked.map((name) => explain({ resource: "node", name })));
  const hidden = checked.filter((_, at) => !decisions[at]?.Allowed.read);
  return { total: all.length, checked: checked.length, hidden, isPartial: reply?.isFiltered || isAnonymous() };
}

/** @param {Nodes} nodes */
function nodesNote({ total, checked, hidden, isPartial }) {
  const rule = "An instance is listed only with node:read on its node.";
  if (total === 0) return h("p", {}, `${rule} You see no instance, so no node was checked.`);
  const found = hidden.length > 0 ? `The token lacks that for ${hidden.join(", ")}` : "The token has that";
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
      return badge("warn", nodes.hidden.length === nodes.total ? "Sees no instance" : "Sees only some instances");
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
