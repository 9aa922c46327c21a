//! Runs archived commands with a new module, and compares its answers with those that clients got.
//!
//! The new module runs on a copy of the state, after its migration. A deployment in the log cannot apply to
//! this copy, so the comparison starts again with a new copy after each one.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_core::apply::{EntryResult, Skip, apply_skipping};
use quorate_core::entry::{Entry, Operation};
use quorate_core::module::{ModuleHash, ModuleLimits};
use quorate_core::records::{ActiveModule, ModuleRecord, NotActivated, Record as _, StateMeta};
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{StateView, Value};
use quorate_core::{keys, query, stored_modules};
use quorate_engine::Engine;
use quorate_node::modules::{AddedFields, PayloadText, address_to};
use quorate_schema::Schema;

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::names::ClusterId;
use crate::origin::Origin;
use crate::replay::{Replay, Step};
use crate::scratch::{Host, Scratch};

/// Index of the activation on the copy. No entry of the log has it.
const ACTIVATION_INDEX: u64 = u64::MAX - 1;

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
    let mut comparison =
        Comparison { host, cluster, candidate, trial: None, refusal: None, summary };
    for (before, last) in archive.since(since_us).await? {
        let mut replay = Replay::up_to(archive, host, before).await?;
        comparison.trial = None;
        let observe = async |step: Step<'_>| {
            comparison.follow(&step).await?.into_iter().try_for_each(&mut show)
        };
        replay.follow_to(last, observe).await?;
        comparison.summary.searched.push(before + 1..=last);
    }
    match comparison.refusal {
        Some((_, why)) => Err(Error::NotActivated(why).into()),
        None => Ok(comparison.summary),
    }
}

struct Comparison<'a> {
    host: &'a dyn Host,
    cluster: ClusterId,
    candidate: Candidate<'a>,
    trial: Option<Trial>,
    /// The module that the candidate could not replace at the last attempt, and the reason.
    refusal: Option<(ModuleHash, String)>,
    summary: Summary,
}

