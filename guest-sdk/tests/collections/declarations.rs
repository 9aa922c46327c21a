//! Mistakes in a module's list of collections: a name that is used twice, or a *handle*, the constant
//! for a collection, that is not listed.
//!
//! The last test has a different subject: a new version of a module declares its collections with different types.

use quorate_guest::prelude::*;
use quorate_sim::{Failure, Sim};

// Several of these constants share the name `limits` or `by-size` on purpose.
const QUOTAS: Map<String, u64> = Map::new("limits");
const COPIED: Map<String, u64> = Map::new("limits");
const UNLISTED: Sequence = Sequence::new("unlisted");
const GIVEN_UP: Item<u8> = Item::new("given-up");
const BY_SIZE: Index<u64, u64, u64> = Index::new("by-size", |size| Some(*size));
const BY_HALF: Index<u64, u64, u64> = Index::new("by-size", |size| Some(*size / 2));
const FORGOTTEN: Index<u64, u64, u64> = Index::unique("forgotten", |size| Some(*size));
const SIZES: Table<u64, u64> = Table::new("sizes", &[&BY_SIZE]);
const TWICE_INDEXED: Table<u64, u64> = Table::new("sizes", &[&BY_SIZE, &BY_HALF]);
const LIKE_AN_INDEX: Set<u8> = Set::new("by-size");
const ALARMS: Timers<u64> = Timers::new("limits");
const MAILS: TypedJobs<String, ()> = TypedJobs::new("limits");

/// Defines a module without functions that lists these collections.
macro_rules! listing {
    ($name:ident: $($collection:ident),*) => {
        struct $name;

        #[module(name = "book", collections($($collection),*))]
        impl $name {}
    };
}

// Both maps have the name `limits`.
listing!(Maps: QUOTAS, COPIED);
// Both indexes of this table have the name `by-size`.
listing!(Indexes: TWICE_INDEXED);
// The table's index and the set have the name `by-size`.
listing!(SetAndIndex: SIZES, LIKE_AN_INDEX);
// The timers and the jobs have the name `limits`. They collide, because jobs set timers under their name.
listing!(TimersAndJobs: ALARMS, MAILS);

/// A module must list each handle that it uses. It lists `QUOTAS` twice on purpose: a repeated handle
/// does not count as a doubled name. The timers `ALARMS` may share the name of that map, because they store no entries.
struct Book;

#[module(name = "book", collections(QUOTAS, SIZES, ALARMS, QUOTAS), dropped("given-up"))]
impl Book {
    // `what` names the mistake to make. Any other word makes none.
    #[command]
    fn try_use(cx: &mut Context<Self>, what: String) -> Result<()> {
        match &*what {
            "copied" => COPIED.insert(cx, "ann", &1),
            "unlisted" => UNLISTED.next(cx).map(drop),
            "forgotten index" => FORGOTTEN.find(cx, &1).map(drop),
            "copied index" => SIZES.find_by(cx, &BY_HALF, &1).map(drop),
            "given up" => GIVEN_UP.set(cx, &1),
            // `ALARMS` is listed, but the module has no function with `#[timer]` for it.
            "timers" => {
                ALARMS.set(cx, &1, cx.time());
                Ok(())
            }
            // A module may still read or clear a collection that it names in `dropped`, but not fill it.
            _ => GIVEN_UP.remove(cx).and_then(|()| QUOTAS.insert(cx, "ann", &100)),
        }
    }

    #[query]
    fn last(cx: &ReadContext) -> Result<u64> {
        UNLISTED.last(cx)
    }
}

#[test]
fn doubled_name_is_refused_at_installation_and_deployment() {
    for (refused, text) in [
        (Sim::builder().native::<Maps>().map(drop), "or indexes have the name `limits`"),
        (Sim::builder().native::<Indexes>().map(drop), "or indexes have the name `by-size`"),
        (Sim::builder().native::<SetAndIndex>().map(drop), "or indexes have the name `by-size`"),
        (Sim::builder().native::<TimersAndJobs>().map(drop), "or jobs have the name `limits`"),
    ] {
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(text), "{refused}");
    }
    let refused = Sim::native::<Book>().upgrade_to::<Maps>(b"").unwrap_err().to_string();
    assert!(refused.contains("have the name `limits`"), "{refused}");
}

