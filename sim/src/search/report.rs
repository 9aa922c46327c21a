//! The result of a search.

use std::fmt;

use super::interface::{FunctionId, Interface};
use super::run::Outcome;
use crate::failure::{Problem, StartError};
use crate::machine::BrokenInvariant;

/// The result of a [`Search`](crate::Search). Its text is a valid script: all lines but those of a bug are comments.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchReport {
    /// The seed that repeats this search.
    pub seed: u64,
    /// The number of steps that were tried, without those for shrinking.
    pub steps: u64,
    /// The names of the module's invariants.
    pub invariants: Vec<String>,
    /// The functions that no call has got through. The search says nothing about their effects.
    pub never_succeeded: Vec<UnreachedFunction>,
    /// The parts of the module that the search has not run, such as `message credit`, or `upgrade` in a short search.
    pub not_tried: Vec<String>,
    /// The first bug that was found.
    pub bug: Option<Bug>,
}

/// A short sequence of steps that breaks a module.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bug {
    /// The broken invariant, trap, failed hook or refused upgrade, in words.
    pub cause: String,
    /// The steps, one in each line. [`script::run`](crate::script::run) and `quorate module run` fail at the last one.
    pub script: String,
}

/// A command or query that has refused all calls of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnreachedFunction {
    /// The name for clients.
    pub name: String,
    /// The number of calls.
    pub calls: u64,
    /// The reason for the last refusal. `None` if there was no call.
    pub last_error: Option<String>,
}

/// Reason why a search cannot run, or has tested nothing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SearchError {
    /// The search does not know the module's functions.
    #[error(
        "the search needs the module's schema: use #[module], or a file of `quorate module build`"
    )]
    NoSchema,
    /// [`Search::values`](crate::Search::values) has this name.
    #[error("no command or query has a parameter or field named `{0}`")]
    UnknownField(String),
    /// [`Search::except`](crate::Search::except) has this name.
    #[error("no command or query is named `{0}`; use the name for clients, such as `pay-out`")]
    UnknownFunction(String),
    /// A value of [`Search::values`](crate::Search::values) cannot be encoded.
    #[error("a value has no JSON: {0}")]
    NotJson(String),
    /// The search cannot tell whether a step breaks this invariant.
    #[error("the invariant {} fails before the first step: {}", .0.name, .0.message)]
    BrokenAtStart(BrokenInvariant),
    /// The module has refused all calls.
    #[error("no call has succeeded, so the search has tested nothing{}", lines(.0))]
    NothingSucceeded(Vec<UnreachedFunction>),
    /// The upgrade fails even before the first step, or the simulation itself has failed.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl From<Problem> for SearchError {
    fn from(problem: Problem) -> Self {
        Self::Start(problem.into())
    }
}

fn lines(functions: &[UnreachedFunction]) -> String {
    functions.iter().map(|function| format!("\n  {function}")).collect()
}

impl fmt::Display for UnreachedFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.last_error {
            Some(error) => write!(f, "{}: {} calls, the last with {error}", self.name, self.calls),
            None => write!(f, "{}: not called", self.name),
        }
    }
}

impl SearchReport {
    fn summary(&self) -> String {
        let Self { seed, steps, .. } = self;
        if let Some(Bug { cause, .. }) = &self.bug {
            return format!("{cause}\nfound after {steps} steps with the seed {seed}");
        }
        let mut text = format!("no bug in {steps} steps with the seed {seed}\n");
        text += &match self.invariants.as_slice() {
            [] => "the module has no invariants, so only traps and failed hooks count".to_owned(),
            names => format!("invariants: {}", names.join(", ")),
        };
        if !self.not_tried.is_empty() {
            text += &format!("\nnot tried: {}", self.not_tried.join(", "));
        }
        if !self.never_succeeded.is_empty() {
            text += &format!("\nthese functions never succeeded:{}", lines(&self.never_succeeded));
        }
        text
    }
}

impl fmt::Display for SearchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.summary().lines() {
            writeln!(f, "# {line}")?;
        }
        self.bug.iter().try_for_each(|bug| f.write_str(&bug.script))
    }
}

/// Counts the steps of a search, and follows the functions until they succeed.
#[derive(Debug)]
pub(super) struct Tally {
    pub(super) steps: u64,
    pub(super) has_upgraded: bool,
    has_success: bool,
    unreached: Vec<(FunctionId, UnreachedFunction)>,
}

impl Tally {
    pub(super) fn new<'a>(interfaces: impl Iterator<Item = &'a Interface>) -> Self {
        let mut unreached = Vec::new();
        for id in interfaces.flat_map(|interface| &interface.functions).map(|function| &function.id)
        {
            if unreached.iter().all(|(known, _)| known != id) {
                let name = id.name.clone();
                unreached
                    .push((id.clone(), UnreachedFunction { name, calls: 0, last_error: None }));
            }
        }
        Self { steps: 0, has_upgraded: false, has_success: false, unreached }
    }

    pub(super) fn count_call(&mut self, function: &FunctionId, outcome: &Outcome) {
        let position = self.unreached.iter().position(|(id, _)| id == function);
        match (outcome, position) {
            (Outcome::Succeeded, Some(position)) => {
                self.has_success = true;
                self.unreached.remove(position);
            }
            (Outcome::Refused(error), Some(position)) => {
                let (_, function) = &mut self.unreached[position];
                function.calls += 1;
                function.last_error = Some(error.clone());
            }
            _ => {}
        }
    }

    pub(super) fn has_success(&self) -> bool {
        self.has_success
    }

    pub(super) fn unreached(&self) -> Vec<UnreachedFunction> {
        self.unreached.iter().map(|(_, function)| function.clone()).collect()
    }
}
