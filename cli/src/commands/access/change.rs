//! Changes the list at the leader, and waits until all nodes follow it.

use std::time::Duration;

use futures::future::join_all;
use quorate_admin_api::{AccessInfo, AccessRequest, AdminAddress, ErrorCode, Status};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::error::{CliError, Result, Slug, is_too_old};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;

const PAUSE: Duration = Duration::from_millis(100);
/// Time for the nodes, even if the change itself has used up `--timeout`.
const CONFIRM_TIME_MIN: Duration = Duration::from_secs(2);
const REPEAT_HINT: &str = "run the same command again; it does only what is missing";

/// A version of the list that all nodes follow.
#[derive(Debug, Serialize)]
pub(super) struct Confirmed {
    version: String,
    nodes: Vec<String>,
}

impl Confirmed {
    /// Returns such as `nodes 1, 2 and 3`.
    pub(super) fn nodes(&self) -> String {
        match self.nodes.split_last() {
            None => "no node".to_owned(),
            Some((only, [])) => format!("node {only}"),
            Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
        }
    }
}

/// Makes the change that `plan` finds necessary for the present list. If another change comes first, plans
/// again. The nodes are asked even if nothing is left to change. `done` describes the change in errors.
pub(super) async fn change(
    done: &str,
    options: &GlobalArgs,
    mut plan: impl AsyncFnMut(&AccessInfo) -> Result<AccessRequest>,
) -> Result<Confirmed> {
    let deadline = Instant::now() + options.timeout;
    let mut leader = LeaderClient::new(options, deadline);
    let mut has_sent = false;
    let list = loop {
        let list = match leader.request(UnconfirmedPolicy::Retry, read).await {
            Ok(list) => list,
            // The change that came first may have been this one, whose answer was lost.
            Err(error) if has_sent => return Err(unknown(error.message())),
            Err(error) => return Err(error),
        };
        let request = AccessRequest { replaces: list.version, ..plan(&list).await? };
        if request.add.is_empty() && request.revoke.is_empty() {
            break list;
        }
        let send = async |admin: AdminClient| match admin.change_access(&request).await {
            Err(RequestError::Refused(_, error))
                if error.known_code() == Some(ErrorCode::AccessSuperseded) =>
            {
                Ok(None)
            }
            answer => answer.map(Some),
        };
        has_sent = true;
        match leader.request(UnconfirmedPolicy::RetryThenUnknown(REPEAT_HINT), send).await? {
            Some(list) => break list,
            None if Instant::now() < deadline => {}
            None => return Err(unknown("the list has changed meanwhile".to_owned())),
        }
    };
    confirm(done, &list, deadline.max(Instant::now() + CONFIRM_TIME_MIN)).await
}

async fn read(admin: AdminClient) -> Result<AccessInfo, RequestError> {
    admin.access(false).await.map_err(|error| match error {
        RequestError::Refused(status, mut error) => {
            if is_too_old(&error) {
                error.message = format!("the leader at {} has no list of clients", admin.address);
            }
            RequestError::Refused(status, error)
        }
        error => error,
    })
}

fn unknown(text: String) -> CliError {
    CliError::new(Exit::UNKNOWN, Slug::OutcomeUnknown, text).hint(REPEAT_HINT)
}

async fn confirm(done: &str, list: &AccessInfo, deadline: Instant) -> Result<Confirmed> {
    let answers = join_all(list.nodes.iter().map(|node| wait_for(node, list, deadline))).await;
    let missing: Vec<String> = answers.into_iter().filter_map(Result::err).collect();
    if missing.is_empty() {
        let nodes = list.nodes.iter().map(|node| node.id.to_string()).collect();
        return Ok(Confirmed { version: list.version.to_string(), nodes });
    }
    let text = format!("{done}, but not all nodes confirm it\n  {}", missing.join("\n  "));
    Err(CliError::new(Exit::UNHEALTHY, Slug::AccessUnconfirmed, text).hint(
        "such a node may still follow its old list. Bring it back or remove it, and run the same\n\
         command again",
    ))
}

/// Waits until a node follows the list. The error names the node, and the reason.
async fn wait_for(node: &AdminAddress, list: &AccessInfo, deadline: Instant) -> Result<(), String> {
    let mut problem = "no answer in time".to_owned();
    while Instant::now() < deadline {
        problem = match AdminClient::new(&node.admin, deadline).status().await {
            Ok(status) if status.file_only => {
                problem = "ignores the list, because of security.file-only".to_owned();
                break;
            }
            Ok(status) => match lack(&status, node.id, list) {
                Some(lack) => lack,
                None => return Ok(()),
            },
            // The deadline has ended this attempt, so the one before it says more.
            Err(_) if Instant::now() >= deadline => break,
            Err(error) => error.to_string(),
        };
        sleep(PAUSE).await;
    }
    Err(format!("node {} ({}): {problem}", node.id, node.admin))
}

/// Returns why a status does not show that the node `id` follows the list.
fn lack(status: &Status, id: u64, list: &AccessInfo) -> Option<String> {
    if status.node_id != id || status.cluster_id.as_ref() != Some(&list.cluster_id) {
        return Some("is starting, or another node has its address".to_owned());
    }
    if let Some(sighting) = &status.other_cluster {
        return Some(format!("{sighting}; that cluster has a list of its own"));
    }
    match status.access_version {
        Some(version) if version >= list.version => None,
        Some(version) => Some(format!("has version {version} of the list, not {}", list.version)),
        None => Some("does not have the list".to_owned()),
    }
}
