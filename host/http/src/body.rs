//! Receives the body of a request, within a limit for this body and a limit for all bodies together.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{BodyDataStream, Bytes};
use futures::StreamExt as _;

use crate::api::Api;
use crate::limits::RequestPermits;
use crate::problem::Problem;
use crate::sender::Sender;
use crate::visitors;

/// The limit for clients, the operator's own programs. Users and visitors have limits of their own. A command has at
/// most 1 MiB in the module's encoding, but its JSON takes more bytes.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum time for reading the rest of a refused request.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);

/// Receives a whole body, and adds its memory to `permits`.
pub(crate) async fn receive_body(
    api: &Api,
    sender: &Sender,
    frames: &mut BodyDataStream,
    permits: &mut RequestPermits,
) -> Result<Vec<u8>, Problem> {
    let bytes_max = match sender {
        Sender::Client(_) => BODY_BYTES_MAX,
        Sender::User(_) => api.users.quotas.limits.body_bytes,
        Sender::Visitor(_) => visitors::BODY_BYTES_MAX,
    };
    let mut body = Vec::new();
    while let Some(frame) = frames.next().await {
        let frame: Bytes = frame.map_err(Problem::invalid)?;
        if body.len() + frame.len() > bytes_max {
            return Err(Problem::too_large(format!("at most {bytes_max} bytes are allowed")));
        }
        // All requests share this semaphore, which has one permit for each byte.
        let Ok(memory) = Arc::clone(&api.body_bytes).try_acquire_many_owned(frame.len() as u32)
        else {
            let detail = "other requests need the memory";
            api.note_limit("too-many-bytes", detail);
            return Err(Problem::unavailable(detail));
        };
        match &mut permits.body_memory {
            Some(reserved) => reserved.merge(memory),
            None => permits.body_memory = Some(memory),
        }
        body.extend_from_slice(&frame);
    }
    Ok(body)
}

/// Reads the rest of a refused request, for a short time. If the response came while the client is still sending, a
/// proxy would close its connection to the client.
pub(crate) async fn discard_body(api: &Api, mut frames: BodyDataStream) {
    let read_all = async { while let Some(Ok(_)) = frames.next().await {} };
    tokio::select! {
        biased;
        () = read_all => {}
        // `Duration::ZERO` ends the wait at once if the node stops.
        () = api.after(DISCARD_TIME_MAX, Duration::ZERO) => {}
    }
}
