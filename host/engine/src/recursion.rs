//! Limits the recursion of a module to the same depth on all nodes.
//!
//! wasmtime limits the native stack. The number of calls that fit there depends on the processor
//! and on the build of this program, so it can differ between nodes. Therefore each function that
//! can call itself, directly or through others, gets a wrapper. The wrapper counts the used stack
//! in a global:
//!
//! ```text
//! (func $f ...                       ;; takes the index of $f, so all callers come here
//!   $used += stack of $f
//!   if $used > STACK_BYTES_MAX: unreachable
//!   call the body of $f              ;; a new function at the end of the module
//!   $used -= stack of $f)
//! ```
//!
//! Other functions cannot recurse, so they use a limited amount of stack.
//!
//! The count is only an estimate, and a function can use more stack. For example, the compiler may save a value during
//! a call, instead of computing it again afterwards. The native stack is much larger than the limit, so ordinary
//! modules never reach its end. An operation that does reach it gets no result
//! ([`native_overflow`](crate::stack::native_overflow)).
//!
//! All of this changes the fuel (the count of executed instructions) that a module uses. So a change here needs a new
//! engine level, the version of the behaviour on which all nodes must agree.

use std::borrow::Cow;
use std::collections::BTreeMap;

use wasm_encoder::{BlockType, Encode, Function, NameMap, NameSection, RawSection};
use wasmparser::{Parser, Payload, Result};

use crate::call_graph::{CallGraph, DefinedFunction, reverse_edges};
use crate::sections::{append, raw_section};

/// Name of all wrappers in backtraces.
pub(crate) const WRAPPER_NAME: &str = "quorate:stack";

/// Limit for the stack that nested calls of wrapped functions use, in bytes as [`CallGraph`] estimates them.
pub(crate) const STACK_BYTES_MAX: i32 = 2 << 20;
/// Limit for the stack that functions without a wrapper use, in bytes. If they could use more, all functions get
/// a wrapper.
const UNWRAPPED_BYTES_MAX: u32 = 512 << 10;

/// Adds wrappers to the functions of a module that can recurse. Returns other modules unchanged.
///
/// # Errors
/// Fails if `code` is not a valid module.
pub(crate) fn limit(code: &[u8]) -> Result<Cow<'_, [u8]>> {
    let wrapping = Wrapping { module: CallGraph::read(code)? };
    let wrapped = wrapping.functions_to_wrap();
    Ok(if wrapped.is_empty() { Cow::Borrowed(code) } else { Cow::Owned(wrapping.write(&wrapped)?) })
}

/// Chooses the functions that need a wrapper, and writes the module with them.
struct Wrapping<'a> {
    module: CallGraph<'a>,
}

