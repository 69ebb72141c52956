// Views describe elements, and `patch` changes only what differs, so focus, selection and scroll position stay.
// Anything that `element` did not create becomes a text node: data can never turn into markup.

import { printable } from "./format.js";

const SVG = "http://www.w3.org/2000/svg";
const EVENTS = { action: "click", edit: "input" };
const drawn = new WeakMap();

class Description {
  constructor(tag, attributes, children) {
    Object.assign(this, { tag, attributes, children });
  }
}

const isAbsent = (value) => value === null || value === undefined || value === false;

/** Describe an element. `key` identifies it among its siblings, `action` handles clicks, and `edit` typing. */
export function element(tag, attributes, ...children) {
  return new Description(tag, attributes, children);
}

/** Make the children of `parent` match `content`: descriptions, text, or nested arrays of them. */
export function patch(parent, content) {
  const wanted = [content].flat(Infinity).filter((child) => !isAbsent(child) && child !== "");
  const spare = new Map();
  for (const node of parent.childNodes) {
    const kind = node instanceof Text || drawn.has(node) ? kindOf(drawn.get(node)) : "foreign";
    if (!spare.has(kind)) spare.set(kind, []);
    spare.get(kind).push(node);
  }
  const nodes = wanted.map((child) => update(spare.get(kindOf(child))?.shift() ?? create(parent, child), child));
  // Remove first: moving a node that stays would take the focus from it.
  for (const node of [...spare.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function kindOf(child) {
  return child instanceof Description ? `${child.tag} ${child.attributes.key}` : "text";
}

function create(parent, child) {
  if (!(child instanceof Description)) return new Text();
  return document.createElementNS(child.tag === "svg" ? SVG : parent.namespaceURI, child.tag);
}

function update(node, child) {
  if (node instanceof Text) {
    const text = printable(child);
    if (node.data !== text) node.data = text;
    return node;
  }
  const before = drawn.get(node)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...child.attributes })) {
    const value = child.attributes[name];
    if (name === "key" || value === before[name]) continue;
    if (name in EVENTS) {
      node.removeEventListener(EVENTS[name], before[name]);
      node.addEventListener(EVENTS[name], value);
    } else if (isAbsent(value)) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  drawn.set(node, child);
  patch(node, child.children);
  return node;
}
