//! Rules that a test states about each step. `machine/rules.rs` finds the steps, and this file gives them the types of
//! the module.

use std::fmt;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use quorate_guest::native::{self as guest, CallAborted};
use quorate_guest::{
    Codec, Job, Jobs, Key, Module, ReadContext, SessionId, Timers, Timestamp, User,
};
use quorate_layout::calls::JOB_CALL;
use quorate_layout::key::encoded_key;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::machine::{RecordedStep, Rule};
use crate::native::{ContextHost, describe_panic};
use crate::notes::Notes;
use crate::sim::{Sim, expect_sound};
use crate::{divergence, script};

mod call;

pub use call::{Call, StepInput};

/// A call of the module that can change its data: a command, job report, timer, session hook or correction.
///
/// Each timer or hook in an advance of the time is a step of its own, as is a hook that a command causes. Queries and
/// upgrades are not steps. [`Sim::rule`] has an example.
pub struct Step<'a, M> {
    recorded: &'a RecordedStep<'a>,
    before: &'a ReadContext<'a>,
    after: &'a ReadContext<'a>,
    module: PhantomData<fn() -> M>,
}

impl<M> fmt::Debug for Step<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.recorded.fmt(f)
    }
}

impl<'a, M: Module> Step<'a, M> {
    /// Returns the state before the step, which the module's collections read as in an invariant.
    pub fn before(&self) -> &'a ReadContext<'a> {
        self.before
    }

    /// Returns the state after the step. A step that fails leaves the module's data as it was.
    pub fn after(&self) -> &'a ReadContext<'a> {
        self.after
    }

    /// Returns the cause of the step.
    pub fn call(&self) -> &'a Call {
        &self.recorded.input.call
    }

    /// Returns the time that the module has seen.
    pub fn time(&self) -> Timestamp {
        self.recorded.input.time
    }

    /// Returns the session that has sent the command, or the one that a hook is about.
    pub fn session(&self) -> Option<SessionId> {
        self.recorded.input.session
    }

    /// Returns the user who has sent the command.
    pub fn user(&self) -> Option<&'a User> {
        self.recorded.input.user.as_ref()
    }

    /// Returns the name of the authenticated client to which [`Step::session`] belongs.
    pub fn caller(&self) -> Option<String> {
        self.recorded.caller.clone()
    }

    /// Returns the name of the command as clients send it, such as `pay-out`. `None` for any other step.
    pub fn command(&self) -> Option<&'a str> {
        match self.call() {
            Call::Command { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns an argument of the command, by its name in JSON.
    ///
    /// # Panics
    /// If the step is not a command, or if the argument is not a `T`. An `Option` may be missing.
    #[track_caller]
    pub fn argument<T: DeserializeOwned>(&self, name: &str) -> T {
        let Call::Command { name: command, arguments, .. } = self.call() else {
            panic!("the step is not a command, so it has no argument {name}");
        };
        match T::deserialize(&arguments[name]) {
            Ok(value) => value,
            Err(error) => {
                panic!("cannot read the argument {name} of {command} {arguments}: {error}")
            }
        }
    }

    /// Returns the key of the timer, if the step is one of these timers.
    ///
    /// # Panics
    /// If the key is not a `K`.
    #[track_caller]
    pub fn timer<K: Key>(&self, timers: &Timers<K>) -> Option<K> {
        let Call::Timer { key, .. } = self.call() else { return None };
        let mut encoded = encoded_key(guest::name_of_timers(timers), key)?;
        match K::decode(&mut encoded) {
            Some(key) if encoded.is_empty() => Some(key),
            _ => panic!("the timer {} has a key of another type", divergence::text(key)),
        }
    }

    /// Returns the error or trap, if the step has failed.
    ///
    /// # Errors
    /// The failure of the step.
    pub fn result(&self) -> Result<(), &'a Failure> {
        self.recorded.result.as_ref().map(drop)
    }

    /// Returns the response. `None` if the step has failed, or is not a command.
    ///
    /// # Panics
    /// If the response is not a `T`.
    #[track_caller]
    pub fn response<T>(&self) -> Option<T>
    where
        M::Codec: Codec<T>,
    {
        self.command()?;
        let response = self.recorded.result.as_ref().ok()?;
        Some(decoded::<T, M::Codec>("response", response))
    }

    /// Returns the requests that the step has sent, with their sessions. Leaves out the requests to sessions that have
    /// ended, and the attempts at typed jobs.
    ///
    /// # Panics
    /// If a request is not of the module's type.
    #[track_caller]
    pub fn requests(&self) -> Vec<(SessionId, M::Request)> {
        let mut requests = Vec::new();
        for (session, payload) in expect_sound(self.recorded.requests()) {
            if !payload.starts_with(JOB_CALL) {
                requests.push((session, decoded::<M::Request, M::Codec>("request", payload)));
            }
        }
        requests
    }

    /// Returns the jobs that the step has submitted, and has not cancelled. `jobs` may also be typed jobs.
    ///
    /// # Errors
    /// If a stored job is not a `J`.
    pub fn jobs<J: Serialize + DeserializeOwned>(
        &self,
        jobs: &Jobs<J>,
    ) -> quorate_guest::Result<Vec<Job<J>>> {
        let last_id = jobs.totals(self.before)?.submitted;
        jobs.after(self.after, last_id).collect()
    }
}

