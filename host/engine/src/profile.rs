//! Divides the fuel of calls among the functions of a module, for its author. Nodes never do this.
//!
//! The module is compiled with a call of the host at the start of each function, and after each call. The host notes
//! the fuel that is left, and refunds what these extra calls have cost. So the figures are exact.
//! They add up to the fuel that the same call needs on a node.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, Export, Instance};
use quorate_core::state::Fault;
use wasm_encoder::reencode::{self, Reencode};
use wasm_encoder::{CodeSection, EntityType, ImportSection, SectionId, TypeSection, ValType};
use wasmparser::{FunctionBody, Operator, Parser};
use wasmtime::{Caller, Linker, Module};

use crate::call_graph::CallGraph;
use crate::guest::Guest;
use crate::host_call::HostCall;
use crate::idle_instances::BorrowedInstance;
use crate::recursion::WRAPPER_NAME;
use crate::{compiler, cost, rewrite};

/// The module name of the import that a profiled module gets, and the name of its function.
const NAMESPACE: &str = "quorate-profile";
const IMPORT: &str = "mark";
/// The argument of [`IMPORT`] after a call. Any other argument is the [`FunctionId`] of the function that begins.
const RETURNED: i32 = -1;

/// A position in [`CallTree::names`]. Functions with the same name share it, such as the instances of a generic one.
type FunctionId = usize;

/// A function in the tree of calls. A recursion counts to the outermost call of its function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProfileFrame {
    pub name: String,
    /// The fuel of the function itself, including the code that the compiler has inlined.
    pub own_fuel: u64,
    /// The fuel of the function and of all that it has called.
    pub fuel: u64,
    /// The called functions, the costliest first.
    pub children: Vec<ProfileFrame>,
}

/// Collects the calls of an [`Engine::with_profile`](crate::Engine::with_profile). Clones share their figures.
#[derive(Debug, Clone, Default)]
pub struct Profile(Arc<Mutex<CallTree>>);

impl Profile {
    /// Returns a frame whose children are the exports that were called, and starts again from zero.
    pub fn take(&self) -> ProfileFrame {
        let mut tree = self.0.lock();
        let root = tree.frame(CallTree::ROOT);
        tree.nodes = vec![Node::default()];
        root
    }

    pub(crate) fn define_imports(&self, linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
        let profile = self.clone();
        let marking = [Operator::I32Const { value: 0 }, Operator::Call { function_index: 0 }];
        let refund: u64 = marking.iter().map(cost::of_instruction).sum();
        linker.func_wrap(NAMESPACE, IMPORT, move |mut caller: Caller<'_, Guest>, mark: i32| {
            HostCall::run(&mut caller, |HostCall { guest, .. }| {
                guest.fuel.counter -= refund.cast_signed();
                profile.0.lock().mark(mark, guest.fuel.left());
                Ok(())
            })
        })?;
        Ok(())
    }

    pub(crate) fn compile(
        &self,
        engine: &wasmtime::Engine,
        code: &[u8],
    ) -> wasmtime::Result<Module> {
        let code = compiler::watch_stacks(code)?;
        let graph = CallGraph::read(&code)?;
        let mut tree = self.0.lock();
        let ids: Vec<_> = (0..graph.count()).map(|index| tree.id_of(graph.name(index))).collect();
        for export in graph.exports.values() {
            let wrapper = graph.function(*export).filter(|_| is_wrapper(&graph, *export));
            let body = wrapper.and_then(|wrapper| wrapper.calls.first()).unwrap_or(export);
            tree.exports.insert(ids[*body as usize]);
        }
        drop(tree);
        let mut marker = Marker { next_body: graph.imported_functions(), graph, ids };
        let mut marked = wasm_encoder::Module::new();
        marker.parse_core_module(&mut marked, Parser::new(0), &code)?;
        Module::new(engine, rewrite::rewrite(&marked.finish())?)
    }

    pub(crate) fn watch(&self, instance: BorrowedInstance) -> impl Instance + use<> {
        ProfiledInstance { instance, profile: self.clone() }
    }
}

#[derive(Debug)]
struct ProfiledInstance {
    instance: BorrowedInstance,
    profile: Profile,
}

impl Instance for ProfiledInstance {
    fn call(
        &mut self,
        export: Export,
        input: &[u8],
        fuel: u64,
        context: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        self.profile.0.lock().fuel_left = fuel;
        let result = self.instance.call(export, input, fuel, context)?;
        let mut tree = self.profile.0.lock();
        tree.charge(fuel.saturating_sub(result.fuel));
        // A trap leaves functions that have not returned.
        tree.running.clear();
        Ok(result)
    }
}

#[derive(Debug)]
struct CallTree {
    names: Vec<String>,
    ids: HashMap<String, FunctionId>,
    /// The functions that the host calls. Nothing marks their return.
    exports: HashSet<FunctionId>,
    nodes: Vec<Node>,
    /// The nodes of the functions that have not returned, outermost first.
    running: Vec<usize>,
    /// The fuel that was left at the last mark.
    fuel_left: u64,
}

#[derive(Debug, Default)]
struct Node {
    function: FunctionId,
    /// `None` for the root.
    parent: Option<usize>,
    own_fuel: u64,
    /// The node for each called function. For a recursion, it is this node or an ancestor.
    called: HashMap<FunctionId, usize>,
}

