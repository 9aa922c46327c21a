//! Splits simulated clusters, as `quorate service split` splits real ones. `quorate_core::split::moves` decides the
//! order of the operations. The simulators for Rust and for TypeScript both use this file.
//!
//! A split doubles the partitions of a service. Each function gets the service's *machines* in the order of the
//! partitions after the split. So the first half are the *sources*, which have the data, and the second half are their
//! new *targets*. A *move* is one operation at one of them.
//!
//! A split has four stages:
//!
//! 1. While commands run, each *step* copies some keys of a source. A *parcel* brings the moving rows to its target.
//! 2. In the *pause*, commands wait while the last messages and changes are carried.
//! 3. Partition 1 *switches* to its half of the data, and all other machines follow. Now the split cannot be undone.
//! 4. The machines *tidy* up: they delete the data that they no longer need. Meanwhile, the split is *settling*.

use std::fmt;

use quorate_core::split::moves::{Goal, Halves, Move, Next, next_moves};
use quorate_core::split::{Role, SplitAction, SplitFailure, SplitId, SplitOperation, SplitPlan};

use crate::failure::Problem;
use crate::machine::SimMachine;
use crate::random::Random;
use crate::services::Faults;

/// Commands wait at most this long, in simulated time.
const PAUSE_MILLISECONDS: u32 = 20_000;
/// Number of keys in a step when nothing runs between the moves.
const QUICK_STEP_KEYS: u32 = 256;
/// Maximum number of keys in a step when the test runs commands between the moves.
const SLOW_STEP_KEYS_MAX: usize = 8;
/// The chance that a move is the arrival of an operation that was delayed or repeated earlier, in percent.
const LATE_ARRIVAL_PERCENT: u32 = 10;
/// The chance that the pause begins while much is still left to copy, in percent. Without it, a split would never end
/// if the test's commands change keys faster than the steps copy them.
const EARLY_PAUSE_PERCENT: u32 = 10;

/// Reason why a service was not split, such as the module's list of the collections that have no owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitError {
    message: String,
    /// Set if a step with fewer keys may succeed.
    is_too_large: bool,
}

impl SplitError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_too_large: false }
    }

    /// `detail` describes a trap, for example with the message of a panic.
    pub(crate) fn of_failure(failure: &SplitFailure, detail: Option<&str>) -> Self {
        let message = match detail {
            Some(detail) => format!("{failure} ({detail})"),
            None => failure.to_string(),
        };
        Self { message, is_too_large: failure.is_too_large() }
    }
}

impl From<Problem> for SplitError {
    fn from(problem: Problem) -> Self {
        Self::new(problem.to_string())
    }
}

impl fmt::Display for SplitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SplitError {}

/// The state of a split after a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitProgress {
    /// The service still has its old partitions.
    Running,
    /// Commands wait, and the split continues only when the relays have carried the service's messages.
    WaitsForMessages,
    /// The service has its new partitions. The old ones still have to delete what has moved.
    Settling,
    /// Nothing is left to do.
    Done,
}

/// The way in which a driver makes its moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitPace {
    /// With large steps, and without faults.
    Quick,
    /// With steps of a few keys, and with operations that are lost, repeated or delayed.
    Slow(Faults),
}

/// An operation on its way to a machine.
#[derive(Debug, Clone)]
struct Proposal {
    /// Index of the machine.
    machine: usize,
    action: SplitAction,
}

/// Plays the operator in the split of one service.
#[derive(Debug)]
pub struct SplitDriver {
    id: SplitId,
    random: Random,
    /// Is halved whenever a step is too large for the module's limits.
    step_keys_max: u32,
    /// Delayed and repeated operations that have not arrived yet.
    late: Vec<Proposal>,
}

impl SplitDriver {
    /// Empties the targets, and begins the split.
    ///
    /// # Errors
    /// If the module cannot be split. The sources are unchanged then.
    pub fn begin(
        service: &str,
        seed: u64,
        machines: &mut [&mut SimMachine],
    ) -> Result<Self, SplitError> {
        let mut random = Random::new(seed);
        let id = u128::from(random.number()).to_be_bytes();
        let driver = Self { id, random, step_keys_max: QUICK_STEP_KEYS, late: Vec::new() };
        if let Err(error) = driver.enlist(service, machines) {
            driver.undo(machines)?;
            return Err(error);
        }
        Ok(driver)
    }

