//! Runs archived commands with a new module, and compares its answers with those that clients got.
//!
//! The new module runs on a copy of the state, after its migration. A deployment in the log cannot apply to
//! this copy, so the comparison starts again with a new copy after each one.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_core::entry::{Entry, Operation};
use quorate_core::module::{Manifest, ModuleHash, ModuleLimits};
use quorate_core::records::NotActivated;
use quorate_core::result::Response;
use quorate_core::state::{StateView, Value};
use quorate_core::{query, stored_modules};
use quorate_trial::{Activation, Comparison, PayloadText, TrialState, is_request};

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

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub origin: Origin,
    pub was: String,
    pub would: String,
}

/// Numbers of commands and new sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// There are several ranges if the archive has gaps.
    pub searched: Vec<RangeInclusive<u64>>,
    pub compared: u64,
    pub differing: u64,
    /// Answers that only have new fields, which clients ignore.
    pub extended: u64,
    /// Commands of an earlier module that the new one cannot replace, or during a migration.
    pub skipped: u64,
}

/// Shows each answer after `since_us` that would be different with the candidate.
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
    // A wrong file is refused at once. The limits of the cluster are checked later, at the activation.
    let limits = ModuleLimits {
        module_bytes_max: u64::MAX,
        memory_bytes_max: u64::MAX,
        ..ModuleLimits::default()
    };
    host.engine().check(candidate.code, &limits).map_err(|why| Error::NotActivated(why.detail))?;
    let (cluster, summary) = (archive.timeline.cluster, Summary::default());
    let mut trial = Trial { host, cluster, candidate, copy: None, refusal: None, summary };
    for (before, last) in archive.since(since_us).await? {
        let mut replay = Replay::up_to(archive, host, before).await?;
        trial.copy = None;
        let observe =
            async |step: Step<'_>| trial.follow(&step).await?.into_iter().try_for_each(&mut show);
        replay.follow_to(last, observe).await?;
        trial.summary.searched.push(before + 1..=last);
    }
    match trial.refusal {
        Some((_, why)) => Err(Error::NotActivated(why).into()),
        None => Ok(trial.summary),
    }
}

struct Trial<'a> {
    host: &'a dyn Host,
    cluster: ClusterId,
    candidate: Candidate<'a>,
    /// A copy of the state in which the candidate has replaced the active module.
    copy: Option<(Scratch, Comparison)>,
    /// The module that the candidate could not replace at the last attempt, and the reason.
    refusal: Option<(ModuleHash, String)>,
    summary: Summary,
}

impl Trial<'_> {
    /// Applies an entry to the copy too.
    async fn follow(&mut self, step: &Step<'_>) -> Result<Vec<Difference>> {
        let mut differences = Vec::new();
        if Entry::may_activate_module(step.content) {
            self.copy = None;
            return Ok(differences);
        }
        let mut entry = Entry::decode(step.content).map_err(Error::fault)?;
        let requests = entry.operations.iter().filter(|it| is_request(it)).count() as u64;
        if self.copy.is_none() && requests > 0 {
            self.make_copy(step).await?;
        }
        let Some((copy, comparison)) = &self.copy else {
            self.summary.skipped += requests;
            return Ok(differences);
        };
        let engine = self.host.engine();
        comparison.address(&mut entry);
        let would = copy.apply(engine, step.result.index, &entry, step.skips)?.results;
        copy.state.wait_for_capacity().await?;
        self.summary.compared += requests;
        for found in comparison.differences(&entry, &step.result.results, &would) {
            if found.is_extended {
                self.summary.extended += 1;
                continue;
            }
            self.summary.differing += 1;
            let limits = &query::limits(&**step.before)?.module;
            let text = |module| PayloadText { engine, module, limits, bytes_max: usize::MAX };
            let operation = &entry.operations[found.position as usize];
            differences.push(Difference {
                origin: Origin::of(step, found.position, operation, engine)?,
                was: text(comparison.replaced).result(found.was),
                would: text(comparison.new).result(found.would),
            });
        }
        Ok(differences)
    }

    /// Activates the candidate on a copy of the state before `step`, if that is possible.
    async fn make_copy(&mut self, step: &Step<'_>) -> Result<()> {
        let Some(replaced) = query::active_module(&**step.before)? else { return Ok(()) };
        let was_refused = self.refusal.as_ref().is_some_and(|(hash, _)| *hash == replaced.hash);
        if was_refused || query::migration(&**step.before)?.is_some() {
            return Ok(());
        }
        let copy = Scratch::new(self.host, self.cluster)?;
        copy.copy_from(step.scratch).await?;
        let hash = stored_modules::hash_of(self.candidate.code);
        if hash != replaced.hash {
            copy.store_module(hash, self.candidate.code);
            let (expected, argument) = (Some(replaced.hash), self.candidate.argument.to_vec());
            let mut activation =
                Activation::new(&copy, Operation::Activate { expected, hash, argument })?;
            while activation.step(self.host.engine(), [0; 16])? && activation.failure.is_none() {
                copy.state.wait_for_capacity().await?;
            }
            if let Some(why) = &activation.failure {
                self.refusal = Some((replaced.hash, explain(why, &replaced.manifest)));
                return Ok(());
            }
        }
        let comparison = Comparison::new(&**step.before, &*copy.view(), hash)?;
        (self.copy, self.refusal) = (Some((copy, comparison)), None);
        Ok(())
    }
}

fn explain(why: &NotActivated, replaced: &Manifest) -> String {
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

    /// The copy stays at the position at which it was made, since nothing reads that.
    fn write(&self, writes: impl IntoIterator<Item = (Vec<u8>, Option<Value>)>) {
        let position = self.state.applied().expect("a snapshot was installed");
        self.state.commit(position, writes.into_iter().collect(), None);
    }
}
