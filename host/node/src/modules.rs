//! The modules of a cluster: uploading, trying out, compiling and activating them, and what they
//! log.
//!
//! [`ModuleManager`] serves operators on the leader. [`Loader`] compiles modules on every node. The
//! log replicates activations. Each node keeps its own [`ModuleLog`] in memory, with the lines that
//! modules logged and the activations that failed.
//!
//! # Invariants
//!
//! - An activation names the module that it replaces. If another module is active by then, nothing happens.
//! - A failed migration or preparation leaves the old module active, and its data unchanged.
//! - The leader proposes no activation that loses or reinterprets stored data, unless the module or the operator has
//!   named its path, or the operator skips the check. The check is not replicated, so it needs no level.
//! - Without a migration, the data that has passed the check is the data at the activation. An unfinished check refuses
//!   the module.
//! - An upgrade applies to each row once, because the row says its version. No query reads an index that is not
//!   complete.
//! - An activation calls an index valid only if its fingerprint is unchanged, or its entries were compared up to the
//!   last write. The module rebuilds all others.
//! - A dry run changes neither the log nor the data.
//! - The gateway proposes nothing behind a pause or an activation until it is applied. So no paused command or timer
//!   runs after its pause.

mod activation;
mod dry_run;
mod error;
mod history;
mod loader;
mod log;
mod log_limiter;
mod manager;
mod observer;
mod readiness;
mod splits;
mod upload;

pub use activation::{ActivatedModule, ActivationRequest};
pub use error::{ActivationFailure, Error, NodeReadiness};
pub(crate) use history::History;
pub use loader::Loader;
pub use log::{FailedActivation, LogLine, LogSelection, ModuleLog};
pub(crate) use log_limiter::ModuleLogLimiter;
pub(crate) use manager::ManagerDeps;
pub use manager::ModuleManager;
pub use observer::ModuleObserver;
pub use readiness::Quorum;
pub use upload::UploadedModule;
