//! Serves the two requests of a deployment: one checks the new module, and the other activates it.
//!
//! For example, an operator deploys a module that drops the field `cards.remark`:
//!
//! 1. [`ModuleManager::check`] starts a check of all data, and waits for the verdict. Here that has one objection: the
//!    remarks would be lost.
//! 2. The operator allows this loss, by naming `cards.remark` in the [`Terms`] of the next request.
//! 3. [`ModuleManager::check_and_activate`] requires that its own request accepts each objection. It waits until the
//!    check has also covered the rows that were written meanwhile, and then activates the module.
//!
//! A check can take longer than a request may, so it runs on its own thread, as a [`CheckTask`]. A request can join it
//! only if both have the same *subject*: the same active module, new module, argument for the migration, and direction.

pub(crate) mod candidate;
mod check_task;
pub(crate) mod client_changes;
pub(crate) mod data_check;
pub(crate) mod full_check;
pub(crate) mod history;
pub(crate) mod scratch_state;

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{CheckProgress, CheckReport};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::records::ActiveModule;
use quorate_core::state::Fault;
use quorate_engine::THREAD_STACK_BYTES;

use self::candidate::{Candidate, CompiledCandidate};
use self::check_task::{CheckSubject, CheckTask};
use self::full_check::FullCheck;
use crate::activation::{ActivationMethod, Permit};
use crate::course::Course;
use crate::verdict::{DataVerdict, ModuleChanges};
use crate::{ActivatedModule, ActivationRequest, Error, ModuleManager, Terms};

/// Interval at which a waiting request looks at the check.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The checks of the data on this node.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The running or most recent check. Checks run one at a time.
    newest: Option<Arc<CheckTask>>,
}

/// A module that has passed admission (the static checks of its code), and would replace the active one.
struct Replacement {
    subject: CheckSubject,
    active: ActiveModule,
    candidate: Arc<Candidate>,
}

/// The two parts of a verdict.
struct Examination {
    changes: ModuleChanges,
    data: DataVerdict,
    /// `None` if the data is not kept, or its check is skipped.
    task: Option<Arc<CheckTask>>,
}

impl ModuleManager {
    /// Gives the verdict on a stored module once the nodes have compiled it, and changes nothing.
    ///
    /// Cancel-safe: a repeated request joins the check that has begun.
    ///
    /// # Errors
    /// Those that [`ModuleManager::activate`] returns before it proposes anything, [`Error::CheckUnfinished`], and
    /// [`Error::NotActivated`] if the activation would fail after several steps.
    pub async fn check(&self, request: &ActivationRequest) -> Result<CheckReport, Error> {
        let terms = &request.terms;
        let pause_of = |data: &DataVerdict| {
            (!terms.skips_data_check).then(|| data.verification.add_to(data.pause, terms))
        };
        let Some(replacement) = self.prepare_replacement(request).await? else {
            let pause = pause_of(&DataVerdict::default());
            return Ok(CheckReport { pause, ..CheckReport::default() });
        };
        let Examination { changes, mut data, task } =
            self.examine(&replacement, terms, CheckTask::can_serve_check).await?;
        if let Err(unfinished @ Error::CheckUnfinished(_)) = changes.require_consent(&data, terms) {
            return Err(unfinished);
        }
        let objections = changes.verdict(&data, terms);
        if let Some(report) = &mut data.report {
            report.set_changes(&objections, &terms.accepted);
        }
        Ok(CheckReport {
            objections,
            changes: changes.for_clients,
            pause: pause_of(&data),
            lacks_check: task.is_some() && data.report.is_none(),
            data: data.report,
            closes_way_back: changes.closes_way_back,
        })
    }

    /// Like [`ModuleManager::activate`], but only if the request accepts each objection. Reuses a check that has just
    /// passed.
    ///
    /// # Errors
    /// Also [`Error::DataUnreadable`], [`Error::Objections`], and those of [`ModuleManager::check`].
    pub async fn check_and_activate(
        &self,
        request: &ActivationRequest,
    ) -> Result<ActivatedModule, Error> {
        let Some(replacement) = self.prepare_replacement(request).await? else {
            // If a module has become active since, it needs a verdict, which the repeated request gets.
            let first_module = async {
                if self.active_module()?.is_none() {
                    Ok(Permit::UNCHECKED)
                } else {
                    Err(Error::Busy)
                }
            };
            return self.activate_after(request, first_module).await;
        };
        let terms = &request.terms;
        let Examination { changes, data, task } =
            self.examine(&replacement, terms, CheckTask::can_serve_activation).await?;
        changes.require_consent(&data, terms)?;
        // The verdict is valid only as long as the same module is active.
        let request =
            ActivationRequest { expected: Some(replacement.active.hash), ..request.clone() };
        match task {
            Some(task) => self.activate_after(&request, self.wait_for_permit(&task, terms)).await,
            None => self.activate(&request).await,
        }
    }

