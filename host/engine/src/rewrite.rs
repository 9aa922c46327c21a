//! Rewrites a module before it is compiled, so that it counts its fuel ([`metering`]) and records its writes
//! ([`barrier`]).
//!
//! The result has one more import, three more globals and a second memory. The module's own code cannot reach any of
//! them, because it was valid without them.

mod barrier;
mod known_sizes;
mod metering;
mod spare_pages;

use std::convert::Infallible;

use wasm_encoder::reencode::{self, Reencode, utils};
use wasm_encoder::{
    BlockType, BranchHint, BranchHints, CodeSection, ConstExpr, EntityType, ExportKind,
    ExportSection, Function, GlobalSection, GlobalType, ImportSection, MemorySection, MemoryType,
    NameMap, NameSection, SectionId, TypeSection, ValType,
};
use wasmparser::{Operator, Parser, Payload};

use self::known_sizes::KnownSizes;
use self::metering::Meter;
use crate::call_graph::{CallGraph, DefinedFunction};
use crate::config::{MEMORY_BYTES_CEILING, PAGE_BYTES};
use crate::image::CARD_BYTES;

/// Module name and name of the import that the code calls when its [slice of fuel](crate::fuel) is used up.
pub(crate) const REFUEL: (&str, &str) = ("quorate-engine", "refuel");

// The added exports. Admission refuses a module that has one of these names itself.

/// The global with the [counter of fuel](crate::fuel).
pub(crate) const FUEL: &str = "quorate_fuel";
/// The memory with the card table.
pub(crate) const CARDS: &str = "quorate_cards";
/// The global that becomes 1 when the code changes its table, or drops a segment. The host cannot undo that.
pub(crate) const ALTERED: &str = "quorate_altered";
/// The global with the number of [spare pages](crate::restorer) that the module has not asked for yet.
pub(crate) const SPARE_PAGES: &str = "quorate_spare_pages";
/// Prefix of the exports of the module's own mutable globals.
pub(crate) const GLOBAL_PREFIX: &str = "quorate_global_";

/// The source of the rewrite. Compiled code is valid only for the release that has the same source.
pub(crate) const SOURCE: [&str; 6] = [
    include_str!("rewrite.rs"),
    include_str!("rewrite/barrier.rs"),
    include_str!("rewrite/known_sizes.rs"),
    include_str!("rewrite/metering.rs"),
    include_str!("rewrite/spare_pages.rs"),
    include_str!("cost.rs"),
];

/// Returns the module with counting and marking code, and without custom sections other than the names.
///
/// # Errors
/// Fails unless `code` is a valid module with exactly one memory.
pub(crate) fn rewrite(code: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let mut rewriter = Rewriter::new(code)?;
    let mut module = wasm_encoder::Module::new();
    rewriter.parse_core_module(&mut module, Parser::new(0), code)?;
    module.section(&rewriter.names());
    Ok(module.finish())
}

/// The indices of the globals and of the function that the rewrite adds.
#[derive(Debug, Clone, Copy)]
struct Added {
    fuel: u32,
    altered: u32,
    spare_pages: u32,
    refuel: u32,
}

/// The indices of the locals that the rewrite adds to a function. All but `fuel` hold an operand for a moment.
#[derive(Debug, Clone, Copy)]
struct Locals {
    fuel: u32,
    address: u32,
    size: u32,
    i32: u32,
    i64: u32,
    f32: u32,
    f64: u32,
}

impl Locals {
    /// The types, in the order of the fields.
    const TYPES: [ValType; 7] = {
        use ValType::{F32, F64, I32, I64};
        [I64, I32, I32, I32, I64, F32, F64]
    };

    fn from_index(first: u32) -> Self {
        let [fuel, address, size, i32, i64, f32, f64] = std::array::from_fn(|n| first + n as u32);
        Self { fuel, address, size, i32, i64, f32, f64 }
    }
}

