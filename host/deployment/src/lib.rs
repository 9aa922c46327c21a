//! Replaces the module of a running cluster, in four steps:
//!
//! 1. `upload`: the log carries the code to every node.
//! 2. `compile`: each node compiles the code, and the leader asks who is ready.
//! 3. `check`: the leader tries the module on a copy of the state, and gives its `verdict`.
//! 4. `activation`: one log entry makes it the active module. A conversion first needs its `verification`.
//!
//! A [`dry_run`] tries a module without deploying it.
//!
//! [`ModuleManager`] serves operators on the leader, and the node gives it its parts in [`ManagerDeps`]. Each node
//! keeps its own [`ModuleLog`] in memory, with the lines that modules logged and the activations that failed.
//!
//! This crate is internal: its API may change in any release.
//!
//! # Invariants
//!
//! - An activation names the module that it replaces. If another module is active by then, nothing happens.
//! - A failed migration or preparation leaves the old module active, and its data unchanged.
//! - The leader proposes an operator's activation only if that request names each objection of the verdict. No earlier
//!   request gives consent for it. The check is not replicated, so it needs no level.
//! - Without a migration, the data that has passed the check is the data at the activation. An unfinished check refuses
//!   the module.
//! - A conversion is activated only if each invariant that held in its check also holds on the real converted data, or
//!   if the request accepts that invariant's failure.
//! - An upgrade applies to each row once, because the row says its version. No query reads an index that is not
//!   complete.
//! - An activation calls an index valid only if its fingerprint is unchanged, or its entries were compared up to the
//!   last write. The module rebuilds all others.
//! - A dry run changes neither the log nor the data.
//! - The gateway proposes nothing behind a pause or an activation until it is applied. So no paused command or timer
//!   runs after its pause.

mod activation;
mod check;
mod compile;
pub mod correction_trial;
mod course;
pub mod dry_run;
mod error;
mod log;
mod log_limiter;
mod manager;
mod observer;
mod splits;
mod upload;
mod verdict;
mod verification;

pub use activation::{ActivatedModule, ActivationRequest};
pub use check::history::History;
pub use check::scratch_state::ScratchState;
pub use compile::loader::Loader;
pub use compile::readiness::Quorum;
pub use course::past_activations;
pub use error::{ActivationFailure, Error, NodeReadiness};
pub use log::{FailedActivation, LogLine, LogSelection, ModuleLog};
pub use log_limiter::ModuleLogLimiter;
pub use manager::{ManagerDeps, ModuleManager};
pub use observer::ModuleObserver;
pub use upload::UploadedModule;
pub use verdict::Terms;
