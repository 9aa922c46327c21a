//! Returns an instance to the state of a new one, after each call.
//!
//! A memory cannot shrink, and a table cannot be restored, so a call that changes either ends its instance. Pretending
//! that a grown memory is small again would not do: a load beyond its end would trap in a new instance, and succeed in
//! this one.
//!
//! The heap of a Rust module often grows in each call, because it begins with only the rest of a page. So the modules of
//! our libraries get *spare pages*, into which they grow while the real memory stays as it is. A stray access to these
//! pages does not trap, but it behaves alike in all instances.

use wasmtime::{Global, Instance, ModuleExport, Result, Store, Val};

use crate::compiled_module::CompiledModule;
use crate::config::PAGE_BYTES;
use crate::guest::Guest;

/// The number of spare pages, as far as the limits allow. It belongs to the engine level.
const SPARE_PAGES: u64 = 8;

pub(crate) struct Restorer {
    memory_bytes: usize,
    /// The mutable globals, with their initial values.
    globals: Vec<(Global, Val)>,
    /// The global [`ALTERED`](crate::rewrite::ALTERED).
    altered: Global,
}

impl Restorer {
    /// Adds the spare pages to an instance that has not run yet, and notes its state.
    pub(crate) fn new(
        store: &mut Store<Guest>,
        instance: Instance,
        module: &CompiledModule,
    ) -> Result<Self> {
        let memory = store.data().parts()?.memory;
        let pages_allowed = store.data().settings.memory_bytes_max / PAGE_BYTES as u64;
        let pages_max = pages_allowed.min(memory.ty(&*store).maximum().unwrap_or(u64::MAX));
        let spare_pages = pages_max.saturating_sub(memory.size(&*store)).min(SPARE_PAGES);
        let mut globals = Vec::new();
        if module.manifest.has_sdk {
            memory.grow(&mut *store, spare_pages)?;
            let global = exported_global(store, instance, &module.spare_pages)?;
            let count = Val::I32(spare_pages as i32);
            global.set(&mut *store, count)?;
            globals.push((global, count));
        }
        for export in &module.mutable_globals {
            let global = exported_global(store, instance, export)?;
            globals.push((global, global.get(&mut *store)));
        }
        let altered = exported_global(store, instance, &module.altered)?;
        Ok(Self { memory_bytes: memory.data_size(&*store), globals, altered })
    }

    /// Undoes a call that has returned. Returns false if that is impossible.
    pub(crate) fn restore(&self, store: &mut Store<Guest>) -> Result<bool> {
        let parts = store.data().parts()?;
        let has_grown = parts.memory.data_size(&*store) != self.memory_bytes;
        if has_grown || self.altered.get(&mut *store).unwrap_i32() != 0 {
            return Ok(false);
        }
        for (global, initial) in &self.globals {
            global.set(&mut *store, *initial)?;
        }
        let (memory, history) = parts.take_marks(store);
        history.restore(memory);
        Ok(true)
    }
}

fn exported_global(
    store: &mut Store<Guest>,
    instance: Instance,
    export: &ModuleExport,
) -> Result<Global> {
    let global = instance.get_module_export(store, export).and_then(wasmtime::Extern::into_global);
    global.ok_or_else(|| wasmtime::Error::msg("an exported global is missing"))
}
