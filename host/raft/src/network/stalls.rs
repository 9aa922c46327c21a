//! Ends a stream of appends that makes no progress, so that openraft opens a new one.
//!
//! The connection of such a stream shows signs of life, and heartbeats are sent separately. If the other followers form
//! a majority, the leader does not stall either, so nothing else would help this follower.

use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::LogIdOptionExt as _;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::AppendResult;
use quorate_runtime::drive::{Driver, Instant};
use quorate_storage::log::LogStore;

use super::peer_client::Rpc;
use crate::types::{NodeId, TypeConfig};

/// The outer result says whether the call has succeeded. The inner one says whether the follower has accepted the
/// append, and then has the last entry that matches the leader's log.
type Answer = Rpc<AppendResult<TypeConfig>>;

const PATIENCE_MIN: Duration = Duration::from_secs(5);

/// The time that a follower gets to acknowledge the next entry.
///
/// The time doubles after each stall, because a slow link may need longer for a single append. Quick progress
/// resets it.
#[derive(Debug)]
pub(super) struct Patience(Duration);

impl Default for Patience {
    fn default() -> Self {
        Self(PATIENCE_MIN)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("node {node} has acknowledged no entry for {seconds} s, and gets a new stream")]
struct Stalled {
    node: NodeId,
    seconds: u64,
}

impl Patience {
    /// Passes on the answers of a stream whose appends begin at `first_index`. Ends after an error, which may be
    /// a stall.
    pub(super) fn end_at_stall(
        &mut self,
        answers: BoxStream<'static, Answer>,
        node: NodeId,
        first_index: u64,
        log: LogStore,
        driver: Driver,
    ) -> impl Stream<Item = Answer> {
        let watched = WatchedStream {
            patience: self,
            answers,
            node,
            log,
            driver,
            next_index: first_index,
            lacks_since: None,
        };
        stream::unfold(Some(watched), |watched| async {
            let mut watched = watched?;
            let answer = watched.next().await?;
            let rest = if answer.is_ok() { Some(watched) } else { None };
            Some((answer, rest))
        })
    }
}

struct WatchedStream<'a> {
    patience: &'a mut Patience,
    answers: BoxStream<'static, Answer>,
    node: NodeId,
    log: LogStore,
    driver: Driver,
    /// The first entry that the follower has not acknowledged.
    next_index: u64,
    /// The time since which the follower has lacked entry `next_index`, although the leader's log has it. `None` while
    /// the follower has all entries.
    lacks_since: Option<Instant>,
}

impl WatchedStream<'_> {
    /// Returns the follower's next answer, or an error if the follower lacks an entry for longer than its patience.
    async fn next(&mut self) -> Option<Answer> {
        // Completes when the patience has run out. The time counts only once the leader has an entry to send.
        let stall = async {
            self.log.wait_for_entry(self.next_index).await;
            let now = self.driver.now();
            let lacks_since = *self.lacks_since.get_or_insert(now);
            let waited = now.saturating_duration_since(lacks_since);
            self.driver.sleep(self.patience.0.saturating_sub(waited)).await;
        };
        let answer = tokio::select! {
            biased;
            answer = self.answers.next() => answer?,
            () = stall => Err(self.report_stall()),
        };
        if let Ok(Ok(matched)) = &answer
            && matched.next_index() > self.next_index
        {
            self.note_progress(matched.next_index());
        }
        Some(answer)
    }

    /// Restarts the clock, because the follower has acknowledged new entries. If it was quick, resets the patience.
    fn note_progress(&mut self, next_index: u64) {
        self.next_index = next_index;
        let now = self.driver.now();
        let waited = now.saturating_duration_since(self.lacks_since.unwrap_or(now));
        self.lacks_since = None;
        if waited < PATIENCE_MIN {
            *self.patience = Patience::default();
        }
    }

    /// Returns the error that ends the stream, and gives the next stream more time.
    fn report_stall(&mut self) -> RPCError<TypeConfig> {
        let stalled = Stalled { node: self.node, seconds: self.patience.0.as_secs() };
        tracing::warn!("{stalled}");
        self.patience.0 *= 2;
        RPCError::Network(NetworkError::new(&stalled))
    }
}
