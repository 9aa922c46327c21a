//! Compiled code of a module, ready to be instantiated.

use std::fmt;
use std::sync::Arc;

use quorate_core::module::{Export, Manifest};
use wasmtime::{Instance, InstancePre, Linker, Module, ModuleExport, Store};

use crate::admission::{self, EngineFields};
use crate::guest::Guest;
use crate::image::Image;
use crate::reached_limit::STACK_POINTER;
use crate::variables::Variables;
use crate::{isolation, rewrite};

/// Exports that the host calls, in the order of [`Export`].
pub(crate) const EXPORTS: [(Export, &str); 11] = [
    (Export::Init, "quorate_init"),
    (Export::Apply, "quorate_apply"),
    (Export::Query, "quorate_query"),
    (Export::Migrate, "quorate_migrate"),
    (Export::MigrateDown, "quorate_migrate_down"),
    (Export::CheckData, "quorate_check_data"),
    (Export::PayloadFromJson, "quorate_payload_from_json"),
    (Export::PayloadToJson, "quorate_payload_to_json"),
    // The later exports begin with an underscore, because older nodes refuse a module with an unknown export that
    // begins with `quorate_`.
    (Export::Prepare, "_quorate_prepare"),
    (Export::UserCommand, "_quorate_user_command"),
    (Export::UserQuery, "_quorate_user_query"),
];

/// Returns the name of an export in the module's code.
pub fn export_name(export: Export) -> &'static str {
    EXPORTS[export as usize].1
}

/// Optional export that initialises the runtime of some languages, as in a WASI reactor.
pub(crate) const INITIALIZE: &str = "_initialize";

pub(crate) struct CompiledModule {
    /// Code with linked imports.
    pre: InstancePre<Guest>,
    pub(crate) image: Arc<Image>,
    pub(crate) mutable_globals: Vec<ModuleExport>,
    /// The global [`rewrite::ALTERED`].
    pub(crate) altered: ModuleExport,
    /// The global [`rewrite::SPARE_PAGES`].
    pub(crate) spare_pages: ModuleExport,
    /// `quorate_alloc`, which reserves memory in the module for the input of a call.
    pub(crate) alloc: ModuleExport,
    pub(crate) initialize: Option<ModuleExport>,
    /// `None` if the module has no stack in its memory.
    pub(crate) stack_pointer: Option<ModuleExport>,
    /// In the order of [`EXPORTS`]. `None` if the module does not have the export.
    pub(crate) exports: [Option<ModuleExport>; EXPORTS.len()],
    /// The payloads are JSON text.
    pub(crate) has_json_payloads: bool,
    pub(crate) variables: Variables,
    pub(crate) needs_isolation: bool,
    pub(crate) manifest: EngineFields,
}

impl fmt::Debug for CompiledModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompiledModule").finish_non_exhaustive()
    }
}

impl CompiledModule {
    /// `module` is the compiled form of the admitted `code`.
    pub(crate) fn new(
        module: &Module,
        code: &[u8],
        manifest: &Manifest,
        linker: &Linker<Guest>,
    ) -> wasmtime::Result<Self> {
        let required = |name: &str| {
            (module.get_export_index(name))
                .ok_or_else(|| wasmtime::format_err!("the export {name} is missing"))
        };
        let names = module.exports().map(|export| export.name());
        let globals = names.filter(|name| name.starts_with(rewrite::GLOBAL_PREFIX));
        Ok(Self {
            pre: linker.instantiate_pre(module)?,
            image: Arc::new(Image::of(code)?),
            mutable_globals: globals.map(required).collect::<wasmtime::Result<_>>()?,
            altered: required(rewrite::ALTERED)?,
            spare_pages: required(rewrite::SPARE_PAGES)?,
            alloc: required("quorate_alloc")?,
            initialize: module.get_export_index(INITIALIZE),
            stack_pointer: module.get_export_index(STACK_POINTER),
            exports: EXPORTS.map(|(_, name)| module.get_export_index(name)),
            has_json_payloads: manifest.codec == "json",
            variables: Variables::of(code),
            needs_isolation: isolation::needs_isolation(code),
            manifest: admission::engine_fields(code),
        })
    }

    pub(crate) fn engine(&self) -> &wasmtime::Engine {
        self.pre.module().engine()
    }

    pub(crate) fn instantiate(&self, store: &mut Store<Guest>) -> wasmtime::Result<Instance> {
        self.pre.instantiate(store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_are_in_the_order_of_the_enum() {
        for (index, (export, _)) in EXPORTS.into_iter().enumerate() {
            assert_eq!(export as usize, index);
        }
    }
}
