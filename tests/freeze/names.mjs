// Prints a TypeScript file that names each export of the module library, and each of their public members.
//
// `cargo xtask freeze` runs this in a project, and freezes the output as `tests/names.ts`. That file stops
// compiling if a later library removes or renames one of these names.

import { resolve } from "node:path";
import { getCombinedModifierFlags, isTypeOnlyExportDeclaration } from "typescript/ast";
import { API, ModifierFlags, ModuleKind, ScriptTarget, SymbolFlags } from "typescript/sync";

/** The entry points of the library, by the name under which the printed file imports them. */
const ENTRIES = {
  library: { specifier: "quorate", file: "node_modules/quorate/index.ts" },
  testing: { specifier: "quorate/test", file: "node_modules/quorate/test.ts" },
};
/** The parts of the library use these members of each other. The manual does not offer them. */
const INTERNAL = {
  Type: ["read", "write", "schema", "shape", "key", "fieldNames", "presence"],
  KeyType: ["read", "write", "schema", "shape", "key", "fieldNames", "presence"],
  Requests: ["variant", "payload"],
  Simulation: ["start"],
};

const files = Object.values(ENTRIES).map((entry) => resolve(entry.file));
const api = new API();
const program = api.createProgram(files, { target: ScriptTarget.ES2022, module: ModuleKind.Preserve });
const checker = program.getProject().checker;

/** Returns true if users may rely on this member of the export `owner`. */
function isPublic(owner, member) {
  const declaration = member.declarations[0]?.resolve();
  if (declaration === undefined) return false;
  const isBuiltIn = !declaration.getSourceFile().fileName.includes("node_modules/quorate/");
  const isPrivate = getCombinedModifierFlags(declaration) & ModifierFlags.NonPublicAccessibilityModifier;
  const hasPlainName = /^[a-z]\w*$/i.test(member.name);
  const isInternal = INTERNAL[owner]?.includes(member.name);
  return !isBuiltIn && !isPrivate && hasPlainName && !isInternal;
}

/** Returns the names of the public members of `type`, which belongs to the export `owner`. */
function publicMembers(owner, type) {
  const members = checker.getPropertiesOfType(type);
  return members.filter((member) => isPublic(owner, member)).map((member) => member.name);
}

for (const [namespace, { specifier, file }] of Object.entries(ENTRIES)) {
  const values = [];
  const types = [];
  const entry = checker.getSymbolAtLocation(program.getSourceFile(resolve(file)));
  for (const exported of checker.getExportsOfModule(entry)) {
    const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    const path = `${namespace}.${exported.name}`;

    // An export can be both a value and a type, as a class is.
    if (symbol.flags & SymbolFlags.Value && !isTypeOnlyExportDeclaration(exported.declarations[0].resolve())) {
      const members = publicMembers(exported.name, checker.getTypeOfSymbol(symbol));
      values.push(path, ...members.map((member) => `${path}.${member}`));
    }
    if (symbol.flags & SymbolFlags.Type) {
      const parameters = symbol.declarations[0].resolve().typeParameters ?? [];
      const type = parameters.length === 0 ? path : `${path}<${parameters.map(() => "any").join(", ")}>`;
      const members = publicMembers(exported.name, checker.getDeclaredTypeOfSymbol(symbol));
      types.push(type, ...members.map((member) => `${type}["${member}"]`));
    }
  }

  console.log(`import * as ${namespace} from "${specifier}";`);
  console.log(`export const ${namespace}Values: unknown[] = [\n  ${values.join(",\n  ")},\n];`);
  console.log(`export type ${namespace}Types = [\n  ${types.join(",\n  ")},\n];`);
}
api.close();
