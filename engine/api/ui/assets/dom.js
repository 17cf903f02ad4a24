// Builds and updates elements. A string always becomes a text node, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined | (() => void)>} Attributes */

/**
 * Spells out the characters that would reorder the text around them, so that a name cannot look like another.
 * @param {string} text
 */
const withVisibleControls = (text) =>
  text.replace(/[\u202a-\u202e\u2066-\u2069]/g, (control) => `\\u${control.charCodeAt(0).toString(16)}`);

/** @param {(Child | Child[])[]} children */
const present = (children) =>
  children.flat().flatMap((child) => {
    if (typeof child === "string") return [new Text(withVisibleControls(child))];
    return child instanceof Node ? [child] : [];
  });

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : String(value));
  }
  for (const child of present(children)) element.append(child);
  return element;
}

/**
 * Creates an HTML element. An attribute that is a function is an event handler, such as `onclick`.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Makes the children of `parent` look like `children`. It reuses the nodes that are there, so that a live update
 * keeps the focus, the selection and scroll positions. Nodes are matched by `data-key`, or else by position.
 * @param {Element} parent
 * @param {(Child | Child[])[]} children
 */
export function patch(parent, ...children) {
  const wanted = present(children);
  const unused = new Map([...parent.childNodes].map((node, position) => [identity(node, position), node]));
  const nodes = wanted.map((node, position) => {
    const old = unused.get(identity(node, position));
    unused.delete(identity(node, position));
    return old ? update(old, node) : node;
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    // A node loses the focus and the selection when it moves, so the others move around it.
    if (node === next || (node.parentNode === parent && node.contains(nodeInUse(parent)))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * The node in `parent` that has the focus, or else the start of the selection.
 * @param {Element} parent
 */
const nodeInUse = (parent) =>
  parent.contains(document.activeElement) ? document.activeElement : (getSelection()?.anchorNode ?? null);

/**
 * Whether the focus is in a field of `element`. Its text, caret and selection are then the user's.
 * @param {Element} element
 */
export const hasFocusedField = (element) =>
  element.contains(document.activeElement) && Boolean(document.activeElement?.matches("input, textarea, select"));

/**
 * @param {Node} node
 * @param {number} position
 */
function identity(node, position) {
  const key = node instanceof Element ? node.getAttribute("data-key") : null;
  return `${node.nodeName} ${key === null ? position : `key ${key}`}`;
}

/**
 * @param {Node} old
 * @param {Node} model
 */
function update(old, model) {
  if (old instanceof Element && model instanceof Element) {
    for (const name of old.getAttributeNames()) if (!model.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of model.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    if (old instanceof HTMLElement && model instanceof HTMLElement) old.onclick = model.onclick;
    patch(old, [...model.childNodes]);
  } else if (old.nodeValue !== model.nodeValue) {
    old.nodeValue = model.nodeValue;
  }
  return old;
}
