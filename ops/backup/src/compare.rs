//! Runs archived commands with a new module, and compares its answers, requests and failures with the original ones.
//!
//! The archive is replayed as usual, which gives the original answers. Each entry is also applied to a copy of the
//! state in which the new module, the *candidate*, is active. The copy is made at the first command, and the
//! candidate's migration runs on it. A deployment in the log cannot apply to the copy, so the copy is dropped there,
//! and made again at the next command.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_core::apply::apply_skipping;
use quorate_core::entry::{Entry, Operation};
use quorate_core::key::Key;
use quorate_core::module::{Manifest, ModuleHash, ModuleLimits};
use quorate_core::records::{FeatureLevels, NotActivated, Record as _};
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{StateView, Value};
use quorate_core::{keys, levels, query, split, stored_modules};
use quorate_deployment::dry_run::answers::{
    Comparison, DifferenceKind, EntryComparison, PayloadText, is_event, is_request,
    unpaused_operations,
};
use quorate_engine::Engine;
use quorate_upgrade::{Activation, Rebuild, TrialState};

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::names::ClusterId;
use crate::origin::Origin;
use crate::replay::{Replay, Step};
use crate::scratch::{Host, Scratch};

/// The module to try.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub code: &'a [u8],
    /// Argument of its migration.
    pub argument: &'a [u8],
}

/// No entry of the log has a seed for the activation of a candidate, so it gets a fixed one.
pub(crate) const ACTIVATION_SEED: [u8; 16] = [0; 16];

impl Candidate<'_> {
    /// Stores the candidate, whose hash is `hash`, in `copy`. Returns its activation, of which no step has run.
    pub(crate) fn activation<'s, S: TrialState>(
        &self,
        copy: &'s S,
        engine: &Engine,
        hash: ModuleHash,
        replaced: ModuleHash,
    ) -> Result<Activation<'s, S>> {
        copy.store_module(hash, self.code);
        // The candidate's library needs a recent level to work in steps. But distinct times would shift the clock of its
        // commands, so each answer with a time would differ from that in an older archive.
        let current = query::levels(&*copy.view())?;
        let core = current.core.max(levels::DISTINCT_TIMES - 1);
        let raised = FeatureLevels { core, ..current };
        copy.write([(keys::LEVELS, Some(raised.to_bytes().into()))]);
        let argument = self.argument.to_vec();
        let operation = Operation::Activate { expected: Some(replaced), hash, argument };
        let operation = Rebuild::Unproven.describe(operation, &copy.view(), engine)?;
        Ok(Activation::new(copy, operation)?)
    }
}

/// An operation at which the candidate has a different answer, request or failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub origin: Origin,
    /// The original behaviour.
    pub was: String,
    /// The candidate's behaviour.
    pub would: String,
}

/// Counts of *requests*: the commands and new sessions whose answers reach a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The entries that were replayed. There are several ranges if the archive has gaps.
    pub searched: Vec<RangeInclusive<u64>>,
    pub compared: u64,
    /// Timers and hooks that were compared too.
    pub events: u64,
    pub differing: u64,
    /// The part of `differing` that has trapped, and succeeds with the candidate.
    pub fixed: u64,
    /// Answers that only have new fields, which clients ignore.
    pub extended: u64,
    /// Requests that were not compared: a migration was running, or the candidate cannot replace their module.
    pub skipped: u64,
}

/// Calls `show` for each answer that would be different with the candidate, from the time `since_us` on, in
/// microseconds since the Unix epoch.
///
/// # Errors
/// If an object is damaged or missing, if the candidate cannot replace the module of the newest commands, or if
/// `show` fails.
pub async fn compare<E: From<Error>>(
    archive: &Archive<'_>,
    host: &dyn Host,
    candidate: Candidate<'_>,
    since_us: u64,
    mut show: impl FnMut(Difference) -> Result<(), E>,
) -> Result<Summary, E> {
    check_code(host, candidate.code)?;
    let mut trial = Trial {
        host,
        cluster: archive.timeline.cluster,
        candidate,
        copy: None,
        refusal: None,
        summary: Summary::default(),
    };
    for range in archive.ranges_since(since_us).await? {
        let mut replay = Replay::up_to(archive, host, range.after).await?;
        // A gap lies between two ranges, so the copy from the previous range is outdated.
        trial.copy = None;
        let observe = async |step: Step<'_>| {
            for difference in trial.follow(&step).await? {
                show(difference)?;
            }
            Ok::<(), E>(())
        };
        replay.follow_to(range.last, observe).await?;
        trial.summary.searched.push(range.entries());
    }
    // `make_copy` clears the refusal once the candidate can replace a later module. So only a refusal for the module of
    // the newest commands is an error.
    match trial.refusal {
        Some(refusal) => Err(Error::NotActivated(refusal.reason).into()),
        None => Ok(trial.summary),
    }
}

