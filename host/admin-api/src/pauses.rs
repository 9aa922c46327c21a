//! The JSON of `/v1/pauses`.
//!
//! `POST /v1/pauses` (leader) takes a [`PauseChange`], and returns the [`PauseList`] after it. A repeat does no harm.

use quorate_core::pauses::Pause;
use serde::{Deserialize, Serialize};

use crate::{rfc3339, text};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseChange {
    pub name: String,
    /// `command`, `query` or `timer`. Needed only if several functions have the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// False resumes the function.
    pub paused: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseList {
    /// The log entry of the change.
    #[serde(with = "text")]
    pub index: u64,
    pub paused: Vec<PausedFunction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedFunction {
    pub kind: String,
    pub name: String,
    /// The operator. Absent if the cluster is not secure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Replicated time, RFC 3339.
    pub since: String,
}

impl From<Pause> for PausedFunction {
    fn from(pause: Pause) -> Self {
        Self {
            kind: pause.function.kind.slug().to_owned(),
            name: pause.function.name,
            by: Some(pause.operator).filter(|name| !name.is_empty()),
            since: rfc3339(pause.since_us),
        }
    }
}

impl std::fmt::Display for PausedFunction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the {} {} is paused since {}", self.kind, self.name, self.since)?;
        match &self.by {
            Some(operator) => write!(f, ", by {operator}"),
            None => Ok(()),
        }
    }
}
