//! `/v1/service`: the cluster as a part of a service.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ServiceInfo {
    /// Null until a deployment to a service has stored it.
    pub place: Option<PlaceInfo>,
    /// A sentence for each pair whose messages do not arrive. It can contain text of the module.
    pub stuck_pairs: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceInfo {
    pub service: String,
    /// From 1 to `count`.
    pub partition: u32,
    pub count: u32,
}
