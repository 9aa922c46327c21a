//! `quorate cluster hash`: compares the data of all nodes, while the cluster runs.

use quorate_operator::hashes::HashComparison;

use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Compares the hash of all applied commands, and then has each node read all its stored data. That takes
as long as the disks need, and --timeout is for each step. Exit code 5 if two nodes differ, or if a
node does not answer, or finds damage.

Examples:
  quorate cluster hash
  quorate cluster hash --timeout 1m";

pub(crate) async fn run(options: &GlobalArgs) -> Result {
    let cluster = options.cluster_of_nodes().await?;
    // Without this check, an unusable identity would show as a problem of each node.
    cluster.check_operator()?;
    let comparison = cluster.compare_hashes().await?;
    print_result(&comparison, format_comparison, options)?;
    // Fails if two nodes differ, or if a node was not compared.
    comparison.verdict()?;
    Ok(Exit::OK)
}

fn format_comparison(comparison: &HashComparison) -> String {
    let mut lines = vec![format!("index {}", comparison.index)];
    for node in &comparison.nodes {
        let hash = node.hash.as_deref().unwrap_or("-");
        lines.push(format!("node {}  {hash}", node.node_id));
    }
    lines.extend(comparison.failed_checks());
    if comparison.equal {
        lines.push("all equal".to_owned());
    }
    lines.join("\n")
}
