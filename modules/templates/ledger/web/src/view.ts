// Shows the data. Names come from users, so they only ever go into `textContent`.

import {
  type Account,
  AccountExistsError,
  type Entry,
  InsufficientFundsError,
  NoSuchAccountError,
  QuorateError,
  SameAccountError,
} from "./client";
import { formatCents } from "./money";

const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
/** The elements in the list of accounts, by the name of their account. */
const accountRows = new Map<string, HTMLElement>();
/** The errors that the page shows, by their source, such as "connection" or "statement". */
const troubles = new Map<string, string>();

function find<T extends HTMLElement = HTMLElement>(selector: string, within: ParentNode = document): T {
  const element = within.querySelector<T>(selector);
  if (element === null) throw new Error(`the page has no ${selector}`);
  return element;
}

/** Returns a copy of the element in a `<template>` of index.html. */
function copyOf(template: string): HTMLElement {
  return find("*", find<HTMLTemplateElement>(template).content).cloneNode(true) as HTMLElement;
}

function explain(error: unknown): string {
  if (error instanceof InsufficientFundsError)
    return `Only ${formatCents(error.fields.available)} available.`;
  if (error instanceof NoSuchAccountError) return `There is no account “${error.fields.account}”.`;
  if (error instanceof SameAccountError) return "Choose another account.";
  if (error instanceof AccountExistsError) return "This name is taken.";
  if (error instanceof QuorateError && error.type === "timeout") return "The service does not answer.";
  return error instanceof Error ? error.message : String(error);
}

/**
 * Runs `action` when a form is sent, and shows its result or its error below the form. `action` gets a
 * function that returns the text of a field.
 */
export function onSubmit(id: string, action: (field: (name: string) => string) => Promise<string>): void {
  const form = find<HTMLFormElement>(`#${id}`);
  const [button, output] = [find<HTMLButtonElement>("button", form), find("output", form)];
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const fields = new FormData(form);
    button.disabled = true;
    output.textContent = "";
    try {
      const result = await action((name) => String(fields.get(name) ?? "").trim());
      form.reset();
      output.className = "done";
      output.textContent = result;
    } catch (error) {
      output.className = "failed";
      output.textContent = explain(error);
    } finally {
      button.disabled = false;
    }
  });
}

export function showSignIn(hasTestUsers: boolean): void {
  if (!hasTestUsers) find("#test-user").remove();
  find("#sign-in").hidden = false;
}

export function showUser(name: string, signOut: () => void): void {
  find("#user").textContent = name;
  find("#sign-out").addEventListener("click", signOut);
  find("#session").hidden = false;
}

export function showConnection(isConnected: boolean): void {
  const badge = find("#connection");
  badge.textContent = isConnected ? "Live" : "Disconnected";
  badge.dataset.state = isConnected ? "live" : "lost";
  find("#bank").classList.toggle("stale", !isConnected);
  const caveat = accountRows.size > 0 ? " What you see may be out of date." : "";
  showTrouble("connection", isConnected ? undefined : `No connection.${caveat} Trying again…`);
}

/** Shows the error of a source until it is `undefined`. */
export function showTrouble(source: string, error: unknown): void {
  if (error === undefined) troubles.delete(source);
  else troubles.set(source, explain(error));
  find("#trouble").textContent = [...new Set(troubles.values())].join("\n");
  find("#trouble").hidden = troubles.size === 0;
}

export function showAccounts(accounts: Record<string, Account>, select: (name: string) => void): void {
  const all = new Map(Object.entries(accounts));
  find("#welcome").hidden = all.size > 0;
  find("#bank").hidden = all.size === 0;
  for (const [name, row] of accountRows) {
    if (!all.has(name) && accountRows.delete(name)) row.remove();
  }
  let [available, held] = [0n, 0n];
  for (const [name, account] of all) {
    // Reuse the row of a known account, so that an update does not take the focus away.
    const row = accountRows.get(name) ?? addAccountRow(name, select);
    showAmount(find(".amount", row), account.available);
    available += account.available;
    held += account.held;
  }
  showAmount(find("#total"), available);
  const count = all.size === 1 ? "1 account" : `${all.size} accounts`;
  find("#held").textContent = held > 0n ? `in ${count}, and ${formatCents(held)} on hold` : `in ${count}`;
}

function addAccountRow(name: string, select: (name: string) => void): HTMLElement {
  const row = copyOf("#account");
  find(".name", row).textContent = name;
  row.addEventListener("change", () => select(name));
  find("#accounts").append(row);
  accountRows.set(name, row);
  return row;
}

/** Shows an amount, with a short animation if it has changed. */
function showAmount(element: HTMLElement, cents: bigint): void {
  const [before, now] = [element.textContent, formatCents(cents)];
  element.textContent = now;
  if (before && before !== now && !matchMedia("(prefers-reduced-motion)").matches) {
    element.animate(
      { opacity: [0.2, 1], translate: ["0 0.2em", "0 0"] },
      { duration: 450, easing: "ease-out" },
    );
  }
}

export function showSelected(name: string): void {
  for (const [other, row] of accountRows) find<HTMLInputElement>("input", row).checked = other === name;
  for (const place of document.querySelectorAll(".selected")) place.textContent = name;
  find("#entries").replaceChildren();
  find("#entries-note").textContent = "Loading…";
}

export function showEntries(entries: Entry[], hasMore: boolean): void {
  find("#entries").replaceChildren(...entries.map(entryRow));
  const note = hasMore ? `These are the newest ${entries.length} entries.` : "";
  find("#entries-note").textContent = entries.length === 0 ? "Nothing has happened yet." : note;
}

function entryRow({ movement, amount, time }: Entry): HTMLElement {
  const [direction, kind, other] = describe(movement);
  const row = copyOf("#entry");
  row.className = direction;
  find(".kind", row).textContent = kind;
  find(".other", row).textContent = other;
  find("time", row).textContent = TIME.format(time);
  find(".amount", row).textContent = (direction === "in" ? "+" : "−") + formatCents(amount);
  return row;
}

function describe(movement: Entry["movement"]): [direction: "in" | "out", kind: string, other: string] {
  if (movement === "deposit") return ["in", "Deposit", ""];
  if ("received-from" in movement) return ["in", "From", movement["received-from"]];
  if ("sent-to" in movement) return ["out", "To", movement["sent-to"]];
  return ["out", "Payout", movement["paid-out"]];
}
