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
 * The schema has this order only for required fields. But the module writes JSON in this order. So let it convert an
 * example to a payload and back to JSON, which runs no command.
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
  /** @param {object} body */
  const convert = (body) => postToNode(cluster.readerId(), "/v1/payloads/convert", { kind, ...body });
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
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openCall(main, cluster) {
  /** @type {{ hash?: string, schema: Schema | null } | null} The active module. A form needs its schema. */
  let module = null;
  /** @type {CallKind} */
  let kind = "query";
  // Numbers the calls of `openVariant`, so that a slow call does not overwrite the form of a later one.
  let latestOpening = 0;
  const form = create("div", { class: "form" });
  const output = create("div", { "aria-live": "polite" });
  const payload = create("textarea", { spellcheck: "false" });

  const openVariant = async () => {
    latestOpening += 1;
    const thisOpening = latestOpening;
    const schema = module?.schema;
    form.replaceChildren();
    payload.value = "";
    if (!schema) return;
    const variant = variants(schema, kind).at(choice.selectedIndex);
    const order = variant ? await declaredOrder(cluster, schema, kind, variant) : [];
    if (thisOpening !== latestOpening) return;
    /** @param {string} json */
    const show = (json) => {
      payload.value = json;
    };
    const returns = create(
      "p",
      { class: "soft" },
      "Returns ",
      create("code", {}, resultText(schema, kind, variant)),
    );
    const description = variant?.description && create("p", {}, docComment(variant.description));
    const fields = variant && fieldsOf(schema, variant, order, show);
    form.replaceChildren(create("div", {}, description || null, fields, returns, errorList(schema)));
  };
  const choice = create("select", { onchange: openVariant, hidden: true });
  /** @param {CallKind} chosen */
  const openKind = (chosen) => {
    kind = chosen;
    const names = module?.schema ? variants(module.schema, kind).map(({ name }) => name) : [];
    choice.replaceChildren(...names.map((name) => create("option", {}, name)));
    choice.ariaLabel = kind;
    choice.hidden = names.length === 0;
    return openVariant();
  };
  /** @type {(value: CallKind, title: string) => HTMLElement} */
  const radio = (value, title) => {
    const properties = {
      type: "radio",
      name: "kind",
      checked: value === kind,
      onchange: () => openKind(value),
    };
    return create("label", {}, create("input", properties), ` ${title}`);
  };
  const send = async () => {
    const json = payload.value;
    const command = kind === "command" ? "call" : "query";
    output.replaceChildren();
    const { answer, index } = await callModule(kind, json);
    const shell = `${cluster.cli} ${command} ${quoteForShell(json)}`;
    output.replaceChildren(
      heading("Answer", soft(`at log entry ${count(index)}`)),
      panel(create("pre", {}, indented(answer))),
      heading("In a shell"),
      panel(create("pre", {}, shell)),
    );
  };
  const kinds = [radio("query", "Query"), radio("command", "Command, which may change data")];
  const sendButton = button("Send", output, send, { class: "main", type: "submit" });
  main.append(
    heading("Call the module"),
    create(
      "form",
      { class: "panel padded call" },
      create("div", { class: "buttons" }, kinds, choice),
      form,
      create("label", {}, "JSON", payload),
      create("div", { class: "buttons" }, sendButton),
    ),
    output,
  );
  return async () => {
    requireLeader(cluster, [sendButton]);
    const hash = cluster.newest?.module?.hash;
    // Keep the form, and the user's input, unless a different module has become active.
    if (module && (!hash || module.hash === hash)) return;
    const schema = await getFromNode(cluster.readerId(), "/v1/modules/active/schema").catch((error) => {
      if (!hasCode(error, "no-schema") && !hasCode(error, "not-found")) throw error;
      return null;
    });
    module = { hash, schema };
    await openKind(kind);
  };
}