    /// Compares the modules, and waits for the check of the data. `can_join` says whether an earlier check will do.
    async fn examine(
        &self,
        replacement: &Replacement,
        terms: &Terms,
        can_join: fn(&CheckTask, &Terms) -> bool,
    ) -> Result<Examination, Error> {
        if terms.skips_data_check || !replacement.candidate.keeps_data {
            let changes = self.compare_modules(replacement).await?;
            return Ok(Examination { changes, data: DataVerdict::default(), task: None });
        }
        let can_join =
            |task: &CheckTask| task.subject == replacement.subject && can_join(task, terms);
        let joined = self.checks.lock().newest.clone().filter(|task| can_join(task));
        let task = match joined {
            Some(task) => task,
            None => {
                let changes = self.compare_modules(replacement).await?;
                self.join_or_start_check(replacement, &changes, can_join).await?
            }
        };
        let data = self.wait_for_verdict(&task, terms).await?;
        Ok(Examination { changes: task.changes.clone(), data, task: Some(task) })
    }

    /// Returns the progress of the check that this node runs.
    pub fn check_progress(&self) -> Option<CheckProgress> {
        self.checks.lock().newest.as_ref()?.progress()
    }

    /// Returns the number of steps that the activation of `hash` took in the last check.
    pub fn expected_steps(&self, hash: ModuleHash) -> Option<u32> {
        self.checks.lock().newest.as_ref()?.steps_of(hash)
    }

    /// Validates the request, and waits until the nodes have compiled its module.
    ///
    /// Returns `None` if there is nothing to check: no module is active, or the requested one is active already, or the
    /// migration to the requested one has begun.
    async fn prepare_replacement(
        &self,
        request: &ActivationRequest,
    ) -> Result<Option<Replacement>, Error> {
        let hash = request.hash;
        // Keep the module from being removed while it is checked.
        self.mark_in_use(hash);
        self.confirm_leader().await?;
        self.wait_for_last_steps(hash).await?;
        let view = self.deps.state.view();
        let limits = query::limits(&*view)?;
        let migration = query::migration(&*view)?;
        let active = query::active_module(&*view)?;
        request.check_may_join(&*view)?;
        request.check_reinstall(&*view)?;
        drop(view);

        let Some(active) = active.filter(|active| active.hash != hash) else { return Ok(None) };
        if let Some(migration) = migration {
            return if migration.next.hash == hash { Ok(None) } else { Err(Error::Migrating) };
        }
        self.refuse_during_split()?;
        if request.expected.is_some_and(|expected| expected != active.hash) {
            return Err(Error::Superseded { active: active.hash });
        }
        let code = self.code(hash).await?;
        let (code, manifest) = self.check_admission(code, &limits).await?;
        let method = self.activation_method(request.mode, Some(&active), &manifest)?;
        self.wait_until_ready(hash, request.quorum, request.wait).await?;

        let keeps_data = method == ActivationMethod::Change;
        let is_deployment = request.terms.is_deployment || !keeps_data;
        let candidate = Candidate {
            hash,
            code,
            manifest,
            argument: request.argument.clone(),
            keeps_data,
            course: Course::of(&*self.deps.state.view(), hash, is_deployment)?,
            operation: method.operation(Some(active.hash), hash, request.argument.clone()),
            active: Some(active.clone()),
            limits,
            check_time: None,
        };
        let subject = CheckSubject::new(&active, request);
        Ok(Some(Replacement { subject, active, candidate: Arc::new(candidate) }))
    }

    /// Waits if `hash` would replace a module whose own migration is still cleaning up. These steps cannot be aborted,
    /// and a refusal would block a rollback.
    async fn wait_for_last_steps(&self, hash: ModuleHash) -> Result<(), Error> {
        let Some(migration) = query::migration(&*self.deps.state.view())? else { return Ok(()) };
        let target = migration.next.hash;
        if target != hash && self.active_module()?.is_some_and(|active| active.hash == target) {
            self.wait_until_not_migrating().await?;
        }
        Ok(())
    }

