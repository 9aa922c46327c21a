//! Compiled code of a module, ready to be instantiated.

use quorate_core::module::{Export, Manifest};
use wasmtime::{Instance, InstancePre, Linker, Module, ModuleExport, Store};

use crate::guest::Guest;
use crate::reached_limit::STACK_POINTER;
use crate::variables::Variables;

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
    pub(crate) memory: ModuleExport,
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
    /// Live queries report whether they read the time.
    pub(crate) reports_time: bool,
}

impl CompiledModule {
    /// Returns `None` if a required export is missing. The checks in `admission.rs` refuse such modules earlier.
    pub(crate) fn new(
        module: &Module,
        linker: &Linker<Guest>,
        manifest: &Manifest,
        variables: Variables,
        reports_time: bool,
    ) -> wasmtime::Result<Option<Self>> {
        let pre = linker.instantiate_pre(module)?;
        let exports = EXPORTS.map(|(_, name)| module.get_export_index(name));
        let memory = module.get_export_index("memory");
        let alloc = module.get_export_index("quorate_alloc");
        let initialize = module.get_export_index(INITIALIZE);
        let has_json_payloads = manifest.codec == "json";
        Ok(memory.zip(alloc).map(|(memory, alloc)| Self {
            pre,
            memory,
            alloc,
            initialize,
            stack_pointer: module.get_export_index(STACK_POINTER),
            exports,
            has_json_payloads,
            variables,
            reports_time,
        }))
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
