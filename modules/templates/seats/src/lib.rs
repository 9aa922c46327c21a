//! Seats of a theatre. A client holds a seat, and then books it. A hold ends after two minutes, or with
//! the client's session.

use std::time::Duration;

use quorate_guest::prelude::*;

/// Time in which a seat must be booked.
pub const HOLD_TIME: Duration = Duration::from_secs(120);
/// The rows of the theatre, and the number of seats in each.
const ROWS: std::ops::RangeInclusive<char> = 'A'..='M';
const SEATS_PER_ROW: u32 = 20;

/// Seats that are not free. Operators cannot correct them, because that would neither end a timer nor tell the watchers.
const TAKEN: Table<String, Seat> = Table::new("taken", &[&BY_HOLDER, &BY_NAME]).without_edits();
/// Finds the seats that a session holds.
const BY_HOLDER: Index<SessionId, String, Seat> =
    Index::new("taken-by-holder", |seat| match seat {
        Seat::Held(session) => Some(*session),
        _ => None,
    });
/// Finds the seats that were booked for a person.
const BY_NAME: Index<String, String, Seat> = Index::new("taken-by-name", |seat| match seat {
    Seat::Booked(name) => Some(name.clone()),
    _ => None,
});
/// A timer for each held seat, which runs `hold_expired`.
const HOLD_ENDS: Timers<String> = Timers::new("hold-ends");
/// Sessions that watch the seats. There is only one topic.
const WATCHERS: Topics<()> = Topics::new("watchers");

/// State of a seat.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Seat {
    Free,
    Held(SessionId),
    /// Booked for a person.
    Booked(String),
}

/// Tells a watching client that a seat has changed.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
pub struct Change {
    pub seat: String,
    pub state: Seat,
}

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum SeatError {
    #[error(code = 1, "there is no seat {seat}")]
    NoSuchSeat { seat: String },
    #[error(code = 2, "the seat is taken")]
    Taken,
    #[error(code = 3, "you do not hold the seat, or not any more")]
    NotHeld,
}

/// The theatre.
#[derive(Debug)]
pub struct Seats;

#[module(name = "seats", collections(TAKEN, WATCHERS), error = SeatError, request = Change)]
impl Seats {
    /// Keeps a free seat, such as `A1`, for this session.
    #[command]
    fn hold(cx: &mut Context<Self>, seat: String) -> Result<()> {
        let session = cx.require_session()?;
        if Self::seat(cx, seat.clone())? != Seat::Free {
            return Err(SeatError::Taken.into());
        }
        HOLD_ENDS.set(cx, &seat, cx.time().after(HOLD_TIME));
        change(cx, seat, Seat::Held(session))
    }

    /// Books a seat that this session holds, for a person.
    #[command]
    fn book(cx: &mut Context<Self>, seat: String, name: String) -> Result<()> {
        end_hold(cx, cx.require_session()?, seat, Seat::Booked(name))
    }

    /// Gives up a hold.
    #[command]
    fn release(cx: &mut Context<Self>, seat: String) -> Result<()> {
        end_hold(cx, cx.require_session()?, seat, Seat::Free)
    }

    /// Sends this session every change of a seat.
    #[command]
    fn watch(cx: &mut Context<Self>) -> Result<()> {
        WATCHERS.subscribe(cx, cx.require_session()?, &()).map(drop)
    }

    /// Returns the state of a seat.
    #[query]
    fn seat(cx: &ReadContext, seat: String) -> Result<Seat> {
        // Without a valid row, the number is empty, and matches no seat.
        let number = seat.strip_prefix(|row| ROWS.contains(&row)).unwrap_or_default();
        // Compare strings. `parse` also accepts "+1" and "01", so "A01" would be a second seat beside "A1".
        if !(1..=SEATS_PER_ROW).any(|seat| seat.to_string() == number) {
            return Err(SeatError::NoSuchSeat { seat }.into());
        }
        Ok(TAKEN.get(cx, &seat)?.unwrap_or(Seat::Free))
    }

    /// Returns the seats that were booked for a person, in order.
    #[query]
    fn booked(cx: &ReadContext, name: String) -> Result<Vec<String>> {
        BY_NAME.keys(cx, &name).collect()
    }

    /// Tests run each invariant after each step, and a deployment runs it on the data that it converts.
    #[invariant]
    fn held_seats_have_a_holder(cx: &ReadContext) -> Result<()> {
        for entry in TAKEN.iter(cx) {
            if let (seat, Seat::Held(session)) = entry? {
                assert!(cx.has_session(session), "{seat} is held by a session that has ended");
            }
        }
        Ok(())
    }

    #[invariant]
    fn taken_seats_exist(cx: &ReadContext) -> Result<()> {
        for entry in TAKEN.iter(cx) {
            let (seat, _) = entry?;
            // The query fails for an unknown seat.
            assert_ne!(Self::seat(cx, seat.clone())?, Seat::Free, "{seat} is taken and free");
        }
        Ok(())
    }

    #[timer(HOLD_ENDS)]
    fn hold_expired(cx: &mut Context<Self>, seat: String) -> Result<()> {
        change(cx, seat, Seat::Free)
    }

    #[session_expired]
    fn release_all(cx: &mut Context<Self>, session: SessionId) -> Result<()> {
        let held: Vec<String> = BY_HOLDER.keys(cx, &session).collect::<Result<_>>()?;
        held.into_iter().try_for_each(|seat| end_hold(cx, session, seat, Seat::Free))
    }
}

/// Gives a seat its next `state`, and cancels its timer. Fails unless `session` holds the seat.
fn end_hold(cx: &mut Context<Seats>, session: SessionId, seat: String, state: Seat) -> Result<()> {
    if Seats::seat(cx, seat.clone())? != Seat::Held(session) {
        return Err(SeatError::NotHeld.into());
    }
    HOLD_ENDS.cancel(cx, &seat);
    change(cx, seat, state)
}

fn change(cx: &mut Context<Seats>, seat: String, state: Seat) -> Result<()> {
    // An invariant sees one state, so a rule about a change belongs here. A panic undoes the whole command.
    match (Seats::seat(cx, seat.clone())?, &state) {
        (Seat::Free, Seat::Held(_)) | (Seat::Held(_), Seat::Free | Seat::Booked(_)) => {}
        (old, new) => panic!("{seat} cannot change from {old:?} to {new:?}"),
    }
    match state {
        Seat::Free => TAKEN.remove(cx, &seat)?,
        _ => TAKEN.insert(cx, &seat, &state)?,
    }
    WATCHERS.publish(cx, &(), &Change { seat, state })
}
