// The page that sends a command or a query to the module.
// A variant is one command or query in the module's schema. Its form (form.js) writes the JSON that is sent.

/** @import { Cluster } from "../cluster.js" */
/** @import { Form } from "../form.js" */
/** @import { Variant } from "../schema.js" */
/** @import { CallKind, Schema } from "../types.js" */
import { button, requireLeader } from "../actions.js";
import { getFromNode, hasCode, messageOf, postQuery, postToNode } from "../api.js";
import { callErrorView } from "../call-error.js";
import { CommandSender, replyView } from "../commands.js";
import { create, docComment, heading, notice } from "../elements.js";
import { formOf } from "../form.js";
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
  payload = create("textarea", { spellcheck: "false", oninput: () => this.#protectOwnJson() });
  #cluster;
  #onChoice;
  /** @type {Schema | null} Without a schema there is no form, and the user writes the JSON. */
  #schema = null;
  #variantChoice = create("select", { onchange: () => this.#choose(), hidden: true });
  #formArea = create("div", { class: "form" });
  #ownJsonRemark = create(
    "p",
    { class: "soft", hidden: true },
    "The fields are locked, because you have edited the JSON. ",
    create("button", { type: "button", onclick: () => this.#writeJson() }, "Discard my edits"),
  );
  /** @type {Form | null} */
  #form = null;
  /** Numbers the calls of `#openVariant`, so that a slow call does not overwrite the form of a later one. */
  #latestOpening = 0;

  /**
   * @param {Cluster} cluster
   * @param {() => void} onChoice Runs when the user has chosen another function.
   */
  constructor(cluster, onChoice) {
    this.#cluster = cluster;
    this.#onChoice = onChoice;
  }

  view() {
    const kinds = [this.#radio("query", "Query"), this.#radio("command", "Command, which may change data")];
    return [
      create("div", { class: "buttons" }, kinds, this.#variantChoice),
      this.#formArea,
      create("label", {}, "JSON", this.payload),
      this.#ownJsonRemark,
    ];
  }

  /**
   * Shows the functions of a module. The user's choice and input stay.
   * @param {Schema | null} schema
   */
  async useSchema(schema) {
    const isFirst = this.#schema === null;
    const chosen = this.#variantChoice.value;
    this.#schema = schema;
    this.#offerVariants();
    if (chosen) this.#variantChoice.value = chosen;
    await this.#openVariant();
    if (isFirst) return;
    const advice =
      chosen && !this.#variantChoice.value ? `It has no ${this.kind} ${chosen}.` : "Check your input.";
    this.#formArea.prepend(notice("warning", `Another module has become active. ${advice}`));
  }

  /**
   * Returns a function that adds the wrong fields of the current input to an error about that input.
   * @returns {(error: unknown) => unknown}
   */
  explainer() {
    const mistakes = this.#isWrittenByHand() ? [] : (this.#form?.mistakes() ?? []);
    return (error) =>
      mistakes.length > 0 && hasCode(error, "invalid-input")
        ? new Error([...mistakes, messageOf(error)].join("\n"))
        : error;
  }

  #isWrittenByHand() {
    return this.payload.value !== "" && this.payload.value !== this.#form?.json();
  }

  /** Replaces the JSON with that of the form. */
  #writeJson() {
    this.payload.value = this.#form?.json() ?? "";
    this.#protectOwnJson();
  }

  /** Locks the form while the JSON is written by hand, because each keystroke in a field would overwrite that JSON. */
  #protectOwnJson() {
    const controls = [...this.#formArea.querySelectorAll("input, select")];
    const isLocked = controls.length > 0 && this.#isWrittenByHand();
    for (const control of controls) control.toggleAttribute("disabled", isLocked);
    this.#ownJsonRemark.hidden = !isLocked;
  }

  /**
   * @param {CallKind} kind
   * @param {string} title
   */
  #radio(kind, title) {
    const onchange = () => {
      this.kind = kind;
      this.#offerVariants();
      this.#choose();
    };
    const input = create("input", { type: "radio", name: "kind", checked: kind === this.kind, onchange });
    return create("label", {}, input, ` ${title}`);
  }

  #offerVariants() {
    const names = this.#schema ? variants(this.#schema, this.kind).map(({ name }) => name) : [];
    this.#variantChoice.replaceChildren(...names.map((name) => create("option", {}, name)));
    this.#variantChoice.ariaLabel = this.kind;
    this.#variantChoice.hidden = names.length === 0;
  }

  /** Opens the function that the user has chosen, with an empty form. */
  #choose() {
    this.#onChoice();
    this.#form = null;
    this.#formArea.replaceChildren();
    this.#writeJson();
    this.#openVariant();
  }

  /** Replaces the form. The new one takes over the input of the fields that both have. */
  async #openVariant() {
    this.#latestOpening += 1;
    const thisOpening = this.#latestOpening;
    const schema = this.#schema;
    const variant = schema ? variants(schema, this.kind)[this.#variantChoice.selectedIndex] : undefined;
    const order = schema && variant ? await declaredOrder(this.#cluster, schema, this.kind, variant) : [];
    if (thisOpening !== this.#latestOpening) return;
    const keepsJson = this.#isWrittenByHand();
    const focusedId = document.activeElement?.id;
    const showJson = () => this.#writeJson();
    this.#form = schema && variant ? formOf(schema, variant, order, showJson, this.#form?.inputs()) : null;
    if (this.#form && !keepsJson) showJson();
    this.#formArea.replaceChildren(...(schema ? [this.#variantView(schema, variant)] : []));
    this.#protectOwnJson();
    if (focusedId) document.getElementById(focusedId)?.focus();
  }

  /**
   * @param {Schema} schema
   * @param {Variant | undefined} variant
   */
  #variantView(schema, variant) {
    const resultType = create("code", {}, resultText(schema, this.kind, variant));
    const returns = create("p", { class: "soft" }, "Returns ", resultType);
    const description = variant?.description ? create("p", {}, docComment(variant.description)) : null;
    return create("div", {}, description, this.#form?.element, returns, errorList(schema));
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
  const output = create("div", { "aria-live": "polite" });
  const commands = new CommandSender(cluster, output);
  const editor = new CallEditor(cluster, () => output.replaceChildren());
  const send = async () => {
    const json = editor.payload.value;
    const explain = editor.explainer();
    if (editor.kind === "command") return commands.send(json, explain);
    // The choice of another function removes this element, so a late answer does not appear below that function.
    const result = create("div");
    output.replaceChildren(result);
    try {
      result.append(...replyView(await postQuery(json), `${cluster.cli} query`, json));
    } catch (error) {
      result.append(callErrorView(explain(error)));
    }
  };
  const sendButton = button("Send", output, send, { class: "main", type: "submit" });
  const buttons = create("div", { class: "buttons" }, sendButton);
  const form = create("form", { class: "panel padded call" }, editor.view(), buttons);
  main.append(heading("Call the module"), form, output);
  return async () => {
    requireLeader(cluster, sendButton);
    const hash = cluster.newest?.module?.hash;
    // The console calls this function regularly. Read the schema again only if a different module has become active.
    // `hash` is undefined while no node answers.
    const isOtherModule = Boolean(hash) && hash !== loadedHash;
    if (hasLoadedSchema && !isOtherModule) return;
    const schema = await activeSchema(cluster);
    hasLoadedSchema = true;
    loadedHash = hash;
    await editor.useSchema(schema);
  };
}