    /// Tells each source to begin the split, and its target to expect it. The target gets the limits of its source.
    fn enlist(&self, service: &str, machines: &mut [&mut SimMachine]) -> Result<(), SplitError> {
        let count = machines.len() / 2;
        let (sources, targets) = machines.split_at_mut(count);
        for (partition, (source, target)) in (1..).zip(sources.iter_mut().zip(targets)) {
            let plan = SplitPlan {
                id: self.id,
                service: service.to_owned(),
                partition,
                count: count as u32,
                module: source.module_hash()?,
                // A simulated target has no URLs for clients.
                http: Vec::new(),
            };
            source.apply_split(self.operation(SplitAction::Begin(plan.clone())))?;
            source.check_keys_for_split()?;
            target.become_empty()?;
            let limits = source.limits().clone();
            target.set_limits(limits).map_err(|error| SplitError::new(error.to_string()))?;
            target.apply_split(self.operation(SplitAction::Expect(plan)))?;
        }
        Ok(())
    }

    /// Makes one move. The switch of partition 1 is an exception: all other machines switch in the same move.
    ///
    /// # Errors
    /// If the module fails. [`SplitDriver::undo`] must follow.
    pub fn make_move(
        &mut self,
        machines: &mut [&mut SimMachine],
        pace: SplitPace,
    ) -> Result<SplitProgress, SplitError> {
        if self.has_switched(machines)? {
            let has_tidied = self.tidy_one(machines)?;
            return Ok(if has_tidied { SplitProgress::Settling } else { SplitProgress::Done });
        }
        if !self.late.is_empty() && self.random.happens(LATE_ARRIVAL_PERCENT) {
            let proposal = self.random.take(&mut self.late);
            self.deliver(machines, proposal)?;
        } else {
            match self.choose_next(machines, pace)? {
                Next::Moves(mut moves) => {
                    let chosen = self.random.take(&mut moves);
                    let proposal = proposal_for(chosen, machines)?;
                    self.transmit(machines, proposal, pace)?;
                }
                Next::WaitForMessages => return Ok(SplitProgress::WaitsForMessages),
                // The pause has lasted too long. Let commands run again, and try another pause later.
                Next::Expired => self.reach(machines, Goal::Thaw)?,
                other => return Err(cannot_continue(&other)),
            }
        }
        if !self.has_switched(machines)? {
            return Ok(SplitProgress::Running);
        }
        self.switch_the_others(machines)?;
        Ok(SplitProgress::Settling)
    }

    /// Lets all other machines follow partition 1, which has just switched.
    fn switch_the_others(&self, machines: &mut [&mut SimMachine]) -> Result<(), SplitError> {
        self.reach(machines, Goal::Finish { milliseconds: PAUSE_MILLISECONDS })?;
        let (sources, targets) = machines.split_at_mut(machines.len() / 2);
        // A simulated command has its log index as its idempotency key, and a target has received the idempotency keys
        // of its source. So the target's log must continue with higher indexes, or commands would look like repeats.
        for (source, target) in sources.iter().zip(targets) {
            target.continue_log_after(source);
        }
        Ok(())
    }

    /// Cancels the split, and deletes the copies that it has made in the sources and the targets.
    ///
    /// # Errors
    /// If partition 1 has switched.
    pub fn undo(&self, machines: &mut [&mut SimMachine]) -> Result<(), SplitError> {
        self.reach(machines, Goal::Undo)?;
        while self.tidy_one(machines)? {}
        Ok(())
    }

    fn operation(&self, action: SplitAction) -> SplitOperation {
        SplitOperation { id: self.id, action }
    }

    fn has_switched(&self, machines: &[&mut SimMachine]) -> Result<bool, Problem> {
        Ok(machines[0].split_status()?.has_switched(self.id))
    }