struct Rewriter<'a> {
    graph: CallGraph<'a>,
    added: Added,
    memory_bytes_max: u64,
    mutable_globals: Vec<u32>,
    /// The types with several results. Each gets a twin without parameters, for the block around a function's body.
    multi_value_types: Vec<u32>,
    /// The rewritten functions. They are ready before their section begins, because their hints must precede it.
    bodies: CodeSection,
}

impl<'a> Rewriter<'a> {
    fn new(code: &'a [u8]) -> wasmtime::Result<Self> {
        let graph = CallGraph::read(code)?;
        let mut memories = Vec::new();
        let mut mutable_globals = Vec::new();
        for payload in Parser::new(0).parse_all(code) {
            match payload? {
                Payload::MemorySection(section) => memories.extend(section.into_iter().flatten()),
                // An admitted module imports no globals, so the position in this section is the index.
                Payload::GlobalSection(section) => {
                    let globals = (0..).zip(section.into_iter().flatten());
                    mutable_globals.extend(globals.filter(|(_, g)| g.ty.mutable).map(|(n, _)| n));
                }
                _ => {}
            }
        }
        let [memory] = memories[..] else { wasmtime::bail!("the module must define one memory") };
        let types = (0..).zip(&graph.types);
        Ok(Self {
            added: Added {
                fuel: graph.globals,
                altered: graph.globals + 1,
                spare_pages: graph.globals + 2,
                refuel: graph.imported_functions(),
            },
            memory_bytes_max: memory
                .maximum
                .map_or(MEMORY_BYTES_CEILING, |pages| pages * PAGE_BYTES as u64),
            mutable_globals,
            multi_value_types: types
                .filter(|(_, ty)| ty.results().len() > 1)
                .map(|(index, _)| index)
                .collect(),
            bodies: CodeSection::new(),
            graph,
        })
    }

    /// Fills `bodies`. Returns hints which tell the compiler that fuel rarely runs out.
    fn rewrite_bodies(&mut self) -> Result<BranchHints, reencode::Error> {
        let mut hints = BranchHints::new();
        let functions = std::mem::take(&mut self.graph.functions);
        for (index, function) in (self.added.refuel + 1..).zip(&functions) {
            let (body, checks) = self.rewrite_body(function)?;
            let unlikely = |offset| BranchHint { branch_func_offset: offset, branch_hint_value: 0 };
            hints.function_hints(index, checks.into_iter().map(unlikely));
            self.bodies.function(&body);
        }
        self.graph.functions = functions;
        Ok(hints)
    }

    /// Returns the new body, and the offsets of its checks of the fuel.
    fn rewrite_body(
        &mut self,
        function: &DefinedFunction<'_>,
    ) -> Result<(Function, Vec<u32>), reencode::Error> {
        let mut count = self.graph.types[function.ty as usize].params().len() as u32;
        let mut groups = Vec::new();
        for group in function.body.get_locals_reader()? {
            let (length, ty) = group?;
            count += length;
            groups.push((length, self.val_type(ty)?));
        }
        groups.extend(Locals::TYPES.map(|ty| (1, ty)));
        let locals = Locals::from_index(count);
        let mut out = Function::new(groups);
        let mut meter = Meter::new(self.added, locals, self.memory_bytes_max);
        let mut sizes = KnownSizes::new();
        let mut dead_code = DeadCode::default();

        meter.enter(&mut out);
        // A branch that leaves the function now ends this block, so one place after it can save the fuel.
        out.instructions().block(self.block_for_results(function.ty)?);
        for operator in function.body.get_operators_reader()? {
            let operator = operator?;
            let size = sizes.top();
            sizes.follow(&operator);
            if dead_code.contains(&operator) {
                out.instruction(&self.instruction(operator)?);
                continue;
            }
            meter.before(&operator, size, &mut out);
            barrier::before(&operator, self.added, locals, &mut out);
            match operator {
                Operator::MemorySize { .. } => spare_pages::size(self.added, &mut out),
                Operator::MemoryGrow { .. } => spare_pages::grow(self.added, locals, &mut out),
                _ => _ = out.instruction(&self.instruction(operator.clone())?),
            }
            barrier::after(&operator, locals, &mut out);
            meter.after(&operator, &mut out);
        }
        let checks = meter.leave(&mut out);
        out.instructions().end();
        Ok((out, checks))
    }