impl Wrapping<'_> {
    /// Returns the functions on a cycle of calls, and those between two cycles. Returns all functions if those without
    /// a wrapper could use more than `UNWRAPPED_BYTES_MAX` of stack.
    fn functions_to_wrap(&self) -> Vec<usize> {
        let calls = self.module.calls();
        let callers = reverse_edges(&calls);
        // The nodes for types use no stack.
        let stack_bytes: Vec<u32> = self
            .module
            .functions
            .iter()
            .map(|function| function.stack_bytes)
            .chain(std::iter::repeat(0))
            .take(calls.len())
            .collect();
        // The nodes that remain in the graph get a wrapper.
        let mut remains = vec![true; calls.len()];
        // First remove functions that cannot reach a cycle, then those that no cycle can reach. A chain of calls can
        // pass through both groups, so their deepest stacks add up.
        let bytes_after_cycles = remove_leaves(&calls, &callers, &stack_bytes, &mut remains);
        let bytes_before_cycles = remove_leaves(&callers, &calls, &stack_bytes, &mut remains);
        let wrap_all = bytes_after_cycles.saturating_add(bytes_before_cycles) > UNWRAPPED_BYTES_MAX;
        (0..self.module.functions.len()).filter(|function| wrap_all || remains[*function]).collect()
    }

    /// Returns the module with wrappers for the functions in `wrapped`.
    fn write(&self, wrapped: &[usize]) -> Result<Vec<u8>> {
        let mut out = wasm_encoder::Module::new();
        let mut has_counter = false;
        for payload in Parser::new(0).parse_all(self.module.code) {
            let payload = payload?;
            let Some(RawSection { id, data }) = raw_section(self.module.code, &payload) else {
                continue;
            };
            // A module without globals needs a new section for the counter, which must come before the exports.
            if !has_counter && id >= SECTION_EXPORT {
                has_counter = true;
                let section = append(&EMPTY_SECTION, 1, &COUNTER);
                out.section(&RawSection { id: SECTION_GLOBAL, data: &section });
            }
            let section = match (id, &payload) {
                // New names are written at the end.
                (_, Payload::CustomSection(section)) if section.name() == "name" => continue,
                (SECTION_FUNCTION, _) => self.function_section(data, wrapped),
                (SECTION_GLOBAL, _) => {
                    has_counter = true;
                    append(data, 1, &COUNTER)
                }
                (SECTION_CODE, _) => self.code_section(wrapped),
                _ => data.to_vec(),
            };
            out.section(&RawSection { id, data: &section });
        }
        out.section(&self.name_section(wrapped).as_custom());
        Ok(out.finish())
    }

    /// Extends the `old` section by a new function for each moved body, with the type of its wrapper.
    fn function_section(&self, old: &[u8], wrapped: &[usize]) -> Vec<u8> {
        let mut types = Vec::new();
        for function in wrapped {
            self.module.functions[*function].ty.encode(&mut types);
        }
        append(old, wrapped.len(), &types)
    }

    /// Returns the new index of the body of `wrapped[position]`.
    fn body_index(&self, position: usize) -> u32 {
        self.module.imported_functions() + (self.module.functions.len() + position) as u32
    }

    /// Returns the code of all functions. A wrapper takes the place of each wrapped body, and these bodies follow at
    /// the end.
    fn code_section(&self, wrapped: &[usize]) -> Vec<u8> {
        let mut positions = vec![None; self.module.functions.len()];
        for (position, function) in wrapped.iter().enumerate() {
            positions[*function] = Some(position);
        }
        let mut section = Vec::new();
        (self.module.functions.len() + wrapped.len()).encode(&mut section);
        for (function, position) in self.module.functions.iter().zip(positions) {
            match position {
                Some(position) => {
                    self.wrapper(function, self.body_index(position)).encode(&mut section);
                }
                None => function.body.as_bytes().encode(&mut section),
            }
        }
        for function in wrapped {
            self.module.functions[*function].body.as_bytes().encode(&mut section);
        }
        section
    }

    fn wrapper(&self, function: &DefinedFunction<'_>, body: u32) -> Function {
        let bytes = i32::try_from(function.stack_bytes).unwrap_or(i32::MAX);
        let parameters = self.module.types[function.ty as usize].params().len() as u32;
        // The counter is appended to the module's globals, so their number is its index.
        let counter = self.module.globals;
        let mut wrapper = Function::new([]);
        let mut code = wrapper.instructions();
        code.global_get(counter).i32_const(bytes).i32_add().global_set(counter);
        code.global_get(counter).i32_const(STACK_BYTES_MAX).i32_gt_u();
        code.if_(BlockType::Empty).unreachable().end();
        for parameter in 0..parameters {
            code.local_get(parameter);
        }
        code.call(body);
        code.global_get(counter).i32_const(bytes).i32_sub().global_set(counter).end();
        wrapper
    }

    /// Returns the names of all functions. Each moved body keeps its name, and each wrapper gets [`WRAPPER_NAME`].
    fn name_section(&self, wrapped: &[usize]) -> NameSection {
        let mut names: BTreeMap<u32, Cow<'_, str>> =
            self.module.names.iter().map(|(index, name)| (*index, Cow::Borrowed(*name))).collect();
        for (position, function) in wrapped.iter().enumerate() {
            let index = self.module.imported_functions() + *function as u32;
            let name = names.insert(index, Cow::Borrowed(WRAPPER_NAME));
            let name = name.unwrap_or_else(|| format!("function {index}").into());
            names.insert(self.body_index(position), name);
        }
        let mut functions = NameMap::new();
        names.iter().for_each(|(index, name)| functions.append(*index, name));
        let mut section = NameSection::new();
        section.functions(&functions);
        section
    }
}

const SECTION_FUNCTION: u8 = 3;
const SECTION_GLOBAL: u8 = 6;
const SECTION_EXPORT: u8 = 7;
const SECTION_CODE: u8 = 10;