    /// Returns the possible next moves. At first their goal is `CatchUp`, which copies while commands run. Once little
    /// is left to copy, or earlier by chance, the goal becomes `Finish`, which begins the pause and leads to the
    /// switch.
    fn choose_next(
        &mut self,
        machines: &[&mut SimMachine],
        pace: SplitPace,
    ) -> Result<Next, Problem> {
        let keys = match pace {
            SplitPace::Quick => QUICK_STEP_KEYS,
            SplitPace::Slow(_) => 1 + self.random.below(SLOW_STEP_KEYS_MAX) as u32,
        };
        let keys = keys.min(self.step_keys_max);
        let halves = halves_of(machines)?;
        // While partition 1 is in the pause, the goal stays `Finish`.
        let is_paused = halves[0].source.split.as_ref().is_some_and(|split| split.holds_commands());
        if !is_paused && !self.random.happens(EARLY_PAUSE_PERCENT) {
            let next = next_moves(self.id, &halves, Goal::CatchUp, keys);
            if next != Next::Reached {
                return Ok(next);
            }
        }
        Ok(next_moves(self.id, &halves, Goal::Finish { milliseconds: PAUSE_MILLISECONDS }, keys))
    }

    /// Makes all moves for a goal, without faults.
    fn reach(&self, machines: &mut [&mut SimMachine], goal: Goal) -> Result<(), SplitError> {
        loop {
            let moves = match next_moves(self.id, &halves_of(machines)?, goal, self.step_keys_max) {
                Next::Moves(moves) => moves,
                Next::Reached => return Ok(()),
                other => return Err(cannot_continue(&other)),
            };
            for next in moves {
                let Proposal { machine, action } = proposal_for(next, machines)?;
                machines[machine].apply_split(self.operation(action))?;
            }
        }
    }

    /// Lets a machine tidy up once, as its leader would. Returns false if none has anything left to do.
    fn tidy_one(&self, machines: &mut [&mut SimMachine]) -> Result<bool, SplitError> {
        for machine in machines {
            let is_still_in_split = machine.split_status()?.of_split(self.id).is_some();
            if is_still_in_split {
                machine.apply_split(self.operation(SplitAction::Tidy))?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sends an operation to its machine. At a slow pace, it may be delayed, lost or repeated on the way.
    fn transmit(
        &mut self,
        machines: &mut [&mut SimMachine],
        proposal: Proposal,
        pace: SplitPace,
    ) -> Result<(), SplitError> {
        if let SplitPace::Slow(faults) = pace {
            if self.random.happens(faults.delayed) {
                self.late.push(proposal);
                return Ok(());
            }
            if self.random.happens(faults.lost) {
                return Ok(());
            }
            if self.random.happens(faults.repeated) {
                self.late.push(proposal.clone());
            }
        }
        self.deliver(machines, proposal)
    }

    /// Applies an operation. If a step is too large for the module's limits, later steps get half as many keys. That is
    /// not an error, unless the step had only one key.
    fn deliver(
        &mut self,
        machines: &mut [&mut SimMachine],
        Proposal { machine, action }: Proposal,
    ) -> Result<(), SplitError> {
        let smaller_step_keys = match action {
            SplitAction::Step { keys, .. } if keys > 1 => Some(keys / 2),
            _ => None,
        };
        let result = machines[machine].apply_split(self.operation(action));
        let is_too_large = result.as_ref().is_err_and(|error| error.is_too_large);
        if is_too_large && let Some(keys) = smaller_step_keys {
            self.step_keys_max = keys;
            return Ok(());
        }
        result
    }
}

/// Returns the status of each source together with that of its target.
fn halves_of(machines: &[&mut SimMachine]) -> Result<Vec<Halves>, Problem> {
    let (sources, targets) = machines.split_at(machines.len() / 2);
    let mut halves = Vec::new();
    for (source, target) in sources.iter().zip(targets) {
        halves.push(Halves { source: source.split_status()?, target: target.split_status()? });
    }
    Ok(halves)
}

/// Finds the machine and the action for a move. A move's `half` is the index of a source. With two sources, the
/// machines 0 and 1 are the sources, and 2 and 3 are their targets.
fn proposal_for(next: Move, machines: &[&mut SimMachine]) -> Result<Proposal, Problem> {
    let count = machines.len() / 2;
    Ok(match next {
        Move::Propose { half, role: Role::Source, action } => Proposal { machine: half, action },
        Move::Propose { half, role: Role::Target, action } => {
            Proposal { machine: count + half, action }
        }
        Move::Carry { half } => {
            let action = SplitAction::Take { parcel: machines[half].parcel()? };
            Proposal { machine: count + half, action }
        }
    })
}

fn cannot_continue(next: &Next) -> SplitError {
    SplitError::new(match next {
        Next::TooLate => "the split cannot be undone, because the service has switched",
        _ => "the partitions do not agree on the split. Was one of them restored?",
    })
}
