//! Admission rules for the parts of a module. docs/internals/module-abi.md describes them.

use quorate_core::module::{Manifest, ModuleLimits, ModuleRejection};
use wasmparser::{ExternalKind, FuncType, RefType, TypeRef, ValType};

use super::parsed_module::{Maximum, PAGE_BYTES, ParsedModule, Segment, SegmentOffset};
use super::reject;
use crate::compiled_module::{EXPORTS, INITIALIZE};
use crate::config::{MEMORY_BYTES_CEILING, TABLE_ELEMENTS_MAX};
use crate::imports::{NAMESPACE, SIGNATURES, YIELDS_EXPORT};
use crate::isolation::ISOLATED_EXPORT;

/// Maximum number of functions, including imported ones.
const FUNCTIONS_MAX: usize = 20_000;
const TYPES_MAX: usize = 10_000;
/// Parameters, and results, of one type.
const PARAMETERS_MAX: usize = 128;
/// Size of one function in bytes. The compile time grows faster than the size.
const BODY_BYTES_MAX: usize = 512 << 10;
/// Locals of one function.
const LOCALS_MAX: u32 = 8_192;
/// Targets of one `br_table`.
const BRANCH_TARGETS_MAX: u32 = 8_192;
const GLOBALS_MAX: usize = 10_000;
const EXPORTS_MAX: usize = 10_000;
const ELEMENT_SEGMENTS_MAX: usize = 10_000;
const DATA_SEGMENTS_MAX: usize = 20_000;
/// *Joins* of one function, estimated as its locals times its blocks. At a join, the compiler merges the values that
/// a local has in several branches.
const FUNCTION_JOINS_MAX: usize = 256 << 10;
/// Joins of all functions together.
const JOINS_MAX: usize = 8 << 20;
/// Size of the *shadow stack*, which compiled languages keep in the module's memory.
const SHADOW_STACK_BYTES_MAX: u32 = 8 << 20;

/// The export by whose name a module declares its version of the ABI, the interface between modules and the host.
const ABI_EXPORT: &str = "quorate_abi_v1";
/// Prefix of the export names that belong to the ABI.
const RESERVED_PREFIX: &str = "quorate_";

pub(super) fn check(
    module: &ParsedModule<'_>,
    limits: &ModuleLimits,
) -> Result<(), ModuleRejection> {
    check_sizes(module)?;
    check_imports(module)?;
    if module.has_start || module.export("_start").is_some() {
        return Err(reject(
            "module-start",
            "the module has a start function, which nodes do not call; export it as _initialize",
        ));
    }
    check_exports(module)?;
    check_memory(module, limits)?;
    check_table(module)?;
    check_shadow_stack(module)
}

/// Checks that the module has the exports for the migrations in its manifest.
pub(super) fn check_manifest(
    module: &ParsedModule<'_>,
    manifest: &Manifest,
) -> Result<(), ModuleRejection> {
    for (versions, field, export) in [
        (&manifest.migrates_from, "migrates-from", "quorate_migrate"),
        (&manifest.migrates_down_to, "migrates-down-to", "quorate_migrate_down"),
    ] {
        if !versions.is_empty() && module.export(export).is_none() {
            return Err(reject(
                "module-export",
                format!("the manifest has {field}, but the module does not export {export}"),
            ));
        }
    }
    Ok(())
}

fn check_sizes(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    for (kind, Maximum { size, function }, max) in [
        ("bytes in one function", module.body_bytes, BODY_BYTES_MAX),
        ("locals in one function", module.locals, LOCALS_MAX as usize),
        ("targets of one br_table", module.branch_targets, BRANCH_TARGETS_MAX as usize),
        ("locals times blocks in one function", module.function_joins, FUNCTION_JOINS_MAX),
    ] {
        if size > max {
            let name = module.function_name(function);
            let detail =
                format!("the module has {size} {kind}, {max} are allowed; split up `{name}`");
            return Err(reject("module-limit", detail));
        }
    }
    let parameters =
        module.types.iter().map(|ty| ty.params().len().max(ty.results().len())).max().unwrap_or(0);
    for (kind, size, max) in [
        ("functions", module.functions.len(), FUNCTIONS_MAX),
        ("types", module.types.len(), TYPES_MAX),
        ("parameters or results of one type", parameters, PARAMETERS_MAX),
        ("globals", module.globals.len(), GLOBALS_MAX),
        ("exports", module.exports.len(), EXPORTS_MAX),
        ("data segments", module.data.len(), DATA_SEGMENTS_MAX),
        ("element segments", module.elements.len(), ELEMENT_SEGMENTS_MAX),
        ("locals times blocks in all functions", module.joins, JOINS_MAX),
    ] {
        if size > max {
            return Err(reject(
                "module-limit",
                format!("the module has {size} {kind}, {max} are allowed"),
            ));
        }
    }
    Ok(())
}

