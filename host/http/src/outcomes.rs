//! Turns the [`Outcome`] of a command or query, as the session protocol reports it, into a payload or a [`Problem`],
//! the error response of the HTTP API.

use axum::http::StatusCode;
use quorate_core::module::{PayloadKind, Trap};
use quorate_core::pauses::{PAUSED, PAUSED_MESSAGE};
use quorate_core::user;
use quorate_layout::codes::{FEED_OTHER_HISTORY, FEED_TRIMMED};
use quorate_protocol::v2::Outcome;

use crate::cluster::Cluster;
use crate::place::SPLITTING;
use crate::problem::{Applied, MODULE_TRAPPED, Problem};
use crate::sender::Sender;
use crate::sequences;

pub(crate) const NO_MODULE: &str = "the cluster has no module yet";
pub(crate) const BUSY: &str = "the node is busy";

/// Returns the JSON of the answer to a query that has run over the data at the log entry `index`.
pub(crate) async fn answer_json(
    cluster: &Cluster,
    sender: &Sender,
    index: u64,
    outcome: Outcome,
) -> Result<String, Problem> {
    // Limits the conversions to JSON that run at the same time for visitors, who have not signed in.
    let _conversion_permit = match sender.visitors() {
        Some(visitors) => Some(visitors.conversions.acquire().await),
        None => None,
    };
    let payload = payload_for(sender, cluster, outcome).await?;
    cluster.decode(PayloadKind::Answer, payload, Some(index)).await.map_err(|error| {
        let title = "the answer cannot be shown as JSON";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "no-json", title, error)
    })
}

/// Like [`payload_of`], but with a better error for a signed-in user. Calls of users go to separate WebAssembly
/// exports, and trap if the module lacks them. Such a module has not failed: it is closed to users.
pub(crate) async fn payload_for(
    sender: &Sender,
    cluster: &Cluster,
    outcome: Outcome,
) -> Result<Vec<u8>, Problem> {
    let lacks_export = outcome == Outcome::Trapped { code: Trap::NoSuchExport as u8 };
    if lacks_export && sender.user().is_some() {
        return Err(Problem::closed_to_users());
    }
    payload_of(cluster, outcome).await
}

/// Returns the payload of a success, and the problem for any other outcome.
pub(crate) async fn payload_of(cluster: &Cluster, outcome: Outcome) -> Result<Vec<u8>, Problem> {
    let problem = match outcome {
        Outcome::Success { payload } => return Ok(payload),
        // Clients repeat a call after status 503, which would hold up their later commands for the whole pause.
        Outcome::ApplicationError { code: PAUSED, .. } => {
            Problem::new(StatusCode::LOCKED, "paused", "the function is paused", PAUSED_MESSAGE)
                .module_error(PAUSED, PAUSED_MESSAGE)
        }
        Outcome::ApplicationError { code, payload } => {
            Box::pin(application_error(cluster, code, payload)).await
        }
        Outcome::Trapped { code } => {
            let trap = Trap::from_code(code).map_or("unknown", Trap::slug);
            let detail = format!("{trap}; `quorate module logs` shows details");
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Problem::new(status, MODULE_TRAPPED, "the module failed", detail)
        }
        Outcome::Conflict => {
            let title = "the Idempotency-Key belongs to an earlier command";
            let detail = "that command does not match this one. Send a repeat exactly as before, because \
                          a new key would run it again; only a new command needs a new key";
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "key-used", title, detail)
        }
        Outcome::Evicted => {
            let title = "the command was applied before";
            let detail = "its response was too large to be kept";
            Problem::new(StatusCode::GONE, "response-not-kept", title, detail).applied(Applied::Yes)
        }
        Outcome::TooLarge { bytes_max } => {
            Problem::too_large(format!("at most {bytes_max} bytes are allowed"))
        }
        // These two concern commands that a client has numbered, so that they run in order.
        Outcome::OutOfOrder { .. } => sequences::out_of_order(),
        Outcome::Forgotten => sequences::forgotten(),
        Outcome::NoSession => {
            Problem::session_ended("it has expired or was closed, or the secret is wrong")
        }
        // This node has checked the rights before, so they have just changed.
        Outcome::Forbidden => {
            Problem::not_allowed("the client has no right to do this").with_new_reason(true)
        }
        Outcome::NoModule => Problem::unavailable(NO_MODULE),
        Outcome::Migrating => Problem::unavailable(SPLITTING),
        Outcome::Overloaded { .. } => Problem::unavailable(BUSY),
        Outcome::TooManyKeys { .. } => {
            Problem::unavailable("the cluster has no room for more idempotency keys")
        }
        Outcome::DiskFull { .. } => {
            let title = "the disks are nearly full";
            let detail = "the cluster takes no command that needs more space; `quorate cluster status` \
                          names the nodes";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "disk-full", title, detail)
        }
        other => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            let title = "the cluster gave an unexpected answer";
            Problem::new(status, "fault", title, format!("{other:?}")).applied(Applied::Unknown)
        }
    };
    Err(problem)
}

/// Describes an error that the module itself has returned.
async fn application_error(cluster: &Cluster, code: u32, payload: Vec<u8>) -> Problem {
    let text = String::from_utf8_lossy(&payload).into_owned();
    let detail: String = match cluster.decode(PayloadKind::Error, payload, None).await {
        // The error of a Rust module is a JSON string, which is shown without its quotes. Other JSON stays as it is.
        Ok(json) => serde_json::from_str(&json).unwrap_or(json),
        Err(_) => text.clone(),
    };
    let problem = if code == user::FORBIDDEN {
        Problem::forbidden(detail)
    } else {
        let slug = match code {
            FEED_TRIMMED => "feed-trimmed",
            FEED_OTHER_HISTORY => "feed-other-history",
            _ => "application-error",
        };
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, slug, "the module refused this", detail)
    };
    problem.module_error(code, &text)
}
