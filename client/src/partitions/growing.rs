//! The part of a [`PartitionedClient`](super::PartitionedClient) that follows the splits of its service.
//!
//! The client has a list of all clusters that the service may ever use, say eight. It does not ask how many are in use.
//! Each split doubles the partitions, so eight can grow from one, and the client begins with one session. Each session
//! names the *place* that it expects, here partition 1 of 1. If the cluster refuses that place, the client assumes a
//! split, and tries the two halves: 1 of 2, and 2 of 2.
//!
//! Each place has a *lane*, a task that sends its calls and replaces its session (`lane.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::lane::{self, Call, LaneHandle};
use super::request::{Outcome, Request};
use super::sessions::{Session, Sessions};
use crate::client::deadline;
use crate::{CallError, ClientBuilder, ConnectError};

/// Pause while a lane replaces a session that has ended.
const REPLACEMENT_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct Growing {
    /// Each replacement of a session adds a new list of all sessions. `newest()` returns the current list.
    pub(super) sessions: Arc<Sessions>,
    /// The lanes with which the client began. After a split, they forward calls to the lanes of their halves.
    lanes: Vec<LaneHandle>,
}

impl Growing {
    /// Begins to connect. Takes one builder for each cluster that the service may ever use, from 1 to 64.
    pub(super) fn start(builders: Vec<ClientBuilder>) -> Result<Self, ConnectError> {
        let sessions = Arc::new(Sessions::new(builders)?);
        let lanes = lane::start(&sessions, sessions.newest().sessions());
        Ok(Self { sessions, lanes })
    }

    /// Waits until each partition that is in use has a connected session.
    pub(super) async fn connect(&self) -> Result<(), ConnectError> {
        loop {
            let sessions = self.sessions.newest().sessions();
            let attempts = sessions.iter().map(|session| self.connect_unless_replaced(session));
            if try_join_all(attempts).await?.into_iter().all(|is_connected| is_connected) {
                return Ok(());
            }
            // A session has ended. Its lane replaces it, so look at the new sessions in a moment.
            sleep(REPLACEMENT_PAUSE).await;
        }
    }

    /// Connects a session. Returns false if the session has ended and its lane will replace it, and an error if it has
    /// ended for good.
    async fn connect_unless_replaced(&self, session: &Session) -> Result<bool, ConnectError> {
        match session.client.connect().await {
            Ok(()) => Ok(true),
            Err(ConnectError::NoSession { end }) => {
                let successors = lane::successors(session.place, &end, self.sessions.count_max());
                if successors.is_empty() || self.sessions.is_closed() {
                    return Err(ConnectError::NoSession { end });
                }
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Passes a request to its lane, and waits for the result.
    ///
    /// The call timeout of partition 1 holds for all calls, because the partition of a call can change while it waits.
    pub(super) async fn send(&self, request: Request) -> Outcome {
        let call_timeout = self.sessions.newest().clients[0].call_timeout;
        let (reply, outcome) = oneshot::channel();
        let context = opentelemetry::Context::current();
        lane::forward(
            &self.lanes,
            Call { request, context, deadline: deadline(call_timeout), reply },
        );
        outcome.await.unwrap_or_else(|_| Err(CallError::Stopped.into()))
    }
}
