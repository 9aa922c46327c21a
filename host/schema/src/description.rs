//! The answer to [`DESCRIBE_QUERY`](quorate_layout::calls::DESCRIBE_QUERY), in which a cluster describes itself and its active module.
//!
//! The CLI needs these facts to route calls to partitions, to relay messages and to import data. It often has only the
//! rights of a client, so it cannot ask the admin API. The node answers this query without running the module.

use quorate_layout::place::Place;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The payload of the answer, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Description {
    /// The id of the cluster.
    pub cluster: [u8; 16],
    /// The hash of the active module.
    pub module: [u8; 32],
    /// The encoding of the module's payloads, such as `json`.
    pub codec: String,
    /// The types of the module's payloads, if the module has a schema.
    pub schema: Option<Value>,
    /// The position of the cluster in its service, such as partition 2 of 4, if a deployment has stored one.
    pub place: Option<Place>,
    /// True if the module could run in partitions, but has stored data without a place, as the owner of all keys.
    #[serde(default)]
    pub undivided: bool,
    /// True if the cluster has had its place from the beginning, and not from a split.
    #[serde(default)]
    pub unsplit: bool,
    /// True if messages to other services wait in the data, even if the active module knows nothing of them.
    #[serde(default)]
    pub waiting: bool,
    /// True while a split makes commands wait.
    #[serde(default)]
    pub frozen: bool,
    /// Always true: the cluster takes commands with a `ChainLink`. The CLI of 0.2.0 imports nothing without this field.
    #[serde(default)]
    pub chains: bool,
    /// The activations that the state still remembers, oldest first.
    pub activations: Vec<DescribedActivation>,
}

/// A log entry from which a module has run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DescribedActivation {
    pub index: u64,
    /// The replicated time of the entry, in microseconds.
    pub time_us: u64,
    /// True if the module replaced a different one, and deleted its data.
    pub is_reinstall: bool,
}
