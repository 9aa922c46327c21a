//! Finds the first operation of the log after which an invariant begins to fail.
//!
//! An invariant can break and hold again, so halving the log could miss a failure. The search therefore goes forward,
//! and checks the *state* after each operation, also inside an entry. On large data that takes too long. So once the
//! checks have read [`FREE_READS`] keys, the search skips states, in proportion to the cost of a check. If a failure
//! follows skipped states, another *pass* begins at the last check, and skips fewer.
//!
//! The [`Findings`] count the states that were not checked, because these may hide an earlier failure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_core::entry::Entry;
use quorate_core::{query, stored_modules};
use quorate_deployment::ScratchState;
use quorate_upgrade::TrialState as _;

use crate::archive::ReplayRange;
use crate::error::{Error, Result};
use crate::invariants::{BrokenInvariant, InvariantCheck, Obstacle, Verdicts};
use crate::origin::Origin;
use crate::past::Past;
use crate::replay::Step;

/// No state is skipped until the checks have read this many keys, which takes some seconds.
const FREE_READS: u64 = 1_000_000;
/// Afterwards, the checks read this many keys for each operation. They then take about as long as the replay.
const READS_PER_OPERATION: u64 = 10;
/// A later pass checks at least this many of the states that the pass before it has skipped.
const CHECKS_PER_PASS: u64 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// Skips states if the data is large.
    Limited,
    EveryState,
}

/// The result of [`bisect`]. The counts end at the breach, if there is one.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    pub breach: Option<Breach>,
    /// The failures that had begun before the search, or in a gap of the archive, each with the entry of that state.
    pub older_failures: Vec<(u64, BrokenInvariant)>,
    /// There are several ranges if the archive has gaps.
    pub searched: Vec<RangeInclusive<u64>>,
    /// The states in these entries, without those before the first data.
    pub states: u64,
    /// The number of states in which each invariant was checked.
    pub checks: BTreeMap<String, u64>,
    /// The number of states that were skipped to save time.
    pub skipped: u64,
    /// The reasons why other states were not checked.
    pub obstacles: BTreeSet<Obstacle>,
}

impl Findings {
    /// Returns the number of states in which an invariant did not run: the broken one, or else the least checked one.
    pub fn unchecked_states(&self) -> u64 {
        let checks = match &self.breach {
            Some(breach) => self.checks.get(&breach.invariant.name),
            None => self.checks.values().min(),
        };
        self.states - checks.unwrap_or(&0)
    }
}

/// An operation after which an invariant fails.
#[derive(Debug, Clone)]
pub struct Breach {
    pub origin: Origin,
    pub invariant: BrokenInvariant,
    /// False if the invariant could not run before the operation, for example because the operation has deployed it.
    pub held_before: bool,
    /// The last whole entry that was checked before the operation. A migration in steps began after it.
    pub previous_entry: u64,
}

/// Searches the operations after the entry `after`, or all operations if it is 0.
///
/// # Errors
/// If a state cannot be rebuilt.
pub async fn bisect<'a>(
    past: Past<'a>,
    check: &InvariantCheck<'a>,
    after: u64,
    effort: Effort,
) -> Result<Findings> {
    let mut search = Search {
        check,
        findings: Findings::default(),
        holding: BTreeSet::new(),
        failing: BTreeSet::new(),
        checked: Point::end_of(after),
        pace: Pace::new(effort),
    };
    for range in past.ranges_after(after).await? {
        search.follow(past, range).await?;
        let breach = search.findings.breach.as_ref();
        let last = breach.map_or(range.last, |breach| breach.origin.index);
        let has_ended = breach.is_some();
        search.findings.searched.push(range.after + 1..=last);
        if has_ended {
            break;
        }
    }
    // An invariant that the last module lacks was withdrawn, so it need not have run in all states.
    let Search { mut findings, holding, failing, .. } = search;
    findings.checks.retain(|name, _| holding.contains(name) || failing.contains(name));
    Ok(findings)
}

/// Names the state after one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Point {
    index: u64,
    position: u32,
}

impl Point {
    fn end_of(index: u64) -> Self {
        Self { index, position: u32::MAX }
    }

