// Helpers for the programs that random.rs writes. They call a module that returns its input, through clients that
// were generated from random schemas. The argument is the URL of a node.

import { deepStrictEqual } from "node:assert";

export const same: (actual: unknown, expected: unknown) => void = deepStrictEqual;

/** The client class among the exports of a generated file. Only it has the command `echo0`. */
type ClientOf<File> = Extract<File[keyof File], new (url: string) => { echo0: unknown }>;

/** Returns a client of the class that a file exports, whatever its name. */
export function connect<File extends object>(file: File): InstanceType<ClientOf<File>> {
  const Client = Object.values(file).find((exported) => "echo0" in exported.prototype);
  return new Client(process.argv[2]);
}

/**
 * Calls each of `commands`, a list of `[name, fields]`, as a command and as a query.
 *
 * The generator may have changed a name, so a method is found by the URL path in its source. Each field gets its
 * position as its value.
 */
export async function callUnnamed(
  client: { query: object },
  commands: [string, string[]][],
): Promise<void> {
  const prototype = Object.getPrototypeOf(client);
  for (const methods of [prototype, client.query]) {
    for (const [name, fields] of commands) {
      const path = encodeURIComponent(name).replace("'", "%27");
      // The prototype's `constructor` is the class, whose source has all paths. In `query`, it is an ordinary name.
      const functions = Object.getOwnPropertyNames(methods)
        .filter((key) => key !== "constructor" || methods !== prototype)
        .map((key) => methods[key]);
      const method = functions.find((candidate) => String(candidate).includes(`"/${path}"`));
      const content = Object.fromEntries(fields.map((field, at) => [field, at]));
      same(await method.call(client, content), content);
    }
  }
}
