//! Adds counters to a compiled module, so that a search can tell which code a step has run.
//!
//! Each block of code increments a counter. In a module in TypeScript, the code is that of QuickJS, so each
//! interpreted bytecode increments one instead. A comparison of numbers also notes its result, and the difference of
//! its operands.
//!
//! The counters lie in a part of the memory that the engine keeps from call to call. The module cannot
//! allocate it, because `memory.size` and `memory.grow` are replaced. `quorate_apply` returns them for an input that is too
//! short for a real call: [`TAKE_FEATURES`] or [`READ_DIFFERENCES`].

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_engine::raw_section;
use wasm_encoder::{
    BlockType, CodeSection, ExportKind, ExportSection, Function, FunctionSection, InstructionSink,
    MemArg, MemArgTarget, ValType,
};
use wasmparser::{FunctionBody, Operator, Payload};

use super::plumbing::{is_authors, is_plumbing};
use super::wasm_parts::WasmParts;

/// Asks for the *features* that are new to this instance, and resets all counters and differences. A feature is a
/// `u32`: the number of a counter times 8, plus the bucket of its count, as in AFL.
pub(super) const TAKE_FEATURES: &[u8] = &[0];
/// Asks for an `i64` for each comparison: the difference of its last operands.
pub(super) const READ_DIFFERENCES: &[u8] = &[0, 0];

const COUNTER_COUNT: u32 = 1 << 16;
const DIFFERENCE_COUNT: u32 = 1 << 13;

// The offsets in the added memory. A zero byte precedes each result, and marks the outcome as a success.
const GROWN_PAGES: u32 = 0;
/// The start of the kept part. The module's own size lies before it, so that it is restored with the module's heap.
const KEPT: u32 = 1024;
const BYTECODE_ADDRESS: u32 = KEPT;
const DIFFERENCES: u32 = KEPT + 16;
const COUNTERS: u32 = DIFFERENCES + 8 * DIFFERENCE_COUNT;
const SEEN_BUCKETS: u32 = COUNTERS + 2 * COUNTER_COUNT;
const FEATURES: u32 = SEEN_BUCKETS + COUNTER_COUNT + 8;
const ADDED_PAGES: u32 = 9;

const PAGE_BYTES: u32 = 1 << 16;
/// The module can grow by this many pages.
const HEAP_PAGES_MAX: u32 = 240;
/// Only the switch over the bytecodes of QuickJS has this many cases.
const BYTECODES_MIN: u32 = 240;

/// The lowest count of each bucket but the first.
const BUCKETS: [i32; 7] = [2, 3, 4, 8, 16, 33, 128];

// The opcodes of comparisons.
const I32_EQ: u8 = 0x46;
const I32_NE: u8 = 0x47;
const I32_LT_S: u8 = 0x48;
const I32_GE_U: u8 = 0x4f;
const I64_EQ: u8 = 0x51;
const I64_GE_U: u8 = 0x5a;
const F64_EQ: u8 = 0x61;
const F64_GE: u8 = 0x66;

/// The added functions. A function for each comparison follows them.
#[derive(Clone, Copy)]
enum Helper {
    MemorySize,
    MemoryGrow,
    CountBytecode,
    Apply,
}

const HELPER_COUNT: u32 = 4;

/// A module with counters.
#[derive(Debug)]
pub(super) struct Instrumented {
    pub(super) code: Vec<u8>,
    /// The addresses of the counters. They lie beyond the initial memory, because a larger one would keep modules in
    /// TypeScript from sharing their machine code.
    pub(super) counters: Range<usize>,
    pub(super) landmarks: Vec<Landmark>,
}

/// A bytecode of the author in TypeScript. In Rust, a check that can panic, of which the compiler may have made copies.
#[derive(Debug)]
pub(super) struct Landmark {
    pub(super) place: Place,
    /// The code has run only if one of these counters has counted.
    pub(super) counters: Vec<u32>,
    /// False for a copy in a function that may have been generated.
    pub(super) is_authors: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) file: String,
    pub(super) line: u32,
    /// The address of the bytecode, or 0.
    pub(super) address: u32,
}

