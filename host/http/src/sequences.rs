//! Numbered commands. `core` refuses one that comes before its turn, so this node passes them to the leader in order.
//! The order of sending only saves repeats: the order of the effects never depends on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, StatusCode};
use parking_lot::Mutex;
use quorate_core::user;
use quorate_protocol::v2::SequencePosition;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::Api;
use crate::calls::unavailable;
use crate::problem::{Applied, Problem};
use crate::sender::Sender;

/// Tells a client that the cluster takes numbered commands.
pub(crate) const OFFER_HEADER: HeaderName = HeaderName::from_static("quorate-sequences");

/// Time in which a node must learn if its cluster takes numbered commands.
const LEARN_TIME_MAX: Duration = Duration::from_secs(1);

/// Waits until this node knows the level of its cluster. Fails if it starts, has no data, or is cut off.
///
/// A success without [`OFFER_HEADER`] makes a client stop numbering its commands, which ends their order.
pub(crate) async fn learn_level(api: &Api) -> Result<(), Problem> {
    let cluster = &api.started()?.cluster;
    match timeout(LEARN_TIME_MAX, cluster.catch_up()).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => {
            Err(unavailable("this node does not have the data of its cluster yet"))
        }
    }
}

/// The parameters `sequence` and `pending` of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SequenceParams {
    id: [u8; 16],
    lowest_pending: u64,
}

impl SequenceParams {
    pub(crate) fn read(params: &str, sender: &Sender) -> Result<Self, Problem> {
        let parse = || {
            let (first, second) = params.split_once('&')?;
            let value = |name| first.strip_prefix(name).or_else(|| second.strip_prefix(name));
            let (id, pending) = (value("sequence=")?, value("pending=")?);
            Some((hex::decode(id).ok()?.try_into().ok()?, pending.parse().ok()?))
        };
        let (id, lowest_pending) = parse().ok_or_else(|| {
            let expected =
                "`sequence` with 32 hexadecimal digits, together with the number `pending`";
            Problem::invalid(format!(
                "this path takes only {expected}; each query needs its own `?stale`"
            ))
        })?;
        // The leader does the same with the name of a client.
        let id = sender.user().map_or(id, |user| user::idempotency_key(id, &user.id));
        Ok(Self { id, lowest_pending })
    }

    pub(crate) fn position(
        self,
        number: u64,
        after: Option<u64>,
        has_key: bool,
    ) -> Result<SequencePosition, Problem> {
        let Self { id: sequence, lowest_pending } = self;
        if after.unwrap_or(0) >= number || lowest_pending > number {
            return Err(Problem::invalid(
                "`number` must be above 0 and `after`, and not below `pending`",
            ));
        }
        Ok(SequencePosition { sequence, number, lowest_pending, after, has_key })
    }
}

/// The ordered command of each sequence that has arrived last, while it runs: its number, and if it is sent.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<BTreeMap<[u8; 16], (u64, IsSent)>>);

type IsSent = watch::Receiver<bool>;

/// The place of a command among those that this node passes to the leader.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) position: SequencePosition,
    /// Tells if the command before this one is sent. `None` if this node does not run that command.
    before: Option<IsSent>,
    is_sent: watch::Sender<bool>,
    turns: Arc<Turns>,
}

impl Turns {
    /// Call this in the order in which the commands arrive.
    pub(crate) fn join(self: &Arc<Self>, position: SequencePosition) -> Turn {
        let (is_sent, receiver) = watch::channel(false);
        let before = position.after.and_then(|after| {
            let (number, before) =
                self.0.lock().insert(position.sequence, (position.number, receiver))?;
            (number == after).then_some(before)
        });
        Turn { position, before, is_sent, turns: Arc::clone(self) }
    }
}

impl Turn {
    /// Waits until the command before this one is on its way. Fails if that command has ended instead. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Result<(), Problem> {
        let Some(before) = &mut self.before else { return Ok(()) };
        before.wait_for(|is_sent| *is_sent).await.map(drop).map_err(|_| out_of_order())
    }

    pub(crate) fn set_sent(&self, is_sent: bool) {
        self.is_sent.send_replace(is_sent);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let SequencePosition { sequence, number, .. } = self.position;
        let mut newest = self.turns.0.lock();
        if newest.get(&sequence).is_some_and(|(newest, _)| *newest == number) {
            newest.remove(&sequence);
        }
    }
}

pub(crate) fn out_of_order() -> Problem {
    let title = "it is not the turn of this command";
    let detail =
        "the command in `after` was not executed, or a later command has given this one up";
    Problem::new(StatusCode::CONFLICT, "out-of-order", title, detail)
}

pub(crate) fn forgotten() -> Problem {
    let title = "the cluster cannot tell if this command was applied";
    let detail = "its number is minutes old, or the clock of the client is days behind";
    Problem::new(StatusCode::GONE, "too-late", title, detail).applied(Applied::Unknown)
}
