//! Tests of the module, in the simulator.
//!
//! `#[module]` generates the trait `SeatsCalls`, with a method for each command and query.
//! `sim.by(session)` calls in a session. `sim.requests(session)` has what the module sent to it.

use quorate_module_seats::{Change, HOLD_TIME, Seat, SeatError, Seats, SeatsCalls};
use quorate_sim::{Failure, Search, Sim};

#[test]
fn held_seat_can_be_booked_by_its_holder_only() -> Result<(), Failure> {
    let mut sim = Sim::native::<Seats>();
    let (ann, bob) = (sim.session(&[]), sim.session(&[]));
    sim.by(ann).hold("A1")?;
    assert_eq!(sim.by(bob).hold("A1"), Err(SeatError::Taken.into()));
    assert_eq!(sim.by(bob).book("A1", "Bob"), Err(SeatError::NotHeld.into()));
    sim.by(ann).book("A1", "Ann")?;
    // The booking has ended the hold, so the seat stays booked when the hold's time is over.
    sim.advance(HOLD_TIME);
    assert_eq!(sim.seat("A1")?, Seat::Booked("Ann".to_owned()));
    assert_eq!(sim.booked("Ann")?, ["A1"]);
    Ok(())
}

#[test]
fn hold_ends_after_a_while_and_with_its_session() -> Result<(), Failure> {
    let mut sim = Sim::native::<Seats>();
    let (ann, bob) = (sim.session(&[]), sim.session(&[]));
    sim.by(bob).watch()?;
    sim.by(ann).hold("A1")?;
    sim.advance(HOLD_TIME);
    assert_eq!(sim.seat("A1")?, Seat::Free);
    sim.by(ann).hold("B2")?;
    sim.expire(ann);
    assert_eq!(sim.seat("B2")?, Seat::Free);
    let change = |seat: &str, state| Change { seat: seat.to_owned(), state };
    let changes = [
        change("A1", Seat::Held(ann)),
        change("A1", Seat::Free),
        change("B2", Seat::Held(ann)),
        change("B2", Seat::Free),
    ];
    assert_eq!(sim.requests(bob), changes);
    Ok(())
}

#[test]
fn unknown_seat_is_refused() {
    let mut sim = Sim::native::<Seats>();
    let ann = sim.session(&[]);
    for seat in ["", "A", "A0", "A21", "A01", "A+1", "Z1", "1A"] {
        let unknown = SeatError::NoSuchSeat { seat: seat.to_owned() };
        assert_eq!(sim.by(ann).hold(seat), Err(unknown.into()));
    }
}

#[test]
fn search_finds_no_bug() {
    // Takes random steps, and fails if one breaks an invariant, panics, or makes a hook fail.
    let report = Search::new(&Sim::native::<Seats>()).run();
    // If a function needs special values, offer them with `Search::values`.
    assert_eq!(report.never_succeeded, []);
}

#[test]
fn operator_cannot_free_a_seat_behind_its_holder() -> Result<(), Failure> {
    let mut sim = Sim::native::<Seats>();
    let ann = sim.session(&[]);
    sim.by(ann).hold("A1")?;
    assert!(sim.as_operator().delete("taken", &"A1".to_owned()).is_err());
    assert_eq!(sim.seat("A1")?, Seat::Held(ann));
    Ok(())
}
