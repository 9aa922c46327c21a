//! Changes the list of clients at the leader.
//!
//! A change is a compare-and-swap: read the list, plan a request for that version, and send it. If the list has a
//! newer version by then, the leader refuses, and the steps are repeated. A plan that finds its work done returns an
//! empty request, so every command can be run again.

use std::time::Duration;

use quorate_admin_api::{AccessInfo, AccessRequest, ErrorCode};
use tokio::time::Instant;

use super::confirmation::Confirmed;
use crate::{
    AdminClient, CliError, Cluster, ErrorKind, RequestError, Result, Slug, UnconfirmedPolicy,
};

/// Time for the nodes to confirm, even if the change itself has used up the timeout.
const CONFIRM_TIME_MIN: Duration = Duration::from_secs(2);
const REPEAT_HINT: &str = "run the same command again; it does only what is missing";

impl Cluster {
    /// Makes the change that `plan` finds necessary for the current list, and waits until all nodes use the new
    /// list. The nodes are asked even if nothing is left to change.
    ///
    /// `description` is a clause for errors, such as "the cluster has revoked billing".
    pub async fn change_access(
        &self,
        description: &str,
        plan: impl AsyncFnMut(&AccessInfo) -> Result<AccessRequest>,
    ) -> Result<Confirmed> {
        let deadline = self.deadline();
        let list = self.commit_access(plan, deadline).await?;
        let deadline = deadline.max(Instant::now() + CONFIRM_TIME_MIN);
        self.confirm_access(description, &list, deadline).await
    }

    /// Returns a version of the list that contains the change.
    async fn commit_access(
        &self,
        mut plan: impl AsyncFnMut(&AccessInfo) -> Result<AccessRequest>,
        deadline: Instant,
    ) -> Result<AccessInfo> {
        let mut leader = self.leader(deadline);
        let mut has_sent = false;
        loop {
            let list = match leader.request(UnconfirmedPolicy::Retry, read_list).await {
                Ok(list) => list,
                // The previous round has sent the change, and was told that the list has a newer version. The change
                // may still be in that version: if an answer got lost, the request was repeated, and only the repeat
                // was refused. Only the list could tell, and it cannot be read.
                Err(error) if has_sent => return Err(outcome_unknown(error.message())),
                Err(error) => return Err(error),
            };
            let request = AccessRequest { replaces: list.version, ..plan(&list).await? };
            if request.add.is_empty() && request.revoke.is_empty() {
                return Ok(list);
            }

            has_sent = true;
            let send = async |node: AdminClient| send_change(&node, &request).await;
            // A repeat is harmless, because the request names the version that it replaces. If no attempt gets an
            // answer, the error says that the outcome is unknown.
            match leader.request(UnconfirmedPolicy::RetryThenUnknown(REPEAT_HINT), send).await? {
                ChangeOutcome::Committed(list) => return Ok(list),
                // Read the newer list, and plan again.
                ChangeOutcome::Superseded if Instant::now() < deadline => {}
                ChangeOutcome::Superseded => {
                    return Err(outcome_unknown("the list has changed meanwhile".to_owned()));
                }
            }
        }
    }
}

enum ChangeOutcome {
    Committed(AccessInfo),
    /// Another change came first.
    Superseded,
}

async fn read_list(leader: AdminClient) -> Result<AccessInfo, RequestError> {
    let stale = false;
    leader.access(stale).await
}

async fn send_change(
    leader: &AdminClient,
    request: &AccessRequest,
) -> Result<ChangeOutcome, RequestError> {
    match leader.change_access(request).await {
        Ok(list) => Ok(ChangeOutcome::Committed(list)),
        Err(error) if error.is_refused_with(ErrorCode::AccessSuperseded) => {
            Ok(ChangeOutcome::Superseded)
        }
        Err(error) => Err(error),
    }
}

fn outcome_unknown(text: String) -> CliError {
    CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text).hint(REPEAT_HINT)
}
