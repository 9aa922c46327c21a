//! Numbered commands, which take effect in the order in which a client has issued them.
//!
//! A generated client has a *sequence* with a random id, and gives each command a number in it. A command can name the
//! number that must be executed before it, in `after`. `core` enforces this, and refuses a command that comes too
//! early.
//!
//! The calls of a batch run concurrently, so they could overtake each other on their way to the leader. To prevent
//! that, each numbered command has a [`Turn`]: it waits until the command before it has been sent. This only saves
//! refusals and repeats. The order of the effects never depends on it.
//!
//! # What a client sends
//!
//! ```text
//! POST /v1/calls?sequence=5d41402abc4b2a76b9719d911017c592&pending=1
//!
//! [{"path":"/v1/call/add","number":1,"after":0,"body":5},{"path":"/v1/call/add","number":2,"after":1,"body":7}]
//! ```
//!
//! - `sequence` has 32 random hexadecimal digits. A process uses one sequence for all its commands.
//! - `number` is higher for each new command, and a repeat keeps its number. A client takes the time in microseconds
//!   since 1970, or its last number plus 1 if that is higher.
//! - `pending` is the lowest number whose outcome the client still waits for. The cluster forgets the responses below
//!   it, and no command below it takes effect afterwards.
//! - `after` is the number of the nearest earlier command that the client still waits for, or 0 if there is none.
//!   A command without this field is not ordered.
//!
//! If a command also has an idempotency `key`, that key identifies it, and the number only gives its order. A response
//! with the header `Quorate-Sequences` to a batch shows that no proxy refuses batches. Until a client has seen this header,
//! it sends both a key and a number. So it can fall back to `/v1/call`, which knows only keys.
//!
//! # What a client gets
//!
//! A command gets the status 409 if the command in its `after` was not executed. The client sends it again once that
//! command has succeeded, or has been abandoned.
//!
//! A repeat gets the first response for five minutes. After that it gets the status 410 with the type `too-late`, and
//! does not run again.
//!
//! The cluster forgets a sequence three days after its last command. From then on, it recognises a late repeat only by
//! the old time in its number. So a new command from a client whose clock is days behind gets `too-late` too. A number
//! below 10^15 is not read as a time, so a client that counts 1, 2, 3 is protected only for these three days.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::{HeaderName, StatusCode};
use parking_lot::Mutex;
use quorate_core::user;
use quorate_protocol::v2::SequencePosition;
use tokio::sync::watch;

use crate::problem::{Applied, Problem};
use crate::sender::Sender;

/// Tells a client that its batch has reached a node, which takes numbered commands.
pub(crate) const OFFER_HEADER: HeaderName = HeaderName::from_static("quorate-sequences");

type SequenceId = [u8; 16];

/// The parameters of a batch with numbered commands: `?sequence=ID&pending=NUMBER`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SequenceParams {
    id: SequenceId,
    /// The lowest number whose response the client still waits for.
    lowest_pending: u64,
}

impl SequenceParams {
    pub(crate) fn read(params: &str, sender: &Sender) -> Result<Self, Problem> {
        let Some(mut sequence) = Self::parse(params) else {
            let expected =
                "`sequence` with 32 hexadecimal digits, together with the number `pending`";
            return Err(Problem::invalid(format!(
                "this path takes only {expected}; each query needs its own `?stale`"
            )));
        };
        // Mix in the id of a user, so that nobody can disturb the sequence of somebody else. If the sender is not a
        // user but an authenticated client, the leader mixes in the name of that client instead.
        if let Some(user) = sender.user() {
            sequence.id = user::idempotency_key(sequence.id, &user.id);
        }
        Ok(sequence)
    }

    /// Accepts the two parameters in either order.
    fn parse(params: &str) -> Option<Self> {
        let (first, second) = params.split_once('&')?;
        let value_after =
            |prefix: &str| first.strip_prefix(prefix).or_else(|| second.strip_prefix(prefix));
        let id = hex::decode(value_after("sequence=")?).ok()?.try_into().ok()?;
        let lowest_pending = value_after("pending=")?.parse().ok()?;
        Some(Self { id, lowest_pending })
    }

