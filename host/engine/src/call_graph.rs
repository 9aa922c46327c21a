//! The functions of a module, and the calls between them.

use std::collections::{BTreeMap, HashMap};

use wasmparser::{
    CompositeInnerType, ConstExpr, ElementItems, ExternalKind, FuncType, FuncValidatorAllocations,
    FunctionBody, Name, NameSectionReader, Operator, Parser, Payload, Result, TypeRef,
    ValidPayload, Validator, WasmFeatures,
};

use crate::diagnostics::function_name;

/// Imported functions have the lowest indices, and those in `functions` follow.
#[derive(Default)]
pub(crate) struct CallGraph<'a> {
    pub(crate) code: &'a [u8],
    pub(crate) types: Vec<FuncType>,
    /// The imported functions, as `module.name`.
    pub(crate) imports: Vec<String>,
    /// The indices of the exported functions, by name.
    pub(crate) exports: BTreeMap<&'a str, u32>,
    /// Number of globals.
    pub(crate) globals: u32,
    pub(crate) functions: Vec<DefinedFunction<'a>>,
    /// Indices of functions that may be in WebAssembly's function table, so that indirect calls can reach them.
    pub(crate) in_table: Vec<u32>,
    /// Names of functions, by index.
    pub(crate) names: BTreeMap<u32, &'a str>,
}

/// Function that is not imported.
pub(crate) struct DefinedFunction<'a> {
    /// Index of the type.
    pub(crate) ty: u32,
    pub(crate) body: FunctionBody<'a>,
    /// Estimated native stack of one call.
    pub(crate) stack_bytes: u32,
    /// Indices of the functions that it calls directly.
    pub(crate) calls: Vec<u32>,
    /// Indices of the types that it calls through the table.
    indirect_calls: Vec<u32>,
}

impl<'a> CallGraph<'a> {
    /// # Errors
    /// Fails if `code` is not a valid module.
    pub(crate) fn read(code: &'a [u8]) -> Result<Self> {
        let mut module = Self { code, ..Self::default() };
        // Admission has checked the features.
        let mut validator = Validator::new_with_features(WasmFeatures::all());
        let mut allocations = FuncValidatorAllocations::default();
        for payload in Parser::new(0).parse_all(code) {
            let payload = payload?;
            if let ValidPayload::Func(function, body) = validator.payload(&payload)? {
                let ty = function.ty;
                let mut body_validator = function.into_validator(allocations);
                let defined = read_function(ty, &mut body_validator, body, &mut module.in_table)?;
                module.functions.push(defined);
                allocations = body_validator.into_allocations();
            }
            module.read_section(payload)?;
        }
        Ok(module)
    }

