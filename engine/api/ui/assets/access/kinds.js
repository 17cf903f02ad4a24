// Tokens, policies, roles, auth methods and binding rules: the columns of their lists and the fields of their forms.

import { ApiError } from "../api.js";
import { h } from "../dom.js";
import { goDuration } from "../format.js";
import { href } from "../routes.js";
import { link, mono, muted, tags } from "../widgets.js";
import { choiceField, codeField, itemsField, lifetimeField, suggest, textField, words } from "./fields.js";
import { expiry, explainCard, newAccessorId, tokenFacts } from "./token.js";

/** @import { AclObject, Identity, Link, TemplatedPolicy } from "../types.js" */
/** @import { Column } from "../widgets.js" */
/** @import { Field } from "./fields.js" */

/**
 * @typedef {object} Kind
 * @property {string} page the name of its page, and of its list below `/v1/acl/`
 * @property {string} title
 * @property {string} noun in the singular; with a hyphen for the space, the endpoint of one object
 * @property {(object: AclObject) => string} idOf
 * @property {(object: AclObject) => string} nameOf
 * @property {Column<AclObject>[]} columns those after the name
 * @property {(object: AclObject, isNew: boolean) => Field[]} fields
 * @property {() => AclObject} [identify] chooses the ID of a new object, so that a repeated request makes no second one
 * @property {string} loss what its deletion causes
 * @property {(object: AclObject) => Node} [above] what is shown above the form of a stored object
 * @property {(object: AclObject, end: AbortSignal) => Node} [below] `end` aborts when it is removed
 */

const RULES_HINT = 'HCL or JSON, such as key_prefix "app/" { policy = "read" }';

/** @param {Identity} identity */
function identityText({ ServiceName, NodeName, Datacenter, Datacenters }) {
  const places = Datacenter ?? Datacenters?.join(", ");
  return `${ServiceName ?? NodeName}${places ? ` in ${places}` : ""}`;
}

/** @param {TemplatedPolicy} policy */
const templatedText = (policy) => [policy.TemplateName, policy.TemplateVariables?.name].filter(Boolean).join(" ");

/**
 * All that gives a token or role its permissions.
 * @param {AclObject} object
 */
export const grants = (object) => [
  ...(object.Policies ?? []).map(({ Name }) => Name),
  ...(object.Roles ?? []).map(({ Name }) => `role: ${Name}`),
  ...(object.ServiceIdentities ?? []).map((identity) => `service: ${identityText(identity)}`),
  ...(object.NodeIdentities ?? []).map((identity) => `node: ${identityText(identity)}`),
  ...(object.TemplatedPolicies ?? []).map(templatedText),
];

/**
 * @param {"Policies" | "Roles"} label
 * @param {string} placeholder
 * @param {AclObject} object
 */
const linksField = (label, placeholder, object) =>
  itemsField({
    label,
    items: object[label],
    inputs: [placeholder],
    names: `acl/${label.toLowerCase()}`,
    make: (Name) => /** @type {Link} */ ({ Name }),
    textOf: ({ Name }) => Name,
    hrefOf: ({ ID }) => ID && href(label.toLowerCase(), ID),
    read: (items) => ({ [label]: items }),
  });

/** @param {AclObject} object */
const identityFields = (object) => [
  itemsField({
    label: "Service identities",
    items: object.ServiceIdentities,
    inputs: ["Service name", "Datacenters (all)"],
    make: (ServiceName, places) => /** @type {Identity} */ ({ ServiceName, Datacenters: words(places) }),
    textOf: identityText,
    read: (ServiceIdentities) => ({ ServiceIdentities }),
  }),
  itemsField({
    label: "Node identities",
    items: object.NodeIdentities,
    inputs: ["Node name", "Its datacenter"],
    make: (NodeName, Datacenter) => /** @type {Identity} */ ({ NodeName, Datacenter }),
    textOf: identityText,
    read: (NodeIdentities) => ({ NodeIdentities }),
  }),
  itemsField({
    label: "Templated policies",
    items: object.TemplatedPolicies,
    inputs: ["Template", "Its variable"],
    names: "acl/templated-policies",
    make: (TemplateName, name) => ({ TemplateName, TemplateVariables: name ? { name } : undefined }),
    textOf: templatedText,
    read: (TemplatedPolicies) => ({ TemplatedPolicies }),
  }),
];

