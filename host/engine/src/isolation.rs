//! The export by which a module says that it relies on isolated calls.
//!
//! During a rolling upgrade to the level [`ISOLATION`](quorate_core::levels::ISOLATION), the commands of a log entry
//! share a memory. A module with this export is isolated even then. The releases that cannot isolate it refuse the export.

use wasm_encoder::{Encode as _, ExportKind, RawSection};
use wasmparser::{Parser, Payload};

use crate::imports::{CHECKPOINT, READ_KEPT, REWIND};
use crate::sections::{append, raw_section};

/// The host never calls this function.
pub(crate) const ISOLATED_EXPORT: &str = "quorate_isolated";

/// Returns true if a module needs nodes that can isolate its calls: it has the export, or uses checkpoints.
pub fn needs_isolation(code: &[u8]) -> bool {
    Parser::new(0).parse_all(code).map_while(Result::ok).any(|payload| match payload {
        Payload::ImportSection(imports) => (imports.into_imports().map_while(Result::ok))
            .any(|import| [CHECKPOINT, REWIND, READ_KEPT].contains(&import.name)),
        Payload::ExportSection(exports) => {
            exports.into_iter().map_while(Result::ok).any(|export| export.name == ISOLATED_EXPORT)
        }
        _ => false,
    })
}

/// Adds the export to an admitted module, unless it [needs isolation](needs_isolation) already.
///
/// # Panics
/// Panics if the module is not admitted.
pub fn require_isolation(code: Vec<u8>) -> Vec<u8> {
    if needs_isolation(&code) {
        return code;
    }
    let mut out = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(&code) {
        let payload = payload.expect("the module is valid");
        let Some(section) = raw_section(&code, &payload) else { continue };
        let Payload::ExportSection(exports) = payload else {
            out.section(&section);
            continue;
        };
        // This function has the right type, and is never called either.
        let abi = exports.into_iter().flatten().find(|export| export.name == "quorate_abi_v1");
        let mut export = Vec::new();
        ISOLATED_EXPORT.encode(&mut export);
        ExportKind::Func.encode(&mut export);
        abi.expect("an admitted module names its ABI").index.encode(&mut export);
        out.section(&RawSection { data: &append(section.data, 1, &export), ..section });
    }
    out.finish()
}