fn check_imports(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    for (namespace, name, ty) in &module.imports {
        // `problem` continues the sentence, so it brings its own space or punctuation.
        let bad = |problem: &str| {
            let detail = format!("the module imports {namespace}.{name}{problem}");
            Err(reject("module-import", detail))
        };
        if *namespace != NAMESPACE {
            return bad(match *namespace {
                "wasi_snapshot_preview1" | "wasi_unstable" => {
                    ": there is no WASI; build for wasm32-unknown-unknown"
                }
                _ if namespace.starts_with("__wbindgen") => ": a dependency needs a browser",
                _ => ", which is not part of the ABI",
            });
        }
        let Some((_, parameters, results)) = SIGNATURES.iter().find(|(known, ..)| known == name)
        else {
            return bad(", which is not part of the ABI");
        };
        let TypeRef::Func(index) = ty else {
            return bad(" as something else than a function");
        };
        let ty = module.types.get(*index as usize);
        if !ty.is_some_and(|ty| has_type(ty, *parameters, results)) {
            return bad(" with the wrong type");
        }
    }
    Ok(())
}

fn check_exports(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    check_abi_version(module)?;
    check_exported_functions(module)?;
    check_conversions_are_paired(module)?;
    check_reserved_names(module)
}

/// A module declares its version of the ABI by the name of an export.
fn check_abi_version(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    if module.export(ABI_EXPORT).is_none() {
        let other = module.exports.iter().find(|(name, ..)| name.starts_with("quorate_abi_"));
        let detail = match other {
            Some((name, ..)) => format!("the module exports {name} instead of {ABI_EXPORT}"),
            None => format!("the module does not export {ABI_EXPORT}; does it use the SDK?"),
        };
        return Err(reject("module-abi", detail));
    }
    check_function(module, ABI_EXPORT, 0, &[])
}

/// Checks that the required functions exist, and that all functions of the ABI have the right type.
fn check_exported_functions(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    // The one parameter is a length, and the result is a pointer.
    check_function(module, "quorate_alloc", 1, &[ValType::I32])?;
    if module.export("quorate_apply").is_none() {
        return Err(missing("quorate_apply"));
    }
    for (_, name) in EXPORTS {
        if module.export(name).is_some() {
            // The parameters are the pointer and the length of the input.
            check_function(module, name, 2, &[ValType::I64])?;
        }
    }
    for name in [INITIALIZE, YIELDS_EXPORT, ISOLATED_EXPORT] {
        if module.export(name).is_some() {
            check_function(module, name, 0, &[])?;
        }
    }
    Ok(())
}

fn check_conversions_are_paired(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    let from_json = module.export("quorate_payload_from_json").is_some();
    let to_json = module.export("quorate_payload_to_json").is_some();
    if from_json != to_json {
        return Err(reject(
            "module-export",
            "the module exports only one of quorate_payload_from_json and quorate_payload_to_json",
        ));
    }
    Ok(())
}

/// Refuses unknown exports with the ABI's prefix. Otherwise a misspelt export would silently never be called.
fn check_reserved_names(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    for (name, ..) in &module.exports {
        let is_known = ["quorate_alloc", YIELDS_EXPORT, ISOLATED_EXPORT].contains(name)
            || name.starts_with("quorate_abi_v")
            || EXPORTS.iter().any(|(_, known)| known == name);
        if name.starts_with(RESERVED_PREFIX) && !is_known {
            return Err(reject(
                "module-export",
                format!("the module exports {name}, which is not part of the ABI"),
            ));
        }
    }
    Ok(())
}

/// Checks that the module exports a function with this number of `i32` parameters, and these results.
fn check_function(
    module: &ParsedModule<'_>,
    name: &str,
    parameters: usize,
    results: &[ValType],
) -> Result<(), ModuleRejection> {
    let Some((kind, index)) = module.export(name) else { return Err(missing(name)) };
    let ty = module.function_type(index).filter(|_| kind == ExternalKind::Func);
    if ty.is_some_and(|ty| has_type(ty, parameters, results)) {
        Ok(())
    } else {
        Err(reject("module-export", format!("the module's export {name} has the wrong type")))
    }
}

fn missing(name: &str) -> ModuleRejection {
    reject("module-export", format!("the module does not export {name}"))
}

fn has_type(ty: &FuncType, parameters: usize, results: &[ValType]) -> bool {
    ty.params().len() == parameters
        && ty.params().iter().all(|ty| *ty == ValType::I32)
        && ty.results() == results
}