    fn read_section(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(section) => {
                for group in section {
                    for ty in group?.into_types() {
                        if let CompositeInnerType::Func(ty) = ty.composite_type.inner {
                            self.types.push(ty);
                        }
                    }
                }
            }
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    match import.ty {
                        TypeRef::Func(_) => {
                            self.imports.push(format!("{}.{}", import.module, import.name));
                        }
                        TypeRef::Global(_) => self.globals += 1,
                        _ => {}
                    }
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    if export.kind == ExternalKind::Func {
                        self.exports.insert(export.name, export.index);
                    }
                }
            }
            Payload::GlobalSection(section) => {
                self.globals += section.count();
                for global in section {
                    self.read_references(global?.init_expr)?;
                }
            }
            Payload::ElementSection(section) => {
                for element in section {
                    match element?.items {
                        ElementItems::Functions(items) => {
                            for item in items {
                                self.in_table.push(item?);
                            }
                        }
                        ElementItems::Expressions(_, items) => {
                            for item in items {
                                self.read_references(item?)?;
                            }
                        }
                    }
                }
            }
            Payload::CustomSection(section) if section.name() == "name" => {
                let reader = wasmparser::BinaryReader::new(section.data(), 0);
                for names in NameSectionReader::new(reader) {
                    // Names are only for people, so ignore invalid ones.
                    if let Ok(Name::Function(names)) = names {
                        let names = names.into_iter().filter_map(Result::ok);
                        self.names.extend(names.map(|naming| (naming.index, naming.name)));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A function that is referred to anywhere may get into the table.
    fn read_references(&mut self, constant: ConstExpr<'a>) -> Result<()> {
        for operator in constant.get_operators_reader() {
            if let Operator::RefFunc { function_index } = operator? {
                self.in_table.push(function_index);
            }
        }
        Ok(())
    }

    /// Returns the call graph: for each of its nodes, the nodes that it may call. The first nodes are `functions`. Then
    /// comes a node for each function type, which stands for an indirect call. It has an edge to each function of this
    /// type in the table.
    pub(crate) fn calls(&self) -> Vec<Vec<usize>> {
        let type_numbers = self.number_distinct_types();
        let first_type_node = self.functions.len();
        let node_of_type = |ty: u32| first_type_node + type_numbers[&self.types[ty as usize]];
        // Imported functions get no node, because they never call into the module.
        let defined = |function: &u32| function.checked_sub(self.imported_functions());
        let mut calls: Vec<Vec<usize>> = self
            .functions
            .iter()
            .map(|function| {
                let direct = function.calls.iter().filter_map(defined).map(|index| index as usize);
                direct.chain(function.indirect_calls.iter().map(|ty| node_of_type(*ty))).collect()
            })
            .collect();
        calls.resize(first_type_node + type_numbers.len(), Vec::new());
        for index in self.in_table.iter().filter_map(defined) {
            calls[node_of_type(self.functions[index as usize].ty)].push(index as usize);
        }
        for called in &mut calls {
            called.sort_unstable();
            called.dedup();
        }
        calls
    }

    /// Equal types get the same number, because an indirect call accepts any of them.
    fn number_distinct_types(&self) -> HashMap<&FuncType, usize> {
        let mut numbers = HashMap::new();
        for ty in &self.types {
            let next = numbers.len();
            numbers.entry(ty).or_insert(next);
        }
        numbers
    }

    pub(crate) fn imported_functions(&self) -> u32 {
        self.imports.len() as u32
    }

    /// Returns `None` for an imported function.
    pub(crate) fn function(&self, index: u32) -> Option<&DefinedFunction<'a>> {
        self.functions.get(index.checked_sub(self.imported_functions())? as usize)
    }

    /// Returns the number of functions, including the imported ones.
    pub(crate) fn count(&self) -> u32 {
        self.imported_functions() + self.functions.len() as u32
    }

    /// Returns the name of a function as its author wrote it, or `module.name` for an import.
    pub(crate) fn name(&self, index: u32) -> String {
        match self.imports.get(index as usize) {
            Some(import) => function_name(index, Some(import)),
            None => function_name(index, self.names.get(&index).copied()),
        }
    }
}

/// Collects the calls of a function, and estimates its stack from its locals and its highest stack of operands.
/// Functions that the body refers to with `ref.func` are added to `in_table`.
fn read_function<'a, R: wasmparser::WasmModuleResources>(
    ty: u32,
    validator: &mut wasmparser::FuncValidator<R>,
    body: FunctionBody<'a>,
    in_table: &mut Vec<u32>,
) -> Result<DefinedFunction<'a>> {
    /// Saved registers and return addresses of the function and its wrapper.
    const CALL_BYTES: u32 = 96;
    const VALUE_BYTES: u32 = 8;
    let mut reader = body.get_binary_reader();
    validator.read_locals(&mut reader)?;
    let (mut calls, mut indirect_calls, mut operands) = (Vec::new(), Vec::new(), 0);
    let mut operators = body.get_operators_reader()?;
    while !operators.eof() {
        let (operator, offset) = operators.read_with_offset()?;
        validator.op(offset, &operator)?;
        operands = operands.max(validator.operand_stack_height());
        match operator {
            Operator::Call { function_index } => calls.push(function_index),
            Operator::RefFunc { function_index } => in_table.push(function_index),
            Operator::CallIndirect { type_index, .. } => indirect_calls.push(type_index),
            _ => {}
        }
    }
    let values = validator.len_locals().saturating_add(operands);
    let stack_bytes = values.saturating_mul(VALUE_BYTES).saturating_add(CALL_BYTES);
    Ok(DefinedFunction { ty, body, stack_bytes, calls, indirect_calls })
}

/// Returns for each node the nodes that call it.
pub(crate) fn reverse_edges(calls: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut callers = vec![Vec::new(); calls.len()];
    for (caller, called) in calls.iter().enumerate() {
        called.iter().for_each(|called| callers[*called].push(caller));
    }
    callers
}
