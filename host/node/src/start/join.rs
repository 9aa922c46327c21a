//! Joins a running cluster with a token.

use std::io;
use std::time::Duration;

use quorate_raft::network::Transport;
use quorate_raft::network::peer_client::ask_to_join;
use quorate_raft::rpc::{JoinAnswer, JoinRequest};
use quorate_raft::types::Member;
use quorate_runtime::drive::Driver;
use quorate_storage::disk::Disk;
use quorate_storage::{Identity, marker_file};

use super::error::StartError;
use crate::config::JoinToken;

/// File with the incarnation of a node that joins, until the log has it.
const INCARNATION_FILE: &str = "joining";

/// Pause before all members are asked again.
const PAUSE: Duration = Duration::from_secs(1);
/// Number of rounds for each line in the log that explains the delay.
const ROUNDS_PER_LOG_LINE: u32 = 10;

/// Asks the members in the token, until the leader has added this node. Returns the identity for the
/// new data directory.
///
/// # Errors
/// [`StartError::NotInvited`] if the cluster does not accept the token. Any I/O error.
pub(crate) async fn join(
    driver: &Driver,
    disk: &dyn Disk,
    transport: &dyn Transport,
    token: &JoinToken,
    member: Member,
) -> Result<Identity, StartError> {
    let incarnation = incarnation(driver, disk)?;
    let key = token.key();
    let request = JoinRequest::new(token.node, Member { incarnation, ..member }, &key);
    let mut addresses: Vec<String> = token.members.iter().map(ToString::to_string).collect();
    let mut rounds = 0;
    loop {
        let mut problems = Vec::new();
        let mut next = 0;
        while let Some(address) = addresses.get(next).cloned() {
            next += 1;
            let answer = ask_to_join(transport, &address, &request).await;
            let problem = match answer {
                Ok(JoinAnswer::Refused { reason }) => {
                    return Err(StartError::NotInvited { reason });
                }
                Ok(JoinAnswer::NotLeader { leader: None }) => "knows no leader".to_owned(),
                Ok(JoinAnswer::NotLeader { leader: Some(leader) }) => {
                    if !addresses.contains(&leader) {
                        addresses.push(leader.clone());
                    }
                    format!("says that {leader} leads")
                }
                Ok(joined) => match joined.proven_cluster(&key) {
                    Some(cluster) => {
                        tracing::info!(node = token.node, "joined the cluster");
                        return Ok(Identity { cluster, node: token.node, incarnation });
                    }
                    None => "belongs to another cluster than the token".to_owned(),
                },
                Err(error) => error.to_string(),
            };
            problems.push(format!("{address}: {problem}"));
        }
        rounds += 1;
        if rounds % ROUNDS_PER_LOG_LINE == 1 {
            tracing::warn!("cannot join the cluster yet: {}", problems.join("; "));
        }
        driver.sleep(PAUSE).await;
    }
}

/// Returns the incarnation of the new data directory. It is on disk before other nodes know it. So this
/// node can ask again if it stops after the leader has added it.
fn incarnation(driver: &Driver, disk: &dyn Disk) -> io::Result<[u8; 16]> {
    let written = marker_file::read(disk, INCARNATION_FILE)?;
    if let Some(incarnation) = written.and_then(|text| hex::decode(text).ok()?.try_into().ok()) {
        return Ok(incarnation);
    }
    let new = driver.random();
    marker_file::write(disk, INCARNATION_FILE, &hex::encode(new))?;
    Ok(new)
}

/// Leaves the incarnation only in the log. Call this when the log exists, and before the node takes part.
/// A node that loses its log then cannot join again as the node that has acknowledged this log.
pub(crate) fn forget_incarnation(disk: &dyn Disk) -> io::Result<()> {
    if disk.exists(INCARNATION_FILE)? { disk.remove(INCARNATION_FILE) } else { Ok(()) }
}
