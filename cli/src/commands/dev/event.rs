//! The lines of standard output that `quorate dev` prints both with and without `--test`.

use serde_json::{Value, json};

/// Something that has happened, in both formats of `--output`.
pub(super) struct Event {
    /// An object whose field `event` names its kind.
    pub(super) json: Value,
    pub(super) text: String,
}

impl Event {
    /// The addresses of a cluster.
    pub(super) fn listening(urls: &[String], endpoints: &[String]) -> Self {
        let url_lines = urls.iter().map(|url| format!("http   {url}\n"));
        let endpoint_lines = endpoints.iter().map(|endpoint| format!("client {endpoint}\n"));
        Self {
            json: json!({ "event": "listening", "http": urls, "endpoints": endpoints }),
            text: url_lines.chain(endpoint_lines).collect(),
        }
    }

    /// The result of an order for a node. `done` is a word such as `stopped`. `leader` has the node that leads
    /// afterwards, or the reason why there is none.
    pub(super) fn of_node(done: &str, node: u64, leader: Result<u64, String>) -> Self {
        let leader_id = leader.as_ref().ok().map(u64::to_string);
        let leadership = leader.map_or_else(|why_none| why_none, |id| format!("node {id} leads"));
        Self {
            json: json!({ "event": done, "node": node.to_string(), "leader": leader_id }),
            text: format!("{done} node {node}; {leadership}"),
        }
    }
}
