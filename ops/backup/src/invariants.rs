//! Runs the invariants of a module on one state, on this machine. [`bisect`](crate::bisect) does that for many states.
//!
//! The invariants can be those of a module that was never deployed. It is then activated on a copy of the state, so that
//! its migration has run and its indexes are filled.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::module::ModuleHash;
use quorate_core::query::{self, QueryTarget};
use quorate_core::snapshot::SnapshotSource;
use quorate_core::{split, stored_modules};
use quorate_deployment::ScratchState;
use quorate_engine::{Diagnostic, DiagnosticOrigin, DiagnosticSink};
use quorate_upgrade::{Invariants, Supervisor, TRIAL_INDEX, TrialState as _};
use serde::Serialize;

use crate::compare::{ACTIVATION_SEED, Candidate, check_code, explain};
use crate::error::{Error, Result};
use crate::scratch::{Host, InstalledSnapshot};

/// Keeps the newest panic of a module, which is the message of an invariant that fails with `assert!`.
#[derive(Debug, Default)]
pub struct LastPanic(Mutex<Option<String>>);

impl DiagnosticSink for LastPanic {
    fn report(&self, _origin: DiagnosticOrigin, diagnostic: Diagnostic) {
        if let Diagnostic::Panicked { message, file, line } = diagnostic {
            *self.0.lock() = Some(format!("panicked at {file}:{line}: {message}"));
        }
    }
}

impl Supervisor for LastPanic {
    fn last_panic(&self) -> Option<String> {
        self.0.lock().take()
    }
}

/// The results of the invariants in one state. At least one has run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Verdicts {
    pub holding: Vec<String>,
    pub broken: Vec<BrokenInvariant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokenInvariant {
    pub name: String,
    pub message: String,
}

/// The reason why no invariant could run in a state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    NoModule,
    /// The module has no invariant, or none with the chosen name. `declared` lists those that it has.
    NoInvariant {
        declared: Vec<String>,
    },
    /// During a split, a cluster may have only a part of its data.
    Split,
    /// The chosen module cannot replace the active one, for this reason.
    NotActivated(String),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoModule => f.write_str("no module is active"),
            Self::NoInvariant { declared } if declared.is_empty() => {
                f.write_str("the module has no invariant")
            }
            Self::NoInvariant { declared } => {
                write!(f, "the module has only the invariants {}", declared.join(", "))
            }
            Self::Split => f.write_str("the service is being split"),
            Self::NotActivated(reason) => write!(f, "the module cannot be activated {reason}"),
        }
    }
}

/// The invariants to run, and the means to run them. The calling thread runs modules, so it needs a large stack.
#[derive(Debug)]
pub struct InvariantCheck<'a> {
    pub(crate) host: &'a dyn Host,
    panics: Arc<LastPanic>,
    /// With its hash. `None` stands for the module that is active in each state.
    candidate: Option<(Candidate<'a>, ModuleHash)>,
    /// `None` selects all invariants.
    name: Option<&'a str>,
}

impl<'a> InvariantCheck<'a> {
    /// The engine of `host` must report to `panics`.
    ///
    /// # Errors
    /// If `candidate` is not a valid module.
    pub fn new(
        host: &'a dyn Host,
        panics: Arc<LastPanic>,
        candidate: Option<Candidate<'a>>,
        name: Option<&'a str>,
    ) -> Result<Self> {
        if let Some(candidate) = candidate {
            check_code(host, candidate.code)?;
        }
        let candidate = candidate.map(|module| (module, stored_modules::hash_of(module.code)));
        Ok(Self { host, panics, candidate, name })
    }

    /// Installs a snapshot in a temporary store, and runs the invariants there.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the snapshot is invalid.
    pub async fn of_snapshot(
        &self,
        chunks: impl SnapshotSource,
    ) -> Result<Result<Verdicts, Obstacle>> {
        let snapshot = InstalledSnapshot::new(self.host, chunks).await?;
        let state = snapshot.state();
        query::load_active_module(&*state, self.host.engine())?;
        self.run(&ScratchState::new(state))
    }

    /// Runs the invariants on `copy`, which this may change.
    pub(crate) fn run(&self, copy: &ScratchState) -> Result<Result<Verdicts, Obstacle>> {
        if split::current(copy)?.is_some() {
            return Ok(Err(Obstacle::Split));
        }
        if let Some(reason) = self.activate_candidate(copy)? {
            return Ok(Err(Obstacle::NotActivated(reason)));
        }
        let state = query::visible_state(copy.view())?;
        // The invariants see the time of the state's last operation.
        let time_us = query::meta(&*state)?.time_us;
        let Some(target) = QueryTarget::of(&*state, TRIAL_INDEX, time_us)? else {
            return Ok(Err(Obstacle::NoModule));
        };
        let panics = Arc::clone(&self.panics);
        let invariants = Invariants::new(self.host.engine(), state, target, panics)?;
        let declared = invariants.names()?;
        let mut verdicts = Verdicts::default();
        for name in &declared {
            if self.name.is_some_and(|chosen| chosen != name) {
                continue;
            }
            match invariants.failure(name)? {
                None => verdicts.holding.push(name.clone()),
                Some(message) => {
                    verdicts.broken.push(BrokenInvariant { name: name.clone(), message });
                }
            }
        }
        if verdicts == Verdicts::default() {
            return Ok(Err(Obstacle::NoInvariant { declared }));
        }
        Ok(Ok(verdicts))
    }

    /// Returns the reason if the candidate cannot replace the active module.
    fn activate_candidate(&self, copy: &ScratchState) -> Result<Option<String>> {
        let Some((candidate, hash)) = self.candidate else { return Ok(None) };
        let Some(active) = query::active_module(copy)?.filter(|active| active.hash != hash) else {
            return Ok(None);
        };
        let engine = self.host.engine();
        let mut activation = candidate.activation(copy, engine, hash, active.hash)?;
        while activation.step(engine, ACTIVATION_SEED)? && activation.failure.is_none() {
            if copy.is_large() {
                copy.move_to_disk(&self.host.new_disk().map_err(Error::fault)?)?;
            }
        }
        if activation.is_refused {
            return Ok(Some("during a migration".to_owned()));
        }
        Ok(activation.failure.map(|failure| explain(&failure, &active.manifest)))
    }
}
