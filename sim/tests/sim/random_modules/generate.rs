//! Generates random WebAssembly modules with wasm-smith, for the tests in `random_modules.rs`.
//!
//! Of ten modules, one is of the kind [`Kind::Anything`], three are [`Kind::Shaped`], and six are [`Kind::Wrapped`].
//! The ABI is in docs/internals/module-abi.md.

use arbitrary::Unstructured;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use wasm_encoder::{
    BlockType, CodeSection, CustomSection, Encode, ExportKind, ExportSection, Function,
    FunctionSection, Instruction, MemArg, MemArgTarget, RawSection, TypeSection, ValType,
};
use wasmparser::{Parser, Payload};

/// Number of random bytes for the generator.
const ENTROPY_BYTES: usize = 4096;
const MANIFEST: &[u8] =
    br#"{"name":"random","version":"0.1.0","abi":1,"state-version":1,"codec":"raw"}"#;

/// All imports and exports of the ABI. [`wrapped`] relies on the order of the imports. `INIT`
/// and `APPLY` stand for the exports that [`config`] chooses. wasm-smith keeps the names and types, and generates the
/// bodies of the functions.
const SHAPE: &str = r#"(module
  (import "quorate" "store_put" (func (param i32 i32 i32 i32)))
  (import "quorate" "store_get" (func (param i32 i32 i32 i32) (result i64)))
  (import "quorate" "store_delete" (func (param i32 i32)))
  (import "quorate" "store_delete_range" (func (param i32 i32 i32 i32 i32) (result i32)))
  (import "quorate" "store_scan" (func (param i32 i32 i32 i32 i32 i32 i32 i32) (result i64)))
  (import "quorate" "emit" (func (param i32 i32)))
  (import "quorate" "log" (func (param i32 i32 i32)))
  (import "quorate" "abort" (func (param i32 i32 i32 i32 i32)))
  (memory (export "memory") 2 16)
  (func (export "quorate_abi_v1"))
  (func (export "quorate_query") (param i32 i32) (result i64) unreachable)
  INIT
  APPLY)"#;

/// Function index of the import `store_put`.
const STORE_PUT: u32 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Completely random.
    Anything,
    /// Has the imports and exports of the ABI, with random functions.
    Shaped,
    /// Also has a correct allocator and returns a valid outcome, so its random code can change the data.
    Wrapped,
}

/// Returns the module of `seed`.
pub(crate) fn module(seed: u64) -> Vec<u8> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut entropy = vec![0; ENTROPY_BYTES];
    random.fill_bytes(&mut entropy);
    let kind = match seed % 10 {
        0 => Kind::Anything,
        1..=3 => Kind::Shaped,
        _ => Kind::Wrapped,
    };
    let mut input = Unstructured::new(&entropy);
    let generated = wasm_smith::Module::new(config(kind, seed), &mut input)
        .expect("there is enough to take from")
        .to_bytes();
    let generated = match kind {
        Kind::Wrapped => wrapped(&generated),
        _ => generated,
    };
    with_manifest(generated)
}

/// Returns the settings of wasm-smith. Remainders of `seed` turn on the options that only some modules should have.
fn config(kind: Kind, seed: u64) -> wasm_smith::Config {
    if kind == Kind::Anything {
        return wasm_smith::Config::default();
    }
    // A wrapped module exports its random code as `body`. `wrapped` later adds the two real exports.
    let apply = match kind {
        Kind::Wrapped => r#"(func (export "body") (param i32 i32) (result i64) unreachable)"#,
        _ => {
            r#"(func (export "quorate_alloc") (param i32) (result i32) unreachable)
               (func (export "quorate_apply") (param i32 i32) (result i64) unreachable)"#
        }
    };
    let init = match seed % 5 {
        0 => r#"(func (export "quorate_init") (param i32 i32) (result i64) unreachable)"#,
        _ => "",
    };
    let shape = SHAPE.replace("INIT", init).replace("APPLY", apply);
    // Most modules avoid traps, because random code would otherwise trap at once.
    let may_trap = seed % 4 == 1;
    wasm_smith::Config {
        module_shape: Some(wat::parse_str(shape).unwrap()),
        allow_start_export: false,
        exceptions_enabled: false,
        gc_enabled: false,
        extended_const_enabled: false,
        memory64_enabled: false,
        // Some modules use a WebAssembly proposal that a node must refuse.
        simd_enabled: seed % 16 == 5,
        relaxed_simd_enabled: false,
        tail_call_enabled: seed % 16 == 6,
        // Also enables external references, which a node must refuse.
        reference_types_enabled: seed % 16 == 7,
        threads_enabled: false,
        wide_arithmetic_enabled: false,
        max_data_segments: if may_trap { 4 } else { 0 },
        max_element_segments: 2,
        max_table_elements: 1000,
        // This also keeps segments inside the memory.
        disallow_traps: !may_trap,
        max_funcs: 24,
        max_instructions: 200,
        ..wasm_smith::Config::default()
    }
}