#[test]
fn first_use_of_an_unlisted_handle_fails() {
    let mut sim = Sim::native::<Book>();
    sim.try_use("listed").unwrap();
    let before = sim.state();
    for (what, text) in [
        ("copied", "two collections or indexes have the name `limits`"),
        ("unlisted", r#"add the collection "unlisted" to #[module("#),
        ("given up", "add the collection"),
        ("forgotten index", "or the index to its table"),
        ("copied index", "two collections or indexes have the name `by-size`"),
        ("timers", r#"the timers "limits" need a function with #[timer"#),
    ] {
        let failure = sim.try_use(what).unwrap_err().to_string();
        assert!(failure.contains(text), "{failure}");
    }
    assert!(sim.last().unwrap_err().to_string().contains("unlisted"));
    assert_eq!(sim.state(), before);
}

// The rest of this file belongs to the last test, in which `Hotel` replaces `OldHotel`. It shows three things:
// - The keys need no migration, because `Room` is encoded like a `String`, and `Seat` like a `(u8, i16)`.
// - The values of a `SessionMap` can be migrated. Here each guest gets a `Since`.
// - A string that looks like a time is still a string when it is read back.

#[derive(Clone, Key, Serialize, Deserialize, JsonSchema)]
struct Room(String);

#[derive(Debug, PartialEq, Key, Serialize, Deserialize, JsonSchema)]
struct Seat {
    row: u8,
    number: i16,
}

// An untagged value is read as the first variant that fits. So a text could wrongly come back as a `Time`.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Since {
    Time(Timestamp),
    Text(String),
}

const OLD_GUESTS: SessionMap<String, String> = SessionMap::new("guests");
const OLD_SEATS: Set<(u8, i16)> = Set::new("seats");
const GUESTS: SessionMap<Room, (String, Since)> = SessionMap::new("guests");
const SEATS: Set<Seat> = Set::new("seats");
/// Looks like a time, but must stay a `Since::Text`.
const TEXT: &str = "2020-01-02T03:04:05Z";

struct OldHotel;

#[module(name = "hotel", collections(OLD_GUESTS, OLD_SEATS))]
impl OldHotel {
    #[command]
    fn enter(cx: &mut Context<Self>, room: String, seat: String) -> Result<bool> {
        OLD_SEATS.insert(cx, &(1, seat.parse()?))?;
        OLD_GUESTS.insert(cx, cx.require_session()?, &room, &seat)
    }
}

struct Hotel;

#[module(name = "hotel", state_version = 2, collections(GUESTS, SEATS))]
impl Hotel {
    #[migrate(from = 1)]
    fn add_times(cx: &mut Context<Self>) -> Result<()> {
        GUESTS.migrate(cx, |seat: String| (seat, Since::Text(TEXT.to_owned())))
    }

    #[query]
    fn guest(cx: &ReadContext, room: Room) -> Result<Option<(SessionId, String, bool)>> {
        let found = GUESTS.get(cx, &room)?;
        let Some((session, (seat, since))) = found else { return Ok(None) };
        let is_still_text = since == Since::Text(TEXT.to_owned());
        Ok(Some((session, seat, is_still_text)))
    }

    #[query]
    fn seats(cx: &ReadContext) -> Result<Vec<Seat>> {
        SEATS.iter(cx).collect()
    }
}

#[test]
fn session_map_is_migrated_and_own_keys_take_over_the_data() -> Result<(), Failure> {
    let mut sim = Sim::native::<OldHotel>();
    let ann = sim.session(&[]);
    // A seat that is not a number fails to parse, and `?` gives that error the code `OTHER`.
    assert_eq!(sim.by(ann).enter("attic", "front").unwrap_err().code(), Some(Error::OTHER));
    sim.by(ann).enter("attic", "7")?;
    sim.by(ann).enter("cellar", "-2")?;
    sim.accept_change("guests");
    let mut sim = sim.upgrade_to::<Hotel>(b"").unwrap();
    assert_eq!(sim.seats()?, [Seat { row: 1, number: -2 }, Seat { row: 1, number: 7 }]);
    assert_eq!(sim.guest(Room("attic".to_owned()))?, Some((ann, "7".to_owned(), true)));
    // The same text also stays a `Since::Text` if it is decoded from plain JSON.
    let sent = format!("{TEXT:?}");
    assert_eq!(Json::decode(sent.as_bytes()), Ok(Since::Text(TEXT.to_owned())));
    // The migrated entry still ends with its session.
    sim.expire(ann);
    assert_eq!(sim.guest(Room("attic".to_owned()))?, None);
    Ok(())
}
