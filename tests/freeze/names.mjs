// Prints a file that names each export of the project's library, and each of their public members.

import ts from "typescript";

const ENTRIES = { library: ["quorate", "sdk/index.ts"], testing: ["quorate/test", "sdk/test.ts"] };
/** The parts of the library use these members of each other. The manual does not offer them. */
const INTERNAL = {
  Type: ["read", "write", "schema", "shape", "key", "fieldNames", "presence"],
  KeyType: ["read", "write", "schema", "shape", "key", "fieldNames", "presence"],
  Requests: ["variant", "payload"],
  Simulation: ["start"],
};

const files = Object.values(ENTRIES).map(([, file]) => file);
const program = ts.createProgram(files, { target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.Preserve });
const checker = program.getTypeChecker();

function members(owner, type) {
  const isPublic = ({ name, declarations: [declaration] = [] }) =>
    declaration !== undefined &&
    !declaration.getSourceFile().fileName.includes("node_modules") &&
    !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.NonPublicAccessibilityModifier) &&
    /^[a-z]\w*$/i.test(name) &&
    !INTERNAL[owner]?.includes(name);
  return checker
    .getPropertiesOfType(type)
    .filter(isPublic)
    .map(({ name }) => name);
}

for (const [namespace, [specifier, file]] of Object.entries(ENTRIES)) {
  const [values, types] = [[], []];
  const entry = checker.getSymbolAtLocation(program.getSourceFile(file));
  for (const exported of checker.getExportsOfModule(entry)) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    const path = `${namespace}.${exported.name}`;
    if (symbol.flags & ts.SymbolFlags.Value && !ts.isTypeOnlyExportDeclaration(exported.declarations[0])) {
      values.push(path, ...members(exported.name, checker.getTypeOfSymbol(symbol)).map((it) => `${path}.${it}`));
    }
    if (symbol.flags & ts.SymbolFlags.Type) {
      const parameters = symbol.declarations[0].typeParameters ?? [];
      const type = parameters.length === 0 ? path : `${path}<${parameters.map(() => "any").join(", ")}>`;
      const declared = checker.getDeclaredTypeOfSymbol(symbol);
      types.push(type, ...members(exported.name, declared).map((it) => `${type}["${it}"]`));
    }
  }
  console.log(`import * as ${namespace} from "${specifier}";`);
  console.log(`export const ${namespace}Values: unknown[] = [\n  ${values.join(",\n  ")},\n];`);
  console.log(`export type ${namespace}Types = [\n  ${types.join(",\n  ")},\n];`);
}
