// Creates the elements of the pages. Values become text, never HTML, because others wrote them.

/** @typedef {Node | string | null | undefined | false} Child Null, undefined and false stand for no child. */
/** @typedef {Child | Child[]} Content */
/** @typedef {Record<string, string | number | boolean | undefined | ((event: never) => unknown)>} Properties */

/**
 * Flattens content, and leaves out the values that stand for no child.
 * @param {Content[]} content
 */
export const present = (content) =>
  content.flat().filter((child) => typeof child === "string" || child instanceof Node);

/**
 * @template {Element} T
 * @param {T} element
 * @param {Properties} properties
 * @param {Content[]} content
 */
function fill(element, properties, content) {
  for (const [key, value] of Object.entries(properties)) {
    if (typeof value === "function") Object.assign(element, { [key]: value });
    else if (typeof value === "boolean") element.toggleAttribute(key, value);
    else if (value !== undefined) element.setAttribute(key, String(value));
  }
  element.append(...present(content));
  return element;
}

/**
 * Creates an element. A function among the properties is an event handler, such as `onclick`.
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name
 * @param {Properties} properties
 * @param {Content[]} content
 */
export const create = (name, properties = {}, ...content) =>
  fill(document.createElement(name), properties, content);

/**
 * @param {keyof SVGElementTagNameMap} name
 * @param {Properties} properties
 * @param {Content[]} content
 */
export const createSvg = (name, properties = {}, ...content) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", name), properties, content);

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {string} [remark] Stands below the title.
 * @property {(row: Row) => Content} value
 * @property {string} [style] Classes: `number` aligns to the right, and `wide` takes the free space.
 */

/**
 * @template Row
 * @param {Column<Row>[]} columns
 * @param {Row[]} rows
 * @param {string} empty The text if there are no rows.
 * @param {(row: Row) => string} [key] Identifies a row, so that `update` (update.js) keeps its element in a refresh.
 */
export function table(columns, rows, empty, key) {
  if (rows.length === 0) return placeholder(empty);
  const head = columns.map(({ title, remark, style }) =>
    create("th", { scope: "col", class: style }, title, remark && detail(remark)),
  );
  const body = rows.map((row) => {
    const cells = columns.map(({ title, value, style }) =>
      create("td", { class: style, "data-title": title }, value(row)),
    );
    return create("tr", { "data-key": key?.(row) }, cells);
  });
  return create("table", {}, create("thead", {}, create("tr", {}, head)), create("tbody", {}, body));
}

/**
 * Creates a list of names and values. A value that is absent has no line.
 * @param {Record<string, Content>} values
 */
export function facts(values) {
  const lines = Object.entries(values).filter(([, value]) => value);
  const items = lines.flatMap(([name, value]) => [create("dt", {}, name), create("dd", {}, value)]);
  return create("dl", {}, items);
}

/**
 * Creates a heading, with a remark or controls beside it.
 * @param {string} title
 * @param {Content[]} content
 */
export const heading = (title, ...content) =>
  create("div", { class: "heading" }, create("h2", {}, title), ...content);

/** @param {Content[]} content */
export const panel = (...content) => create("div", { class: "panel" }, ...content);

/** @param {string} text */
export const placeholder = (text) => create("p", { class: "empty" }, prose(text));

/**
 * Creates text in a muted colour.
 * @param {Content[]} content
 */
export const soft = (...content) => create("span", { class: "soft" }, ...content);

/**
 * Creates a line of small text, such as the second line of a cell.
 * @param {Content[]} content
 */
export const detail = (...content) => create("small", {}, ...content);

/** @typedef {"good" | "warning" | "bad" | "unknown"} Tone Chooses a colour. "unknown" is the neutral one. */

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) => create("span", { class: `badge ${tone}` }, text);

/**
 * @param {Tone} tone
 * @param {Content[]} content
 */
export const notice = (tone, ...content) => create("div", { class: `notice ${tone}` }, ...content);

/**
 * Creates a list of messages. Returns false, which stands for no child, if there are none.
 * @param {string[]} lines
 */
export const list = (lines) =>
  lines.length > 0 &&
  create(
    "ul",
    {},
    lines.map((line) => create("li", {}, prose(line))),
  );

/**
 * Shortens a hash or an id.
 * @param {string} text
 */
export const short = (text) => create("code", { title: text }, text.slice(0, 8));

/**
 * Shows a message, in which text in backticks is code. `split` puts that text at the odd indexes.
 * @param {string} text
 */
export const prose = (text) =>
  text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? create("code", {}, part) : part));

/** Matches [`code`], [`code`](target) and [`code`][target]. */
const CODE_LINK = /\[(`[^`]+`)\](?:\([^)]*\)|\[[^\]]*\])?/;
/** Matches [text](target). */
const TEXT_LINK = /\[([^[\]]+)\]\([^)]*\)/;
/** The link's text is in one of the two groups, and the other group is empty. */
const ANY_LINK = new RegExp(`${CODE_LINK.source}|${TEXT_LINK.source}`, "g");

/**
 * Shows a doc comment of Rust. A link becomes its text.
 * @param {string} text
 */
export const docComment = (text) => prose(text.replace(ANY_LINK, "$1$2"));

/**
 * Creates a field for a search or a filter.
 * @param {string} label
 * @param {() => void} oninput
 */
export const searchField = (label, oninput) =>
  create("input", { type: "search", "aria-label": label, placeholder: label, spellcheck: "false", oninput });
