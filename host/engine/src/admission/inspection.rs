//! Description of a module for its author, even if the module is not admitted.

use quorate_core::module::ModuleRejection;
use wasmparser::{
    ExternalKind, FuncType, Parser, Payload, TypeRef, ValType, Validator, WasmFeatures,
};

use super::parsed_module::{PAGE_BYTES, ParsedModule};
use super::{check_header, check_length, reject, rules};

/// Description of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleInspection {
    /// Imports, in order. The names have the form `module.name`.
    pub imports: Vec<ModuleItem>,
    /// Exports, in order.
    pub exports: Vec<ModuleItem>,
    /// Number of functions, without imported ones.
    pub functions: usize,
    /// Most locals times blocks in one function, which admission limits.
    pub function_joins: usize,
    /// Initial size of the memory in bytes, or 0 without a memory.
    pub memory_bytes: u64,
    /// Maximum size of the memory in bytes, if it has one.
    pub memory_bytes_max: Option<u64>,
    /// Size of the shadow stack in bytes, if known.
    pub shadow_stack_bytes: Option<u32>,
    /// Size of all data segments, in bytes.
    pub data_bytes: u64,
    /// Manifest as written in the module. It may be invalid.
    pub manifest: Option<Vec<u8>>,
}

/// Import or export of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleItem {
    /// Name without control characters.
    pub name: String,
    /// Type for people, such as `(i32, i32) -> i64` or `memory`.
    pub ty: String,
}

/// Describes a module without running or compiling it.
///
/// # Errors
/// [`ModuleRejection`] if `code` is not a valid core module.
pub fn inspect(code: &[u8]) -> Result<ModuleInspection, ModuleRejection> {
    check_header(code)?;
    check_length(code)?;
    Validator::new_with_features(WasmFeatures::all())
        .validate_all(code)
        .map_err(|error| reject("module-invalid", format!("the module is not valid: {error}")))?;
    let module = ParsedModule::parse(code)?;
    let memory = module.memories.first();
    let imports = module.imports.iter().map(|(module_name, name, ty)| ModuleItem {
        name: format!("{module_name}.{name}").escape_debug().to_string(),
        ty: match ty {
            TypeRef::Func(index) => function_type(module.types.get(*index as usize)),
            TypeRef::Memory(_) => "memory".to_owned(),
            TypeRef::Table(_) => "table".to_owned(),
            TypeRef::Global(_) => "global".to_owned(),
            _ => "other".to_owned(),
        },
    });
    let exports = module.exports.iter().map(|(name, kind, index)| ModuleItem {
        name: name.escape_debug().to_string(),
        ty: match kind {
            ExternalKind::Func => function_type(module.function_type(*index)),
            other => format!("{other:?}").to_lowercase(),
        },
    });
    Ok(ModuleInspection {
        imports: imports.collect(),
        exports: exports.collect(),
        functions: module.functions.len() - module.imported_functions,
        function_joins: module.function_joins.size,
        memory_bytes: memory.map_or(0, |memory| memory.initial.saturating_mul(PAGE_BYTES)),
        memory_bytes_max: memory_bytes_max(code),
        shadow_stack_bytes: rules::shadow_stack_bytes(&module),
        data_bytes: module.data.iter().map(|segment| segment.length).sum(),
        // With several manifests, none of them is valid.
        manifest: match module.manifests[..] {
            [manifest] => Some(manifest.to_vec()),
            _ => None,
        },
    })
}

/// Returns the maximum size of a module's memory in bytes, if it has one. Unlike [`inspect`], reads no function.
pub fn memory_bytes_max(code: &[u8]) -> Option<u64> {
    let memories =
        Parser::new(0).parse_all(code).map_while(Result::ok).find_map(|payload| match payload {
            Payload::MemorySection(memories) => Some(memories),
            _ => None,
        })?;
    let pages = memories.into_iter().next()?.ok()?.maximum?;
    Some(pages.saturating_mul(PAGE_BYTES))
}

fn function_type(ty: Option<&FuncType>) -> String {
    let list = |types: &[ValType]| {
        let types: Vec<_> = types.iter().map(ValType::to_string).collect();
        types.join(", ")
    };
    match ty {
        None => "function".to_owned(),
        Some(ty) if ty.results().is_empty() => format!("({})", list(ty.params())),
        Some(ty) => format!("({}) -> {}", list(ty.params()), list(ty.results())),
    }
}