/// A section without items has only their number.
const EMPTY_SECTION: [u8; 1] = [0];
/// The global for the used stack: `(mut i32) (i32.const 0)`.
const COUNTER: [u8; 5] = [0x7f, 1, 0x41, 0, 0x0b];

/// Removes leaves from a graph until it has none, by clearing their `remains`. A leaf is a node without an edge to a
/// remaining node. `next` has the edges of each node, and `previous` the reverse edges.
///
/// Returns the largest sum of `stack_bytes` along a path of removed nodes.
fn remove_leaves(
    next: &[Vec<usize>],
    previous: &[Vec<usize>],
    stack_bytes: &[u32],
    remains: &mut [bool],
) -> u32 {
    // For each node, the number of its edges to remaining nodes.
    let mut edges: Vec<usize> =
        next.iter().map(|nodes| nodes.iter().filter(|node| remains[**node]).count()).collect();
    let mut leaves: Vec<usize> =
        (0..next.len()).filter(|node| remains[*node] && edges[*node] == 0).collect();
    // For each node, the most stack on a path through the removed nodes that follow it.
    let mut paths = vec![0_u32; next.len()];
    let mut longest = 0;
    while let Some(node) = leaves.pop() {
        remains[node] = false;
        let path = paths[node].saturating_add(stack_bytes[node]);
        longest = longest.max(path);
        for earlier in previous[node].iter().filter(|earlier| remains[**earlier]) {
            paths[*earlier] = paths[*earlier].max(path);
            edges[*earlier] -= 1;
            if edges[*earlier] == 0 {
                leaves.push(*earlier);
            }
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use wasmparser::Validator;

    use super::*;

    /// Returns the indices of the functions with a wrapper.
    fn wrapped(wat: &str) -> Vec<usize> {
        let code = wat::parse_str(wat).unwrap();
        let wrapped = Wrapping { module: CallGraph::read(&code).unwrap() }.functions_to_wrap();
        let written = limit(&code).unwrap();
        Validator::new().validate_all(&written).unwrap();
        assert_eq!(wrapped.is_empty(), *written == code);
        wrapped
    }

    #[test]
    fn functions_that_can_recurse_get_a_wrapper() {
        let chain = "(func $a call $b) (func $b call $c) (func $c)";
        assert_eq!(wrapped(&format!("(module {chain})")), [0_usize; 0]);
        let itself = "(func $d (param i32) (result i32) (call $d (local.get 0)))";
        assert_eq!(wrapped(&format!("(module (global i32 (i32.const 1)) {chain} {itself})")), [3]);
        let around = "(func $a call $b) (func $b call $c) (func $c call $b call $d) (func $d)";
        assert_eq!(wrapped(&format!("(module {around})")), [1, 2]);
    }

    #[test]
    fn indirect_calls_reach_functions_of_their_type_in_the_table() {
        let with = |element: &str| {
            let wat = format!(
                "(module (import \"x\" \"y\" (func)) (table 2 funcref) {element}
                   (func $a (call_indirect (param i32) (i32.const 1) (i32.const 0)))
                   (func $b (param i32) call $a)
                   (func $c (param i64) call $a))"
            );
            wrapped(&wat)
        };
        assert_eq!(with(""), [0_usize; 0]);
        assert_eq!(with("(elem (i32.const 0) $c)"), [0_usize; 0]);
        assert_eq!(with("(elem (i32.const 0) $b $c)"), [0, 1]);
        assert_eq!(with("(elem (i32.const 0) funcref (ref.func $b))"), [0, 1]);
        assert_eq!(with("(global funcref (ref.func $b))"), [0, 1]);
        // This adds a function in front, so `$a` and `$b` become 1 and 2.
        let sets = "(export \"b\" (func $b)) (func (table.set (i32.const 0) (ref.func $b)))";
        assert_eq!(with(sets), [1, 2]);
    }

    #[test]
    fn all_functions_get_a_wrapper_if_calls_nest_too_deep() {
        // At 96 bytes for each call, this chain exceeds `UNWRAPPED_BYTES_MAX`.
        let functions: String = (0..6000).map(|n| format!("(func call {})", n + 1)).collect();
        assert_eq!(wrapped(&format!("(module {functions} (func))")).len(), 6001);
    }
}
