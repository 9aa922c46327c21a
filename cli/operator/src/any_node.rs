//! Requests that every node can serve. They go to the next node if one does not answer.

use quorate_admin_api::{ErrorBody, ErrorCode};
use tokio::time::Instant;

use super::admin_api::AdminClient;
use super::http::RequestError;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;

/// Advice if no node answers at its admin address.
pub(crate) const ADMIN_HINT: &str = "this machine must reach the admin addresses of the nodes\n\
                                     (`listen.advertise-admin`)";

/// Failed request to one of several nodes.
#[derive(Debug)]
pub(crate) enum NodeError {
    /// Another node may answer.
    TryNext(String),
    /// This node refused, but another one may accept.
    Refused(ErrorBody),
    /// Every node would answer the same.
    Final(CliError),
}

impl From<RequestError> for NodeError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(status, error) if status.is_client_error() => {
                Self::Final(error.into())
            }
            // A node that starts or stops is as good as absent.
            RequestError::Refused(_, error)
                if error.known_code() != Some(ErrorCode::NotRunning) =>
            {
                Self::Refused(error)
            }
            error => Self::TryNext(error.to_string()),
        }
    }
}

/// Sends a request to the nodes in this order, until one answers. `hint` is the advice if no node
/// answers. If a node refuses, and no other one accepts, the error is that of the first refusal.
pub(crate) async fn first_answer<T>(
    admins: &[String],
    deadline: Instant,
    hint: &str,
    send: impl AsyncFn(AdminClient) -> Result<T, NodeError>,
) -> Result<T> {
    let mut failed = Vec::new();
    let mut refusal = None;
    for (asked, admin) in admins.iter().enumerate() {
        match send(AdminClient::new(admin, share_of_time(deadline, admins.len() - asked))).await {
            Ok(answer) => return Ok(answer),
            Err(NodeError::TryNext(why)) => failed.push(format!("{admin}: {why}")),
            Err(NodeError::Refused(error)) => {
                failed.push(format!("{admin}: {}", error.message));
                refusal.get_or_insert(error);
            }
            Err(NodeError::Final(error)) => return Err(error),
        }
    }
    if let Some(refusal) = refusal {
        return Err(ErrorBody { message: failed.join("\n  "), ..refusal }.into());
    }
    let text = format!("no node answers at its admin address\n  {}", failed.join("\n  "));
    Err(CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text).hint(hint))
}

/// Returns the deadline for the next of `nodes_left` nodes, so that a silent node leaves time for
/// the others.
pub(crate) fn share_of_time(deadline: Instant, nodes_left: usize) -> Instant {
    let now = Instant::now();
    let nodes_left = u32::try_from(nodes_left).unwrap_or(u32::MAX).max(1);
    now + deadline.saturating_duration_since(now) / nodes_left
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::StatusCode;

    use super::*;

    #[tokio::test]
    async fn refusal_is_not_reported_as_silence() {
        let send = async |admin: AdminClient| {
            let error = ErrorBody {
                code: "busy".to_owned(),
                message: "too many snapshots".to_owned(),
                hint: Some("try again".to_owned()),
                leader: None,
            };
            Err::<(), _>(NodeError::from(match admin.address.as_str() {
                "busy" => RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, error),
                _ => RequestError::NotSent("refused".to_owned()),
            }))
        };
        let admins = ["dead".to_owned(), "busy".to_owned()];
        let deadline = Instant::now() + Duration::from_secs(9);
        let text = async |admins| {
            let error = first_answer(admins, deadline, "network", &send).await;
            error.expect_err("no node accepts").text(false)
        };
        assert_eq!(
            text(&admins[..]).await,
            "error[not-applied]: dead: refused\n  busy: too many snapshots\n  hint: try again\n"
        );
        assert!(text(&admins[..1]).await.starts_with("error[unreachable]"));
    }
}