    /// Returns the last entry that is complete at this point.
    fn complete_entry(self) -> u64 {
        if self == Self::end_of(self.index) { self.index } else { self.index - 1 }
    }
}

/// Decides which states are checked.
#[derive(Debug)]
struct Pace {
    free_reads: u64,
    /// Limits `to_skip`.
    skip_max: u64,
    /// The number of states to skip after the last check.
    to_skip: u64,
    /// The number of states that were skipped since the last check.
    skipped: u64,
    /// A state at which an earlier pass has seen a failure. It is never skipped.
    failure: Option<Point>,
}

impl Pace {
    fn new(effort: Effort) -> Self {
        let skip_max = match effort {
            Effort::Limited => u64::MAX,
            Effort::EveryState => 0,
        };
        Self { free_reads: FREE_READS, skip_max, to_skip: 0, skipped: 0, failure: None }
    }

    /// Returns true, and counts the state, if it is skipped.
    fn skips(&mut self, point: Point) -> bool {
        let is_skipped = self.skipped < self.to_skip && self.failure != Some(point);
        self.skipped += u64::from(is_skipped);
        is_skipped
    }

    fn count_check(&mut self, reads: u64) {
        self.free_reads = self.free_reads.saturating_sub(reads);
        let due = if self.free_reads > 0 { 0 } else { reads / READS_PER_OPERATION };
        self.to_skip = due.min(self.skip_max);
        self.skipped = 0;
    }

    /// Prepares a pass over the states that were skipped before a failure.
    fn narrow(&mut self, failure: Point) {
        self.skip_max = self.skipped / CHECKS_PER_PASS;
        self.to_skip = self.skip_max;
        self.skipped = 0;
        self.failure = Some(failure);
    }
}

