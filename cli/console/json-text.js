// Takes JSON apart and joins it again, as text. Parsing it would round large numbers and reorder the fields.

import { isJson } from "./format.js";

/** @typedef {Map<string, string>} Fields The JSON text of each field of an object, by its name. */

/** Matches a whole string, or one of `{ } [ ] , :`. So a comma or a bracket inside a string is never a token. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g;

/**
 * Returns the fields of an object, or null for any other text.
 * For example, `{"a":1,"b":[2,3]}` has the field a with the text `1`, and the field b with the text `[2,3]`.
 * @param {string} text
 * @returns {Fields | null}
 */
export function splitObject(text) {
  if (!text.trimStart().startsWith("{") || !isJson(text)) return null;
  /** @type {Fields} */
  const fields = new Map();
  let depth = 0;
  /** @type {string | null} The name of the field whose value is being read. */
  let name = null;
  let valueStart = 0;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    // Only tokens of the outermost object matter. A value is the text from its colon to this object's next comma or
    // closing brace.
    if (depth === 1) {
      const endsValue = token === "," || token === "}";
      if (name === null && token.startsWith('"')) name = JSON.parse(token);
      if (token === ":") valueStart = index + 1;
      if (name !== null && endsValue) {
        fields.set(name, text.slice(valueStart, index).trim());
        name = null;
      }
    }
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
  }
  return fields;
}

/** @param {Iterable<[string, string]>} fields */
export function joinObject(fields) {
  const members = [...fields].map(([name, json]) => `${JSON.stringify(name)}:${json}`);
  return `{${members.join(",")}}`;
}
