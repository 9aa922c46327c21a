//! Names the limit at which a call has trapped, with its size and its setting.
//!
//! The replicated [`Trap`] says less: a full stack and a full heap are both [`Trap::Wasm`].

use std::borrow::Cow;

use quorate_core::context::{CallContext, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use quorate_core::module::Trap;
use quorate_protocol::limits::REQUEST_BYTES_MAX;
use wasm_encoder::{Encode as _, ExportKind, RawSection};
use wasmparser::{Parser, Payload, ValType};
use wasmtime::{Extern, Global, Store};

use crate::guest::Guest;
use crate::recursion;
use crate::sections::{append, raw_section};

/// The export that [`export_stack_pointer`] adds. Admission refuses a module that has this name itself.
pub(crate) const STACK_POINTER: &str = "quorate_stack_pointer";
/// A function that calls no other one may use this many bytes below the stack pointer without moving it.
const RED_ZONE_BYTES: u32 = 256;
/// Parts of the names of the functions that build a lazy static in Rust.
const BUILDERS_OF_STATICS: [&str; 2] = ["sync::once::", "once_cell::imp::"];

/// Exports the stack pointer of a valid module, which is taken to be its first mutable `i32` global.
pub(crate) fn export_stack_pointer(code: &[u8]) -> wasmparser::Result<Cow<'_, [u8]>> {
    let mut pointer = None;
    let mut out = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(code) {
        let payload = payload?;
        let Some(RawSection { id, data }) = raw_section(code, &payload) else { continue };
        let mut data = Cow::Borrowed(data);
        match payload {
            // An admitted module imports no globals, so the position in this section is the index.
            Payload::GlobalSection(globals) => {
                let globals = globals.into_iter().collect::<Result<Vec<_>, _>>()?;
                let mut types = globals.iter().map(|global| global.ty);
                pointer = types.position(|ty| ty.mutable && ty.content_type == ValType::I32);
            }
            Payload::ExportSection(_) => {
                let Some(pointer) = pointer else { return Ok(Cow::Borrowed(code)) };
                let mut export = Vec::new();
                STACK_POINTER.encode(&mut export);
                ExportKind::Global.encode(&mut export);
                pointer.encode(&mut export);
                data = Cow::Owned(append(&data, 1, &export));
            }
            _ => {}
        }
        out.section(&RawSection { id, data: &data });
    }
    Ok(Cow::Owned(out.finish()))
}

/// The stack that compiled languages keep in the module's memory. It grows down towards address 0.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShadowStack {
    pointer: Global,
    /// The initial value of the pointer.
    pub(crate) bytes: u32,
}

impl ShadowStack {
    /// `pointer` is the export [`STACK_POINTER`] of an instance that has not run yet.
    pub(crate) fn new(store: &mut Store<Guest>, pointer: Extern) -> Option<Self> {
        let pointer = pointer.into_global()?;
        let bytes = pointer.get(store).i32()?.cast_unsigned();
        // A module that is written by hand may have a counter as its first global.
        (bytes > RED_ZONE_BYTES).then_some(Self { pointer, bytes })
    }

    /// Returns the size of the stack if the call that has just trapped has filled it.
    pub(crate) fn bytes_if_full(self, store: &mut Store<Guest>) -> Option<u32> {
        let pointer = self.pointer.get(store).i32()?;
        (i64::from(pointer) < i64::from(RED_ZONE_BYTES)).then_some(self.bytes)
    }
}

/// The two limits of a module's memory, in bytes. The lower one holds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryLimit {
    pub(crate) of_module: u64,
    pub(crate) of_cluster: u64,
}

impl MemoryLimit {
    pub(crate) fn bytes(self) -> u64 {
        self.of_module.min(self.of_cluster)
    }

    pub(crate) fn describe(self) -> String {
        let setting = if self.of_cluster < self.of_module {
            "the cluster's limit `memory-max` sets that"
        } else {
            "the linker's `--max-memory` sets that (in Rust, see build.rs), up to the cluster's limit `memory-max`"
        };
        format!("the heap is full: the module's memory may have {}; {setting}", size(self.bytes()))
    }
}