/// Adds an allocator and `quorate_apply` to a module. `quorate_apply` calls the random export `body`,
/// stores its result and some of the memory, and succeeds.
fn wrapped(module: &[u8]) -> Vec<u8> {
    let mut out = wasm_encoder::Module::new();
    // The indexes of the allocator's type and of the allocator. Those of `quorate_apply` are one higher. Both
    // functions come after all others, and imports count as functions.
    let mut allocator_type = 0;
    let mut allocator_index = 0;
    let mut body = None;
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload.expect("the generator's modules are valid");
        let Some((id, range)) = payload.as_section() else {
            continue;
        };
        let section = &module[range.start as usize..range.end as usize];
        let data = match &payload {
            Payload::TypeSection(reader) => {
                allocator_type = reader.count();
                let mut added = TypeSection::new();
                added.ty().function([ValType::I32], [ValType::I32]);
                added.ty().function([ValType::I32, ValType::I32], [ValType::I64]);
                with_two_more(section, reader.count(), &added)
            }
            Payload::ImportSection(reader) => {
                allocator_index = reader.count();
                section.to_vec()
            }
            Payload::FunctionSection(reader) => {
                allocator_index += reader.count();
                let mut added = FunctionSection::new();
                added.function(allocator_type).function(allocator_type + 1);
                with_two_more(section, reader.count(), &added)
            }
            Payload::ExportSection(reader) => {
                let mut exports = reader.clone().into_iter().map(Result::unwrap);
                body = exports.find(|export| export.name == "body");
                let mut added = ExportSection::new();
                added.export("quorate_alloc", ExportKind::Func, allocator_index);
                added.export("quorate_apply", ExportKind::Func, allocator_index + 1);
                with_two_more(section, reader.count(), &added)
            }
            Payload::CodeSectionStart { count, .. } => {
                let body = body.expect("the shape has it").index;
                let mut added = CodeSection::new();
                added.function(&allocator()).function(&apply(body));
                with_two_more(section, *count, &added)
            }
            _ => section.to_vec(),
        };
        out.section(&RawSection { id, data: &data });
    }
    out.finish()
}

/// Returns the content of a section that has `count` entries, with the two entries of `added` appended.
fn with_two_more(section: &[u8], count: u32, added: &impl Encode) -> Vec<u8> {
    let mut data = Vec::new();
    (count + 2).encode(&mut data);
    data.extend_from_slice(skip_number(section));
    let mut bytes = Vec::new();
    added.encode(&mut bytes);
    // Skip the length of the section and its number of entries.
    data.extend_from_slice(skip_number(skip_number(&bytes)));
    data
}

/// Returns the bytes after the LEB128 number at the start.
fn skip_number(section: &[u8]) -> &[u8] {
    let last_byte = section.iter().position(|byte| byte & 0x80 == 0);
    &section[last_byte.expect("a section begins with a number") + 1..]
}

/// Address of inputs, after all memory that `apply` uses.
const INPUT_AT: i32 = 16_384;
/// Address of the random function's result.
const RESULT_AT: i32 = 4_096;
/// Address of the *outcome*, the result of `quorate_apply`: a zero for success, and a response of 8 arbitrary bytes.
const OUTCOME_AT: i32 = 8_192;
/// Number of bytes that are stored from the start of the memory.
const STORED_BYTES: i32 = 2_048;

fn allocator() -> Function {
    let mut function = Function::new([]);
    function.instruction(&Instruction::I32Const(INPUT_AT)).instruction(&Instruction::End);
    function
}

/// Returns `quorate_apply`, which calls the function with the index `body`.
fn apply(body: u32) -> Function {
    // An export returns the address of its outcome in the upper 32 bits, and the length in the lower ones.
    let outcome_of_length =
        |length: i64| Instruction::I64Const(i64::from(OUTCOME_AT) << 32 | length);
    // `align` is an exponent: 0 means one byte, and 3 means eight.
    let aligned =
        |align| MemArg { offset: 0, align, target: MemArgTarget::Memory(0), ordering: None };
    // Byte 53 of the input gives the kind of the call, which is 1 for a command.
    let tag = MemArg { offset: 53, ..aligned(0) };
    let mut function = Function::new([]);
    for instruction in [
        // All calls except commands succeed at once, so that sessions can start.
        Instruction::I32Const(OUTCOME_AT),
        Instruction::I32Const(0),
        Instruction::I32Store8(aligned(0)),
        Instruction::LocalGet(0),
        Instruction::I32Load8U(tag),
        Instruction::I32Const(1),
        Instruction::I32Ne,
        Instruction::If(BlockType::Empty),
        outcome_of_length(1),
        Instruction::Return,
        Instruction::End,
        // Pass the input to the random function, and write its result to the memory.
        Instruction::I32Const(RESULT_AT),
        Instruction::LocalGet(0),
        Instruction::LocalGet(1),
        Instruction::Call(body),
        Instruction::I64Store(aligned(3)),
        // Store the start of the memory. The key is the first byte of the result.
        Instruction::I32Const(RESULT_AT),
        Instruction::I32Const(1),
        Instruction::I32Const(0),
        Instruction::I32Const(STORED_BYTES),
        Instruction::Call(STORE_PUT),
        // Store the result. The key is its next two bytes.
        Instruction::I32Const(RESULT_AT + 1),
        Instruction::I32Const(2),
        Instruction::I32Const(RESULT_AT),
        Instruction::I32Const(8),
        Instruction::Call(STORE_PUT),
        // Succeed. The random function may have overwritten the zero.
        Instruction::I32Const(OUTCOME_AT),
        Instruction::I32Const(0),
        Instruction::I32Store8(aligned(0)),
        outcome_of_length(9),
        Instruction::End,
    ] {
        function.instruction(&instruction);
    }
    function
}

fn with_manifest(mut module: Vec<u8>) -> Vec<u8> {
    let section = CustomSection { name: "quorate_manifest".into(), data: MANIFEST.into() };
    // 0 is the id of a custom section.
    module.push(0);
    section.encode(&mut module);
    module
}
