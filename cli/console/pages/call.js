// The page that sends a command or a query to the module.
// A variant is one command or query in the module's schema. Its form (form.js) writes the JSON that is sent.

/** @import { Cluster } from "../cluster.js" */
/** @import { Variant } from "../schema.js" */
/** @import { CallKind, Schema } from "../types.js" */
import { button, requireLeader } from "../actions.js";
import { callModule, getFromNode, hasCode, postToNode } from "../api.js";
import { create, docComment, heading, panel, soft } from "../elements.js";
import { fieldsOf } from "../form.js";
import { count, indented } from "../format.js";
import { example, fieldNames, resultText, typeText, variants } from "../schema.js";

/**
 * Returns the names of a variant's fields in the order of the module's source.
 *
 * The schema has this order only for required fields. But the module writes all fields of its JSON in this order. So
 * let the module convert an example to a payload and back to JSON, which runs no command.
 *
 * Returns an empty list if the schema is enough, or if the conversion fails.
 * @param {Cluster} cluster
 * @param {Schema} schema
 * @param {CallKind} kind
 * @param {Variant} variant
 */
async function declaredOrder(cluster, schema, kind, { name, content, isWrapped }) {
  if (!content) return [];
  const fieldCount = fieldNames(content).length;
  const hasOptionalFields = fieldCount > (content.required?.length ?? 0);
  if (fieldCount <= 1 || !hasOptionalFields) return [];
  // `readerId` is the best node to read from. The route converts JSON to a payload, and a payload to JSON.
  /** @param {object} body */
  const convert = (body) => postToNode(cluster.readerId(), "/v1/payloads/convert", { kind, ...body });
  // `isWrapped` means that the payload is `{ name: content }`, and not only the content.
  const value = example(schema, content);
  try {
    const encoded = await convert({ json: isWrapped ? { [name]: value } : value });
    const { json } = await convert(encoded);
    return Object.keys(isWrapped ? json[name] : json);
  } catch {
    // The module refuses the example, such as an empty date.
    return [];
  }
}

/**
 * Lists the named errors of the module, if it has any.
 * @param {Schema} schema
 */
function errorList(schema) {
  const items = (schema.errors ?? []).map(({ name, code, description, fields }) => {
    const hasFields = Object.keys(fields?.properties ?? {}).length > 0;
    const type = create("code", {}, hasFields ? `${name} ${typeText(schema, fields)}` : name);
    return create("li", {}, type, ` code ${code}`, docComment(description ? `: ${description}` : ""));
  });
  const summary = create("summary", {}, "Errors");
  return items.length > 0 && create("details", { class: "soft" }, summary, create("ul", {}, items));
}

/** @param {string} text */
const quoteForShell = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/**
 * Sends a call. Returns the view of its answer, and of the shell command that does the same.
 * @param {Cluster} cluster
 * @param {CallKind} kind
 * @param {string} json
 */
async function sendCall(cluster, kind, json) {
  const { answer, index } = await callModule(kind, json);
  const command = kind === "command" ? "call" : "query";
  const shell = `${cluster.cli} ${command} ${quoteForShell(json)}`;
  return [
    heading("Answer", soft(`at log entry ${count(index)}`)),
    panel(create("pre", {}, indented(answer))),
    heading("In a shell"),
    panel(create("pre", {}, shell)),
  ];
}

/**
 * Returns the schema of the active module, or null if there is none.
 * @param {Cluster} cluster
 * @returns {Promise<Schema | null>}
 */
function activeSchema(cluster) {
  return getFromNode(cluster.readerId(), "/v1/modules/active/schema").catch((error) => {
    if (!hasCode(error, "no-schema")) throw error;
    return null;
  });
}

/** The inputs for one call: its kind, its variant, the form of this variant, and the JSON. */
class CallEditor {
  /** @type {CallKind} */
  kind = "query";
  payload = create("textarea", { spellcheck: "false" });
  #cluster;
  /** @type {Schema | null} Without a schema there is no form, and the user writes the JSON. */
  #schema = null;
  #variantChoice = create("select", { onchange: () => this.#openVariant(), hidden: true });
  #form = create("div", { class: "form" });
  /** Numbers the calls of `#openVariant`, so that a slow call does not overwrite the form of a later one. */
  #latestOpening = 0;