/** @type {(object: AclObject, disabled?: boolean) => Field} */
const nameField = (object, disabled) =>
  textField("Name", object.Name, (Name) => ({ Name }), { required: true, disabled });

/** @param {AclObject} object */
const descriptionField = (object) => textField("Description", object.Description, (Description) => ({ Description }));

/** @type {Column<AclObject>} */
const DESCRIPTION = { title: "Description", class: "wide", cell: ({ Description }) => Description };
/** @type {Column<AclObject>} */
const GRANTS = { title: "Permissions", cell: (object) => tags(grants(object)) };

/**
 * The line that an error of the browser's JSON parser names.
 * @param {Error} error
 */
function jsonLine(error) {
  if (!(error instanceof SyntaxError)) return undefined;
  return Number(/\bline (\d+) column \d+/.exec(error.message)?.[1]) || undefined;
}

/**
 * The line of a policy that the server's error is about.
 * @param {Error} error
 */
const ruleLine = (error) => (error instanceof ApiError ? error.line : undefined);

/** @param {AclObject} rule */
function methodField(rule) {
  const attributes = { required: true, disabled: Boolean(rule.ID) };
  const field = textField("Auth method", rule.AuthMethod, (AuthMethod) => ({ AuthMethod }), attributes);
  const input = field.element.querySelector("input");
  if (input) field.element.append(suggest(input, "acl/auth-methods"));
  return field;
}

/** @param {Node[]} links to the objects that use a policy or role */
const uses = (...links) => h("div", { class: "stack" }, links);

/** @param {string} name of a policy or role */
const bindingRules = (name) => link(href("binding-rules", "", { q: name }), `Binding rules that name ${name}`);

