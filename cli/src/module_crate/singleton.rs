//! The logger of `log` and the backend of `getrandom`. A program can have only one of each, so the SDK supplies its own
//! only to a module that has none.
//!
//! The compiled module decides that: a trial build leaves the SDK's singleton out, and shows what the linker has kept.
//! Sources that do not even name the singleton need no such build.

use quorate_engine::{Callers, prune};

const SET_LOGGER: [&str; 3] = ["set_logger", "set_boxed_logger", "set_logger_racy"];
/// The start of the symbol through which each version of `getrandom` calls its backend.
const BACKEND_PREFIX: &str = "__getrandom_";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Singleton {
    RandomBackend,
    Logger,
}

impl Singleton {
    /// The backend comes first, because no other trial build links while the module has two backends.
    pub(super) const ALL: [Self; 2] = [Self::RandomBackend, Self::Logger];

    /// Returns the value of the SDK's option `quorate_provides`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RandomBackend => "getrandom",
            Self::Logger => "log",
        }
    }

    /// Returns true if code that supplies this singleton may have such an identifier.
    pub(super) fn is_named_by(self, identifier: &str) -> bool {
        match self {
            Self::RandomBackend => {
                identifier == "register_custom_getrandom" || identifier.starts_with(BACKEND_PREFIX)
            }
            Self::Logger => SET_LOGGER.contains(&identifier),
        }
    }

    /// Returns true if a module supplies this singleton. The module must be compiled without inlining.
    pub(super) fn is_in(self, compiled: &[u8]) -> bool {
        match self {
            // Even a backend that nobody calls collides with that of the SDK, so the module is not pruned.
            Self::RandomBackend => {
                Callers::of(compiled).names().iter().any(|name| name.starts_with(BACKEND_PREFIX))
            }
            Self::Logger => Callers::of(&prune(compiled)).names().iter().any(|name| {
                name.strip_prefix("log::").is_some_and(|function| SET_LOGGER.contains(&function))
            }),
        }
    }
}
