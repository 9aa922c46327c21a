// The page that sends a command or a query to the module.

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
 * Returns the fields of a variant as the module has declared them. The schema lacks the place of optional
 * fields. So the module converts an example to its payload and back, which runs no command.
 * @param {Cluster} cluster
 * @param {Schema} schema
 * @param {CallKind} kind
 * @param {Variant} variant
 */
async function declaredOrder(cluster, schema, kind, { name, content, isWrapped }) {
  if (!content || fieldNames(content).length <= Math.max(content.required?.length ?? 0, 1)) return [];
  /** @param {object} body */
  const convert = (body) => postToNode(cluster.readerId(), "/v1/payloads/convert", { kind, ...body });
  const value = example(schema, content);
  try {
    const { json } = await convert(await convert({ json: isWrapped ? { [name]: value } : value }));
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

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openCall(main, cluster) {
  /** @type {{ hash?: string, schema: Schema | null } | null} Without a schema, there is only the JSON. */
  let module = null;
  /** @type {CallKind} */
  let kind = "query";
  let openings = 0;
  const [form, output] = [create("div", { class: "form" }), create("div", { "aria-live": "polite" })];
  const payload = create("textarea", { spellcheck: "false" });

  const openVariant = async () => {
    openings += 1;
    const [schema, opening] = [module?.schema, openings];
    form.replaceChildren();
    payload.value = "";
    if (!schema) return;
    const variant = variants(schema, kind).at(choice.selectedIndex);
    const order = variant ? await declaredOrder(cluster, schema, kind, variant) : [];
    if (opening !== openings) return;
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
    const [json, command] = [payload.value, kind === "command" ? "call" : "query"];
    output.replaceChildren();
    const { answer, index } = await callModule(kind, json);
    const shell = `${cluster.cli} ${command} '${json.replaceAll("'", "'\\''")}'`;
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
    if (module && (!hash || module.hash === hash)) return;
    const schema = await getFromNode(cluster.readerId(), "/v1/modules/active/schema").catch((error) => {
      if (!hasCode(error, "no-schema") && !hasCode(error, "not-found")) throw error;
      return null;
    });
    module = { hash, schema };
    await openKind(kind);
  };
}
