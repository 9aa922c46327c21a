//! The check before an activation: does a module break clients, and does it keep the data?

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{CheckProgress, CheckReport, ExpectedPause};
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::query;
use quorate_core::records::ActiveModule;
use quorate_core::state::Fault;
use quorate_runtime::drive::Instant;

use super::check_task::{CheckSubject, CheckTask, Clearance, KEPT_TIME, Verdict};
use super::client_changes::Version;
use super::full_check::FullCheck;
use super::{DryRun, DryRunCandidate, STACK_BYTES};
use crate::modules::activation::ActivationMethod;
use crate::modules::{ActivatedModule, ActivationRequest, Error, ModuleManager};

/// Interval at which a request looks whether the check has a verdict.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The checks of the data on this node.
#[derive(Debug, Default)]
pub(in crate::modules) struct Checks {
    /// Checks run one at a time.
    newest: Option<Arc<CheckTask>>,
    /// Activations whose data a client has chosen not to check. Clients of release 0.1.2 have no other way to skip the
    /// check.
    skipped: Vec<(CheckSubject, Instant)>,
}

/// An admitted module that would replace the active one.
struct Replacement {
    subject: CheckSubject,
    active: ActiveModule,
    manifest: Manifest,
    keeps_data: bool,
    candidate: Arc<DryRunCandidate>,
}

impl ModuleManager {
    /// Checks a stored module once the nodes have compiled it. Leaves out changes of the data at the places
    /// `accepted`. Changes nothing. Cancel-safe: the same request then joins the check that has begun.
    ///
    /// # Errors
    /// Those that [`ModuleManager::activate`] returns before it proposes anything, [`Error::CheckUnfinished`], and
    /// [`Error::NotActivated`] if the activation would fail after several steps.
    pub async fn check(
        &self,
        request: &ActivationRequest,
        checks_data: bool,
        accepted: &[String],
    ) -> Result<CheckReport, Error> {
        let pause = checks_data.then(ExpectedPause::default);
        let mut report = CheckReport { pause, ..CheckReport::default() };
        let Some(replacement) = self.replacement(request).await? else { return Ok(report) };
        self.set_skipped(&replacement.subject, !checks_data);
        if checks_data && replacement.keeps_data {
            let task = self.join_check(&replacement, CheckTask::serves_check).await?;
            let verdict = self.verdict(&task, accepted).await?.accepting(accepted)?;
            report.data = verdict.data;
            report.pause = Some(verdict.pause);
        }
        let Replacement { active, manifest, candidate, .. } = replacement;
        // A module with another name is another service, with clients of its own.
        if active.manifest.name == manifest.name {
            let old_code = self.code(active.hash).await?;
            let old = Version { hash: active.hash, manifest: active.manifest };
            let new = Version { hash: request.hash, manifest };
            let turn = Arc::clone(&self.client_check_turn).lock_owned().await;
            let deps = Arc::clone(&self.deps);
            let comparing = self.on_own_thread(turn, move |caller| async move {
                let dry_run = DryRun::new(&deps, &candidate, &caller).await?;
                dry_run.changes((&old, &old_code), (&new, &candidate.code))
            });
            report.changes = comparing.await?;
        }
        Ok(report)
    }

    /// As [`ModuleManager::activate`], but only if the data passes the check. Relies on a check that has just passed.
    ///
    /// # Errors
    /// Also [`Error::DataUnreadable`], [`Error::LosesData`], and those of [`ModuleManager::check`].
    pub async fn check_and_activate(
        &self,
        request: &ActivationRequest,
        accepted: &[String],
    ) -> Result<ActivatedModule, Error> {
        let replacement = self.replacement(request).await?;
        let Some(replacement) =
            replacement.filter(|it| it.keeps_data && !self.is_skipped(&it.subject))
        else {
            return self.activate(request).await;
        };
        let task = self.join_check(&replacement, |task| task.serves_activation(accepted)).await?;
        self.verdict(&task, accepted).await?.require_pass(&task.accepted())?;
        // The check says nothing about another module than the one that was active.
        let request =
            ActivationRequest { expected: Some(replacement.active.hash), ..request.clone() };
        self.activate_after(&request, self.clearance(&task)).await
    }

    /// Returns the progress of the check that this node runs.
    pub fn check_progress(&self) -> Option<CheckProgress> {
        self.checks.lock().newest.as_ref()?.progress()
    }

    /// Returns the number of steps that the activation of `hash` has needed in the last check.
    pub fn expected_steps(&self, hash: ModuleHash) -> Option<u32> {
        self.checks.lock().newest.as_ref()?.steps_of(hash)
    }