/// Refuses an invalid file before the replay begins. The cluster's limits on sizes are checked at the activation.
pub(crate) fn check_code(host: &dyn Host, code: &[u8]) -> Result<()> {
    // The limits of the cluster are not known yet, so allow any size.
    let limits = ModuleLimits {
        module_bytes_max: u64::MAX,
        memory_bytes_max: u64::MAX,
        ..ModuleLimits::default()
    };
    host.engine().check(code, &limits).map_err(|why| Error::NotActivated(why.detail))?;
    Ok(())
}

/// The state of a comparison, between the entries of the replay.
struct Trial<'a> {
    host: &'a dyn Host,
    cluster: ClusterId,
    candidate: Candidate<'a>,
    copy: Option<CandidateState>,
    /// Set if the last attempt to activate the candidate has failed.
    refusal: Option<Refusal>,
    summary: Summary,
}

/// A copy of the state in which the candidate has replaced the active module.
struct CandidateState {
    /// The temporary store with the copy.
    scratch: Scratch,
    comparison: Comparison,
    /// The names of the timers that have failed in the cluster, and succeeded with the candidate.
    fixed_timers: BTreeSet<Vec<u8>>,
}

struct Refusal {
    /// The module that the candidate could not replace.
    module: ModuleHash,
    reason: String,
}

