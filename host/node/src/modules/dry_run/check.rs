//! The check before an activation: does a module break clients, and does it keep the data?
//!
//! Every deployment runs it, so it is the part of a dry run that fits into a few seconds.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use quorate_admin_api::{CheckReport, DataCheckReport};
use quorate_core::context::CallContext;
use quorate_core::data_check::DataCheck;
use quorate_core::module::{Export, Instance, Manifest, ModuleHash, ModuleReturn, Modules as _};
use quorate_core::query;
use quorate_core::records::{ActiveModule, MigrationDirection, MigrationPhase};
use quorate_core::state::Fault;
use quorate_gateway::place::StoredPlace;
use quorate_runtime::drive::Instant;
use quorate_schema::{Change, Converter, Interface, Kind, Schema};
use quorate_trial::TrialState as _;

use super::{DryRun, DryRunCandidate, ScratchState, TrialActivation};
use crate::modules::activation::ActivationMethod;
use crate::modules::{ActivationRequest, Error, ModuleManager};

/// Time for the migration on a copy of the data.
const MIGRATION_TIME: Duration = Duration::from_secs(3);
/// Time for decoding all values, again for a sample of each collection that was not reached, and again for
/// comparing the rows.
const DECODING_TIME: Duration = Duration::from_secs(2);
/// Fuel for converting one example of a payload.
const CONVERSION_FUEL: u64 = 50_000_000;
/// Time for which an activation relies on an earlier check.
const PASSED_TIME: Duration = Duration::from_secs(60);

/// An activation whose data a client has checked without a refusal, or has chosen not to check. Clients of
/// release 0.1.2 have no other way to skip the check.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::modules) struct PassedCheck {
    /// The entry that activated the module to be replaced.
    since: u64,
    hash: ModuleHash,
    argument: Vec<u8>,
}

impl PassedCheck {
    fn new(active: &ActiveModule, request: &ActivationRequest) -> Self {
        Self { since: active.index, hash: request.hash, argument: request.argument.clone() }
    }
}

impl ModuleManager {
    /// Checks the data before an activation, unless a client has just done that. Cancel-safe.
    ///
    /// # Errors
    /// [`Error::DataUnreadable`], [`Error::LosesData`], and those of [`ModuleManager::check`].
    pub async fn refuse_loss_of_data(
        &self,
        request: &ActivationRequest,
        accepted: &[String],
    ) -> Result<(), Error> {
        let wanted = self.active_module()?.map(|active| PassedCheck::new(&active, request));
        if self.recent_checks().iter().any(|(passed, _)| Some(passed) == wanted.as_ref()) {
            return Ok(());
        }
        match self.check(request, true, accepted).await?.data {
            Some(DataCheckReport { error: Some(error), hint: Some(hint), .. }) => {
                Err(Error::DataUnreadable(format!("{error} ({hint})")))
            }
            Some(DataCheckReport { error: Some(error), .. }) => Err(Error::LosesData(error)),
            _ => Ok(()),
        }
    }

    fn recent_checks(&self) -> MutexGuard<'_, Vec<(PassedCheck, Instant)>> {
        let (now, mut checks) = (self.deps.driver.now(), self.passed_checks.lock());
        checks.retain(|(_, at)| now.saturating_duration_since(*at) < PASSED_TIME);
        checks
    }

    /// Checks a stored module once the nodes have compiled it. Leaves out changes of the data at the places
    /// `accepted`. Changes nothing. Cancel-safe.
    ///
    /// # Errors
    /// Those that [`ModuleManager::activate`] returns before it proposes anything.
    pub async fn check(
        &self,
        request: &ActivationRequest,
        checks_data: bool,
        accepted: &[String],
    ) -> Result<CheckReport, Error> {
        let hash = request.hash;
        self.mark_in_use(hash);
        self.confirm_leader().await?;
        let view = self.deps.state.view();
        let (limits, migration) = (query::limits(&*view)?, query::migration(&*view)?);
        let active = query::active_module(&*view)?.filter(|active| active.hash != hash);
        drop(view);
        let active = match (active, migration) {
            (Some(active), None) => active,
            (Some(_), Some(migration)) if migration.next.hash != hash => {
                return Err(Error::Migrating);
            }
            // Nothing is replaced, or the activation has begun already.
            _ => return Ok(CheckReport::default()),
        };
        if request.expected.is_some_and(|expected| expected != active.hash) {
            return Err(Error::Superseded { active: active.hash });
        }
        let (code, manifest) = self.check_admission(self.code(hash).await?, &limits).await?;
        let method = self.activation_method(request.mode, Some(&active), &manifest)?;
        self.wait_until_ready(hash, request.quorum, request.wait).await?;

        let passed = PassedCheck::new(&active, request);
        let old = Version { hash: active.hash, manifest: active.manifest.clone() };
        let old_code = self.code(active.hash).await?;
        let candidate = DryRunCandidate {
            hash,
            code,
            operation: method.operation(Some(active.hash), hash, request.argument.clone()),
            active: Some(active),
            limits,
            migration_time: MIGRATION_TIME,
            check_time: DECODING_TIME,
            sample_time: DECODING_TIME,
        };
        let turn = Arc::clone(&self.check_turn).lock_owned().await;
        let deps = Arc::clone(&self.deps);
        let checking = self.on_own_thread(turn, move |caller| async move {
            let dry_run = DryRun::new(&deps, &candidate, &caller).await?;
            let mut report = CheckReport::default();
            if checks_data && method == ActivationMethod::Change {
                report.data = dry_run.check_migrated_data().await?;
            }
            // A module with another name is another service, with clients of its own.
            if old.manifest.name == manifest.name {
                let new = Version { hash, manifest };
                report.changes = dry_run.changes((&old, &old_code), (&new, &candidate.code))?;
            }
            Ok(report)
        });
        let mut report = checking.await?;
        if let Some(data) = &mut report.data {
            data.accept(accepted);
        }
        let is_refused = report.data.as_ref().is_some_and(|data| data.error.is_some());
        let mut checks = self.recent_checks();
        checks.retain(|(other, _)| *other != passed);
        if method == ActivationMethod::Change && !is_refused {
            checks.push((passed, self.deps.driver.now()));
        }
        Ok(report)
    }
}

