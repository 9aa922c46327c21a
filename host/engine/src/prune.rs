//! Removes the code of a module that no node can call.
//!
//! The linker keeps each function that any crate exports. For example, `chrono` brings along `wasm-bindgen`, whose
//! exports need imports from a browser. Nodes would reject these imports, even if the module only parses dates.
//!
//! Some of that code is also in the function table, where it may be called for all that one can see. It uses the
//! *helpers* of `wasm-bindgen`: imports that clone, drop or throw a JavaScript value. Only an import of a browser's own
//! function creates such a value, and admission rejects that import. So each helper becomes a function that traps.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use wasm_encoder::reencode::{self, Reencode};
use wasm_encoder::{
    CodeSection, ExportSection, Function, FunctionSection, ImportSection, Module, NameMap,
    NameSection,
};
use wasmparser::{ExternalKind, Parser, TypeRef};

use crate::call_graph::CallGraph;
use crate::compiled_module::INITIALIZE;

/// Prefixes of the custom sections that would be wrong or useless afterwards.
const DROPPED_SECTIONS: [&str; 2] = [".debug_", "__wasm_bindgen"];

type Reencoded<T = ()> = Result<T, reencode::Error>;

/// Removes the exported functions that are not for the host, and the functions and imports that only they need.
/// Returns a module without such exports unchanged, and also code that is not a valid module.
pub fn prune(code: &[u8]) -> Cow<'_, [u8]> {
    let Ok(graph) = CallGraph::read(code) else { return Cow::Borrowed(code) };
    if graph.exports.keys().all(|name| is_for_host(name)) {
        return Cow::Borrowed(code);
    }
    let mut pruner = Pruner::new(graph);
    let mut pruned = Module::new();
    match pruner.parse_core_module(&mut pruned, Parser::new(0), code) {
        Ok(()) => Cow::Owned(pruned.finish()),
        // Admission then says what is wrong with the module.
        Err(_) => Cow::Borrowed(code),
    }
}

/// Admission rejects `_start`, and misspelt names with the prefix of the ABI. So they stay.
fn is_for_host(export: &str) -> bool {
    export.trim_start_matches('_').starts_with("quorate_")
        || [INITIALIZE, "_start"].contains(&export)
}

/// `import` has the form `module.name`.
fn is_helper(import: &str) -> bool {
    import.split_once('.').is_some_and(|(module, name)| {
        module.starts_with("__wbindgen_") && name.contains("__wbindgen_")
    })
}

/// Returns the indices of the functions that the host's calls may reach.
fn reachable(graph: &CallGraph<'_>) -> BTreeSet<u32> {
    let exported = graph.exports.iter().filter(|(name, _)| is_for_host(name));
    let mut pending: Vec<u32> = exported.map(|(_, index)| *index).collect();
    pending.extend(&graph.in_table);
    let mut reached = BTreeSet::new();
    while let Some(index) = pending.pop() {
        if reached.insert(index)
            && let Some(function) = graph.function(index)
        {
            pending.extend(&function.calls);
        }
    }
    reached
}

struct Pruner<'a> {
    graph: CallGraph<'a>,
    /// The old indices of the imported functions that stay.
    imports: BTreeSet<u32>,
    /// The index of each helper's type, in the order of the imports.
    helper_types: Vec<u32>,
    /// The new index of each function that stays, by its old index. Imports come first, and then the helpers.
    new_indices: BTreeMap<u32, u32>,
}

impl<'a> Pruner<'a> {
    fn new(graph: CallGraph<'a>) -> Self {
        let stays_imported = |index: &u32| {
            graph.imports.get(*index as usize).is_some_and(|import| !is_helper(import))
        };
        let (imports, defined): (BTreeSet<u32>, _) =
            reachable(&graph).into_iter().partition(stays_imported);
        let new_indices = imports.iter().copied().chain(defined).zip(0..).collect();
        Self { graph, imports, helper_types: Vec::new(), new_indices }
    }

    fn keeps(&self, index: u32) -> bool {
        self.new_indices.contains_key(&index)
    }
}

