//! Tests feeds as a consumer reads them, page by page. `guest-sdk/typescript/tests/feeds.test.ts` does the same.
//!
//! Each module is a board whose posts are numbers. The query `all` reads the whole feed, and `of_key` reads one key.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{Feed, FeedPage, Upgrade};
use quorate_sim::{Failure, Services, Sim};

const POSTS: Feed<u32> = Feed::new("posts");
const LAST_TWO: Feed<u32> = Feed::new("posts").keep_last(2);
const RECENT: Feed<u32> = Feed::new("posts").keep_for(Duration::from_secs(60));
const NEWS: Feed<u32> = Feed::new("news");
const TEXTS: Feed<String> = Feed::new("posts");
const TO_OBJECT: Upgrade<u32, Post> =
    Upgrade::new(2, |number: u32| Post { number }).back(|post: Post| post.number);
const UPGRADED: Feed<Post> = Feed::new("posts").upgrades(&[&TO_OBJECT]);

#[derive(Serialize, Deserialize, JsonSchema)]
struct Post {
    number: u32,
}

/// Defines a version of the board with this feed, these options, and these further functions.
macro_rules! board {
    ($name:ident($feed:ident $($option:tt)*) { $($function:tt)* }) => {
        struct $name;

        #[module(name = "board", collections($feed) $($option)*)]
        impl $name {
            /// Appends the posts from `first` to `last`, for each of the keys between commas.
            #[command]
            fn post(cx: &mut Context<Self>, keys: String, first: u32, last: u32) -> Result<()> {
                (first..=last).try_for_each(|post| $feed.append_for(cx, keys.split_terminator(','), &post))
            }

            #[query]
            fn all(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<u32>> {
                $feed.read(cx, after.as_deref())
            }

            #[query(key = name)]
            fn of_key(cx: &ReadContext, name: String, after: Option<String>) -> Result<FeedPage<u32>> {
                $feed.read_for(cx, name, after.as_deref())
            }

            $($function)*
        }
    };
}

board!(Board(POSTS, __strict_keys) {
    #[command]
    fn post_and_fail(cx: &mut Context<Self>) -> Result<()> {
        POSTS.append(cx, &0)?;
        Err(Error::new(1, "refused"))
    }
});
board!(LastTwo(LAST_TWO) {});
board!(Recent(RECENT) {});
board!(Renamed(NEWS, state_version = 2) {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("posts", "news")
    }
});

struct Texts;

#[module(name = "board", collections(TEXTS))]
impl Texts {
    #[command]
    fn write(cx: &mut Context<Self>, bytes: usize) -> Result<()> {
        TEXTS.append(cx, &"a".repeat(bytes))
    }
}

struct Upgraded;

