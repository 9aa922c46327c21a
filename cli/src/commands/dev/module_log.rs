//! Prints the log lines and panics of the module, each one once.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::cluster::{Addresses, Running};
use crate::client::admin_api::{AdminClient, LogFilter};
use crate::error::Result;
use crate::terminal::log_line::format_line;
use crate::terminal::output::print;

/// Time for which a node waits for another line before it answers.
const LONG_POLL: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Beginnings of the functions that handle a panic, or that call the author's code.
const LIBRARIES: [&str; 6] = ["core::", "std::", "alloc::", "__rustc", "rust_", "quorate_"];

/// Follows the node `id` whenever it runs. Returns only if the output is closed.
pub(super) async fn follow(id: u16, running: &Running, prefix: &str) -> Result<()> {
    let find = |nodes: &[Addresses]| nodes.iter().find(|node| node.id == id).copied();
    loop {
        let node = running.wait_for(find).await;
        tokio::select! {
            result = print_lines(node, running, prefix) => return result,
            () = running.wait_for(|nodes| find(nodes).is_none().then_some(())) => {}
        }
    }
}

/// Every node runs each command, so only the first one reports commands. A query runs on one node.
async fn print_lines(node: Addresses, running: &Running, prefix: &str) -> Result<()> {
    let (address, mut after) = (node.admin.to_string(), 0);
    let filter = LogFilter { since_us: 0, module: None };
    loop {
        let admin = AdminClient::new(&address, Instant::now() + 2 * LONG_POLL);
        let Ok(answer) = admin.module_log(&filter, after, LONG_POLL).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        after = answer.next;
        let is_first = running.first().await.id == node.id;
        for mut line in answer.lines.into_iter().filter(|line| is_first || line.entry.is_none()) {
            line.backtrace.retain(|function| {
                !LIBRARIES.iter().any(|name| function.trim_start_matches('<').starts_with(name))
            });
            print(&format!("{prefix}{}", format_line(&line)))?;
        }
    }
}
