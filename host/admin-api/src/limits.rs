//! The JSON of `/v1/limits`: the limits of the cluster, such as the fuel of a command, which is its budget of
//! instructions. They are part of the replicated state, so all nodes have the same limits.
//!
//! `GET /v1/limits` returns the [`LimitsInfo`]. `POST /v1/limits` (leader) takes [`LimitChanges`], such as
//! `{"set":{"sessions-max":200000}}`. Sizes are in bytes, and times in milliseconds. If the active module does not meet
//! the new limits, the request fails with `limits-refused`, and nothing changes.

use std::collections::BTreeMap;

use quorate_core::limits::{LIMIT_SPECS, LimitUnit, Limits};
use serde::{Deserialize, Serialize};

use crate::text;

/// The active limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LimitsInfo {
    /// The node has applied the log at least up to this index. In the response to a change, it is the entry of the
    /// change.
    #[serde(with = "text")]
    pub index: u64,
    pub limits: Vec<LimitInfo>,
}

/// A limit of the cluster, with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LimitInfo {
    pub name: String,
    pub value: u64,
    pub unit: LimitInfoUnit,
    /// The smallest value allowed.
    pub min: u64,
    /// The greatest value allowed.
    pub max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitInfoUnit {
    Count,
    Bytes,
    Milliseconds,
    /// A unit of a later release.
    #[serde(untagged)]
    Unknown(String),
}

/// Limits to set, by name. All others keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LimitChanges {
    pub set: BTreeMap<String, u64>,
}

impl LimitsInfo {
    pub fn new(index: u64, limits: &Limits) -> Self {
        let limits = LIMIT_SPECS.iter().map(|spec| LimitInfo {
            name: spec.name.to_owned(),
            value: spec.get(limits),
            unit: match spec.unit {
                LimitUnit::Count => LimitInfoUnit::Count,
                LimitUnit::Bytes => LimitInfoUnit::Bytes,
                LimitUnit::Milliseconds => LimitInfoUnit::Milliseconds,
            },
            min: spec.min,
            max: spec.max,
        });
        Self { index, limits: limits.collect() }
    }
}