    /// Returns `None` if nothing is replaced, or if the activation has begun already.
    async fn replacement(&self, request: &ActivationRequest) -> Result<Option<Replacement>, Error> {
        let hash = request.hash;
        self.mark_in_use(hash);
        self.confirm_leader().await?;
        let view = self.deps.state.view();
        let limits = query::limits(&*view)?;
        let migration = query::migration(&*view)?;
        let active = query::active_module(&*view)?.filter(|active| active.hash != hash);
        drop(view);
        let active = match (active, migration) {
            (Some(active), None) => active,
            (Some(_), Some(migration)) if migration.next.hash != hash => {
                return Err(Error::Migrating);
            }
            _ => return Ok(None),
        };
        if request.expected.is_some_and(|expected| expected != active.hash) {
            return Err(Error::Superseded { active: active.hash });
        }
        let (code, manifest) = self.check_admission(self.code(hash).await?, &limits).await?;
        let method = self.activation_method(request.mode, Some(&active), &manifest)?;
        self.wait_until_ready(hash, request.quorum, request.wait).await?;
        let candidate = DryRunCandidate {
            hash,
            code,
            operation: method.operation(Some(active.hash), hash, request.argument.clone()),
            active: Some(active.clone()),
            limits,
            check_time: None,
        };
        Ok(Some(Replacement {
            subject: CheckSubject::new(&active, request),
            active,
            manifest,
            keeps_data: method == ActivationMethod::Change,
            candidate: Arc::new(candidate),
        }))
    }

    fn set_skipped(&self, subject: &CheckSubject, is_skipped: bool) {
        let now = self.deps.driver.now();
        let skipped = &mut self.checks.lock().skipped;
        skipped.retain(|(other, at)| {
            other != subject && now.saturating_duration_since(*at) < KEPT_TIME
        });
        if is_skipped {
            skipped.push((subject.clone(), now));
        }
    }

    fn is_skipped(&self, subject: &CheckSubject) -> bool {
        let now = self.deps.driver.now();
        let skipped = &self.checks.lock().skipped;
        skipped
            .iter()
            .any(|(other, at)| other == subject && now.saturating_duration_since(*at) < KEPT_TIME)
    }

    /// Returns the check of this replacement if it `serves`, and otherwise begins one. Waits for the check of another
    /// module while a client wants that.
    async fn join_check(
        &self,
        replacement: &Replacement,
        serves: impl Fn(&CheckTask) -> bool,
    ) -> Result<Arc<CheckTask>, Error> {
        let subject = &replacement.subject;
        loop {
            {
                let now = self.deps.driver.now();
                let newest = &mut self.checks.lock().newest;
                match newest {
                    Some(task) if task.subject == *subject && serves(task) => {
                        return Ok(Arc::clone(task));
                    }
                    Some(task) if !task.gives_way_to(subject, now) => {}
                    _ => {
                        if let Some(replaced) = newest.take() {
                            replaced.end(Err(Error::Busy));
                        }
                        return Ok(Arc::clone(newest.insert(self.begin_check(replacement)?)));
                    }
                }
            }
            self.mark_in_use(subject.hash);
            self.deps.driver.sleep(POLL_PAUSE).await;
            self.require_active(replacement)?;
        }
    }

    fn require_active(&self, replacement: &Replacement) -> Result<(), Error> {
        match self.active_module()? {
            Some(active) if active.index != replacement.active.index => {
                Err(Error::Superseded { active: active.hash })
            }
            _ => Ok(()),
        }
    }

    fn begin_check(&self, replacement: &Replacement) -> Result<Arc<CheckTask>, Error> {
        let task = Arc::new(CheckTask::new(replacement.subject.clone(), self.deps.driver.now()));
        let running = Arc::clone(&task);
        let candidate = Arc::clone(&replacement.candidate);
        let deps = Arc::clone(&self.deps);
        let turn = Arc::clone(&self.data_check_turn);
        let run = async move {
            // A replaced check needs a moment to notice its end.
            let _turn = turn.lock().await;
            running.end(FullCheck::run(&deps, &running, &candidate).await);
        };
        // The thread ends by itself when this node stops leading.
        let thread = self.deps.driver.thread("quorate-check", STACK_BYTES, run);
        thread.map_err(|error| Fault::new(format!("cannot start a thread: {error}")))?;
        Ok(task)
    }

    async fn verdict(&self, task: &CheckTask, accepted: &[String]) -> Result<Verdict, Error> {
        loop {
            self.keep_check(task)?;
            if let Some(verdict) = task.deliver(accepted) {
                return verdict;
            }
            self.deps.driver.sleep(POLL_PAUSE).await;
        }
    }

    async fn clearance(&self, task: &CheckTask) -> Clearance {
        let mut cleared = task.request_clearance();
        loop {
            self.keep_check(task)?;
            tokio::select! {
                biased;
                cleared = &mut cleared => return cleared.unwrap_or(Err(Error::Busy)),
                () = self.deps.driver.sleep(POLL_PAUSE) => {}
            }
        }
    }

    fn keep_check(&self, task: &CheckTask) -> Result<(), Error> {
        if !self.deps.gateway.is_serving() {
            return Err(self.not_leader());
        }
        self.mark_in_use(task.subject.hash);
        task.keep(self.deps.driver.now());
        Ok(())
    }
}
