//! The modules of a cluster: uploading, trying out, compiling and activating them, and what they
//! log.
//!
//! [`ModuleManager`] serves operators on the leader. [`Loader`] compiles modules on every node. The
//! log replicates activations. Each node keeps its own [`ModuleLog`] in memory, with the lines that
//! modules logged and the activations that failed.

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