pub(crate) fn describe_full_stack(bytes: u32) -> String {
    format!(
        "the stack is full: it has {}; the linker's `-zstack-size` sets that (in Rust, see build.rs)",
        size(bytes.into())
    )
}

/// A call, right after its trap.
pub(crate) struct TrappedCall<'a> {
    pub(crate) trap: Trap,
    pub(crate) fuel_max: u64,
    pub(crate) full_stack_bytes: Option<u32>,
    pub(crate) full_memory: Option<MemoryLimit>,
    pub(crate) response_bytes_max: u64,
    pub(crate) backtrace: &'a [String],
    pub(crate) context: &'a CallContext,
}

impl TrappedCall<'_> {
    /// Returns `None` if the trap is not due to a limit.
    #[cold]
    pub(crate) fn describe_limit(&self) -> Option<String> {
        match self.trap {
            Trap::OutOfFuel => Some(self.describe_fuel()),
            Trap::StackOverflow => Some(format!(
                "the recursion is too deep: nested calls may use {} of the node's stack; no setting changes that",
                size(recursion::STACK_BYTES_MAX as u64)
            )),
            Trap::WriteLimit => Some(self.describe_writes()),
            Trap::EffectLimit => Some(self.describe_effects()),
            Trap::ResponseLimit => Some(format!(
                "the response is too large: it may have {}; the cluster's limit `response-max` sets that",
                size(self.response_bytes_max)
            )),
            Trap::Deadline => Some(
                "the call has taken too long: a query may run for 2 s; no setting changes that"
                    .to_owned(),
            ),
            Trap::Wasm | Trap::Panicked | Trap::BadPointer | Trap::AllocFailed => {
                let stack = self.full_stack_bytes.map(describe_full_stack);
                stack.or_else(|| self.full_memory.map(MemoryLimit::describe))
            }
            Trap::BadOutcome
            | Trap::BadArgument
            | Trap::NotAllowed
            | Trap::NoSuchExport
            | Trap::Skipped => None,
        }
    }

    fn describe_fuel(&self) -> String {
        let mut text = format!(
            "the fuel is used up: the call may use {}; the cluster's limit `fuel-per-command` sets that",
            self.fuel_max
        );
        let builds_static =
            |function: &String| BUILDERS_OF_STATICS.iter().any(|part| function.contains(part));
        if self.backtrace.iter().any(builds_static) {
            text += ". The call was building a static, which `quorate_guest::constants!` does at build time";
        }
        text
    }

    fn describe_writes(&self) -> String {
        let bytes_max = self.context.limits().write_bytes_max;
        if self.context.written_bytes() > bytes_max {
            format!(
                "the call has written too much: it may write {}; the cluster's limit `writes-per-command` sets that",
                size(bytes_max)
            )
        } else {
            format!(
                "a key, value or timer is too large: a key may have {}, and a value {}; no setting changes that",
                size(KEY_BYTES_MAX as u64),
                size(VALUE_BYTES_MAX as u64)
            )
        }
    }

    fn describe_effects(&self) -> String {
        let limits = self.context.limits();
        if self.context.effect_bytes() > limits.effect_bytes_max {
            format!(
                "the requests and timers are too large: together they may have {}; the cluster's limit \
                 `effect-bytes-per-command` sets that",
                size(limits.effect_bytes_max)
            )
        } else if self.context.effects().len() as u64 >= limits.effects_max {
            format!(
                "the call has too many requests and timers: it may have {}; the cluster's limit \
                 `effects-per-command` sets that",
                limits.effects_max
            )
        } else {
            format!(
                "a request is too large: it may have {}; no setting changes that",
                size(REQUEST_BYTES_MAX as u64)
            )
        }
    }
}

/// Formats a size exactly, in the largest unit that divides it.
fn size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(unit, _)| bytes >= *unit && bytes.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{} {name}", bytes / unit),
        None => format!("{bytes} bytes"),
    }
}