struct Version {
    hash: ModuleHash,
    manifest: Manifest,
}

impl DryRun<'_> {
    /// Returns `None` if the module has no check, or if its migration fails. The activation then fails
    /// too, and says why.
    async fn check_migrated_data(&self) -> Result<Option<DataCheckReport>, Error> {
        let copy = self.copy_with_module(self.deps.state.view());
        let mut check = DataCheck::default();
        match self.activate(&copy).await? {
            TrialActivation::Ended { failure: None, .. } => {}
            TrialActivation::Ended { failure: Some(_), .. } => return Ok(None),
            TrialActivation::Unfinished { .. } => {
                match query::migration(&copy)?.map(|it| (it.phase, it.direction)) {
                    Some((MigrationPhase::Undoing, _)) => return Ok(None),
                    // All values are in their new form. Only indexes may not be complete.
                    Some((MigrationPhase::Forward, MigrationDirection::Prepare)) => {
                        check.is_unprepared = true;
                    }
                    Some((MigrationPhase::Forward, _)) => {
                        return self.check_half_migrated_data(&copy).map(Some);
                    }
                    _ => {}
                }
            }
            TrialActivation::Migrating => return Err(Error::Migrating),
        }
        let Some(mut report) = self.check_data(copy.view(), check).await? else { return Ok(None) };
        self.compare_data(&copy, &mut report)?;
        Ok(Some(report))
    }

    /// Names the changes that the rest of the migration has to cover.
    fn check_half_migrated_data(&self, copy: &ScratchState) -> Result<DataCheckReport, Error> {
        let mut half = DataCheckReport::default();
        self.compare_data(copy, &mut half)?;
        let warn = |change| format!("unless the rest of the migration converts it: {change}");
        let warnings = half.changes.iter().map(warn).collect();
        Ok(DataCheckReport { warnings, ..DataCheckReport::default() })
    }

    /// Compares two versions, each with its code.
    fn changes(
        &self,
        old: (&Version, &[u8]),
        new: (&Version, &[u8]),
    ) -> Result<Vec<Change>, Error> {
        self.modules.load(old.0.hash, old.1, &self.candidate.limits.module)??;
        let [old, new] = [old, new].map(|(version, code)| Conversions {
            dry_run: self,
            version,
            schema: Schema::of_module(code).ok().flatten(),
            instance: RefCell::new(Ok(None)),
        });
        let mut changes = old.interface().changes_to(&new.interface());
        let place = StoredPlace::read(&*self.deps.state.view())?;
        if place.is_some_and(|place| place.count > 1)
            && let (Some(old), Some(new)) = (&old.schema, &new.schema)
        {
            changes.extend(old.changes_for_partitions(new));
            changes.sort_by_key(|change| change.impact);
        }
        old.instance.into_inner()?;
        new.instance.into_inner()?;
        Ok(changes)
    }
}

/// Converts payloads with one version of the module.
struct Conversions<'a> {
    dry_run: &'a DryRun<'a>,
    version: &'a Version,
    schema: Option<Schema>,
    /// The instance for the next call, or the failure of this node, which spoils the comparison.
    instance: RefCell<Result<Option<Box<dyn Instance>>, Fault>>,
}

impl Conversions<'_> {
    fn interface(&self) -> Interface<'_> {
        let codec = &self.version.manifest.codec;
        Interface { codec, schema: self.schema.as_ref(), converter: Some(self) }
    }

    fn convert(&self, export: Export, kind: Kind, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let DryRun { modules, candidate, .. } = self.dry_run;
        let called = self.instance.replace(Ok(None)).and_then(|instance| {
            if self.dry_run.is_cancelled() {
                return Err(Fault::new("the client has gone"));
            }
            let new = || modules.instantiate(self.version.hash, &candidate.limits.module);
            let mut instance = instance.map_or_else(new, Ok)?;
            let input = [&[kind as u8], bytes].concat();
            let called =
                instance.call(export, &input, CONVERSION_FUEL, &mut CallContext::default())?;
            *self.instance.borrow_mut() = Ok((!called.discard_instance).then_some(instance));
            Ok(called.outcome)
        });
        match called {
            Ok(Ok(ModuleReturn::Success(converted))) => Ok(converted),
            Ok(Ok(ModuleReturn::ApplicationError { payload, .. })) => {
                Err(String::from_utf8_lossy(&payload).into_owned())
            }
            Ok(outcome) => Err(format!("the conversion of JSON fails: {outcome:?}")),
            Err(fault) => {
                *self.instance.borrow_mut() = Err(fault);
                Err(String::new())
            }
        }
    }
}

impl Converter for Conversions<'_> {
    fn encode(&self, kind: Kind, json: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadFromJson, kind, json)
    }

    fn decode(&self, kind: Kind, payload: &[u8]) -> Result<Vec<u8>, String> {
        self.convert(Export::PayloadToJson, kind, payload)
    }
}