/// Returns `None` if the module has no room for counters, or cannot be parsed.
pub(super) fn instrument(code: &[u8]) -> Option<Instrumented> {
    let parts = WasmParts::read(code)?;
    let room = parts.pages_max.checked_sub(parts.pages + ADDED_PAGES)?;
    let mut writer = Writer {
        parts: &parts,
        heap_pages: room.min(HEAP_PAGES_MAX),
        counters: 0,
        landmarks: parts.bytecode_places().map(bytecode_landmark).collect(),
    };
    let helpers = writer.helpers()?;
    let mut module = wasm_encoder::Module::new();
    for payload in wasmparser::Parser::new(0).parse_all(code) {
        let payload = payload.ok()?;
        let Some(unchanged) = raw_section(code, &payload) else { continue };
        match payload {
            Payload::TypeSection(types) => {
                let mut section = wasm_encoder::TypeSection::new();
                let mut same = wasm_encoder::reencode::RoundtripReencoder;
                wasm_encoder::reencode::utils::parse_type_section(&mut same, &mut section, types)
                    .ok()?;
                for helper in &helpers {
                    section.ty().function(helper.parameters.clone(), helper.result);
                }
                module.section(&section)
            }
            Payload::FunctionSection(types) => {
                let mut section = FunctionSection::new();
                for ty in types {
                    section.function(ty.ok()?);
                }
                for ty in (parts.types..).take(helpers.len()) {
                    section.function(ty);
                }
                module.section(&section)
            }
            Payload::ExportSection(_) => module.section(&writer.exports()),
            Payload::CodeSectionStart { .. } => {
                let mut section = CodeSection::new();
                for (index, body) in (parts.imports..).zip(&parts.bodies) {
                    section.raw(&writer.body(index, body).ok()?);
                }
                for helper in &helpers {
                    section.function(&helper.body);
                }
                module.section(&section)
            }
            _ => module.section(&unchanged),
        };
    }
    let counters = writer.address(KEPT) as usize..writer.address(ADDED_PAGES * PAGE_BYTES) as usize;
    Some(Instrumented { code: module.finish(), counters, landmarks: writer.landmarks })
}

fn bytecode_landmark(place: Place) -> Landmark {
    Landmark { counters: vec![place.address % COUNTER_COUNT], place, is_authors: true }
}

fn comparisons() -> impl Iterator<Item = u8> {
    (I32_EQ..=I32_GE_U).chain(I64_EQ..=I64_GE_U).chain(F64_EQ..=F64_GE)
}

struct AddedFunction {
    parameters: Vec<ValType>,
    result: Option<ValType>,
    body: Function,
}

/// The counters around a point in a function.
#[derive(Default)]
struct Position {
    /// The counter of the current block.
    counter: u32,
    /// The counters of the blocks that lead to the current one.
    predecessors: BTreeSet<u32>,
    /// For each open `block`, `loop` and `if`, the counters of the blocks that branch to it.
    labels: Vec<BTreeSet<u32>>,
    is_authors: bool,
}

impl Position {
    fn branch_to(&mut self, depth: u32) {
        if let Some(label) = self.labels.iter_mut().rev().nth(depth as usize) {
            label.insert(self.counter);
        }
    }
}

struct Writer<'a> {
    parts: &'a WasmParts<'a>,
    heap_pages: u32,
    /// The number of counters that are in use.
    counters: u32,
    landmarks: Vec<Landmark>,
}