    /// Returns the position of one command in this sequence. `has_key` is true if it also has an idempotency key.
    pub(crate) fn position(
        self,
        number: u64,
        after: Option<u64>,
        has_key: bool,
    ) -> Result<SequencePosition, Problem> {
        let Self { id: sequence, lowest_pending } = self;
        if number <= after.unwrap_or(0) || number < lowest_pending {
            return Err(Problem::invalid(
                "`number` must be above 0 and `after`, and not below `pending`",
            ));
        }
        Ok(SequencePosition { sequence, number, lowest_pending, after, has_key })
    }
}

/// Links each *ordered* command (a command with the field `after`) to the command before it.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// For each sequence, the ordered command that has arrived last. It is removed when it ends.
    newest: Mutex<BTreeMap<SequenceId, RunningCommand>>,
}

#[derive(Debug)]
struct RunningCommand {
    number: u64,
    is_sent: watch::Receiver<bool>,
}

/// Makes a command wait for the one before it, and lets the next command wait for this one.
///
/// A command begins as not sent. It counts as sent once an attempt is on its way to the leader. If that attempt
/// fails, the command counts as not sent until its next attempt.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) position: SequencePosition,
    /// `None` if this node is not running the previous command. There is nothing to wait for then.
    is_previous_sent: Option<watch::Receiver<bool>>,
    is_sent: watch::Sender<bool>,
    turns: Arc<Turns>,
}

impl Turns {
    /// Returns the turn of a command. Call this in the order in which the commands arrive.
    ///
    /// For example, command 8 has `after: 7`. If 7 is the newest running command of the sequence, 8 will wait for it.
    /// Otherwise 8 does not wait. In both cases, 8 becomes the newest command.
    pub(crate) fn join(self: &Arc<Self>, position: SequencePosition) -> Turn {
        let (is_sent, is_sent_receiver) = watch::channel(false);
        let mut is_previous_sent = None;
        if let Some(after) = position.after {
            let command = RunningCommand { number: position.number, is_sent: is_sent_receiver };
            let replaced = self.newest.lock().insert(position.sequence, command);
            if let Some(previous) = replaced
                && previous.number == after
            {
                is_previous_sent = Some(previous.is_sent);
            }
        }
        Turn { position, is_previous_sent, is_sent, turns: Arc::clone(self) }
    }
}

impl Turn {
    /// Waits until the previous command is on its way. Fails if that command has ended without being sent. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Result<(), Problem> {
        let Some(is_previous_sent) = &mut self.is_previous_sent else { return Ok(()) };
        let was_sent = is_previous_sent.wait_for(|is_sent| *is_sent).await.is_ok();
        if was_sent { Ok(()) } else { Err(out_of_order()) }
    }

    /// Returns true if the previous command is on its way.
    pub(crate) fn has_come(&self) -> bool {
        self.is_previous_sent.as_ref().is_none_or(|is_sent| *is_sent.borrow())
    }

    /// Lets the next command go if `is_sent` is true. False makes it wait again, after a failed attempt.
    pub(crate) fn set_sent(&self, is_sent: bool) {
        self.is_sent.send_replace(is_sent);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let SequencePosition { sequence, number, .. } = self.position;
        let mut newest = self.turns.newest.lock();
        if newest.get(&sequence).is_some_and(|command| command.number == number) {
            newest.remove(&sequence);
        }
    }
}

pub(crate) fn out_of_order() -> Problem {
    let title = "it is not the turn of this command";
    let detail = "the command in `after` was not executed, or the client has abandoned this command for a later one";
    Problem::new(StatusCode::CONFLICT, "out-of-order", title, detail)
}

/// Returns the error for a command that may be a repeat whose response has expired.
pub(crate) fn forgotten() -> Problem {
    let title = "the cluster cannot tell if this command was applied";
    let detail = "its number is minutes old, or the clock of the client is days behind";
    Problem::new(StatusCode::GONE, "too-late", title, detail).applied(Applied::Unknown)
}