impl Reencode for Pruner<'_> {
    type Error = Infallible;

    fn function_index(&mut self, old: u32) -> Reencoded<u32> {
        // Only a start function can be missing, and admission rejects it.
        self.new_indices.get(&old).copied().ok_or(reencode::Error::InvalidConstExpr)
    }

    fn parse_import_section(
        &mut self,
        out: &mut ImportSection,
        section: wasmparser::ImportSectionReader<'_>,
    ) -> Reencoded {
        let mut functions = 0;
        for import in section.into_imports() {
            let import = import?;
            if let TypeRef::Func(ty) = import.ty {
                let index = functions;
                functions += 1;
                if !self.imports.contains(&index) {
                    if self.keeps(index) {
                        self.helper_types.push(ty);
                    }
                    continue;
                }
            }
            out.import(import.module, import.name, self.entity_type(import.ty)?);
        }
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        out: &mut FunctionSection,
        _: wasmparser::FunctionSectionReader<'_>,
    ) -> Reencoded {
        for ty in &self.helper_types {
            out.function(*ty);
        }
        for function in self.new_indices.keys().filter_map(|index| self.graph.function(*index)) {
            out.function(function.ty);
        }
        Ok(())
    }

    fn parse_export(
        &mut self,
        out: &mut ExportSection,
        export: wasmparser::Export<'_>,
    ) -> Reencoded {
        if export.kind == ExternalKind::Func && !is_for_host(export.name) {
            return Ok(());
        }
        reencode::utils::parse_export(self, out, export)
    }

    fn parse_code_section(
        &mut self,
        out: &mut CodeSection,
        section: wasmparser::CodeSectionReader<'_>,
    ) -> Reencoded {
        for _ in &self.helper_types {
            let mut trap = Function::new([]);
            trap.instructions().unreachable().end();
            out.function(&trap);
        }
        for (index, body) in (self.graph.imported_functions()..).zip(section) {
            if self.keeps(index) {
                self.parse_function_body(out, body?)?;
            }
        }
        Ok(())
    }

    fn parse_custom_section(
        &mut self,
        out: &mut Module,
        section: wasmparser::CustomSectionReader<'_>,
    ) -> Reencoded {
        if section.name() == "name" {
            let mut functions = NameMap::new();
            let named = self.graph.names.iter();
            let named = named.filter_map(|(old, name)| Some((*self.new_indices.get(old)?, *name)));
            for (index, name) in named.collect::<BTreeMap<_, _>>() {
                functions.append(index, name);
            }
            let mut names = NameSection::new();
            names.functions(&functions);
            out.section(&names);
        } else if !DROPPED_SECTIONS.iter().any(|prefix| section.name().starts_with(prefix)) {
            out.section(&self.custom_section(section)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_host_can_reach_stays() {
        let code = wat::parse_str(
            r#"(module
                 (import "browser" "now" (func $now))
                 (import "__wbindgen_placeholder__" "__wbindgen_object_drop_ref" (func $drop (param i32)))
                 (import "quorate" "log" (func $log))
                 (table 1 funcref) (elem (i32.const 0) $in_table)
                 (func $describe (export "__wbindgen_describe") call $now call $shared)
                 (func $shared call $log)
                 (func $in_table (call $drop (i32.const 1)))
                 (func $apply (export "quorate_apply") call $shared))"#,
        );
        let code = code.unwrap();
        let pruned = prune(&code);
        let graph = CallGraph::read(&pruned).unwrap();
        let names: Vec<_> = (0..graph.count()).map(|index| graph.name(index)).collect();
        assert_eq!(names, ["quorate.log", "drop", "shared", "in_table", "apply"]);
        assert_eq!(graph.exports, [("quorate_apply", 4)].into());
        assert_eq!(graph.function(4).unwrap().calls, [2]);
        assert_eq!(graph.function(3).unwrap().calls, [1]);
        assert_eq!(graph.in_table, [3]);
        assert!(matches!(prune(&pruned), Cow::Borrowed(_)));
    }
}
