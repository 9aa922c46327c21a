//! The result of a search.

use std::fmt;
use std::time::Duration;

use crate::failure::{Problem, StartError};
use crate::machine::BrokenInvariant;

/// The result of a [`Search`](crate::Search). Its text is a valid script: all lines but those of a bug are comments.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchReport {
    /// The seed that repeats this search.
    pub seed: u64,
    /// The number of steps that were tried, without those for shrinking.
    pub steps: u64,
    /// The number of the last step that has reached something new.
    pub last_discovery: u64,
    /// The names of the module's invariants.
    pub invariants: Vec<String>,
    /// The names of the module's rules.
    pub rules: Vec<String>,
    /// The functions that no call has got through. The search says nothing about their effects.
    pub never_succeeded: Vec<UnreachedFunction>,
    /// The parts of the module that the search has not run, such as `message credit`, or `upgrade` in a short search.
    pub not_tried: Vec<String>,
    /// The timers, schedules and reports of workers that never ran, such as `timer reminders`.
    pub never_ran: Vec<String>,
    /// The named errors that no call has returned. Native code does not list its errors.
    pub errors_never_returned: Vec<String>,
    /// The variants of stored enums that no step has written, such as `orders.state = Cancelled`.
    pub variants_never_stored: Vec<String>,
    /// In a compiled module, the author's lines that never ran in full, such as `src/lib.rs:27` or `src/module.ts:40-44`.
    /// In Rust, only a line that can panic leaves a trace, so a line that is missing here may not have run.
    pub unreached_code: Vec<String>,
    /// True if the coverage of the module's code has guided the whole search.
    pub has_coverage: bool,
    /// The first bug that was found.
    pub bug: Option<Bug>,
}

/// The state of a running [`Search`](crate::Search).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchProgress {
    /// The time since the first step.
    pub elapsed: Duration,
    /// The number of steps so far.
    pub steps: u64,
    /// The number of steps that have reached something new.
    pub discoveries: u64,
    /// The number of commands and queries that have not succeeded yet.
    pub unreached_functions: usize,
}

impl fmt::Display for SearchProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { elapsed, steps, discoveries, unreached_functions } = self;
        write!(
            f,
            "{} s: {steps} steps, of which {discoveries} reached something new",
            elapsed.as_secs()
        )?;
        write!(f, "; functions without a success: {unreached_functions}")
    }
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
        let Self { seed, steps, last_discovery, .. } = self;
        if let Some(Bug { cause, .. }) = &self.bug {
            return format!("{cause}\nfound after {steps} steps with the seed {seed}");
        }
        let mut text = format!("no bug in {steps} steps with the seed {seed}");
        text += &match steps - last_discovery {
            stale if stale >= *last_discovery => format!("\nthe last {stale} reached nothing new"),
            _ => {
                format!("\nstep {last_discovery} still reached something new, so search for longer")
            }
        };
        if self.invariants.is_empty() && self.rules.is_empty() {
            text += "\nthe module has no invariants or rules, so only traps and failed hooks count";
        }
        if !self.has_coverage {
            text += "\nwithout coverage of the code, the search has followed only writes, results and log lines";
        }
        for (title, names) in [
            ("invariants", &self.invariants),
            ("rules", &self.rules),
            ("not tried", &self.not_tried),
            ("never ran", &self.never_ran),
            ("errors that no call returned", &self.errors_never_returned),
            ("variants that no step stored", &self.variants_never_stored),
            ("lines that never ran in full", &self.unreached_code),
        ] {
            if !names.is_empty() {
                text += &format!("\n{title}: {}", names.join(", "));
            }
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
