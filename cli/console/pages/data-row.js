// The drawer that shows one row: its fields, the buttons that correct it, and its history.

/** @import { Cluster } from "../cluster.js" */
/** @import { Collection, Entry } from "../types.js" */
import { changeButton, showDialog, showError } from "../actions.js";
import { create, notice, panel, placeholder, prose, soft } from "../elements.js";
import { bytes, indented } from "../format.js";
import { decodeEntry, readEntry } from "../stored.js";
import { entryView } from "../values.js";
import { correctionsFor, rowTitle } from "./data-edit.js";
import { historyView } from "./data-history.js";

/**
 * Shows the drawer until the user closes it.
 * @param {Cluster} cluster
 * @param {Collection} collection
 * @param {string} key
 * @param {(result: string) => void} onCorrected Gets a sentence that says what was changed.
 */
export async function showRow(cluster, collection, key, onCorrected) {
  const output = create("div", { "aria-live": "polite" });
  const row = create("div", {}, placeholder("Reading …"));

  /** @param {Entry} entry */
  const correctionButtons = (entry) =>
    // `ask` shows the form of a correction. It returns a sentence about the change, or null if the user has left.
    correctionsFor(collection, entry).map(({ title, ask }) => {
      const correct = async () => {
        output.replaceChildren();
        const result = await ask(cluster, collection, entry);
        if (result) {
          output.replaceChildren(notice("good", result));
          history.refresh();
          onCorrected(result);
        }
        // Read the row also if the user has left, because somebody else may have changed it.
        await load();
      };
      return changeButton(cluster, title, output, correct);
    });
  const load = async () => {
    try {
      const entry = await readEntry(cluster, collection.name, key);
      if (!entry) return row.replaceChildren(panel(placeholder("This row does not exist any more.")));
      row.replaceChildren(rowView(collection, entry, correctionButtons(entry)));
    } catch (error) {
      showError(row, error);
    }
  };

  // Closing the drawer ends a running search of the history.
  const closed = new AbortController();
  const closeButton = create("form", { method: "dialog", class: "close" }, create("button", {}, "Close"));
  const history = historyView(collection.name, key, closed.signal);
  load();
  await showDialog(rowTitle(collection, key), { class: "drawer" }, closeButton, output, row, history.element);
  closed.abort();
}

/**
 * @param {Collection} collection
 * @param {Entry} entry
 * @param {HTMLElement[]} buttons
 */
function rowView(collection, entry, buttons) {
  // `fields` is null unless the row is an object in JSON.
  const { text, isJson, fields } = decodeEntry(entry);
  const problem = entry.unreadable === undefined ? undefined : `This row is unreadable: ${entry.unreadable}`;
  const json = create(
    "details",
    { class: "soft" },
    create("summary", {}, "As JSON"),
    panel(create("pre", {}, indented(text))),
  );
  return create(
    "div",
    {},
    create(
      "div",
      { class: "heading" },
      soft(`${isJson ? "JSON" : entry.format}, ${bytes(entry.bytes)}`),
      buttons,
    ),
    problem && notice("warning", prose(problem)),
    panel(entryView(collection, entry)),
    fields && json,
  );
}
