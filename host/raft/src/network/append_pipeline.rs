//! Passes the leader's stream of appends to openraft as they arrive, however many earlier ones still wait for the disk.
//! So each sync writes all entries that have arrived during the one before it.
//!
//! A call of [`Raft::stream_append`] takes only 64 unanswered appends, and an append usually has a single entry. With
//! one call for the whole stream, a slow disk would write 64 entries in two syncs, while the rest waited in the socket.
//! So the stream is cut into *groups*, each with its own call, and an [`AppendWindow`] limits the memory instead.
//!
//! The leader needs no limit of its own, which would cost round trips on a link with a high latency.

use std::future::ready;
use std::sync::Arc;

use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::{self, BoxStream};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quorate_runtime::drive::Driver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::handle::Raft;
use crate::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;
type Appends = BoxStream<'static, Append>;
type Answers = BoxStream<'static, Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>>;

/// The number of appends that one call of [`Raft::stream_append`] takes without waiting for an answer.
const GROUP_APPENDS: usize = 64;
/// The memory that an unanswered append needs beside its entries.
const OVERHEAD_BYTES: usize = 512;

/// Limits the bytes of a stream's unanswered appends. Clones share the room.
///
/// A window no larger than the log's queue also keeps openraft from waiting for that queue. It could answer no
/// heartbeat meanwhile.
#[derive(Debug, Clone)]
pub(super) struct AppendWindow {
    room: Arc<Semaphore>,
    bytes_max: usize,
}

impl AppendWindow {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { room: Arc::new(Semaphore::new(bytes_max)), bytes_max }
    }

    /// Waits until there is room for an append of this size. An append that exceeds the window takes all of it.
    pub(super) async fn reserve(self, bytes: usize) -> OwnedSemaphorePermit {
        let bytes = (bytes + OVERHEAD_BYTES).min(self.bytes_max);
        let bytes = u32::try_from(bytes).expect("a frame has at most 8 MiB");
        self.room.acquire_many_owned(bytes).await.expect("the semaphore is never closed")
    }
}

/// Submits the `appends` in order, and returns openraft's answer to each. openraft acknowledges an append only once it
/// is on disk, and its room in the window is released then.
///
/// The answers end after the first one that is no acknowledgement. Dropping them stops the submission.
pub(super) fn submit(
    raft: Raft,
    driver: &Driver,
    appends: BoxStream<'static, (Append, OwnedSemaphorePermit)>,
) -> Answers {
    let (permit_sender, permits) = mpsc::unbounded();
    let appends = appends.filter_map(move |(append, permit)| {
        ready(permit_sender.unbounded_send(permit).ok().map(|()| append))
    });
    let (group_sender, groups) = mpsc::unbounded();
    let _detached = driver.task(submit_groups(raft, appends.boxed(), group_sender));

    let answers = groups.flatten().zip(permits).map(|(answer, _permit)| answer);
    end_after_rejection(answers.boxed())
}

/// Begins each group once openraft has taken the whole group before it.
async fn submit_groups(raft: Raft, mut appends: Appends, groups: mpsc::UnboundedSender<Answers>) {
    loop {
        let (rest_sender, rest) = oneshot::channel();
        let answers = raft.stream_append(first_group(appends, rest_sender)).boxed();
        if groups.unbounded_send(answers).is_err() {
            return;
        }
        let Ok(rest) = rest.await else { return };
        appends = rest;
    }
}

/// Returns the first group of `appends`. If the group is read to its end and was full, the other appends go to `rest`.
fn first_group(appends: Appends, rest: oneshot::Sender<Appends>) -> Appends {
    stream::unfold((appends, rest, 0), |(mut appends, rest, taken)| async move {
        if taken == GROUP_APPENDS {
            // The receiver is gone if the stream has ended meanwhile.
            let _ = rest.send(appends);
            return None;
        }
        let append = appends.next().await?;
        Some((append, (appends, rest, taken + 1)))
    })
    .boxed()
}

fn end_after_rejection(answers: Answers) -> Answers {
    stream::unfold(Some(answers), |answers| async move {
        let mut answers = answers?;
        let answer = answers.next().await?;
        let rest = if matches!(answer, Ok(Ok(_))) { Some(answers) } else { None };
        Some((answer, rest))
    })
    .boxed()
}