fn check_memory(module: &ParsedModule<'_>, limits: &ModuleLimits) -> Result<(), ModuleRejection> {
    let bad = |detail: String| Err(reject("module-memory", detail));
    let [memory] = module.memories.as_slice() else {
        return bad("the module must define one memory".into());
    };
    if module.export("memory") != Some((ExternalKind::Memory, 0)) {
        return bad("the module does not export its memory as `memory`".into());
    }
    let allowed = limits.memory_bytes_max.min(MEMORY_BYTES_CEILING);
    let Some(maximum) = memory.maximum else {
        return bad(format!(
            "the module's memory has no maximum; link it with --max-memory={allowed} or less"
        ));
    };
    // This cannot overflow, because a valid module has at most 65536 pages.
    let bytes = maximum * PAGE_BYTES;
    if bytes > allowed {
        return bad(format!(
            "the module's memory may grow to {bytes} bytes, the cluster allows {allowed}; link it \
             with --max-memory={allowed} or less"
        ));
    }
    check_segments(&module.data, memory.initial * PAGE_BYTES, "data", "memory")
}

fn check_table(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    let bad = |detail: String| Err(reject("module-table", detail));
    let table = match module.tables.as_slice() {
        [] => None,
        [table] => Some(table),
        _ => return bad("the module has more than one table".into()),
    };
    let initial = table.map_or(0, |table| table.initial);
    if initial > u64::from(TABLE_ELEMENTS_MAX) {
        return bad(format!(
            "the module's table begins with {initial} elements, {TABLE_ELEMENTS_MAX} are allowed"
        ));
    }
    if table.is_some_and(|table| table.element_type != RefType::FUNCREF) {
        return bad("the module's table has other elements than functions".into());
    }
    // Passive elements are copied into the table only when the module asks for it, so the size of the table does not
    // limit them. But they take time whenever the module is instantiated, so they need a limit of their own.
    let is_passive = |segment: &&Segment| matches!(segment.offset, SegmentOffset::Passive);
    let passive: u64 =
        module.elements.iter().filter(is_passive).map(|segment| segment.length).sum();
    if passive > u64::from(TABLE_ELEMENTS_MAX) {
        let detail =
            format!("the module has {passive} passive elements, {TABLE_ELEMENTS_MAX} are allowed");
        return Err(reject("module-limit", detail));
    }
    check_segments(&module.elements, initial, "element", "table")
}

/// Checks that segments fit into the initial memory or table, because instantiation must not fail.
fn check_segments(
    segments: &[Segment],
    size: u64,
    kind: &str,
    target: &str,
) -> Result<(), ModuleRejection> {
    for (index, segment) in segments.iter().enumerate() {
        let problem = match segment.offset {
            SegmentOffset::Constant(offset) if u64::from(offset) + segment.length > size => {
                format!("is outside the initial size of the {target}")
            }
            SegmentOffset::Computed => "has an offset that is not a constant".into(),
            SegmentOffset::Constant(_) | SegmentOffset::Passive => continue,
        };
        let detail = format!("the module's {kind} segment {index} {problem}");
        return Err(reject("module-segment", detail));
    }
    Ok(())
}

/// Returns the size of the shadow stack, the stack in the module's memory. Returns `None` if it is
/// unknown.
///
/// By default, the linker puts the stack at address 0 and the data after it. The stack grows
/// towards 0, so its size is the initial stack pointer, and an overflow traps. The stack pointer is
/// taken to be the first mutable `i32` global.
pub(super) fn shadow_stack_bytes(module: &ParsedModule<'_>) -> Option<u32> {
    let (_, stack_pointer) =
        module.globals.iter().find(|(ty, _)| ty.mutable && ty.content_type == ValType::I32)?;
    let stack_pointer = (*stack_pointer)?.cast_unsigned();
    let offsets = module.data.iter().filter_map(|segment| match segment.offset {
        SegmentOffset::Constant(offset) => Some(offset),
        SegmentOffset::Passive | SegmentOffset::Computed => None,
    });
    let data_start = offsets.min()?;
    // With data below the stack pointer, the layout is a different one, and the pointer says nothing about the size.
    if stack_pointer <= data_start { Some(stack_pointer) } else { None }
}

fn check_shadow_stack(module: &ParsedModule<'_>) -> Result<(), ModuleRejection> {
    let max = SHADOW_STACK_BYTES_MAX;
    match shadow_stack_bytes(module) {
        Some(bytes) if bytes > max => Err(reject(
            "module-stack",
            format!(
                "the module's stack in memory has {bytes} bytes, {max} are allowed; link it with \
                 -zstack-size={max} or less"
            ),
        )),
        _ => Ok(()),
    }
}