  /** @param {Cluster} cluster */
  constructor(cluster) {
    this.#cluster = cluster;
  }

  view() {
    const kinds = [this.#radio("query", "Query"), this.#radio("command", "Command, which may change data")];
    return [
      create("div", { class: "buttons" }, kinds, this.#variantChoice),
      this.#form,
      create("label", {}, "JSON", this.payload),
    ];
  }

  /** @param {Schema | null} schema */
  useSchema(schema) {
    this.#schema = schema;
    return this.#openKind(this.kind);
  }

  /**
   * @param {CallKind} kind
   * @param {string} title
   */
  #radio(kind, title) {
    const onchange = () => this.#openKind(kind);
    const input = create("input", { type: "radio", name: "kind", checked: kind === this.kind, onchange });
    return create("label", {}, input, ` ${title}`);
  }

  /**
   * Offers the variants of a kind, and opens the first.
   * @param {CallKind} kind
   */
  #openKind(kind) {
    this.kind = kind;
    const names = this.#schema ? variants(this.#schema, kind).map(({ name }) => name) : [];
    this.#variantChoice.replaceChildren(...names.map((name) => create("option", {}, name)));
    this.#variantChoice.ariaLabel = kind;
    this.#variantChoice.hidden = names.length === 0;
    return this.#openVariant();
  }

  async #openVariant() {
    this.#latestOpening += 1;
    const thisOpening = this.#latestOpening;
    const schema = this.#schema;
    this.#form.replaceChildren();
    this.payload.value = "";
    if (!schema) return;
    const variant = variants(schema, this.kind).at(this.#variantChoice.selectedIndex);
    const order = variant ? await declaredOrder(this.#cluster, schema, this.kind, variant) : [];
    if (thisOpening !== this.#latestOpening) return;
    this.#form.replaceChildren(this.#variantView(schema, variant, order));
  }

  /**
   * @param {Schema} schema
   * @param {Variant | undefined} variant
   * @param {string[]} order The names of the variant's fields.
   */
  #variantView(schema, variant, order) {
    /** @param {string} json */
    const showJson = (json) => {
      this.payload.value = json;
    };
    const resultType = create("code", {}, resultText(schema, this.kind, variant));
    const returns = create("p", { class: "soft" }, "Returns ", resultType);
    const description = variant?.description ? create("p", {}, docComment(variant.description)) : null;
    const fields = variant && fieldsOf(schema, variant, order, showJson);
    return create("div", {}, description, fields, returns, errorList(schema));
  }
}

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openCall(main, cluster) {
  let hasLoadedSchema = false;
  /** @type {string | undefined} The hash of the module whose schema the editor has. */
  let loadedHash;
  const editor = new CallEditor(cluster);
  const output = create("div", { "aria-live": "polite" });
  const send = async () => {
    output.replaceChildren();
    const answer = await sendCall(cluster, editor.kind, editor.payload.value);
    output.replaceChildren(...answer);
  };
  const sendButton = button("Send", output, send, { class: "main", type: "submit" });
  const buttons = create("div", { class: "buttons" }, sendButton);
  const form = create("form", { class: "panel padded call" }, editor.view(), buttons);
  main.append(heading("Call the module"), form, output);
  return async () => {
    requireLeader(cluster, [sendButton]);
    const hash = cluster.newest?.module?.hash;
    // The console calls this function regularly. Keep the form, and the user's input, unless a different module has
    // become active. `hash` is undefined while no node answers.
    const isOtherModule = Boolean(hash) && hash !== loadedHash;
    if (hasLoadedSchema && !isOtherModule) return;
    const schema = await activeSchema(cluster);
    hasLoadedSchema = true;
    loadedHash = hash;
    await editor.useSchema(schema);
  };
}
