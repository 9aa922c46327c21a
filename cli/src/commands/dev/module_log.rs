//! Prints the log lines and panics of the module for `quorate dev --watch`, each one once.
//!
//! Every node runs each command, and so logs the same lines. Only those of the longest-running node are shown. A
//! query runs on a single node, so the lines of queries are shown from every node.

use quorate_operator::module_log::NodeLog;
use serde_json::json;

use super::running::NodeAddresses;
use super::target::Target;
use crate::error::Result;
use crate::terminal::log_line::format_line;

/// Prints the log of the node `id` of the cluster `target`, whenever that node is running. Returns only if the output
/// is closed.
pub(super) async fn follow(target: &Target<'_>, id: u16) -> Result<()> {
    loop {
        let node = target.running.wait_until_running(id).await;
        tokio::select! {
            result = print_lines(target, node) => return result,
            () = target.running.wait_until_stopped(id) => {}
        }
    }
}

async fn print_lines(target: &Target<'_>, node: NodeAddresses) -> Result<()> {
    let mut log = NodeLog::new(&target.cluster, node.admin.to_string(), target.log_since);
    loop {
        let lines = log.next_lines().await;
        let shows_commands = target.running.oldest().await.id == node.id;
        for line in lines {
            // A line names the log entry that has caused it. A query has none.
            let is_from_query = line.entry.is_none();
            if shows_commands || is_from_query {
                target.plan.announce(
                    json!({ "event": "module-log", "line": line }),
                    &format_line(&line),
                )?;
            }
        }
    }
}
