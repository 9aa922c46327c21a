//! Shares compiled code between modules that differ only in their *data*. In this file, that means the data segment of
//! a WebAssembly module: the initial content of its memory.
//!
//! All modules in JavaScript have the same code, QuickJS, which takes seconds to compile. So we replace the data with a
//! placeholder, compile this *template* once, and cache the output. For each module, we then find the placeholder in a
//! copy of the output, and overwrite it with the module's data.
//!
//! The machine code is right for any data: a compiler cannot rely on the initial content of a memory, since the host
//! may change it before any call.
//!
//! wasmtime does not support loading changed output, so Cargo.toml names its exact version, and a test compares the
//! result for QuickJS with a full compilation. docs/internals/decisions.md has the cost of the supported way.
//!
//! Other modules use [a cache of single functions](crate::function_cache). That is slower, because each function must
//! still be translated to find its key.

use std::ops::Range;
use std::path::Path;

use quorate_core::state::Fault;
use quorate_core::stored_modules::hash_of;
use wasm_encoder::{ConstExpr, DataSection};
use wasmparser::{Data, DataKind, Operator, Parser, Payload};
use wasmtime::{Linker, Module, Store};

use crate::cache::{self, CodeKey, EngineKey, FileCache};
use crate::compiler::{compile_with, deserialize, with_engine};
use crate::config::PAGE_BYTES;
use crate::sections::raw_section;

/// Each byte of the placeholder. It is not zero, because wasmtime may leave zeros out of its output.
const PLACEHOLDER: u8 = 0xa5;
/// Largest placeholder, in bytes.
const PLACEHOLDER_BYTES_MAX: usize = 16 << 20;

/// Works like [`compile`](crate::compile), but keeps templates in the `directory` of a [`FileCache`] that a node has
/// opened. It never waits for another process, because the node may need this module at once.
///
/// # Errors
/// A [`Fault`] if wasmtime cannot compile the module. An unusable directory only costs time.
pub fn compile_for_node(code: &[u8], directory: &Path) -> Result<Vec<u8>, Fault> {
    let files = FileCache::join(directory);
    with_engine(|engine| {
        let patched = compile_from_template(engine, code, |template| {
            let key = CodeKey::new(EngineKey::new(engine), hash_of(template));
            cache::read_or_compile(&files, key, || compile_with(engine, template))
        })?;
        patched.map_or_else(|| compile_with(engine, code), Ok)
    })
}

/// Returns the machine code of a module, made from that of its template. `None` if the module must be compiled itself.
/// A module has a template if it has exactly one data segment.
pub(crate) fn compile_from_template(
    engine: &wasmtime::Engine,
    code: &[u8],
    compile_template: impl FnOnce(&[u8]) -> wasmtime::Result<Vec<u8>>,
) -> wasmtime::Result<Option<Vec<u8>>> {
    let Some(template) = Template::of(code) else { return Ok(None) };
    Ok(patch(engine, &template, compile_template(&template.code)?))
}

/// Returns true for the custom sections that describe a module, such as its manifest and its schema.
pub(crate) fn changes_no_code(section: &str) -> bool {
    section.starts_with("quorate_")
}

/// Writes the module's data into its `compiled` template. Returns `None` if that does not work.
fn patch(
    engine: &wasmtime::Engine,
    template: &Template<'_>,
    mut compiled: Vec<u8>,
) -> Option<Vec<u8>> {
    let place = find_placeholder(&compiled, template.placeholder_bytes)?;
    let mut data = template.data.to_vec();
    // Memory behind the module's data must be zero, so overwrite the whole placeholder.
    data.resize(place.len(), 0);
    compiled[place].copy_from_slice(&data);
    // wasmtime copies the data into its output unchanged, but does not promise that. So check that an instance really
    // gets the data.
    if memory_ends_with(engine, &compiled, &data).ok()? { Some(compiled) } else { None }
}

/// Returns true if the memory of a new instance ends with `data`. Calls no function of the module.
fn memory_ends_with(
    engine: &wasmtime::Engine,
    compiled: &[u8],
    data: &[u8],
) -> wasmtime::Result<bool> {
    Ok(initial_memory(&deserialize(engine, compiled)?)?.ends_with(data))
}

fn initial_memory(module: &Module) -> wasmtime::Result<Vec<u8>> {
    let engine = module.engine();
    let mut linker = Linker::new(engine);
    linker.define_unknown_imports_as_traps(module)?;
    let mut store = Store::new(engine, ());
    let memory = linker.instantiate(&mut store, module)?.get_memory(&mut store, "memory");
    Ok(memory.map(|memory| memory.data(&store).to_vec()).unwrap_or_default())
}

