//! Brings the live queries of one subscriber up to date, and delivers the answers that have changed.
//!
//! Suppose that a web page watches the queries `taken` and `price`. This list of queries is a *subscriber*. The page's
//! stream takes the answers from a *mailbox*. Several equal streams can share a subscriber, each with its own mailbox.
//!
//! Now a command changes a key that `taken` has read, so `taken` is *marked* to run again. In the next *round*
//! (`rounds.rs`), the subscriber gets a *turn*, which runs `taken` and puts a changed answer into each mailbox.
//!
//! A turn delivers nothing unless all marked queries have run. So the answers of a subscriber always belong to one
//! view of the data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::module::Trap;
use quorate_core::read_set::{ReadSet, time_key};
use quorate_protocol::v2::{Outcome, TraceId};
use quorate_raft::machine::changed_keys::Changes;
use tokio::sync::{OnceCell, mpsc};

use super::range_index::RangeIndex;
use super::subscribers::{QueryCall, Subscriber};
use super::{Answer, End, Hash, LiveQueryDeps, Mailbox, Progress, Share, Shared, Update};
use crate::module_queries::{Asker, QueryBatch, QueryRequest};
use crate::monitor::RequestName;

/// After this time a turn begins no further query, and counts as too slow.
pub(super) const TURN_TIME_MAX: Duration = Duration::from_secs(2);
/// Memory for a range of keys and its entry in the [`RangeIndex`], not counting the keys themselves.
const RANGE_BYTES: usize = 128;
/// Tells `reserve` that the bytes are for one query. It grants a small amount for each query, even if memory is short.
const ONE_QUERY: usize = 1;

/// The reason why a turn has no answers.
pub(super) enum Obstacle {
    /// The engine has no instance to spare.
    Busy,
    /// A query, or the whole turn, has exceeded its time.
    TooSlow,
    /// The subscriber must be removed, for this reason.
    End(End),
}

const NO_MEMORY: Obstacle = Obstacle::End(End::NoMemory);

/// The result of a query in one round. Equal queries of other subscribers share it.
#[derive(Clone)]
pub(super) struct Run {
    answer: Arc<Answer>,
    answer_hash: Hash,
    reads: Arc<ReadSet>,
}

impl Run {
    pub(super) fn has_read_time(&self) -> bool {
        self.reads.contains_any(&[time_key()])
    }
}

/// A copy of all that a turn needs from its subscriber, which later rounds may change or remove meanwhile.
pub(super) struct Turn {
    asker: Asker,
    request: TraceId,
    pub(super) share: Share,
    /// The queries to run, with their positions in the subscriber.
    pub(super) calls: Vec<(usize, Arc<QueryCall>)>,
}

impl Turn {
    /// Takes the marks from the subscriber's queries.
    pub(super) fn begin(subscriber: &mut Subscriber) -> Self {
        let mut calls = Vec::new();
        for (position, query) in subscriber.queries.iter_mut().enumerate() {
            if std::mem::take(&mut query.is_marked) {
                calls.push((position, Arc::clone(&query.call)));
            }
        }
        Self {
            asker: subscriber.asker.clone(),
            request: subscriber.request.clone(),
            share: subscriber.share.clone(),
            calls,
        }
    }
}

/// The events that later rounds have seen while a turn was running.
#[derive(Default)]
pub(super) struct Missed {
    pub(super) changes: Vec<Arc<Changes>>,
    /// The subscriptions that have joined the group. The view of the turn is too old for them.
    pub(super) subscriptions: BTreeSet<u64>,
}

impl Missed {
    fn affects(&self, reads: &ReadSet) -> bool {
        self.changes.iter().any(|changes| match &**changes {
            Changes::Keys(keys) => reads.contains_any(keys),
            Changes::Everything => true,
        })
    }
}

/// The state that all turns of a round share. They see the same view of the data.
pub(super) struct Round<'a> {
    pub(super) deps: &'a LiveQueryDeps,
    pub(super) shared: &'a Shared,
    /// Gets each mailbox that has a new update, so that the stream that waits for it is woken.
    pub(super) to_wake: mpsc::UnboundedSender<Arc<Mailbox>>,
    /// The log index of the view.
    pub(super) index: u64,
    /// Runs queries in the module, and records which keys they read.
    pub(super) batch: QueryBatch<'a>,
    /// The queries that have run so far, by their *identity*: a hash of the query's payload and of who is asking.
    pub(super) runs: BTreeMap<Hash, Run>,
}