impl Default for CallTree {
    fn default() -> Self {
        Self {
            names: vec!["all calls".to_owned()],
            ids: HashMap::new(),
            exports: HashSet::new(),
            nodes: vec![Node::default()],
            running: Vec::new(),
            fuel_left: 0,
        }
    }
}

impl CallTree {
    const ROOT: usize = 0;

    fn id_of(&mut self, name: String) -> FunctionId {
        *self.ids.entry(name).or_insert_with_key(|name| {
            self.names.push(name.clone());
            self.names.len() - 1
        })
    }

    fn current(&self) -> usize {
        self.running.last().copied().unwrap_or(Self::ROOT)
    }

    /// Counts the fuel since the last mark to the running function.
    fn charge(&mut self, fuel_left: u64) {
        let current = self.current();
        self.nodes[current].own_fuel += self.fuel_left.saturating_sub(fuel_left);
        self.fuel_left = fuel_left;
    }

    fn mark(&mut self, mark: i32, fuel_left: u64) {
        self.charge(fuel_left);
        if mark == RETURNED {
            self.running.pop();
            return;
        }
        let function = mark as FunctionId;
        if self.exports.contains(&function) {
            self.running.clear();
        }
        let node = self.node_called_by(self.current(), function);
        self.running.push(node);
    }

    fn node_called_by(&mut self, caller: usize, function: FunctionId) -> usize {
        if let Some(node) = self.nodes[caller].called.get(&function) {
            return *node;
        }
        let mut ancestors = std::iter::successors(Some(caller), |node| self.nodes[*node].parent);
        let recursion = ancestors.find(|node| self.nodes[*node].function == function);
        let node = recursion.unwrap_or_else(|| {
            self.nodes.push(Node { function, parent: Some(caller), ..Node::default() });
            self.nodes.len() - 1
        });
        self.nodes[caller].called.insert(function, node);
        node
    }

    fn frame(&self, index: usize) -> ProfileFrame {
        let Node { function, own_fuel, called, .. } = &self.nodes[index];
        let children = called.values().filter(|node| self.nodes[**node].parent == Some(index));
        let mut children: Vec<_> = children.map(|node| self.frame(*node)).collect();
        children.sort_by(|a, b| b.fuel.cmp(&a.fuel).then_with(|| a.name.cmp(&b.name)));
        let fuel = own_fuel + children.iter().map(|child| child.fuel).sum::<u64>();
        ProfileFrame { name: self.names[*function].clone(), own_fuel: *own_fuel, fuel, children }
    }
}

/// Returns true for a function that `recursion.rs` has put around another one.
fn is_wrapper(graph: &CallGraph<'_>, index: u32) -> bool {
    graph.names.get(&index) == Some(&WRAPPER_NAME)
}

/// Adds the calls of [`IMPORT`] to a module. The import gets the index 0, so all other functions move up by one.
struct Marker<'a> {
    graph: CallGraph<'a>,
    /// The [`FunctionId`] of each function, by its old index.
    ids: Vec<FunctionId>,
    /// The old index of the function whose body comes next.
    next_body: u32,
}

impl Reencode for Marker<'_> {
    type Error = Infallible;

    fn function_index(&mut self, old: u32) -> Result<u32, reencode::Error> {
        Ok(old + 1)
    }

    fn parse_type_section(
        &mut self,
        out: &mut TypeSection,
        section: wasmparser::TypeSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        reencode::utils::parse_type_section(self, out, section)?;
        out.ty().function([ValType::I32], []);
        Ok(())
    }

    fn parse_import_section(
        &mut self,
        out: &mut ImportSection,
        section: wasmparser::ImportSectionReader<'_>,
    ) -> Result<(), reencode::Error> {
        self.add_import(out);
        reencode::utils::parse_import_section(self, out, section)
    }

    fn intersperse_section_hook(
        &mut self,
        out: &mut wasm_encoder::Module,
        after: Option<SectionId>,
        before: Option<SectionId>,
    ) -> Result<(), reencode::Error> {
        if after == Some(SectionId::Type) && before != Some(SectionId::Import) {
            let mut imports = ImportSection::new();
            self.add_import(&mut imports);
            out.section(&imports);
        }
        Ok(())
    }

    fn parse_function_body(
        &mut self,
        out: &mut CodeSection,
        body: FunctionBody<'_>,
    ) -> Result<(), reencode::Error> {
        let index = self.next_body;
        self.next_body += 1;
        // A wrapper is not the author's. Its caller marks the return of the wrapped function.
        if is_wrapper(&self.graph, index) {
            return reencode::utils::parse_function_body(self, out, body);
        }
        let mut function = self.new_function_with_parsed_locals(&body)?;
        function.instructions().i32_const(self.ids[index as usize] as i32).call(0);
        for operator in body.get_operators_reader()? {
            let operator = operator?;
            // A host function has no body in which to mark its start.
            if let Operator::Call { function_index } = operator
                && self.graph.function(function_index).is_none()
            {
                function.instructions().i32_const(self.ids[function_index as usize] as i32).call(0);
            }
            let is_call = matches!(operator, Operator::Call { .. } | Operator::CallIndirect { .. });
            function.instruction(&self.instruction(operator)?);
            if is_call {
                function.instructions().i32_const(RETURNED).call(0);
            }
        }
        out.function(&function);
        Ok(())
    }
}

impl Marker<'_> {
    fn add_import(&self, imports: &mut ImportSection) {
        let added_type = self.graph.types.len() as u32;
        imports.import(NAMESPACE, IMPORT, EntityType::Function(added_type));
    }
}