/// Ends a pass before the last entry.
enum Stop {
    /// The findings have a breach.
    Found,
    /// An invariant has begun to fail in one of the states that were skipped.
    Narrow,
    Error(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

struct Search<'c, 'a> {
    check: &'c InvariantCheck<'a>,
    /// Up to `checked`.
    findings: Findings,
    /// The invariants that held at the last check.
    holding: BTreeSet<String>,
    /// The invariants that failed when they last ran.
    failing: BTreeSet<String>,
    checked: Point,
    pace: Pace,
}

impl<'a> Search<'_, 'a> {
    /// Searches consecutive entries, in as many passes as a breach needs.
    async fn follow(&mut self, past: Past<'a>, range: ReplayRange) -> Result<()> {
        let host = self.check.host;
        let mut replay = past.replay_to(host, range.after).await?;
        self.check_first_state(range.after, &ScratchState::new(replay.state()))?;
        loop {
            let mut last_point = self.checked;
            let observe = async |step: Step<'_>| self.follow_entry(&step, &mut last_point).await;
            let mut ended = replay.follow_to(range.last, observe).await;
            if ended.is_ok() {
                ended = self.check_last_state(last_point, &ScratchState::new(replay.state()));
            }
            match ended {
                Ok(()) | Err(Stop::Found) => return Ok(()),
                Err(Stop::Error(error)) => return Err(error),
                Err(Stop::Narrow) => {
                    drop(replay);
                    replay = past.replay_to(host, self.checked.complete_entry()).await?;
                }
            }
        }
    }

    /// Checks the state at the start of a range. No operation of the range has caused its failures.
    fn check_first_state(&mut self, index: u64, copy: &ScratchState) -> Result<()> {
        let outcome = self.check.run(copy)?;
        let broken = outcome.iter().flat_map(|verdicts| &verdicts.broken);
        for invariant in broken.filter(|invariant| !self.failing.contains(&invariant.name)) {
            self.findings.older_failures.push((index, invariant.clone()));
        }
        self.accept(Point::end_of(index), outcome, copy)
    }

    /// Checks the state at the end of a range, if it was skipped.
    fn check_last_state(&mut self, point: Point, copy: &ScratchState) -> Result<(), Stop> {
        if self.pace.skipped == 0 {
            return Ok(());
        }
        self.pace.skipped -= 1;
        let outcome = self.check.run(copy)?;
        if self.new_failure(&outcome).is_some() {
            self.pace.narrow(point);
            return Err(Stop::Narrow);
        }
        Ok(self.accept(point, outcome, copy)?)
    }

    /// Checks the states after the operations of an entry. Sets `last_point` to the last of them.
    async fn follow_entry(&mut self, step: &Step<'_>, last_point: &mut Point) -> Result<(), Stop> {
        if is_inside_migration(step)? {
            return Ok(());
        }
        for position in 0..step.result.results.len() as u32 {
            let point = Point { index: step.result.index, position };
            if point <= self.checked {
                continue;
            }
            *last_point = point;
            if !self.pace.skips(point) {
                self.check_operation(step, point)?;
                // A check can take long, and the caller must be able to handle Ctrl-C.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn check_operation(&mut self, step: &Step<'_>, point: Point) -> Result<(), Stop> {
        let copy = self.state_after(step, point.position)?;
        let outcome = self.check.run(&copy)?;
        let Some(invariant) = self.new_failure(&outcome) else {
            return Ok(self.accept(point, outcome, &copy)?);
        };
        if self.pace.skipped > 0 {
            self.pace.narrow(point);
            return Err(Stop::Narrow);
        }
        let origin = self.origin(step, point.position)?;
        let held_before = self.holding.contains(&invariant.name);
        let previous_entry = self.checked.index.min(point.index - 1);
        self.accept(point, outcome, &copy)?;
        self.findings.breach = Some(Breach { origin, invariant, held_before, previous_entry });
        Err(Stop::Found)
    }

    /// Returns a copy of the state after the operation at `position`. An operation never depends on later ones, so a
    /// shortened entry leads to that state.
    fn state_after(&self, step: &Step<'_>, position: u32) -> Result<ScratchState> {
        let copy = ScratchState::new(Arc::clone(step.before));
        let operations = position as usize + 1;
        if operations == step.result.results.len() {
            copy.write(step.result.writes.clone());
        } else {
            let mut entry = Entry::decode(step.content).map_err(Error::fault)?;
            entry.operations.truncate(operations);
            let skips = &step.skips[..step.skips.partition_point(|skip| skip.position <= position)];
            copy.apply(self.check.host.engine(), step.result.index, &entry, skips)?;
        }
        Ok(copy)
    }

    fn origin(&self, step: &Step<'_>, position: u32) -> Result<Origin> {
        let entry = Entry::decode(step.content).map_err(Error::fault)?;
        let operation = &entry.operations[position as usize];
        Ok(Origin::of(step, position, operation, self.check.host.engine())?)
    }

    fn new_failure(&self, outcome: &Result<Verdicts, Obstacle>) -> Option<BrokenInvariant> {
        let broken = &outcome.as_ref().ok()?.broken;
        broken.iter().find(|invariant| !self.failing.contains(&invariant.name)).cloned()
    }

    /// Adds a check, and the states that were skipped before it, to the findings.
    fn accept(
        &mut self,
        point: Point,
        outcome: Result<Verdicts, Obstacle>,
        copy: &ScratchState,
    ) -> Result<()> {
        self.findings.skipped += self.pace.skipped;
        self.findings.states += self.pace.skipped;
        self.pace.count_check(copy.keys_read());
        self.checked = point;
        self.holding.clear();
        let Verdicts { holding, broken } = match outcome {
            Ok(verdicts) => verdicts,
            // Until the application is installed, there is nothing to check.
            Err(_) if stored_modules::is_data_empty(copy)? => return Ok(()),
            Err(obstacle) => {
                self.findings.obstacles.insert(obstacle);
                Verdicts::default()
            }
        };
        self.findings.states += 1;
        for name in holding {
            *self.findings.checks.entry(name.clone()).or_default() += 1;
            self.failing.remove(&name);
            self.holding.insert(name);
        }
        for BrokenInvariant { name, .. } in broken {
            *self.findings.checks.entry(name.clone()).or_default() += 1;
            self.failing.insert(name);
        }
        Ok(())
    }
}

/// Returns true if a migration hides its changes after the entry. The visible data is then that from before it.
fn is_inside_migration(step: &Step<'_>) -> Result<bool> {
    if step.result.migration_step.is_none() {
        return Ok(false);
    }
    let after = ScratchState::new(Arc::clone(step.before));
    after.write(step.result.writes.clone());
    Ok(query::migration(&after)?.is_some_and(|migration| migration.hides_changes()))
}
