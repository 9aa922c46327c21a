//! Finds the code of a module that leads to a function, such as one that reads a clock.

use std::collections::{BTreeMap, VecDeque};

use crate::call_graph::CallGraph;

/// The direct calls of a module, from each function to its callers.
#[derive(Debug, Default)]
pub struct Callers {
    /// The name of each function as its author wrote it, or `module.name` for an import.
    names: Vec<String>,
    imported_functions: usize,
    /// For each function, the positions in `names` of those that call it.
    callers: Vec<Vec<usize>>,
}

impl Callers {
    /// Code that is not a valid module has no functions.
    pub fn of(code: &[u8]) -> Self {
        let Ok(graph) = CallGraph::read(code) else { return Self::default() };
        let mut callers = vec![Vec::new(); graph.count() as usize];
        for (caller, function) in (graph.imports.len()..).zip(&graph.functions) {
            for called in &function.calls {
                callers[*called as usize].push(caller);
            }
        }
        let names = (0..graph.count()).map(|index| graph.name(index)).collect();
        Self { names, imported_functions: graph.imports.len(), callers }
    }

    /// Returns the names of all functions.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the imported functions, as `module.name`.
    pub fn imports(&self) -> &[String] {
        &self.names[..self.imported_functions]
    }

    /// Returns a shortest chain of calls to a function for which `is_target` is true. The chain has the names of its
    /// functions, from the caller to the target.
    ///
    /// A chain begins with a function for which `is_origin` is true, and there is one for each such function that
    /// reaches a target without passing another origin.
    pub fn chains(
        &self,
        is_origin: impl Fn(&str) -> bool,
        is_target: impl Fn(&str) -> bool,
    ) -> Vec<Vec<&str>> {
        let targets = (0..self.names.len()).filter(|function| is_target(&self.names[*function]));
        let mut pending: VecDeque<usize> = targets.collect();
        // For each function that was found, the next one on its way to a target.
        let mut next: BTreeMap<usize, Option<usize>> =
            pending.iter().map(|target| (*target, None)).collect();
        let mut chains = Vec::new();
        while let Some(function) = pending.pop_front() {
            if next[&function].is_some() && is_origin(&self.names[function]) {
                let chain = std::iter::successors(Some(function), |function| next[function]);
                chains.push(chain.map(|function| self.names[function].as_str()).collect());
                continue;
            }
            for caller in &self.callers[function] {
                next.entry(*caller).or_insert_with(|| {
                    pending.push_back(*caller);
                    Some(function)
                });
            }
        }
        chains
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chain_leads_from_the_nearest_origin_to_the_target() {
        let code = wat::parse_str(
            r#"(module
                 (import "browser" "now" (func $now))
                 (func $library call $now call $library)
                 (func $mine call $library)
                 (func $mine_too call $mine)
                 (func $mine_unrelated))"#,
        );
        let callers = Callers::of(&code.unwrap());
        assert_eq!(callers.imports(), ["browser.now"]);
        let chains = callers.chains(|name| name.starts_with("mine"), |name| name == "browser.now");
        assert_eq!(chains, [["mine", "library", "browser.now"]]);
    }
}
