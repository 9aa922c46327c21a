//! Runs a module as native code, for the simulator (`quorate-sim`). Nothing else may use this.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;

use crate::entry;
use crate::module::Module;
use crate::store::migration::current_row::locate_panic;

pub use crate::entry::Export;
pub use crate::host::{Entry, Host, KeyRange, Parts};

/// A module with its manifest, which has its name, versions and codec. [`export_module!`](crate::export_module!)
/// implements this.
pub trait ExportedModule: Module {
    /// The manifest's JSON (docs/internals/module-abi.md, "Manifest").
    const MANIFEST: &'static [u8];
    /// Calls an export. For a module with users, `export_module!` replaces this with a function that accepts them.
    const __RUN: entry::Run = entry::run::<Self>;
}

/// Returns the parts of a module's schema that describe what clients send, or null for a module without `#[module]`.
/// Unlike the whole schema, they need no Cargo feature.
#[cfg(not(target_arch = "wasm32"))]
pub fn sent_schema<M: Module>() -> serde_json::Value {
    let Some(definition) = M::__DEFINITION else { return serde_json::Value::Null };
    let sent = &mut schemars::SchemaGenerator::default();
    let received = &mut schemars::SchemaGenerator::default();
    let parts = crate::functions::schema::parts(&definition, sent, received);
    let mut schema = parts.sent;
    // The results tell a function that takes null from no function.
    schema["response"] = parts.received["response"].clone();
    schema["answer"] = parts.received["answer"].clone();
    if const { M::__MESSAGING.is_some() }
        && let Some(messaging) = M::__MESSAGING
    {
        schema["messages"] = crate::messages::schema::parts(&messaging, sent, received).messages;
        crate::split::forwards::schema::add_ids::<M>(&mut schema);
    }
    for collection in M::COLLECTIONS {
        if let Some(jobs) = collection.typed_jobs() {
            let (_, result) = jobs.schemas(received, sent);
            schema["job-results"][collection.name()] = result;
        }
    }
    schema["$defs"] = sent.take_definitions(true).into();
    schema
}

/// Reason why a call ended without an outcome.
#[derive(Debug)]
pub enum CallAborted {
    /// The module panicked.
    Panicked(PanicReport),
    /// The host ended the call with [`abort_call`]. Holds the reason that the host gave.
    ByHost(Box<dyn Any + Send>),
}

/// The message and the source location of a module's panic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PanicReport {
    /// The panic message; empty if the panic has none.
    pub message: String,
    /// The source file; empty if it is unknown.
    pub file: String,
    /// The line in the file, from 1; 0 if it is unknown.
    pub line: u32,
}

/// Calls `export` of `M` with `input`, and returns the bytes of the outcome (docs/internals/module-abi.md).
///
/// A panic of the module is returned instead of printed.
///
/// # Errors
/// [`CallAborted`] if the module panics or the host aborts the call.
pub fn call<M: Module>(
    host: &dyn Host,
    export: Export,
    input: &[u8],
) -> Result<Vec<u8>, CallAborted> {
    call_through(entry::run::<M>, host, export, input)
}

/// As [`call`], but also with the exports for users, if `M` has them.
///
/// # Errors
/// As [`call`].
pub fn call_exported<M: ExportedModule>(
    host: &dyn Host,
    export: Export,
    input: &[u8],
) -> Result<Vec<u8>, CallAborted> {
    call_through(M::__RUN, host, export, input)
}

fn call_through(
    run: entry::Run,
    host: &dyn Host,
    export: Export,
    input: &[u8],
) -> Result<Vec<u8>, CallAborted> {
    catch(|| run(host, export, input))
}

/// Runs `work` as a call of a module: a panic is returned instead of printed.
fn catch<T>(work: impl FnOnce() -> T) -> Result<T, CallAborted> {
    static HOOK: Once = Once::new();

    // `catch_unwind` does not get the location of a panic, so a hook records it.
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !record_panic(panic) {
                previous_hook(panic);
            }
        }));
    });
    // `Some` marks this thread as inside a call. The previous value is restored afterwards, so calls can nest.
    let outer_call = PANIC.replace(Some(PanicReport::default()));
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    let report = PANIC.replace(outer_call);
    result.map_err(|payload| match payload.downcast::<HostAbort>() {
        Ok(abort) => CallAborted::ByHost(abort.0),
        Err(_) => CallAborted::Panicked(report.unwrap_or_default()),
    })
}

/// Ends the current call from within a host function, as a trap does in WebAssembly.
pub fn abort_call(reason: impl Any + Send) -> ! {
    panic::resume_unwind(Box::new(HostAbort(Box::new(reason))))
}

/// Panic payload of [`abort_call`].
struct HostAbort(Box<dyn Any + Send>);

thread_local! {
    /// The panic of the module call on this thread; `None` outside of a call.
    static PANIC: RefCell<Option<PanicReport>> = const { RefCell::new(None) };
}

/// Records a panic of a module. Returns `false` for a panic outside of a module call.
fn record_panic(panic: &PanicHookInfo<'_>) -> bool {
    PANIC.with_borrow_mut(|report| {
        let Some(report) = report else {
            return false;
        };
        let location = panic.location();
        let message = panic.payload_as_str().unwrap_or_default();
        *report = PanicReport {
            message: locate_panic(message).unwrap_or_else(|| message.to_owned()),
            file: location.map_or(String::new(), |location| location.file().to_owned()),
            line: location.map_or(0, |location| location.line()),
        };
        true
    })
}
