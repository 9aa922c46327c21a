//! Admission: the checks that a WebAssembly module must pass before nodes compile or run it.
//!
//! The result depends only on the code of the module and on replicated limits. So it is the same on all nodes.
//! docs/internals/module-abi.md has the rules. They also limit the cost of compiling a module, and ensure that it can
//! always be instantiated.

mod features;
mod inspection;
mod manifest;
mod parsed_module;
mod rules;

use quorate_core::module::{Manifest, ModuleLimits, ModuleRejection};
use wasmparser::{Chunk, Parser, Payload};

pub(crate) use self::manifest::EngineFields;
use self::parsed_module::ParsedModule;
pub use inspection::{ModuleInspection, ModuleItem, inspect, memory_bytes_max};

/// Checks `code` without running or compiling it.
///
/// # Errors
/// [`ModuleRejection`] names the first rule that the module breaks.
pub(crate) fn check(code: &[u8], limits: &ModuleLimits) -> Result<Manifest, ModuleRejection> {
    if code.len() as u64 > limits.module_bytes_max {
        return Err(reject(
            "module-too-large",
            format!(
                "the module has {} bytes, the cluster allows {}",
                code.len(),
                limits.module_bytes_max
            ),
        ));
    }
    check_header(code)?;
    check_length(code)?;
    features::validate(code)?;
    let module = ParsedModule::parse(code)?;
    rules::check(&module, limits)?;
    let manifest = manifest::parse(&module.manifests)?;
    rules::check_manifest(&module, &manifest)?;
    Ok(manifest)
}

pub(crate) fn engine_fields(code: &[u8]) -> EngineFields {
    let sections = Parser::new(0).parse_all(code).filter_map(|payload| match payload {
        Ok(Payload::CustomSection(section)) => Some(section),
        _ => None,
    });
    let mut manifests = sections.filter(|section| section.name() == manifest::MANIFEST_SECTION);
    manifests.next().map(|section| EngineFields::read(section.data())).unwrap_or_default()
}

pub(crate) fn reject(code: &'static str, detail: impl Into<String>) -> ModuleRejection {
    ModuleRejection { code, detail: detail.into() }
}

/// Checks that this is a plain WebAssembly module (a *core module*), and not a component. Recognises similar files, for
/// a better error message.
fn check_header(code: &[u8]) -> Result<(), ModuleRejection> {
    if Parser::is_core_wasm(code) {
        return Ok(());
    }
    let (slug, detail) = if code.is_empty() {
        ("module-empty", "the file is empty")
    } else if Parser::is_component(code) {
        (
            "module-component",
            "this is a WebAssembly component, not a core module; build for \
             wasm32-unknown-unknown",
        )
    } else if is_text_format(code) {
        ("module-text", "this is WebAssembly text; convert it with `wasm-tools parse`")
    } else if b"\0asm\x01\0\0\0".starts_with(code) {
        ("module-truncated", "the file ends within its header")
    } else if code.starts_with(b"\0asm") {
        ("module-not-wasm", "this is WebAssembly of an unknown version")
    } else {
        ("module-not-wasm", "this is not WebAssembly: it does not begin with \\0asm")
    };
    Err(reject(slug, detail))
}

fn is_text_format(code: &[u8]) -> bool {
    let start = code.trim_ascii_start();
    [b"(module".as_slice(), b"(;", b";;", b"(component"]
        .iter()
        .any(|opening| start.starts_with(opening))
}

fn truncated(code: &[u8]) -> ModuleRejection {
    let detail = format!("the file ends too early, after {} bytes", code.len());
    reject("module-truncated", detail)
}

/// Checks that no bytes are missing at the end.
fn check_length(code: &[u8]) -> Result<(), ModuleRejection> {
    let mut parser = Parser::new(0);
    let mut rest = code;
    loop {
        // Signal the end of the file only when all bytes are consumed. Before that, missing bytes give `NeedMoreData`.
        let is_last = rest.is_empty();
        match parser.parse(rest, is_last) {
            Ok(Chunk::NeedMoreData(_)) => return Err(truncated(code)),
            // The end is inside a section that the parser reads as a whole.
            Err(error) if error.offset() >= code.len() as u64 => return Err(truncated(code)),
            Ok(Chunk::Parsed { consumed, payload }) => {
                if let Payload::End(_) = payload {
                    return Ok(());
                }
                rest = &rest[consumed..];
            }
            // The validator has a better message for all other errors.
            Err(_) => return Ok(()),
        }
    }
}