    async fn compare_modules(&self, replacement: &Replacement) -> Result<ModuleChanges, Error> {
        let candidate = Arc::clone(&replacement.candidate);
        if candidate.predecessor().is_none() {
            return Ok(ModuleChanges::none(&candidate));
        }
        // Only one such comparison runs at a time. It gets a thread of its own, so that the code of the modules does
        // not block the node. `watcher` tells it if the request has been dropped.
        let guard = Arc::clone(&self.client_check_turn).lock_owned().await;
        let deps = Arc::clone(&self.deps);
        self.on_own_thread(guard, move |watcher| async move {
            CompiledCandidate::new(&deps, &candidate, Arc::new(watcher)).await?.compare_modules()
        })
        .await
    }

    /// Joins the newest check if `can_join` agrees. Otherwise starts a new check, which
    /// ends the newest one. If another deployment still needs that check, waits until it no longer does.
    async fn join_or_start_check(
        &self,
        replacement: &Replacement,
        changes: &ModuleChanges,
        can_join: impl Fn(&CheckTask) -> bool,
    ) -> Result<Arc<CheckTask>, Error> {
        loop {
            if let Some(task) = self.try_join_or_start_check(replacement, changes, &can_join)? {
                return Ok(task);
            }
            self.mark_in_use(replacement.subject.hash);
            self.deps.driver.sleep(POLL_INTERVAL).await;
            self.require_same_active_module(replacement)?;
        }
    }

    /// Returns `None` if the request must wait for the check of a different module.
    fn try_join_or_start_check(
        &self,
        replacement: &Replacement,
        changes: &ModuleChanges,
        can_join: impl Fn(&CheckTask) -> bool,
    ) -> Result<Option<Arc<CheckTask>>, Error> {
        let now = self.deps.driver.now();
        let mut checks = self.checks.lock();
        if let Some(newest) = &checks.newest {
            if can_join(newest) {
                return Ok(Some(Arc::clone(newest)));
            }
            if !newest.may_be_replaced_by(&replacement.subject, now) {
                return Ok(None);
            }
        }
        // A request that still waits for the replaced check gets `Busy`, and can try again.
        if let Some(replaced) = checks.newest.take() {
            replaced.end(Err(Error::Busy));
        }
        let task = self.start_check(replacement, changes.clone())?;
        checks.newest = Some(Arc::clone(&task));
        Ok(Some(task))
    }

    /// Fails if an activation has happened since `replacement` was prepared.
    fn require_same_active_module(&self, replacement: &Replacement) -> Result<(), Error> {
        match self.active_module()? {
            Some(active) if active.index != replacement.active.index => {
                Err(Error::Superseded { active: active.hash })
            }
            _ => Ok(()),
        }
    }

    /// Starts the thread that checks the data.
    fn start_check(
        &self,
        replacement: &Replacement,
        changes: ModuleChanges,
    ) -> Result<Arc<CheckTask>, Error> {
        let task =
            Arc::new(CheckTask::new(replacement.subject.clone(), changes, self.deps.driver.now()));
        let task_of_thread = Arc::clone(&task);
        let candidate = Arc::clone(&replacement.candidate);
        let deps = Arc::clone(&self.deps);
        let one_at_a_time = Arc::clone(&self.data_check_turn);
        let run = async move {
            // Wait for the thread of the previous check, which needs a moment to notice that it was replaced.
            let _guard = one_at_a_time.lock().await;
            let permit = FullCheck::run(&deps, &task_of_thread, &candidate).await;
            task_of_thread.end(permit);
        };
        // The thread ends by itself when this node stops leading.
        let thread = self.deps.driver.thread("quorate-check", THREAD_STACK_BYTES, run);
        thread.map_err(|error| Fault::new(format!("cannot start a thread: {error}")))?;
        Ok(task)
    }

    async fn wait_for_verdict(
        &self,
        task: &CheckTask,
        terms: &Terms,
    ) -> Result<DataVerdict, Error> {
        loop {
            self.keep_check_alive(task)?;
            if let Some(verdict) = task.deliver(terms) {
                return verdict;
            }
            self.deps.driver.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the permit to propose the activation. The check gives it once it has also
    /// covered the writes since its verdict.
    async fn wait_for_permit(&self, task: &CheckTask, terms: &Terms) -> Result<Permit, Error> {
        let mut receiver = task.request_permit(terms);
        loop {
            self.keep_check_alive(task)?;
            tokio::select! {
                biased;
                permit = &mut receiver => return permit.unwrap_or(Err(Error::Busy)),
                () = self.deps.driver.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Keeps the check from expiring, and its module from being removed. Fails if this node no longer leads.
    fn keep_check_alive(&self, task: &CheckTask) -> Result<(), Error> {
        if !self.deps.gateway.is_serving() {
            return Err(self.not_leader());
        }
        self.mark_in_use(task.subject.hash);
        task.keep_alive(self.deps.driver.now());
        Ok(())
    }
}
