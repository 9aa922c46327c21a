//! The module that the README shows.

#![allow(missing_debug_implementations, reason = "the README shows only what a module needs")]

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
}
