//! The second version of the README's module, which adds a query and a rule.

#![allow(missing_debug_implementations, reason = "the README shows only what a module needs")]

use quorate_guest::Step;
use quorate_guest::prelude::*;

const GUESTS: Map<u32, String> = Map::new("guests"); // the guest of each room

pub struct Hotel;

#[module(name = "hotel", collections(GUESTS))]
impl Hotel {
    #[command]
    fn book(cx: &mut Context<Self>, room: u32, guest: String) -> Result<String> {
        if GUESTS.contains(cx, &room)? {
            return Err(Error::new(1, "the room is taken"));
        }
        GUESTS.insert(cx, &room, &guest)?; // nothing can happen between the check and this line
        Ok(format!("room {room} is yours"))
    }

    #[query]
    fn taken(cx: &ReadContext) -> Result<Vec<u32>> {
        GUESTS.iter(cx).map(|row| Ok(row?.0)).collect()
    }

    #[query]
    fn guest(cx: &ReadContext, room: u32) -> Result<Option<String>> {
        GUESTS.get(cx, &room)
    }

    /// Tests and `quorate module search` check this after each step.
    #[rule]
    fn booking_takes_a_free_room(step: &Step<Self>) -> Result<()> {
        if let Some(HotelCommand::Book { room, guest, response: Some(_) }) = step.command() {
            assert_eq!(GUESTS.get(step.before(), &room)?, None);
            assert_eq!(GUESTS.get(step.after(), &room)?, Some(guest));
        }
        Ok(())
    }
}