impl Trial<'_> {
    /// Takes the entry that the replay has just applied, applies it to the copy too, and returns the answers that
    /// differ. Makes or drops the copy if necessary, and counts the entry's requests in the summary.
    async fn follow(&mut self, step: &Step<'_>) -> Result<Vec<Difference>> {
        // A deployment in the log expects the original module, so it cannot apply to the copy.
        if Entry::may_activate_module(step.content) {
            self.copy = None;
            return Ok(Vec::new());
        }
        let mut entry = Entry::decode(step.content).map_err(Error::fault)?;
        // The operations of a split name the original module, so they cannot apply to the copy either.
        if matches!(entry.operations.first(), Some(Operation::Split(_))) {
            self.copy = None;
        }
        let requests = unpaused_operations(&entry)
            .filter(|(_, operation)| is_request(operation))
            .count() as u64;
        let events = entry.operations.iter().filter(|operation| is_event(operation)).count() as u64;
        if self.copy.is_none() && requests + events > 0 {
            self.make_copy(step).await?;
        }
        let Some(CandidateState { scratch, comparison, fixed_timers }) = &mut self.copy else {
            self.summary.skipped += requests;
            return Ok(Vec::new());
        };
        let engine = self.host.engine();
        // A command may name the module that it is meant for, and the candidate would refuse it. So let such commands
        // name the candidate.
        comparison.address(&mut entry);
        self.summary.compared += requests;
        self.summary.events += events;

        let index = step.result.index;
        let content = entry.encode();
        let mut differences = Vec::new();
        // The original results are given, so only the candidate can drop a call.
        let mut rounds = EntryComparison::new(step.skips);
        let writes = loop {
            let results =
                apply_skipping(&scratch.view(), engine, index, &content, &rounds.skips(), None)?;
            for found in rounds.select(comparison.differences(&entry, step.result, &results)) {
                let operation = &entry.operations[found.position as usize];
                if let Operation::FireTimer { name, .. } = operation {
                    // The cluster repeats a failed timer, which the candidate has finished.
                    let is_retry = found.was.has_failed()
                        && matches!(found.would.result, Some(OperationResult::Refused(_)));
                    if is_retry && fixed_timers.contains(name) {
                        continue;
                    }
                    if found.kind == DifferenceKind::FixedTrap {
                        fixed_timers.insert(name.clone());
                    }
                }
                if found.kind == DifferenceKind::NewFields {
                    self.summary.extended += 1;
                    continue;
                }
                self.summary.differing += 1;
                self.summary.fixed += u64::from(found.kind == DifferenceKind::FixedTrap);
                let limits = &query::limits(&**step.before)?.module;
                let text = |module| PayloadText { engine, module, limits, bytes_max: usize::MAX };
                differences.push(Difference {
                    origin: Origin::of(step, found.position, operation, engine)?,
                    was: text(comparison.replaced).observation(&found.was),
                    would: text(comparison.new).observation(&found.would),
                });
            }
            if rounds.is_complete() {
                break results.writes;
            }
        };
        scratch.write(writes);
        scratch.state.wait_for_capacity().await?;
        Ok(differences)
    }

    /// Sets `self.copy` to a copy of the state before `step`, in which the candidate is active. Makes no copy without
    /// an active module, during a migration or split, or if the candidate cannot replace the active module.
    async fn make_copy(&mut self, step: &Step<'_>) -> Result<()> {
        let Some(active) = query::active_module(&**step.before)? else { return Ok(()) };
        let was_refused =
            self.refusal.as_ref().is_some_and(|refusal| refusal.module == active.hash);
        let is_busy = query::migration(&**step.before)?.is_some()
            || split::current(&**step.before)?.is_some();
        if was_refused || is_busy {
            return Ok(());
        }
        let scratch = Scratch::new(self.host, self.cluster)?;
        scratch.copy_from(step.scratch).await?;
        let hash = stored_modules::hash_of(self.candidate.code);
        // If the candidate is the active module itself, the copy needs no activation.
        if hash != active.hash {
            let failure = self.activate(&scratch, hash, active.hash).await?;
            if let Some(failure) = failure {
                let reason = explain(&failure, &active.manifest);
                self.refusal = Some(Refusal { module: active.hash, reason });
                return Ok(());
            }
        }
        let comparison = Comparison::new(&**step.before, &*scratch.view(), hash)?;
        self.copy = Some(CandidateState { scratch, comparison, fixed_timers: BTreeSet::new() });
        self.refusal = None;
        Ok(())
    }

    /// Activates the candidate, whose hash is `hash`, with all steps of its migration. Returns the failure, if any.
    async fn activate(
        &self,
        scratch: &Scratch,
        hash: ModuleHash,
        replaced: ModuleHash,
    ) -> Result<Option<NotActivated>> {
        let engine = self.host.engine();
        let mut activation = self.candidate.activation(scratch, engine, hash, replaced)?;
        loop {
            let has_next_step = activation.step(engine, ACTIVATION_SEED)?;
            if !has_next_step || activation.failure.is_some() {
                return Ok(activation.failure);
            }
            scratch.state.wait_for_capacity().await?;
        }
    }
}

/// Says why the candidate could not take the place of the module `replaced`.
pub(crate) fn explain(why: &NotActivated, replaced: &Manifest) -> String {
    let detail = match why {
        NotActivated::Rejected(rejection) => rejection.detail.clone(),
        NotActivated::OtherName => "it has another name".to_owned(),
        NotActivated::NoMigration { from, to } => {
            format!("no migration leads from state version {from} to {to}")
        }
        NotActivated::Failed(Response::Trapped(trap)) => {
            format!("its migration trapped: {}", trap.slug())
        }
        _ => "its migration failed".to_owned(),
    };
    format!("in place of {} {}: {detail} ({})", replaced.name, replaced.version, why.slug())
}

impl TrialState for Scratch {
    fn view(&self) -> Arc<dyn StateView> {
        self.state.view()
    }

    /// The copy keeps the log position at which it was made, because nothing reads that position.
    fn write(&self, writes: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        let position = self.state.applied().expect("a snapshot was installed");
        self.state.commit(position, writes, None);
    }
}
