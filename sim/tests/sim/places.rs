//! A partition knows its place in the service from `init` on, and generates only keys that it owns.
//!
//! A service divides its keys among several clusters, its *partitions*. The *place* says which one a cluster is, such
//! as `club 1 of 2`.

use std::time::Duration;

use quorate_guest::partition_of;
use quorate_guest::prelude::*;
use quorate_sim::{Failure, Services, Sim};

const NAMES: [&str; 4] = ["alice", "bob", "carol", "dave"];
const OPENED: Set<String> = Set::new("opened");
const OPENING: Timers<()> = Timers::new("opening");

/// Opens the accounts whose names belong to this partition.
fn open(cx: &mut Context<Club>) -> Result<()> {
    for name in NAMES {
        if cx.owns(name)? {
            OPENED.insert(cx, name)?;
        }
    }
    Ok(())
}

/// Opens its accounts in `init`. If the argument of `init` is `later`, a timer opens them a second later instead.
struct Club;

#[module(name = "club", collections(OPENED))]
impl Club {
    #[init]
    fn init(cx: &mut Context<Self>, argument: &[u8]) -> Result<()> {
        if argument != b"later" {
            return open(cx);
        }
        OPENING.set(cx, &(), cx.time().after(Duration::from_secs(1)));
        Ok(())
    }

    #[timer(OPENING)]
    fn opening(cx: &mut Context<Self>) -> Result<()> {
        open(cx)
    }

    #[command]
    fn new_ids(cx: &mut Context<Self>) -> Result<(Uuid, Uuid)> {
        Ok((cx.uuid_v7(), cx.random().uuid()))
    }

    #[query]
    fn opened(cx: &ReadContext) -> Result<Vec<String>> {
        OPENED.range::<String>(cx, ..).collect()
    }

    #[query(key = time)]
    fn is_owned(cx: &ReadContext, time: DateTime<Utc>) -> Result<bool> {
        cx.owns(time)
    }
}

fn start(argument: &str) -> Sim<Club> {
    Sim::builder().argument(argument).native().unwrap()
}

/// Tries to make a running cluster the first of two partitions.
fn become_partition(sim: &mut Sim<Club>) -> Result<Vec<u8>, Failure> {
    let command = br#"{"quorate.place":{"service":"club","partition":1,"count":2}}"#;
    sim.machine().command_without_session(command).unwrap()
}

#[test]
fn init_knows_the_place_and_gets_only_its_own_argument() {
    for argument in ["", "later"] {
        // A service with three partitions. The seed of the simulation is 0.
        let mut services = Services::new(0);
        let club = services.add("club", 3, || start(argument));
        // The library receives the place as a prefix of the argument, and must remove it. Otherwise `init` would not
        // recognise `later`, and would open the accounts at once.
        let is_empty = |number| services.partition(&club, number).opened().unwrap().is_empty();
        assert_eq!((1..=3).all(is_empty), argument == "later");
        services.advance(Duration::from_secs(2));
        for number in 1..=3 {
            // Each partition has opened exactly its own names.
            let own = NAMES.into_iter().filter(|name| partition_of(name, 3) == number);
            assert_eq!(services.partition(&club, number).opened().unwrap(), Vec::from_iter(own));
        }
    }
}

#[test]
fn cluster_that_has_taken_all_keys_becomes_no_partition() {
    // Without a place, a cluster owns all names. Once it has opened their accounts, in `init` or in the timer, it
    // cannot become a partition. Before the timer, it still can.
    let mut late = start("later");
    late.advance(Duration::from_secs(2));
    for mut sim in [start(""), late] {
        assert_eq!(become_partition(&mut sim).unwrap_err().code(), Some(Error::WRONG_PLACE));
    }
    assert!(become_partition(&mut start("later")).is_ok());
}

#[test]
fn new_uuids_belong_to_their_partition() {
    let mut services = Services::new(0);
    let club = services.add("club", 4, || start(""));
    for number in (1..=4).cycle().take(20) {
        let (sorted, random) = services.partition(&club, number).new_ids().unwrap();
        assert_eq!([sorted, random].map(|id| partition_of(&id.to_string(), 4)), [number; 2]);
    }
}

#[test]
fn partition_owns_a_key_whose_text_differs_from_its_json() {
    let mut services = Services::new(0);
    let club = services.add("club", 4, || start(""));
    for seconds in 0..10 {
        // A time is displayed with a space and `UTC`, but its JSON has `T` and `Z`. The caller's routing and `cx.owns`
        // must use the same form.
        let time = DateTime::from_timestamp(seconds, 0).unwrap();
        assert_eq!(services.of(&club).is_owned(time), Ok(true));
    }
}