impl Writer<'_> {
    fn index_of(&self, helper: Helper) -> u32 {
        self.parts.imports + self.parts.bodies.len() as u32 + helper as u32
    }

    fn address(&self, offset: u32) -> u32 {
        (self.parts.pages + self.heap_pages) * PAGE_BYTES + offset
    }

    fn at(&self, offset: u32) -> MemArg {
        let offset = self.address(offset).into();
        MemArg { offset, align: 0, target: MemArgTarget::Memory(0), ordering: None }
    }

    fn exports(&self) -> ExportSection {
        let mut section = ExportSection::new();
        for export in &self.parts.exports {
            match export.name {
                "quorate_apply" => {
                    section.export(export.name, ExportKind::Func, self.index_of(Helper::Apply))
                }
                name => section.export(name, export.kind.into(), export.index),
            };
        }
        section
    }

    /// Copies a function, and adds counters.
    fn body(&mut self, index: u32, body: &FunctionBody<'_>) -> wasmparser::Result<Vec<u8>> {
        let module = self.parts.code;
        let code = |start: u64, end: u64| &module[start as usize..end as usize];
        let symbol = self.parts.names.get(&index).copied();
        let counts_blocks = !self.parts.is_quickjs && !is_plumbing(index, symbol);
        let operators = body.get_operators_reader()?;
        let mut out = code(body.range().start, operators.original_position()).to_vec();
        let operators: Vec<_> = operators.into_iter_with_offsets().collect::<Result<_, _>>()?;
        let bytecode_load = if self.parts.is_quickjs { bytecode_load(&operators) } else { None };
        let mut position =
            Position { is_authors: is_authors(index, symbol), ..Position::default() };
        if counts_blocks {
            position.counter = self.count(&mut out);
        }
        let mut follows_constant = false;
        for (number, (operator, start)) in operators.iter().enumerate() {
            let next = operators.get(number + 1);
            let bytes = code(*start, next.map_or_else(|| body.range().end, |(_, start)| *start));
            let is_watched = match bytes[0] {
                I32_EQ | I32_NE => counts_blocks && follows_constant,
                // The interpreter compares two small numbers of the program as signed integers.
                opcode @ I32_LT_S..=I32_GE_U if bytecode_load.is_some() => {
                    is_signed(opcode) && !follows_constant
                }
                I32_LT_S..=I32_GE_U | I64_EQ..=I64_GE_U => counts_blocks,
                F64_EQ..=F64_GE => counts_blocks || (self.parts.is_quickjs && !follows_constant),
                _ => false,
            };
            follows_constant =
                matches!(operator, Operator::I32Const { .. } | Operator::F64Const { .. });
            if bytecode_load == Some(number) {
                InstructionSink::new(&mut out).call(self.index_of(Helper::CountBytecode));
            }
            match operator {
                Operator::MemorySize { .. } => self.call(Helper::MemorySize, &mut out),
                Operator::MemoryGrow { .. } => self.call(Helper::MemoryGrow, &mut out),
                _ if is_watched => self.compare(bytes[0], &mut out),
                _ => out.extend_from_slice(bytes),
            }
            if counts_blocks && next.is_some() {
                self.follow(operator, &mut position, &mut out)?;
            }
        }
        Ok(out)
    }

    /// Adds a counter if a block begins after `operator`, and notes the lines of the author.
    fn follow(
        &mut self,
        operator: &Operator<'_>,
        position: &mut Position,
        out: &mut Vec<u8>,
    ) -> wasmparser::Result<()> {
        let mut predecessors = None;
        match operator {
            Operator::Block { .. } | Operator::Loop { .. } => position.labels.push(BTreeSet::new()),
            Operator::If { .. } => {
                position.labels.push(BTreeSet::from([position.counter]));
                predecessors = Some(BTreeSet::new());
            }
            Operator::Else => predecessors = position.labels.last().cloned(),
            Operator::End => predecessors = position.labels.pop(),
            Operator::Br { relative_depth } => position.branch_to(*relative_depth),
            Operator::BrIf { relative_depth } => {
                position.branch_to(*relative_depth);
                predecessors = Some(BTreeSet::new());
            }
            Operator::BrTable { targets } => {
                position.branch_to(targets.default());
                for depth in targets.targets() {
                    position.branch_to(depth?);
                }
            }
            // The block that panics never runs in a correct module. The check itself is in the block before it.
            Operator::I32Const { value } => {
                if let Some(place) = self.parts.own_line(value.cast_unsigned()) {
                    let mut counters = Vec::from_iter(position.predecessors.iter().copied());
                    counters.push(position.counter);
                    self.landmarks.push(Landmark {
                        place,
                        counters,
                        is_authors: position.is_authors,
                    });
                }
            }
            _ => {}
        }
        if let Some(mut predecessors) = predecessors {
            predecessors.insert(position.counter);
            position.predecessors = predecessors;
            position.counter = self.count(out);
        }
        Ok(())
    }

    fn call(&self, helper: Helper, out: &mut Vec<u8>) {
        InstructionSink::new(out).call(self.index_of(helper));
    }

    /// Adds the increment of a new counter, and returns its number.
    fn count(&mut self, out: &mut Vec<u8>) -> u32 {
        let counter = self.counters % COUNTER_COUNT;
        self.counters += 1;
        let at = self.at(COUNTERS + 2 * counter);
        let mut sink = InstructionSink::new(out);
        sink.i32_const(0).i32_const(0).i32_load16_u(at).i32_const(1).i32_add().i32_store16(at);
        counter
    }

    /// Replaces a comparison. It gets three counters: for false, for true, and for equal operands.
    fn compare(&mut self, opcode: u8, out: &mut Vec<u8>) {
        let position = comparisons().take_while(|other| *other != opcode).count() as u32;
        let function = self.index_of(Helper::MemorySize) + HELPER_COUNT + position;
        InstructionSink::new(out).i32_const(self.counters.cast_signed()).call(function);
        self.counters += 3;
    }

    /// Returns the added functions, in the order of [`Helper`].
    fn helpers(&self) -> Option<Vec<AddedFunction>> {
        use ValType::{I32, I64};
        let apply = self.parts.exports.iter().find(|export| export.name == "quorate_apply")?;
        let added = |parameters: &[ValType], result, body| AddedFunction {
            parameters: parameters.to_vec(),
            result,
            body,
        };
        let mut helpers = vec![
            added(&[], Some(I32), self.memory_size()),
            added(&[I32], Some(I32), self.memory_grow()),
            added(&[I32], Some(I32), self.count_bytecode()),
            added(&[I32, I32], Some(I64), self.apply(apply.index)),
        ];
        helpers.extend(comparisons().map(|opcode| self.comparison(opcode)));
        Some(helpers)
    }

    fn memory_size(&self) -> Function {
        let mut function = Function::new([]);
        let mut code = function.instructions();
        code.i32_const(0).i32_load(self.at(GROWN_PAGES));
        code.i32_const(self.parts.pages.cast_signed()).i32_add().end();
        function
    }

    fn memory_grow(&self) -> Function {
        let grown = self.at(GROWN_PAGES);
        let mut function = Function::new([]);
        let mut code = function.instructions();
        code.local_get(0).i32_const(self.heap_pages.cast_signed());
        code.i32_const(0).i32_load(grown).i32_sub().i32_gt_u();
        code.if_(BlockType::Empty).i32_const(-1).return_().end();
        code.call(self.index_of(Helper::MemorySize));
        code.i32_const(0).i32_const(0).i32_load(grown).local_get(0).i32_add().i32_store(grown);
        code.end();
        function
    }

    /// Gets the address of a bytecode, and returns it.
    fn count_bytecode(&self) -> Function {
        let counters = self.at(COUNTERS);
        let mut function = Function::new([(1, ValType::I32)]);
        let mut code = function.instructions();
        code.i32_const(0).local_get(0).i32_store(self.at(BYTECODE_ADDRESS));
        code.local_get(0).i32_const(mask(COUNTER_COUNT)).i32_and().i32_const(2).i32_mul();
        code.local_tee(1).local_get(1).i32_load16_u(counters).i32_const(1).i32_add();
        code.i32_store16(counters).local_get(0).end();
        function
    }

    /// Gets both operands and the first counter of the comparison. In QuickJS, the running bytecode shifts the counter.
    fn comparison(&self, opcode: u8) -> AddedFunction {
        const COUNTER: u32 = 2;
        const RESULT: u32 = 3;
        let (operand, is_equal) = match opcode {
            ..=I32_GE_U => (ValType::I32, I32_EQ),
            F64_EQ.. => (ValType::F64, F64_EQ),
            _ => (ValType::I64, I64_EQ),
        };
        let mut body = Function::new([(1, ValType::I32)]);
        let mut code = body.instructions();
        code.i32_const(0).i32_load(self.at(BYTECODE_ADDRESS)).i32_const(31).i32_mul();
        code.local_get(COUNTER).i32_add().local_tee(COUNTER);
        code.i32_const(mask(DIFFERENCE_COUNT)).i32_and().i32_const(8).i32_mul();
        code.local_get(0).local_get(1);
        match operand {
            ValType::I32 => code.i32_sub().i64_extend_i32_s(),
            ValType::F64 => code.f64_sub().i64_trunc_sat_f64_s(),
            _ => code.i64_sub(),
        };
        code.i64_store(self.at(DIFFERENCES));
        code.local_get(COUNTER).i32_const(2).local_get(0).local_get(1);
        body.raw([opcode]).instructions().local_tee(RESULT).local_get(0).local_get(1);
        let mut code = body.raw([is_equal]).instructions();
        code.select().i32_add().i32_const(mask(COUNTER_COUNT)).i32_and().i32_const(2).i32_mul();
        code.i32_const(1).i32_store16(self.at(COUNTERS)).local_get(RESULT).end();
        let parameters = vec![operand, operand, ValType::I32];
        AddedFunction { parameters, result: Some(ValType::I32), body }
    }

    /// Answers the two requests for counters, and passes any other input to the function `original`.
    fn apply(&self, original: u32) -> Function {
        const LENGTH: u32 = 1;
        const COUNTER: u32 = 2;
        const COUNT: u32 = 3;
        const BUCKET: u32 = 4;
        const WRITTEN: u32 = 5;
        let outcome_at = |offset: u32| i64::from(self.address(offset) - 1) << 32 | 1;
        let mut function = Function::new([(4, ValType::I32)]);
        let mut code = function.instructions();
        code.local_get(LENGTH).i32_const(READ_DIFFERENCES.len() as i32).i32_eq();
        code.if_(BlockType::Empty);
        code.i64_const(outcome_at(DIFFERENCES) + 8 * i64::from(DIFFERENCE_COUNT)).return_().end();
        code.local_get(LENGTH).i32_const(TAKE_FEATURES.len() as i32).i32_ne();
        code.if_(BlockType::Empty).local_get(0).local_get(LENGTH).call(original).return_().end();

        code.loop_(BlockType::Empty).block(BlockType::Empty);
        // Most counters are zero, so skip four at a time.
        code.local_get(COUNTER).i32_const(2).i32_mul().i64_load(self.at(COUNTERS)).i64_eqz();
        code.if_(BlockType::Empty);
        code.local_get(COUNTER).i32_const(3).i32_or().local_set(COUNTER).br(1).end();
        code.local_get(COUNTER).i32_const(2).i32_mul().i32_load16_u(self.at(COUNTERS));
        code.local_tee(COUNT).i32_eqz().br_if(0).i32_const(0);
        for lowest in BUCKETS {
            code.local_get(COUNT).i32_const(lowest).i32_ge_u().i32_add();
        }
        code.local_set(BUCKET);
        let seen = self.at(SEEN_BUCKETS);
        code.local_get(COUNTER).i32_load8_u(seen).local_get(BUCKET).i32_shr_u();
        code.i32_const(1).i32_and().br_if(0);
        code.local_get(COUNTER).local_get(COUNTER).i32_load8_u(seen);
        code.i32_const(1).local_get(BUCKET).i32_shl().i32_or().i32_store8(seen);
        code.local_get(WRITTEN).local_get(COUNTER).i32_const(8).i32_mul();
        code.local_get(BUCKET).i32_add().i32_store(self.at(FEATURES));
        code.local_get(WRITTEN).i32_const(4).i32_add().local_set(WRITTEN);
        code.end();
        code.local_get(COUNTER).i32_const(1).i32_add().local_tee(COUNTER);
        code.i32_const(COUNTER_COUNT.cast_signed()).i32_lt_u().br_if(0).end();

        code.i32_const(self.address(DIFFERENCES).cast_signed()).i32_const(0);
        code.i32_const((SEEN_BUCKETS - DIFFERENCES).cast_signed()).memory_fill(0);
        code.i64_const(outcome_at(FEATURES)).local_get(WRITTEN).i64_extend_i32_u().i64_add().end();
        function
    }
}

fn mask(count: u32) -> i32 {
    (count - 1).cast_signed()
}

/// The signed and the unsigned form of each comparison alternate.
fn is_signed(opcode: u8) -> bool {
    (opcode - I32_LT_S).is_multiple_of(2)
}

/// Returns the position of the operator with which QuickJS loads the next bytecode, if this function is its interpreter.
fn bytecode_load(operators: &[(Operator<'_>, u64)]) -> Option<usize> {
    let switch = operators.iter().position(|(operator, _)| {
        matches!(operator, Operator::BrTable { targets } if targets.len() >= BYTECODES_MIN)
    })?;
    operators[..switch]
        .iter()
        .rposition(|(operator, _)| matches!(operator, Operator::I32Load8U { .. }))
}
