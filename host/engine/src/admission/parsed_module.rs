//! The parts of a module that the admission rules check.

use quorate_core::module::ModuleRejection;
use wasmparser::{
    BlockType, CompositeInnerType, ConstExpr, DataKind, ElementItems, ElementKind, ExternalKind,
    FuncType, FunctionBody, GlobalType, KnownCustom, MemoryType, Name, NameSectionReader, Operator,
    Parser, Payload, TableType, TypeRef,
};

use super::manifest::MANIFEST_SECTION;
use super::reject;
use crate::diagnostics::function_name;

/// Size of a page of WebAssembly memory, in bytes.
pub(super) const PAGE_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(super) struct ParsedModule<'a> {
    pub(super) types: Vec<FuncType>,
    /// Module name, name and type.
    pub(super) imports: Vec<(&'a str, &'a str, TypeRef)>,
    /// Type index of each function. Imported functions come first.
    pub(super) functions: Vec<u32>,
    pub(super) imported_functions: usize,
    pub(super) tables: Vec<TableType>,
    pub(super) memories: Vec<MemoryType>,
    /// Type, and initial value if it is an `i32` constant.
    pub(super) globals: Vec<(GlobalType, Option<i32>)>,
    /// Name, kind and index.
    pub(super) exports: Vec<(&'a str, ExternalKind, u32)>,
    pub(super) has_start: bool,
    pub(super) data: Vec<Segment>,
    pub(super) elements: Vec<Segment>,
    /// Size of the largest function, in bytes.
    pub(super) body_bytes: Maximum,
    /// Most locals of a function.
    pub(super) locals: Maximum,
    /// Most targets of a `br_table`.
    pub(super) branch_targets: Maximum,
    /// Most joins of a function.
    pub(super) function_joins: Maximum,
    /// Joins of all functions. At each block, the compiler may have to join the values of each
    /// local from several branches. So a function has about as many joins as locals times blocks.
    pub(super) joins: usize,
    /// Number of function bodies that were read.
    bodies: usize,
    /// Contents of the custom sections for the manifest.
    pub(super) manifests: Vec<&'a [u8]>,
    /// The custom section `name`.
    names: Option<NameSectionReader<'a>>,
}

/// The largest of a size among all functions.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Maximum {
    pub(super) size: usize,
    /// Index of the first function with this size.
    pub(super) function: u32,
}

impl Maximum {
    fn add(&mut self, size: usize, function: u32) {
        if size > self.size {
            *self = Self { size, function };
        }
    }
}

/// Segment of data or elements.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) offset: SegmentOffset,
    /// Number of bytes or elements.
    pub(super) length: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum SegmentOffset {
    /// The segment is only written when the module asks for it.
    Passive,
    /// The segment is written here when the module is instantiated.
    Constant(u32),
    /// The same, but the offset is computed.
    Computed,
}

impl<'a> ParsedModule<'a> {
    /// Parses `code`, without validating it.
    pub(super) fn parse(code: &'a [u8]) -> Result<Self, ModuleRejection> {
        let mut module = Self::default();
        for payload in Parser::new(0).parse_all(code) {
            payload.and_then(|payload| module.read_section(payload)).map_err(|error| {
                reject("module-invalid", format!("the module is not valid: {error}"))
            })?;
        }
        Ok(module)
    }