impl Round<'_> {
    /// Records in `read_ranges` which keys the `runs` of a turn have read, and delivers their answers. The subscriber
    /// stays queued if it has missed a change.
    ///
    /// Changed answers and the ranges of read keys take memory. The turn fails if they do not fit into the subscriber's
    /// `share` of the memory.
    pub(super) fn finish_turn(
        &self,
        subscriber: &mut Subscriber,
        runs: Vec<(usize, Run)>,
        missed: &Missed,
        read_ranges: &mut RangeIndex,
    ) -> Result<(), Obstacle> {
        let id = subscriber.ticket.subscriber;
        // Adding a mailbox marks all queries (`rounds.rs`). So if a mailbox is new, this list gets an answer for each.
        let mut all_answers = Vec::with_capacity(runs.len());
        let mut changed_answers = Vec::new();
        for (position, Run { answer, answer_hash, reads }) in runs {
            subscriber.queries[position].is_marked |= missed.affects(&reads);
            self.replace_reads(id, subscriber, position, reads, read_ranges)?;
            let query = &mut subscriber.queries[position];
            let is_unchanged = query.answer_hash == Some(answer_hash);
            query.answer_hash = Some(answer_hash);
            if is_unchanged {
                self.deps.metrics.live_query_equal_answers.inc();
            } else if answer.memory.is_some() {
                changed_answers.push((query.number, Arc::clone(&answer)));
            } else {
                // The answer must wait in the mailboxes, but `run` could not reserve memory for it.
                return Err(NO_MEMORY);
            }
            all_answers.push((query.number, answer));
        }
        subscriber.is_queued = subscriber.queries.iter().any(|query| query.is_marked);
        let progress = if subscriber.is_queued {
            Progress::Waiting(self.deps.driver.now())
        } else {
            Progress::Current
        };
        for (subscription, mailbox) in &subscriber.mailboxes {
            if !missed.subscriptions.contains(subscription) {
                self.deliver(mailbox, progress, &all_answers, &changed_answers);
            }
        }
        Ok(())
    }

    /// Records `reads` as the keys that the query at `position` has read, and reserves memory for them.
    fn replace_reads(
        &self,
        id: u64,
        subscriber: &mut Subscriber,
        position: usize,
        reads: Arc<ReadSet>,
        read_ranges: &mut RangeIndex,
    ) -> Result<(), Obstacle> {
        let query = &mut subscriber.queries[position];
        if query.reads == reads {
            return Ok(());
        }
        // Release the old memory first, so that it does not count against the new reservation.
        query.reads_memory = None;
        let memory = self.shared.memory.reserve(&subscriber.share, bytes_of(&reads), ONE_QUERY);
        query.reads_memory = Some(memory.ok_or(NO_MEMORY)?);
        read_ranges.remove((id, position), &query.reads);
        read_ranges.insert((id, position), &reads);
        query.reads = reads;
        Ok(())
    }

    /// Runs a query, unless an equal one has already run in this round. Blocks.
    pub(super) fn run(&mut self, turn: &Turn, query: &QueryCall) -> Result<Run, Obstacle> {
        if let Some(run) = self.runs.get(&query.identity) {
            return Ok(run.clone());
        }
        self.deps.metrics.live_query_runs.inc();
        let name = Some(RequestName::Http(turn.request.clone()));
        let request = QueryRequest { name, ..QueryRequest::default() };
        let outcome = self.batch.answer(request, &turn.asker, &query.payload);
        let reads = Arc::new(self.batch.take_reads());
        let content = AnswerContent::of(&outcome)?;
        let answer_hash = content.to_hash();
        // A lack of memory is no error yet, because an unchanged answer need not be kept. `finish_turn` decides.
        let bytes = content.payload.len();
        let memory = self.shared.memory.reserve(&turn.share, bytes, ONE_QUERY);
        let request = turn.request.clone();
        let answer = Arc::new(Answer { outcome, request, json: OnceCell::new(), memory });
        let run = Run { answer, answer_hash, reads };
        self.runs.insert(query.identity, run.clone());
        Ok(run)
    }

    /// Puts answers into a mailbox, each with the number by which the subscriber knows its query. A new mailbox gets
    /// all answers, and any other gets only those that have changed.
    fn deliver(
        &self,
        mailbox: &Arc<Mailbox>,
        progress: Progress,
        all_answers: &[(usize, Arc<Answer>)],
        changed_answers: &[(usize, Arc<Answer>)],
    ) {
        let mut content = mailbox.content.lock();
        content.progress = progress;
        let is_first_update = !content.has_had_update;
        content.has_had_update = true;
        if !is_first_update && changed_answers.is_empty() {
            return;
        }
        // If the mailbox still has an update, its stream is already being woken.
        if content.update.is_none() {
            let _ = self.to_wake.send(Arc::clone(mailbox));
        }
        let answers = if is_first_update { all_answers } else { changed_answers };
        let update = content
            .update
            .get_or_insert_with(|| Update { index: self.index, answers: BTreeMap::new() });
        update.index = self.index;
        update.answers.extend(answers.iter().cloned());
    }
}

/// The parts of an answer that decide whether it has changed.
struct AnswerContent<'a> {
    /// Tells a success, an application error and a trap apart, even if their other parts are equal.
    tag: u8,
    code: u32,
    payload: &'a [u8],
}

impl<'a> AnswerContent<'a> {
    /// Fails if the outcome is not an answer of the module.
    fn of(outcome: &'a Outcome) -> Result<Self, Obstacle> {
        match outcome {
            Outcome::Success { payload } => Ok(Self { tag: 0, code: 0, payload }),
            Outcome::ApplicationError { code, payload } => {
                Ok(Self { tag: 1, code: *code, payload })
            }
            Outcome::Trapped { code } if *code == Trap::Deadline as u8 => Err(Obstacle::TooSlow),
            Outcome::Trapped { code } => Ok(Self { tag: 2, code: u32::from(*code), payload: &[] }),
            // Any other outcome, such as `Overloaded`, means that the module has not answered.
            _ => Err(Obstacle::Busy),
        }
    }

    fn to_hash(&self) -> Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&[self.tag]);
        hasher.update(&self.code.to_le_bytes());
        hasher.update(self.payload);
        hasher.finalize().into()
    }
}

/// Estimates the memory for a read set. The start of a range counts twice, because the index keeps a prefix of it.
fn bytes_of(reads: &ReadSet) -> usize {
    reads.ranges().iter().map(|(start, end)| RANGE_BYTES + 2 * start.len() + end.len()).sum()
}