#[module(name = "board", state_version = 2, collections(UPGRADED))]
impl Upgraded {
    #[query]
    fn numbers(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<u32>> {
        Ok(UPGRADED.read(cx, after.as_deref())?.map(|post| post.number))
    }
}

type Read<E> = std::result::Result<FeedPage<E>, Failure>;

#[track_caller]
fn events<E>(read: Read<E>) -> Vec<E> {
    read.unwrap().events.into_iter().map(|event| event.event).collect()
}

/// Returns the argument `after` for the page that follows.
#[track_caller]
fn next<E>(read: Read<E>) -> Option<String> {
    Some(read.unwrap().next)
}

#[track_caller]
fn code(read: Read<u32>) -> u32 {
    read.unwrap_err().code().unwrap()
}

fn now() -> Option<String> {
    Some("now".to_owned())
}

#[test]
fn pages_have_each_event_once_and_in_order() {
    let mut sim = Sim::native::<Board>();
    let origin = next(sim.all(None));
    sim.post("", 1, 1500).unwrap();
    sim.post_and_fail().unwrap_err();
    sim.post("", 1501, 3000).unwrap();

    let mut after = origin;
    let mut pages = Vec::new();
    while next(sim.all(after.clone())) != after {
        pages.push(events(sim.all(after.clone())));
        after = next(sim.all(after));
    }
    assert_eq!(pages.len(), 3);
    assert!(pages.concat().into_iter().eq(1..=3000));
    assert_eq!(next(sim.all(now())), after);

    let second = sim.all(None).unwrap().events.swap_remove(1);
    assert_eq!(events(sim.all(Some(second.position)))[0], 3);
}

#[test]
fn key_has_only_its_own_events() {
    let mut sim = Sim::native::<Board>();
    let before = next(sim.of_key("ann", now()));
    sim.post("ann", 1, 1).unwrap();
    sim.post("anna,bob", 2, 2).unwrap();
    sim.post("bob,ann,ann", 3, 3).unwrap();
    assert_eq!(events(sim.of_key("ann", before)), [1, 3]);
    assert_eq!(events(sim.of_key("bob", None)), [2, 3]);
    let of_anna = next(sim.of_key("anna", now()));
    assert_eq!(code(sim.of_key("ann", of_anna)), Error::FEED_OTHER_HISTORY);
}

#[test]
fn position_is_refused_once_a_later_event_is_trimmed() {
    let mut sim = Sim::native::<LastTwo>();
    let origin = next(sim.all(None));
    sim.post("", 1, 1).unwrap();
    let first = next(sim.all(None));
    sim.post("", 2, 3).unwrap();
    assert_eq!(code(sim.all(origin)), Error::FEED_TRIMMED);
    // The first event is gone, but its consumer has missed nothing.
    assert_eq!(events(sim.all(first.clone())), [2, 3]);
    sim.post("", 4, 4).unwrap();
    assert_eq!(code(sim.all(first)), Error::FEED_TRIMMED);
    assert_eq!(events(sim.all(None)), [3, 4]);
}

#[test]
fn consumer_of_a_quiet_key_outlasts_the_retention() {
    let mut sim = Sim::native::<LastTwo>();
    let origin = next(sim.of_key("ann", None));
    sim.post("ann", 1, 1).unwrap();
    let first = next(sim.of_key("ann", None));
    sim.post("bob", 2, 100).unwrap();
    sim.post("ann,carol", 101, 101).unwrap();
    assert_eq!(events(sim.of_key("ann", first.clone())), [101]);
    assert_eq!(events(sim.of_key("carol", origin.clone())), [101]);
    assert_eq!(code(sim.of_key("ann", origin)), Error::FEED_TRIMMED);

    sim.post("bob", 102, 200).unwrap();
    assert_eq!(code(sim.of_key("ann", first)), Error::FEED_TRIMMED);
    assert!(events(sim.of_key("ann", None)).is_empty());
}

#[test]
fn old_events_are_trimmed_without_further_appends() {
    let mut sim = Sim::native::<Recent>();
    sim.post("ann", 1, 700).unwrap();
    sim.advance(Duration::from_secs(30));
    sim.post("ann", 701, 701).unwrap();
    let end = next(sim.all(now()));
    sim.advance(Duration::from_secs(32));
    assert_eq!(events(sim.all(None)), [701]);
    sim.advance(Duration::from_secs(30));
    assert!(events(sim.all(None)).is_empty());
    assert_eq!(next(sim.all(end.clone())), end);
    assert!(sim.machine().timers().unwrap().is_empty());
}

#[test]
fn shorter_retention_of_a_new_module_trims_the_backlog() {
    let mut sim = Sim::native::<Board>();
    sim.post("ann", 1, 700).unwrap();
    let mut sim = sim.upgrade_to::<LastTwo>(b"").unwrap();
    sim.advance(Duration::from_secs(1));
    assert_eq!(events(sim.all(None)), [699, 700]);
}

#[test]
fn position_that_a_restore_has_lost_is_refused_even_if_its_number_returns() {
    let mut services = Services::new(1);
    let board = services.add("board", 1, Sim::native::<Board>);
    services.of(&board).post("ann", 1, 1).unwrap();
    let kept = next(services.of(&board).all(None));
    let backup = services.back_up(&board, 1);
    services.of(&board).post("ann", 2, 2).unwrap();
    let lost = next(services.of(&board).all(None));

    services.restore(&backup);
    services.advance(Duration::from_secs(1));
    let sim = services.partition(&board, 1);
    assert_eq!(code(sim.all(lost.clone())), Error::FEED_OTHER_HISTORY);
    sim.post("ann", 3, 4).unwrap();
    assert_eq!(code(sim.all(lost.clone())), Error::FEED_OTHER_HISTORY);
    assert_eq!(code(sim.of_key("ann", lost)), Error::FEED_OTHER_HISTORY);
    assert_eq!(events(sim.all(kept)), [3, 4]);
}

#[test]
fn split_stops_every_consumer_and_says_where_to_continue() {
    // Of two partitions, the first has alice, and the second carol.
    let mut services = Services::new(1);
    let mut board = services.add("board", 1, Sim::native::<Board>);
    let origin = next(services.of(&board).of_key("carol", None));
    services.of(&board).post("alice,carol", 1, 1).unwrap();
    let first = next(services.of(&board).of_key("carol", None));
    services.split(&mut board, Sim::native::<Board>).unwrap();
    services.partition(&board, 1).post("alice", 2, 2).unwrap();
    services.partition(&board, 2).post("carol", 3, 4).unwrap();

    // Without the error, this consumer would never learn of carol's new events.
    let stopped = services.partition(&board, 1).all(first.clone());
    let continued = first.as_ref().map(|first| format!("{first}-2"));
    assert!(format!("{stopped:?}").contains(continued.as_ref().unwrap()), "{stopped:?}");
    assert_eq!(code(stopped), Error::FEED_OTHER_HISTORY);
    assert_eq!(events(services.partition(&board, 1).all(continued.clone())), [2]);
    assert_eq!(events(services.of(&board).of_key("alice", continued.clone())), [2]);
    for after in [origin, first, continued] {
        assert_eq!(code(services.of(&board).of_key("carol", after)), Error::FEED_OTHER_HISTORY);
    }
    assert_eq!(events(services.of(&board).of_key("carol", None)), [3, 4]);
}

#[test]
fn positions_outlast_an_upgrade_a_rollback_and_a_rename() {
    let mut sim = Sim::native::<Board>();
    sim.post("ann", 1, 1).unwrap();
    let first = next(sim.all(None));
    sim.post("ann", 2, 2).unwrap();

    let mut sim = sim.upgrade_to::<Upgraded>(b"").unwrap();
    assert_eq!(events(sim.numbers(first.clone())), [2]);
    sim.advance(Duration::from_secs(1));
    let mut sim = sim.upgrade_to::<Board>(b"").unwrap();
    assert_eq!(events(sim.all(first.clone())), [2]);

    let mut sim = sim.upgrade_to::<Renamed>(b"").unwrap();
    sim.post("ann", 3, 3).unwrap();
    assert_eq!(events(sim.all(first.clone())), [2, 3]);
    assert_eq!(events(sim.of_key("ann", first)), [2, 3]);
}

#[test]
#[should_panic = "the new module cannot read the data"]
fn type_of_the_events_cannot_change_without_a_conversion() {
    let mut sim = Sim::native::<Board>();
    sim.post("ann", 1, 1).unwrap();
    drop(sim.upgrade_to::<Texts>(b""));
}

#[test]
fn malformed_positions_and_large_events_are_refused() {
    let mut sim = Sim::native::<Board>();
    for after in ["", "7", "7-", "a-b", "1-18446744073709551616"] {
        assert_eq!(code(sim.all(Some(after.to_owned()))), Error::MALFORMED_PAYLOAD, "{after}");
    }
    let too_many = sim.post("a,".repeat(257), 1, 1);
    assert_eq!(too_many.unwrap_err().code(), Some(Error::VALUE_TOO_LARGE));
    assert_eq!(sim.post("a".repeat(1024), 1, 1).unwrap_err().code(), Some(Error::KEY_TOO_LONG));

    // In JSON, the text has two quotes.
    let mut sim = Sim::native::<Texts>();
    sim.write((128 << 10) - 2).unwrap();
    assert_eq!(sim.write((128 << 10) - 1).unwrap_err().code(), Some(Error::VALUE_TOO_LARGE));
}

#[test]
fn stored_records_are_those_of_the_shared_list() {
    let text = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    let mut sim = Sim::native::<LastTwo>();
    let mut positions = Vec::new();
    for (post, keys) in (1..).zip(["a", "a,b", "a", ""]) {
        sim.post(keys, post, post).unwrap();
        let position = sim.all(now()).unwrap().next;
        let parts =
            position.split('-').map(|part| text(&part.parse::<u64>().unwrap().to_be_bytes()));
        positions.push((parts.collect::<String>(), format!("<{post}>")));
    }
    // The list has `<2>` in place of the stored position of the second post.
    let masked = |bytes: &[u8]| {
        positions.iter().fold(text(bytes), |text, (position, mask)| text.replace(position, mask))
    };
    let stored: Vec<[String; 2]> = (sim.state().iter())
        .filter(|(key, _)| key.starts_with(b"posts") || key.starts_with(b"quorate.feeds"))
        .map(|(key, value)| [masked(key), masked(value)])
        .collect();
    let expected = include_str!("../../typescript/tests/feeds.json");
    assert_eq!(stored, serde_json::from_str::<Vec<[String; 2]>>(expected).unwrap());
}
