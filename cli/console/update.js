// Changes only those parts of a page that differ. So a refresh neither swallows a click, nor takes away
// the focus, a selection or an opened detail.

/** @import { Content } from "./elements.js" */
import { present } from "./elements.js";

/** Attributes that the user has changed, and that new content does not know. */
const STATE = ["open", "aria-busy"];

/**
 * Gives an element this content. An element with `data-key` only ever stands for that key.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function update(parent, ...content) {
  const wanted = present(content).map((child) => (typeof child === "string" ? new Text(child) : child));
  const keys = new Set(wanted.map(keyOf));
  /** @type {Map<string | null, Node[]>} */
  const unused = new Map();
  for (const child of [...parent.childNodes]) {
    const key = keyOf(child);
    if (key !== null && !keys.has(key)) child.remove();
    else unused.set(key, [...(unused.get(key) ?? []), child]);
  }
  for (const [index, child] of wanted.entries()) {
    const old = unused.get(keyOf(child))?.shift();
    const next = old?.nodeName === child.nodeName ? adapt(old, child) : child;
    if (old && old !== next) parent.removeChild(old);
    if (parent.childNodes[index] !== next) parent.insertBefore(next, parent.childNodes[index] ?? null);
  }
  for (const child of [...unused.values()].flat()) parent.removeChild(child);
}

/** @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/**
 * @param {Node} old
 * @param {Node} wanted
 */
function adapt(old, wanted) {
  if (!(old instanceof Element && wanted instanceof Element)) {
    if (old.nodeValue !== wanted.nodeValue) old.nodeValue = wanted.nodeValue;
    return old;
  }
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name) && !STATE.includes(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of ["onclick", "onpointermove", "onpointerleave"]) {
    Reflect.set(old, name, Reflect.get(wanted, name));
  }
  update(old, [...wanted.childNodes]);
  return old;
}
