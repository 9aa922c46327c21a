//! A module for the tests of compatibility between releases, like `bank.rs`. It replaces `old_board.rs`.
//!
//! The module only exists to use a migration, yielding, jobs that may be retried, a variable, a hook that fails, and
//! calls that are worth saving. `stored.rs` runs it in the simulator, and the steps in `calls.jsonl`,
//! `migration.jsonl` and `mirror.jsonl` deploy it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{Sender, Step};

#[derive(Debug, Row)]
pub struct OldCard {
    title: String,
    votes: u8,
    remark: String,
}

#[derive(Debug, Row)]
pub struct Card {
    title: String,
    votes: u64,
}

#[derive(Debug, PartialEq, ModuleError)]
pub enum BoardError {
    #[error(code = 1, "card {id} has no title")]
    Untitled { id: u64 },
    #[error(code = 2, "the board takes no receipt yet")]
    TooEarly,
}

const CARDS: Table<u64, Card> = Table::new("cards", &[]);
const LABELS: Map<String, u64> = Map::new("labels");
const REMARKS: Map<u64, String> = Map::new("remarks");
const TITLES: Set<String> = Set::new("titles");
const EVENT_IDS: Sequence = Sequence::new("event-ids");
pub const EVENTS: Map<u64, (String, Timestamp)> = Map::new("events");
/// Its value is not JSON.
const SEAL: Item<(u8, String), Postcard> = Item::new("seal");
const RECEIPTS_FROM: Item<Timestamp> = Item::new("receipts-from");
const SWEEP_FROM: Timers<u64> = Timers::new("sweep-from");
pub const MAILS: TypedJobs<String, ()> = TypedJobs::new("mails").attempts(1).allow_retry();

/// A sweep has more units than a native call takes, and writes more than a call on a node may write before it yields.
const SWEEP_UNITS: u64 = 40;
const SWEEP_UNIT_BYTES: usize = 10_000;

static CALLS: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub struct Board;

#[module(
    name = "board",
    state_version = 2,
    collections(CARDS, LABELS, REMARKS, TITLES, EVENT_IDS, EVENTS, SEAL, RECEIPTS_FROM, MAILS),
    error = BoardError,
    request = String
)]
impl Board {
    #[command(users)]
    fn post(cx: &mut Context<Self>, sender: Sender, id: u64, title: String) -> Result<u64> {
        sender.allow(|user| user.id() == "ann")?;
        let votes = CARDS.get(cx, &id)?.map_or(0, |card| card.votes);
        CARDS.insert(cx, &id, &Card { title, votes })?;
        SEAL.set(cx, &(255, "100 %".to_owned()))?;
        note(cx, "posted")?;
        Ok(cx.random().below(1000))
    }

    /// Traps if `among` is 0.
    #[command]
    fn vote(cx: &mut Context<Self>, id: u64, votes: u64, among: u64) -> Result<()> {
        log!(cx, Level::Info, "{:?} votes", cx.caller());
        CARDS.patch(cx, &id, |card| card.votes += votes / among).map(drop)
    }

    #[command]
    fn mail(cx: &mut Context<Self>, to: String) -> Result<u64> {
        MAILS.submit(cx, to)
    }

    #[rule]
    fn ids_are_consecutive(step: &Step<Self>) -> Result<()> {
        let mut last = step.model(|| Ok(MAILS.totals(step.before())?.submitted))?;
        if let Some(BoardCommand::Mail { response: Some(id), .. }) = step.command() {
            assert_eq!(id, *last + 1);
        }
        *last += step.jobs(&MAILS)?.len() as u64;
        Ok(())
    }

    /// Stores 0 on a node, because no call sees what an earlier one has left in a variable.
    #[command]
    fn count_call(cx: &mut Context<Self>) -> Result<()> {
        note(cx, &format!("call {}", CALLS.fetch_add(1, Ordering::Relaxed)))
    }

    /// Sends a request to the caller. The hook fails at its acknowledgement for this many seconds.
    #[command]
    fn subscribe(cx: &mut Context<Self>, seconds: u64) -> Result<bool> {
        let session = cx.require_session()?;
        RECEIPTS_FROM.set(cx, &cx.time().after(Duration::from_secs(seconds)))?;
        cx.send(session, &"welcome".to_owned())?;
        note(cx, "subscribed")?;
        Ok(cx.has_session(session))
    }

    #[command]
    fn sweep(cx: &mut Context<Self>) -> Result<()> {
        Self::sweep_from(cx, 0)
    }

    #[query]
    fn count(cx: &ReadContext, event: String) -> Result<u64> {
        let mut count = 0;
        for entry in EVENTS.iter(cx) {
            let (_, (name, _)) = entry?;
            count += u64::from(name == event);
        }
        Ok(count)
    }

    #[invariant]
    fn cards_have_titles(cx: &ReadContext) -> Result<()> {
        for entry in CARDS.iter(cx) {
            let (id, card) = entry?;
            if card.title.is_empty() {
                return Err(BoardError::Untitled { id }.into());
            }
        }
        Ok(())
    }

    #[timer(SWEEP_FROM)]
    fn sweep_from(cx: &mut Context<Self>, first: u64) -> Result<()> {
        for unit in first..SWEEP_UNITS {
            if cx.should_yield() {
                SWEEP_FROM.set(cx, &unit, cx.time());
                return note(cx, &format!("yielded at {unit}"));
            }
            let id = 1000 + unit;
            REMARKS.insert(cx, &id, &" ".repeat(SWEEP_UNIT_BYTES))?;
            REMARKS.remove(cx, &id)?;
        }
        note(cx, "swept")
    }

    #[job_failed(MAILS)]
    fn unsent(cx: &mut Context<Self>) -> Result<()> {
        note(cx, "unsent")
    }

    #[request_acknowledged]
    fn acknowledged(cx: &mut Context<Self>) -> Result<()> {
        match RECEIPTS_FROM.get(cx)? {
            Some(from) if cx.time() < from => Err(BoardError::TooEarly.into()),
            Some(_) => note(cx, "acknowledged"),
            // Workers acknowledge their jobs too.
            None => Ok(()),
        }
    }

    /// With an argument, it changes a row and fills a collection, but never ends.
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        if !step.argument.is_empty() {
            LABELS.insert(cx, &"urgent".to_owned(), &2)?;
            REMARKS.insert(cx, &0, &"unfinished".to_owned())?;
            return Ok(MigrationProgress::More(b"again".to_vec()));
        }
        CARDS.migrate_with(cx, |cx, id, OldCard { title, votes, remark }| {
            REMARKS.insert(cx, &id, &remark)?;
            Ok(Card { title, votes: votes.into() })
        })?;
        LABELS.migrate_each(cx, |cx, label, _| TITLES.insert(cx, &label).map(drop))?;
        Ok(MigrationProgress::Done)
    }
}

/// Logs an event, and stores it with its time.
fn note(cx: &mut Context<Board>, event: &str) -> Result<()> {
    log!(cx, Level::Info, "{event}");
    let id = EVENT_IDS.next(cx)?;
    EVENTS.insert(cx, &id, &(event.to_owned(), cx.time()))
}