    fn refuel_type(&self) -> u32 {
        self.graph.types.len() as u32
    }

    fn block_for_results(&mut self, ty: u32) -> Result<BlockType, reencode::Error> {
        if let Ok(position) = self.multi_value_types.binary_search(&ty) {
            return Ok(BlockType::FunctionType(self.refuel_type() + 1 + position as u32));
        }
        let result = self.graph.types[ty as usize].results().first().copied();
        result.map_or(Ok(BlockType::Empty), |result| self.val_type(result).map(BlockType::Result))
    }

    fn add_types(&mut self, out: &mut TypeSection) -> Result<(), reencode::Error> {
        out.ty().function([ValType::I64], [ValType::I64]);
        for ty in self.multi_value_types.clone() {
            let results = self.graph.types[ty as usize].results().to_vec();
            out.ty().function([], self.val_types(results)?);
        }
        Ok(())
    }

    fn add_imports(&self, out: &mut ImportSection) {
        out.import(REFUEL.0, REFUEL.1, EntityType::Function(self.refuel_type()));
    }

    fn add_globals(out: &mut GlobalSection) {
        let mutable = |val_type| GlobalType { val_type, mutable: true, shared: false };
        out.global(mutable(ValType::I64), &ConstExpr::i64_const(0));
        out.global(mutable(ValType::I32), &ConstExpr::i32_const(0));
        out.global(mutable(ValType::I32), &ConstExpr::i32_const(0));
    }

    fn add_exports(&self, out: &mut ExportSection) {
        out.export(FUEL, ExportKind::Global, self.added.fuel);
        out.export(ALTERED, ExportKind::Global, self.added.altered);
        out.export(SPARE_PAGES, ExportKind::Global, self.added.spare_pages);
        out.export(CARDS, ExportKind::Memory, barrier::CARD_MEMORY);
        for index in &self.mutable_globals {
            out.export(&format!("{GLOBAL_PREFIX}{index}"), ExportKind::Global, *index);
        }
    }

    /// Names each function, so that a backtrace shows the index which an unnamed one has in the module's own code.
    fn names(&self) -> NameSection {
        let mut functions = NameMap::new();
        for index in self.graph.imported_functions()..self.graph.count() {
            match self.graph.names.get(&index) {
                Some(name) => functions.append(index + 1, name),
                None => functions.append(index + 1, &format!("function {index}")),
            }
        }
        let mut section = NameSection::new();
        section.functions(&functions);
        section
    }
}