/** @type {Kind[]} */
export const KINDS = [
  {
    page: "tokens",
    title: "Tokens",
    noun: "token",
    idOf: ({ AccessorID = "" }) => AccessorID,
    nameOf: ({ Description, AccessorID = "" }) => Description || `Token ${AccessorID.slice(0, 8)}`,
    columns: [
      { title: "Accessor ID", class: "fit wide", cell: ({ AccessorID }) => mono(AccessorID) },
      GRANTS,
      { title: "Scope", class: "fit wide", cell: ({ Local }) => (Local ? "local" : "global") },
      { title: "Expires", class: "fit wide", cell: expiry },
    ],
    fields: (token, isNew) => [
      descriptionField(token),
      choiceField("Scope", ["global", "local"], token.Local ? "local" : "", (scope) => ({ Local: scope === "local" }), {
        disabled: !isNew,
      }),
      linksField("Policies", "Policy name", token),
      linksField("Roles", "Role name", token),
      ...identityFields(token),
      ...(isNew ? [lifetimeField("Expires after", "", (ExpirationTTL) => ({ ExpirationTTL }), "never, or 7d")] : []),
    ],
    identify: () => ({ AccessorID: newAccessorId() }),
    loss: "Requests with its secret fail from then on.",
    above: tokenFacts,
    below: explainCard,
  },
  {
    page: "policies",
    title: "Policies",
    noun: "policy",
    idOf: ({ ID = "" }) => ID,
    nameOf: ({ Name = "" }) => Name,
    columns: [
      DESCRIPTION,
      { title: "Datacenters", cell: ({ Datacenters }) => (Datacenters?.length ? tags(Datacenters) : muted("all")) },
    ],
    fields: (policy) => [
      nameField(policy),
      descriptionField(policy),
      textField("Datacenters", policy.Datacenters?.join(", "), (text) => ({ Datacenters: words(text) }), {
        placeholder: "empty for all",
      }),
      codeField("Rules", policy.Rules ?? "", (Rules) => ({ Rules }), ruleLine, RULES_HINT),
    ],
    loss: "Its tokens and roles lose its rules.",
    below: ({ ID = "", Name = "" }) =>
      uses(
        link(href("tokens", "", { q: ID }), `Tokens that link ${Name}, directly or through a role`),
        link(href("roles", "", { q: ID }), `Roles that link ${Name}`),
        bindingRules(Name),
      ),
  },
  {
    page: "roles",
    title: "Roles",
    noun: "role",
    idOf: ({ ID = "" }) => ID,
    nameOf: ({ Name = "" }) => Name,
    columns: [DESCRIPTION, GRANTS],
    fields: (role) => [
      nameField(role),
      descriptionField(role),
      linksField("Policies", "Policy name", role),
      ...identityFields(role),
    ],
    loss: "Its tokens lose its permissions.",
    below: ({ ID = "", Name = "" }) =>
      uses(link(href("tokens", "", { q: ID }), `Tokens that link ${Name}`), bindingRules(Name)),
  },
  {
    page: "auth-methods",
    title: "Auth methods",
    noun: "auth method",
    idOf: ({ Name = "" }) => Name,
    nameOf: ({ Name = "" }) => Name,
    columns: [
      { title: "Type", cell: ({ Type }) => Type },
      DESCRIPTION,
      {
        title: "Token lifetime",
        class: "fit",
        cell: ({ MaxTokenTTL }) => (MaxTokenTTL ? goDuration(MaxTokenTTL) : muted("until logout")),
      },
    ],
    fields: (method, isNew) => [
      nameField(method, !isNew),
      choiceField("Type", ["jwt"], method.Type, (Type) => ({ Type }), { disabled: !isNew }),
      textField("Display name", method.DisplayName, (DisplayName) => ({ DisplayName })),
      descriptionField(method),
      lifetimeField("Token lifetime", method.MaxTokenTTL, (MaxTokenTTL) => ({ MaxTokenTTL }), "until logout, or 1h"),
      choiceField("Token scope", ["local", "global"], method.TokenLocality, (TokenLocality) => ({ TokenLocality })),
      codeField(
        "Config",
        JSON.stringify(method.Config ?? { JWKSURL: "", BoundAudiences: [], ClaimMappings: {} }, null, 2),
        (text) => ({ Config: JSON.parse(text) }),
        jsonLine,
        "JSON with one of JWKSURL, OIDCDiscoveryURL and JWTValidationPubKeys",
      ),
    ],
    loss: "Its binding rules and the tokens of its logins are deleted too.",
    below: ({ Name = "" }) => link(href("binding-rules", "", { q: Name }), `Binding rules of ${Name}`),
  },
  {
    page: "binding-rules",
    title: "Binding rules",
    noun: "binding rule",
    idOf: ({ ID = "" }) => ID,
    nameOf: ({ Description, ID = "" }) => Description || `Rule ${ID.slice(0, 8)}`,
    columns: [
      { title: "Auth method", cell: ({ AuthMethod = "" }) => link(href("auth-methods", AuthMethod), AuthMethod) },
      { title: "Selector", class: "wide", cell: ({ Selector }) => (Selector ? mono(Selector) : muted("every login")) },
      { title: "Binds", cell: ({ BindType, BindName }) => [muted(`${BindType} `), mono(BindName)] },
    ],
    fields: (rule) => [
      methodField(rule),
      descriptionField(rule),
      textField("Selector", rule.Selector, (Selector) => ({ Selector }), {
        class: "mono",
        placeholder: "empty for every login",
      }),
      choiceField("Bind type", ["service", "node", "role", "policy", "templated-policy"], rule.BindType, (type) => ({
        BindType: type,
      })),
      textField("Bind name", rule.BindName, (BindName) => ({ BindName }), { class: "mono", required: true }),
      textField("Variable of a templated policy", rule.BindVars?.name, (name) => (name ? { BindVars: { name } } : {}), {
        class: "mono",
      }),
    ],
    loss: "Existing tokens keep their permissions.",
  },
];