    fn read_section(&mut self, payload: Payload<'a>) -> Result<(), wasmparser::Error> {
        match payload {
            Payload::TypeSection(section) => {
                for group in section {
                    self.types.extend(group?.into_types().filter_map(|ty| {
                        match ty.composite_type.inner {
                            CompositeInnerType::Func(function) => Some(function),
                            _ => None,
                        }
                    }));
                }
            }
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    if let TypeRef::Func(ty) = import.ty {
                        self.functions.push(ty);
                        self.imported_functions += 1;
                    }
                    self.imports.push((import.module, import.name, import.ty));
                }
            }
            Payload::FunctionSection(section) => {
                for ty in section {
                    self.functions.push(ty?);
                }
            }
            Payload::TableSection(section) => {
                for table in section {
                    self.tables.push(table?.ty);
                }
            }
            Payload::MemorySection(section) => {
                for memory in section {
                    self.memories.push(memory?);
                }
            }
            Payload::GlobalSection(section) => {
                for global in section {
                    let global = global?;
                    self.globals.push((global.ty, constant_i32(&global.init_expr)?));
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    self.exports.push((export.name, export.kind, export.index));
                }
            }
            Payload::StartSection { .. } => self.has_start = true,
            Payload::DataSection(section) => {
                for data in section {
                    let data = data?;
                    let offset = match data.kind {
                        DataKind::Passive => SegmentOffset::Passive,
                        DataKind::Active { offset_expr, .. } => segment_offset(&offset_expr)?,
                    };
                    self.data.push(Segment { offset, length: data.data.len() as u64 });
                }
            }
            Payload::ElementSection(section) => {
                for element in section {
                    let element = element?;
                    let offset = match element.kind {
                        ElementKind::Passive | ElementKind::Declared => SegmentOffset::Passive,
                        ElementKind::Active { offset_expr, .. } => segment_offset(&offset_expr)?,
                    };
                    let length = match element.items {
                        ElementItems::Functions(items) => u64::from(items.count()),
                        ElementItems::Expressions(_, items) => u64::from(items.count()),
                    };
                    self.elements.push(Segment { offset, length });
                }
            }
            Payload::CodeSectionEntry(body) => self.read_body(&body)?,
            Payload::CustomSection(section) if section.name() == MANIFEST_SECTION => {
                self.manifests.push(section.data());
            }
            Payload::CustomSection(section) => {
                if let KnownCustom::Name(names) = section.as_known() {
                    self.names = Some(names);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn read_body(&mut self, body: &FunctionBody<'_>) -> Result<(), wasmparser::Error> {
        let index = u32::try_from(self.imported_functions + self.bodies).unwrap_or(u32::MAX);
        self.bodies += 1;
        self.body_bytes.add(body.as_bytes().len(), index);
        let mut locals = 0_u32;
        for group in body.get_locals_reader()? {
            locals = locals.saturating_add(group?.0);
        }
        self.locals.add(locals as usize, index);
        // Parameters are locals, too.
        let parameters = self.function_type(index).map_or(0, |ty| ty.params().len());
        let locals = (locals as usize).saturating_add(parameters);
        let mut joins = 0_usize;
        for operator in body.get_operators_reader()? {
            match operator? {
                Operator::BrTable { targets } => {
                    self.branch_targets.add(targets.len() as usize, index);
                }
                Operator::Block { blockty }
                | Operator::Loop { blockty }
                | Operator::If { blockty } => {
                    joins = joins.saturating_add(locals).saturating_add(self.values(blockty));
                }
                _ => {}
            }
        }
        self.function_joins.add(joins, index);
        self.joins = self.joins.saturating_add(joins);
        Ok(())
    }

    /// Names a function in messages. The section with the names may be absent or damaged.
    pub(super) fn function_name(&self, index: u32) -> String {
        let mut parts = self.names.clone().into_iter().flatten().map_while(Result::ok);
        let symbol = parts.find_map(|part| match part {
            Name::Function(names) => {
                names.into_iter().map_while(Result::ok).find(|name| name.index == index)
            }
            _ => None,
        });
        function_name(index, symbol.map(|symbol| symbol.name))
    }

    /// Returns the number of parameters and results of a block.
    fn values(&self, ty: BlockType) -> usize {
        match ty {
            BlockType::Empty => 0,
            BlockType::Type(_) => 1,
            BlockType::FuncType(index) => self
                .types
                .get(index as usize)
                .map_or(0, |ty| ty.params().len() + ty.results().len()),
        }
    }

    /// Returns kind and index of an export.
    pub(super) fn export(&self, name: &str) -> Option<(ExternalKind, u32)> {
        let export = self.exports.iter().find(|(other, _, _)| *other == name);
        export.map(|(_, kind, index)| (*kind, *index))
    }

    /// Returns the type of a function. `index` includes imported functions.
    pub(super) fn function_type(&self, index: u32) -> Option<&FuncType> {
        let ty = self.functions.get(index as usize)?;
        self.types.get(*ty as usize)
    }
}

/// Returns the value of an expression that is just an `i32.const`.
fn constant_i32(expression: &ConstExpr<'_>) -> Result<Option<i32>, wasmparser::Error> {
    let mut operators = expression.get_operators_reader();
    Ok(match (operators.read()?, operators.read()?) {
        (Operator::I32Const { value }, Operator::End) => Some(value),
        _ => None,
    })
}

fn segment_offset(expression: &ConstExpr<'_>) -> Result<SegmentOffset, wasmparser::Error> {
    Ok(match constant_i32(expression)? {
        Some(offset) => SegmentOffset::Constant(offset.cast_unsigned()),
        None => SegmentOffset::Computed,
    })
}