impl Comparison<'_> {
    /// Applies an entry to the copy too.
    async fn follow(&mut self, step: &Step<'_>) -> Result<Vec<Difference>> {
        let mut differences = Vec::new();
        if Entry::may_activate_module(step.content) {
            self.trial = None;
            return Ok(differences);
        }
        let mut entry = Entry::decode(step.content).map_err(Error::fault)?;
        let requests = entry.operations.iter().filter(|it| is_request(it)).count() as u64;
        if self.trial.is_none() && requests > 0 {
            self.begin_trial(step).await?;
        }
        let Some(trial) = &self.trial else {
            self.summary.skipped += requests;
            return Ok(differences);
        };
        let engine = self.host.engine();
        address_to(&mut entry, trial.replaced.hash, trial.module);
        let would = trial.apply(engine, step.result.index, &entry, step.skips).await?.results;
        self.summary.compared += requests;
        let results = step.result.results.iter().zip(&would);
        for ((position, operation), (was, would)) in (0..).zip(&entry.operations).zip(results) {
            if was == would || !is_request(operation) {
                continue;
            }
            if trial.is_extended(was, would) {
                self.summary.extended += 1;
                continue;
            }
            self.summary.differing += 1;
            let limits = &query::limits(&**step.before)?.module;
            let text = |module| PayloadText { engine, module, limits, bytes_max: usize::MAX };
            differences.push(Difference {
                origin: Origin::of(step, position, operation, engine)?,
                was: text(trial.replaced.hash).result(was),
                would: text(trial.module).result(would),
            });
        }
        Ok(differences)
    }

    async fn begin_trial(&mut self, step: &Step<'_>) -> Result<()> {
        let Some(replaced) = query::active_module(&**step.before)? else { return Ok(()) };
        let was_refused = self.refusal.as_ref().is_some_and(|(hash, _)| *hash == replaced.hash);
        if was_refused || query::migration(&**step.before)?.is_some() {
            return Ok(());
        }
        let scratch = Scratch::new(self.host, self.cluster)?;
        scratch.copy_from(step.scratch).await?;
        let module = stored_modules::hash_of(self.candidate.code);
        let mut trial = Trial { scratch, replaced, module, added_fields: AddedFields::default() };
        self.refusal = None;
        match trial.activate(self.host.engine(), self.candidate).await {
            Ok(()) => self.trial = Some(trial),
            Err(Error::NotActivated(why)) => self.refusal = Some((trial.replaced.hash, why)),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns true if a client gets the result of the operation.
fn is_request(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Command { .. }
            | Operation::KeyedCommand { .. }
            | Operation::UserCommand { .. }
            | Operation::CreateSession(_)
    )
}

/// A copy of the state in which `module` has replaced the active module.
struct Trial {
    scratch: Scratch,
    replaced: ActiveModule,
    module: ModuleHash,
    added_fields: AddedFields,
}

impl Trial {
    async fn activate(&mut self, engine: &Engine, candidate: Candidate<'_>) -> Result<()> {
        let (hash, expected) = (self.module, Some(self.replaced.hash));
        if expected == Some(hash) {
            return Ok(());
        }
        // The limit on stored modules does not matter here, so the code is written without operations.
        let chunks = stored_modules::chunks(candidate.code);
        let total = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        let record = ModuleRecord { total, present: total, bytes: candidate.code.len() as u64 };
        self.write([(keys::module(hash), Some(record.to_bytes().into()))]);
        self.write((0..).zip(chunks).map(|(n, it)| (keys::module_chunk(hash, n), Some(it.into()))));
        let view = self.scratch.state.view();
        let schemas = Schema::stored(&*view, None)?.zip(Schema::stored(&*view, Some(hash))?);
        if let Some((old, new)) = schemas {
            self.added_fields = AddedFields::between(old.document(), new.document());
        }
        let time_us = query::meta(&*view)?.time_us;
        drop(view);

        let argument = candidate.argument.to_vec();
        let mut next = Some(Operation::Activate { expected, hash, argument });
        while let Some(operation) = next {
            let entry = Entry { time_us: 0, seed: [0; 16], operations: vec![operation] };
            let applied = self.apply(engine, ACTIVATION_INDEX, &entry, &[]).await?;
            if let [OperationResult::NotActivated(why)] = &*applied.results {
                return Err(Error::NotActivated(self.explain(why)));
            }
            next = applied.migration_step.map(|number| Operation::MigrationStep { number });
        }
        // The cluster did not get these entries, but both modules must see the same time.
        let meta = StateMeta { time_us, ..query::meta(&*self.scratch.state.view())? };
        self.write([(keys::META.to_vec(), Some(meta.to_bytes().into()))]);
        Ok(())
    }

    fn explain(&self, why: &NotActivated) -> String {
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
        let manifest = &self.replaced.manifest;
        format!("in place of {} {}: {detail} ({})", manifest.name, manifest.version, why.slug())
    }

    async fn apply(
        &self,
        engine: &Engine,
        index: u64,
        entry: &Entry,
        skips: &[Skip],
    ) -> Result<EntryResult> {
        let view: Arc<dyn StateView> = self.scratch.state.view();
        let mut applied = apply_skipping(&view, engine, index, &entry.encode(), skips, None)?;
        drop(view);
        self.write(std::mem::take(&mut applied.writes));
        self.scratch.state.wait_for_capacity().await?;
        Ok(applied)
    }

    /// The copy stays at the position at which it was made, since nothing reads that.
    fn write(&self, writes: impl IntoIterator<Item = (Vec<u8>, Option<Value>)>) {
        let state = &self.scratch.state;
        let position = state.applied().expect("a snapshot was installed");
        state.commit(position, writes.into_iter().collect(), None);
    }

    fn is_extended(&self, was: &OperationResult, would: &OperationResult) -> bool {
        use OperationResult::Responded;
        matches!(
            (was, would),
            (
                Responded { response: Response::Success(was), .. },
                Responded { response: Response::Success(would), .. },
            ) if self.added_fields.explain_payloads(&self.replaced.manifest, was, would)
        )
    }
}