struct Template<'a> {
    code: Vec<u8>,
    /// The module's own data.
    data: &'a [u8],
    /// The placeholder reaches from the start of the data to the end of the initial memory. So modules whose data
    /// differs in length get the same template.
    placeholder_bytes: usize,
}

impl<'a> Template<'a> {
    /// Copies the module section by section, with the placeholder in place of its data. Returns `None` if the module
    /// cannot have a template.
    fn of(code: &'a [u8]) -> Option<Self> {
        let mut template = wasm_encoder::Module::new();
        let mut memory_bytes = 0;
        let mut found = None;
        for payload in Parser::new(0).parse_all(code) {
            let payload = payload.ok()?;
            let Some(unchanged) = raw_section(code, &payload) else { continue };
            match payload {
                Payload::MemorySection(memories) => {
                    let pages = memories.into_iter().next()?.ok()?.initial;
                    memory_bytes = usize::try_from(pages).ok()?.checked_mul(PAGE_BYTES)?;
                    template.section(&unchanged);
                }
                Payload::DataSection(segments) if segments.count() == 1 => {
                    let segment = segments.into_iter().next()?.ok()?;
                    let placeholder = Placeholder::for_segment(&segment, memory_bytes)?;
                    template.section(&placeholder.to_section());
                    found = Some((segment.data, placeholder.bytes));
                }
                // `memory_ends_with` would run a start function. Admission refuses such modules anyway.
                Payload::StartSection { .. } => return None,
                // Modules that differ in these sections can share a template.
                Payload::CustomSection(section) if changes_no_code(section.name()) => {}
                _ => {
                    template.section(&unchanged);
                }
            }
        }
        let (data, placeholder_bytes) = found?;
        Some(Self { code: template.finish(), data, placeholder_bytes })
    }
}

/// The part of the initial memory that the placeholder fills.
struct Placeholder {
    offset: i32,
    bytes: usize,
}

impl Placeholder {
    /// Returns `None` if the segment has no constant offset, or if the placeholder would have an unsuitable size.
    fn for_segment(segment: &Data<'_>, memory_bytes: usize) -> Option<Self> {
        let DataKind::Active { offset_expr, .. } = &segment.kind else { return None };
        let operator = offset_expr.get_operators_reader().read().ok()?;
        let Operator::I32Const { value: offset } = operator else { return None };
        let bytes = memory_bytes.checked_sub(usize::try_from(offset).ok()?)?;
        let has_room_for_data = bytes >= segment.data.len();
        if !has_room_for_data || bytes == 0 || bytes > PLACEHOLDER_BYTES_MAX {
            return None;
        }
        Some(Self { offset, bytes })
    }

    fn to_section(&self) -> DataSection {
        let mut section = DataSection::new();
        section.active(0, &ConstExpr::i32_const(self.offset), vec![PLACEHOLDER; self.bytes]);
        section
    }
}