impl Reencode for Rewriter<'_> {
    type Error = Infallible;

    /// The added import follows the module's own, so each defined function moves up by one.
    fn function_index(&mut self, old: u32) -> Result<u32, reencode::Error> {
        Ok(old + u32::from(old >= self.added.refuel))
    }

    fn parse_type_section(
        &mut self,
        out: &mut TypeSection,
        section: wasmparser::TypeSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_type_section(self, out, section)?;
        self.add_types(out)
    }

    fn parse_import_section(
        &mut self,
        out: &mut ImportSection,
        section: wasmparser::ImportSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_import_section(self, out, section)?;
        self.add_imports(out);
        Ok(())
    }

    fn parse_memory_section(
        &mut self,
        out: &mut MemorySection,
        section: wasmparser::MemorySectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_memory_section(self, out, section)?;
        // An empty write at the very end of the memory marks one card more.
        let cards = self.memory_bytes_max / CARD_BYTES as u64 + 1;
        let pages = cards.div_ceil(PAGE_BYTES as u64);
        out.memory(MemoryType {
            minimum: pages,
            maximum: Some(pages),
            memory64: false,
            shared: false,
            page_size_log2: None,
        });
        Ok(())
    }

    fn parse_global_section(
        &mut self,
        out: &mut GlobalSection,
        section: wasmparser::GlobalSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_global_section(self, out, section)?;
        Self::add_globals(out);
        Ok(())
    }

    fn parse_export_section(
        &mut self,
        out: &mut ExportSection,
        section: wasmparser::ExportSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        utils::parse_export_section(self, out, section)?;
        self.add_exports(out);
        Ok(())
    }

    fn parse_code_section(
        &mut self,
        out: &mut CodeSection,
        _: wasmparser::CodeSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        *out = std::mem::take(&mut self.bodies);
        Ok(())
    }

    fn parse_custom_section(
        &mut self,
        _: &mut wasm_encoder::Module,
        _: wasmparser::CustomSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        Ok(())
    }

    /// Adds the sections that the module lacks, and the hints.
    fn intersperse_section_hook(
        &mut self,
        out: &mut wasm_encoder::Module,
        after: Option<SectionId>,
        before: Option<SectionId>,
    ) -> Result<(), reencode::Error> {
        // Up to the exports, the sections are in the order of their ids.
        let is_skipped = |id| after < Some(id) && before.is_none_or(|before| id < before);
        if is_skipped(SectionId::Type) {
            let mut types = TypeSection::new();
            self.add_types(&mut types)?;
            out.section(&types);
        }
        if is_skipped(SectionId::Import) {
            let mut imports = ImportSection::new();
            self.add_imports(&mut imports);
            out.section(&imports);
        }
        if is_skipped(SectionId::Global) {
            let mut globals = GlobalSection::new();
            Self::add_globals(&mut globals);
            out.section(&globals);
        }
        if is_skipped(SectionId::Export) {
            let mut exports = ExportSection::new();
            self.add_exports(&mut exports);
            out.section(&exports);
        }
        if before == Some(SectionId::Code) {
            out.section(&self.rewrite_bodies()?);
        }
        Ok(())
    }
}

/// Finds the instructions between an unconditional branch and the end of its block. The compiler skips them, so an
/// admitted function may have more of them than its rewritten form would have room for.
#[derive(Default)]
struct DeadCode {
    /// The number of open blocks that began in dead code. `None` outside of dead code.
    depth: Option<u32>,
}

impl DeadCode {
    /// Takes the next instruction of a function, and returns true if it can never run.
    fn contains(&mut self, operator: &Operator<'_>) -> bool {
        use Operator::*;
        let was_dead = self.depth.is_some();
        self.depth = match (self.depth, operator) {
            (None, Br { .. } | BrTable { .. } | Return | Unreachable) => Some(0),
            (None, _) | (Some(0), Else | End) => None,
            (Some(depth), Block { .. } | Loop { .. } | If { .. }) => Some(depth + 1),
            (Some(depth), End) => Some(depth - 1),
            (Some(depth), _) => Some(depth),
        };
        was_dead && self.depth.is_some()
    }
}

/// Returns the offset of a load or a store, and the offset behind its last byte.
fn accessed_offsets(operator: &Operator<'_>) -> Option<std::ops::Range<u64>> {
    use Operator::*;
    let (I32Load { memarg }
    | I64Load { memarg }
    | F32Load { memarg }
    | F64Load { memarg }
    | I32Load8S { memarg }
    | I32Load8U { memarg }
    | I32Load16S { memarg }
    | I32Load16U { memarg }
    | I64Load8S { memarg }
    | I64Load8U { memarg }
    | I64Load16S { memarg }
    | I64Load16U { memarg }
    | I64Load32S { memarg }
    | I64Load32U { memarg }
    | I32Store { memarg }
    | I64Store { memarg }
    | F32Store { memarg }
    | F64Store { memarg }
    | I32Store8 { memarg }
    | I32Store16 { memarg }
    | I64Store8 { memarg }
    | I64Store16 { memarg }
    | I64Store32 { memarg }) = operator
    else {
        return None;
    };
    Some(memarg.offset..memarg.offset + (1 << memarg.max_align))
}
