//! The log of the module, as one node remembers it.

use serde::Deserialize;

use crate::processes::Processes;
use crate::{Level, NodeId, Result};

/// Stands for a failed hook that has no line. A node keeps only its newest lines, and none from before its start.
const UNKNOWN_FAILURE: &str = "a hook failed, and the log of the leader does not say why";

/// Response of `/v1/modules/log`.
#[derive(Deserialize)]
pub(crate) struct ModuleLog {
    lines: Vec<Line>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
struct Line {
    /// The operation in the Raft log that has caused the line.
    entry: Option<String>,
    kind: String,
    level: Option<String>,
    text: String,
    #[serde(default)]
    failed_hook: bool,
}

impl ModuleLog {
    pub(crate) async fn read(processes: &Processes, node: NodeId) -> Result<Self> {
        processes.read_json(node, "/v1/modules/log").await
    }

    pub(crate) fn lines(self) -> Vec<(Level, String)> {
        let with_level = |line: Line| match line.level.as_deref() {
            Some("trace") => (Level::Trace, line.text),
            Some("debug") => (Level::Debug, line.text),
            Some("info") => (Level::Info, line.text),
            Some("warn") => (Level::Warn, line.text),
            Some(_) => (Level::Error, line.text),
            None => (Level::Error, format!("{}: {}", line.kind, line.text)),
        };
        self.lines.into_iter().map(with_level).collect()
    }

    /// Returns exactly `count` sentences. That number is replicated, while the lines may be incomplete.
    pub(crate) fn failed_hooks(mut self, count: usize) -> Vec<String> {
        self.lines.retain(|line| line.failed_hook);
        // Below core level 12, a node may run an operation that has trapped again.
        self.lines.dedup();
        let newest_first = self.lines.into_iter().rev().map(|line| line.text);
        let mut sentences: Vec<String> = newest_first.collect();
        sentences.resize(count, UNKNOWN_FAILURE.to_owned());
        sentences.reverse();
        sentences
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failed_hook_without_a_line_is_still_reported() {
        let failed = json!({ "entry": "7:0", "kind": "log", "text": "why", "failed-hook": true });
        let lines = json!([failed, failed, { "kind": "log", "level": "error", "text": "other" }]);
        let log: ModuleLog = serde_json::from_value(json!({ "lines": lines })).unwrap();
        assert_eq!(log.failed_hooks(2), [UNKNOWN_FAILURE, "why"]);
    }
}