/// Finds the run of exactly `length` bytes of the placeholder. Returns `None` if there is no such run, or several.
fn find_placeholder(compiled: &[u8], length: usize) -> Option<Range<usize>> {
    let is_placeholder = |byte: &&u8| **byte == PLACEHOLDER;
    // Such a run covers exactly one offset that is a multiple of `length`. So look only at these offsets, and extend
    // the run from each in both directions.
    let runs = (0..compiled.len()).step_by(length).map(|middle| {
        let (before, after) = compiled.split_at(middle);
        let start = middle - before.iter().rev().take_while(is_placeholder).count();
        start..middle + after.iter().take_while(is_placeholder).count()
    });
    let mut runs: Vec<_> = runs.filter(|run| run.len() == length).collect();
    runs.dedup();
    match runs.as_slice() {
        [only] => Some(only.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cache::CodeCache as _;
    use crate::{SharedCode, compile, config};

    const OFFSET: usize = 1 << 16;

    fn module(data: &str, added: u8) -> Vec<u8> {
        let wat = format!(
            r#"(module (memory (export "memory") 2 2) (data (i32.const {OFFSET}) "{data}")
                 (func (export "add") (result i32)
                   (i32.add (i32.load8_u (i32.const {OFFSET})) (i32.const {added})))
                 (@custom "quorate_manifest" "{}"))"#,
            data.len()
        );
        wat::parse_str(wat).expect("valid text")
    }

    fn templates(directory: &Path) -> usize {
        let files = fs::read_dir(directory).expect("a list").flatten();
        files.filter(|file| file.path().extension() == Some("code".as_ref())).count()
    }

    #[test]
    fn result_equals_that_of_the_compiler() {
        let directory = tempfile::tempdir().expect("a directory");
        for (letter, added, expected_templates) in [("a", 1, 1), ("b", 1, 1), ("b", 2, 2)] {
            // The data fills the memory to its end, as the placeholder does. Only `added` changes the code, and so
            // needs a second template.
            let code = module(&letter.repeat(1 << 16), added);
            assert!(compile_for_node(&code, directory.path()) == compile(&code));
            assert_eq!(templates(directory.path()), expected_templates);
        }
    }

    #[test]
    fn shared_code_keeps_one_template_for_all_data() {
        let directory = tempfile::tempdir().expect("a directory");
        let shared = SharedCode::in_directory(directory.path().to_owned());
        for letter in ["a", "b"] {
            let code = module(&letter.repeat(1 << 16), 1);
            assert!(shared.compile(&code) == compile(&code));
            assert_eq!(templates(directory.path()), 1);
        }
    }

    /// Returns the runtime for TypeScript with one segment of data, as a build makes it. The data fills the memory.
    fn quickjs_with_data() -> Vec<u8> {
        let runtime = include_bytes!("../../../guest-sdk/typescript/runtime/runtime.wasm");
        let mut module = wasm_encoder::Module::new();
        let mut memory_bytes = 0;
        for payload in Parser::new(0).parse_all(runtime) {
            let payload = payload.expect("a valid module");
            let Some(unchanged) = raw_section(runtime, &payload) else { continue };
            match payload {
                Payload::DataCountSection { .. } => continue,
                Payload::DataSection(_) => {
                    let data = runtime.iter().copied().cycle().take(memory_bytes - OFFSET);
                    let offset = ConstExpr::i32_const(OFFSET as i32);
                    module.section(DataSection::new().active(0, &offset, data.collect::<Vec<_>>()));
                    continue;
                }
                Payload::MemorySection(memories) => {
                    let memory = memories.into_iter().flatten().next().expect("a memory");
                    memory_bytes = memory.initial as usize * PAGE_BYTES;
                }
                _ => {}
            }
            module.section(&unchanged);
        }
        module.finish()
    }

    #[test]
    #[ignore = "soak"]
    fn result_for_quickjs_equals_that_of_the_compiler() {
        let code = quickjs_with_data();
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).expect("an engine");
        let template = Template::of(&code).expect("a template");
        let compiled = compile(&template.code).expect("it compiles");
        let patched = patch(&engine, &template, compiled).expect("the data is found");
        assert!(Ok(patched) == compile(&code));
    }

    #[test]
    fn memory_behind_the_data_is_zero() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).expect("an engine");
        for data in ["the longer data", "short"] {
            let code = module(data, 1);
            let compiled = compile_for_node(&code, directory.path()).expect("it compiles");
            // Code from a template has the data padded with zeros, so it differs from that of a full compilation.
            assert!(Ok(&compiled) != compile(&code).as_ref(), "the template was not used");
            let mut expected = vec![0; 2 << 16];
            expected[OFFSET..][..data.len()].copy_from_slice(data.as_bytes());
            let module = deserialize(&engine, &compiled).expect("a module");
            assert!(initial_memory(&module).expect("an instance") == expected);
        }
        assert_eq!(templates(directory.path()), 1);
    }

    #[test]
    fn template_that_hides_its_data_is_not_used() {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).expect("an engine");
        let code = module("data", 1);
        let template = Template::of(&code).expect("a template");
        // This stands for a wasmtime that stores data in another way. Its output has a run like the placeholder, which
        // is not the data.
        let mut compiled = compile(&module("other data", 1)).expect("it compiles");
        compiled.push(0);
        compiled.extend(vec![PLACEHOLDER; template.placeholder_bytes]);
        let key = CodeKey::new(EngineKey::new(&engine), hash_of(&template.code));
        FileCache::join(directory.path()).put(key, &cache::seal(key, &compiled)).expect("a write");
        assert!(compile_for_node(&code, directory.path()) == compile(&code));
    }

    #[test]
    fn unusable_directory_only_costs_time() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let code = module(&"a".repeat(1 << 16), 1);
        assert!(compile_for_node(&code, file.path()) == compile(&code));
    }
}