/// Decodes a payload. `kind` names it in a panic.
#[track_caller]
fn decoded<T, C: Codec<T>>(kind: &str, bytes: &[u8]) -> T {
    match C::decode(bytes) {
        Ok(value) => value,
        Err(error) => panic!("cannot decode the {kind} {}: {error}", divergence::text(bytes)),
    }
}

impl<M: Module> Sim<M> {
    /// Checks a rule after each later [`Step`], also in a [`Search`](crate::Search) and after an upgrade. The rule fails
    /// with a panic or an error, and the step then fails as if it had broken an invariant.
    ///
    /// A rule replaces an earlier one with the same name.
    ///
    /// ```
    /// use quorate_guest::prelude::*;
    /// use quorate_sim::{Search, Sim};
    ///
    /// const HIGH_SCORE: Item<u8> = Item::new("high-score");
    ///
    /// struct Game;
    ///
    /// #[module(name = "game", collections(HIGH_SCORE))]
    /// impl Game {
    ///     #[command]
    ///     fn finish(cx: &mut Context<Self>, score: u8) -> Result<()> {
    ///         HIGH_SCORE.set(cx, &score)
    ///     }
    /// }
    ///
    /// let mut sim = Sim::native::<Game>();
    /// sim.rule("the high score never falls", |step| {
    ///     assert!(HIGH_SCORE.get(step.after())? >= HIGH_SCORE.get(step.before())?);
    ///     Ok(())
    /// });
    /// assert!(Search::new(&sim).try_run()?.bug.is_some());
    /// # Ok::<(), quorate_sim::SearchError>(())
    /// ```
    pub fn rule(
        &mut self,
        name: &str,
        check: impl Fn(&Step<'_, M>) -> quorate_guest::Result<()> + Send + Sync + 'static,
    ) {
        self.model(name, (), move |(), step| check(step));
    }

    /// Like [`Sim::rule`], for a rule with a state of its own, such as a reference model. `model` must match the
    /// current data of the simulation.
    ///
    /// A search goes back to earlier steps, and clones the model for that. So keep all that `check` remembers in
    /// `model`, and nothing behind a shared pointer.
    pub fn model<S: Clone + Send + Sync + 'static>(
        &mut self,
        name: &str,
        model: S,
        check: impl Fn(&mut S, &Step<'_, M>) -> quorate_guest::Result<()> + Send + Sync + 'static,
    ) {
        self.machine.add_rule(name, Box::new(ModelRule { model, check: Arc::new(check) }));
    }
}

impl<M> Sim<M> {
    /// Runs a script, such as that of a [`Bug`](crate::Bug), with the rules of this simulation. Paths in the script are
    /// relative to the current directory.
    ///
    /// # Panics
    /// If a line of the script fails.
    #[track_caller]
    pub fn run_script(&mut self, script: &str) {
        expect_sound(script::run(&mut self.machine, script, Path::new("."), &mut |_| {}));
    }
}

type Check<M, S> = dyn Fn(&mut S, &Step<'_, M>) -> quorate_guest::Result<()> + Send + Sync;

/// A rule in Rust. Without a model, `S` is `()`.
struct ModelRule<M, S> {
    model: S,
    check: Arc<Check<M, S>>,
}

impl<M: Module, S: Clone + Send + Sync + 'static> Rule for ModelRule<M, S> {
    fn check(&mut self, recorded: &RecordedStep<'_>) -> Result<(), String> {
        // The log lines of a rule belong to no step of the test.
        let notes = Notes::default();
        let mut before = recorded.before.read_only_context();
        let mut after = recorded.after.read_only_context();
        let before = ContextHost::new(&mut before, &notes);
        let after = ContextHost::new(&mut after, &notes);
        let step = Step {
            recorded,
            before: &guest::read_context::<M>(&before, recorded.encoded_input()),
            after: &guest::read_context::<M>(&after, recorded.encoded_input()),
            module: PhantomData,
        };
        match guest::catch(|| (self.check)(&mut self.model, &step)) {
            Ok(result) => result.map_err(|error| error.message().to_owned()),
            Err(CallAborted::Panicked(panic)) => Err(describe_panic(&panic)),
            Err(CallAborted::ByHost(_)) => {
                Err("the rule has read a key that is too long".to_owned())
            }
        }
    }

    fn fork(&self) -> Box<dyn Rule> {
        Box::new(Self { model: self.model.clone(), check: Arc::clone(&self.check) })
    }
}
