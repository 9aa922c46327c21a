//! *Corrections*: an operator changes one row, or has a failed job tried again. `guest-sdk/typescript/tests/corrections.test.ts`
//! has the same cases for TypeScript.
//!
//! Most tests use the module `Clinic`. `UpgradedClinic` is its next version, which doubles the cents of each old row
//! when it is read. `Locked` forbids all corrections, and `Bank` can have partitions.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{JobError, Raw, Upgrade, partition_of};
use quorate_sim::{Failure, Sim};

#[derive(Serialize, Deserialize)]
struct Visit {
    phone: String,
    cents: u128,
    room: Option<u8>,
}

const BY_PHONE: Index<String, u64, Visit> =
    Index::unique("by-phone", |visit| Some(visit.phone.clone()));
const VISITS: Table<u64, Visit> = Table::new("visits", &[&BY_PHONE]);
const OFFSETS: Map<i64, u8> = Map::new("offsets");
const IS_OPEN: Item<bool> = Item::new("is-open");
const BLOCKED: Set<String> = Set::new("blocked");
const PHOTOS: Map<u64, String, Raw> = Map::new("photos");
const BALANCES: Map<u64, u64> = Map::new("balances").without_edits();
const IDS: Sequence = Sequence::new("ids");
const MAILS: TypedJobs<String> = TypedJobs::new("mails").attempts(1);

/// The JSON of a `Visit`.
const ANN: &str = r#"{"phone":"+1","cents":100,"room":null}"#;

struct Clinic;

#[module(
    name = "clinic",
    collections(VISITS, OFFSETS, IS_OPEN, BLOCKED, PHOTOS, BALANCES, IDS, MAILS)
)]
impl Clinic {
    #[command]
    fn add_photo(cx: &mut Context<Self>) -> Result<()> {
        PHOTOS.insert(cx, &1_u64, &"not JSON".to_owned())
    }

    #[command]
    fn send_mail(cx: &mut Context<Self>) -> Result<u64> {
        MAILS.submit(cx, "hello".to_owned())
    }

    #[query]
    fn visit_of(cx: &ReadContext, phone: String) -> Result<Option<u64>> {
        Ok(VISITS.find_by(cx, &BY_PHONE, &phone)?.map(|(id, _)| id))
    }

    #[query]
    fn failed_mails(cx: &ReadContext) -> Result<u64> {
        Ok(MAILS.totals(cx)?.failed)
    }
}

const DOUBLED: Upgrade<Visit, Visit> =
    Upgrade::new(2, |old: Visit| Visit { cents: 2 * old.cents, ..old })
        .back(|new| Visit { cents: new.cents / 2, ..new });
const UPGRADED_VISITS: Table<u64, Visit> = Table::new("visits", &[&BY_PHONE]).upgrades(&[&DOUBLED]);

struct UpgradedClinic;

#[module(
    name = "clinic",
    state_version = 2,
    collections(UPGRADED_VISITS, OFFSETS, IS_OPEN, BLOCKED, PHOTOS, BALANCES, IDS, MAILS)
)]
impl UpgradedClinic {}

struct Locked;

#[module(name = "locked", edits = false, collections(IS_OPEN))]
impl Locked {}

const ACCOUNTS: Map<String, u64> = Map::new("accounts");

struct Bank;

#[module(name = "bank", collections(ACCOUNTS, IS_OPEN))]
impl Bank {
    #[query(key = name)]
    fn balance(cx: &ReadContext, name: String) -> Result<Option<u64>> {
        ACCOUNTS.get(cx, &name)
    }
}

/// Starts a clinic whose visit 1 is [`ANN`].
fn clinic() -> Sim<Clinic> {
    let mut sim = Sim::native::<Clinic>();
    sim.as_operator().set("visits", &1_u64, ANN).unwrap();
    sim
}

fn stored_visit<M>(sim: &Sim<M>, id: u64) -> Option<String> {
    let key = [&b"visits\0"[..], &id.to_be_bytes()].concat();
    sim.state().remove(&key).map(|value| String::from_utf8(value).unwrap())
}

#[track_caller]
fn assert_refused(result: Result<(), Failure>, code: u32, cause: &str) {
    let failure = result.unwrap_err();
    assert_eq!(failure.code(), Some(code), "{failure}");
    assert!(failure.to_string().contains(cause), "{failure}");
}

#[test]
fn correction_keeps_the_index_and_all_digits() {
    let mut sim = clinic();
    let cents = u128::MAX;
    sim.as_operator().patch("visits", &1_u64, &format!(r#"{{"cents":{cents}}}"#)).unwrap();
    sim.as_operator().patch("visits", &1_u64, r#"{"phone":"+2"}"#).unwrap();
    let expected = format!(r#"{{"phone":"+2","cents":{cents},"room":null}}"#);
    assert_eq!(stored_visit(&sim, 1), Some(expected));
    assert_eq!(sim.visit_of("+1".to_owned()), Ok(None));
    assert_eq!(sim.visit_of("+2".to_owned()), Ok(Some(1)));

    sim.as_operator().delete("visits", &1_u64).unwrap();
    assert_eq!(sim.visit_of("+2".to_owned()), Ok(None));
    assert_refused(sim.as_operator().delete("visits", &1_u64), Error::NO_ROW, "no row");
}

#[test]
fn wrong_correction_is_refused_with_its_cause() {
    let mut sim = clinic();
    let before = sim.state();
    for (patch, cause) in [
        (r#"{"phone":7}"#, "expected a string"),
        (r#"{"room":256}"#, "256"),
        (r#"{"room":3.0000000000000001}"#, "expected u8"),
        (r#"{"rom":1}"#, "unknown field `rom`"),
        (r#"{"rom":null}"#, "unknown field `rom`"),
        ("[1]", "expected a JSON object"),
    ] {
        let result = sim.as_operator().patch("visits", &1_u64, patch);
        assert_refused(result, Error::MALFORMED_PAYLOAD, cause);
    }
    let result = sim.as_operator().set("visits", &2_u64, ANN);
    assert_refused(result, Error::NOT_UNIQUE, "the row 1 has the same field in by-phone");
    // The keys of `offsets` are `i64`. The bytes of this `u64` could be decoded as one, but as a different number.
    let result = sim.as_operator().set("offsets", &17_u64, "1");
    assert_refused(result, Error::MALFORMED_PAYLOAD, "type of the keys");
    assert_eq!(sim.state(), before);
}

#[test]
fn correction_fails_unless_the_row_is_as_the_operator_has_seen_it() {
    let mut sim = clinic();
    // `seen` is the value that the operator believes the row has, or `None` for no row. Only visit 1 exists.
    let mut set = |id: u64, seen: Option<&str>| {
        sim.as_operator().having_seen(seen.map(Vec::from)).set("visits", &id, ANN)
    };
    assert_refused(set(1, Some("{}")), Error::VALUE_CHANGED, "has changed");
    assert_refused(set(1, None), Error::VALUE_CHANGED, "exists already");
    assert_refused(set(2, Some(ANN)), Error::VALUE_CHANGED, "was deleted");
    assert_eq!(set(1, Some(ANN)), Ok(()));
}

#[test]
fn old_row_is_upgraded_once_before_a_patch() {
    for is_converted_in_background in [false, true] {
        let mut sim = clinic().upgrade_to::<UpgradedClinic>(b"").unwrap();
        if is_converted_in_background {
            sim.advance(Duration::from_secs(5));
            assert_ne!(stored_visit(&sim, 1).as_deref(), Some(ANN));
        }
        // The operator has seen the old row. Its conversion in the background does not count as a change.
        let operator = sim.as_operator().having_seen(Some(ANN.into()));
        operator.patch("visits", &1_u64, r#"{"room":3}"#).unwrap();
        // The upgrade has doubled the 100 cents exactly once. `v2` is the version of the stored row.
        let expected = r#"v2 {"phone":"+1","cents":200,"room":3}"#;
        assert_eq!(stored_visit(&sim, 1).as_deref(), Some(expected));
    }
}

#[test]
fn items_and_sets_can_be_corrected_and_binary_rows_deleted() {
    let mut sim = Sim::native::<Clinic>();
    let before = sim.state();
    let bob = "bob".to_owned();
    sim.add_photo().unwrap();
    sim.as_operator().set("is-open", &(), "true").unwrap();
    // A set has no values, so its JSON is `null`.
    sim.as_operator().set("blocked", &bob, "null").unwrap();
    let result = sim.as_operator().set("photos", &1_u64, r#""text""#);
    assert_refused(result, Error::MALFORMED_PAYLOAD, "does not store JSON");

    sim.as_operator().delete("is-open", &()).unwrap();
    sim.as_operator().delete("blocked", &bob).unwrap();
    sim.as_operator().delete("photos", &1_u64).unwrap();
    assert_eq!(sim.state(), before);
}

#[test]
fn only_the_collections_that_the_author_allows_can_be_corrected() {
    let mut sim = clinic();
    assert_refused(sim.as_operator().set("balances", &1_u64, "5"), Error::FORBIDDEN, "forbids");
    // These are a sequence, an index, jobs, a record of the library, and an unknown name.
    for name in ["ids", "by-phone", "mails", "quorate.tables", "misspelt"] {
        assert_refused(sim.as_operator().set(name, &(), "5"), Error::FORBIDDEN, name);
    }
    let mut locked = Sim::native::<Locked>();
    assert_refused(locked.as_operator().set("is-open", &(), "true"), Error::FORBIDDEN, "forbids");
}

#[test]
fn new_row_needs_a_partition_key_that_this_partition_owns() {
    let name = "alice".to_owned();
    let owner = partition_of(&name, 2);
    for partition in [1, 2] {
        // Start the bank as one of two partitions. A cluster learns this *place* from the argument of its installation.
        let place = quorate_guest::Place { service: "bank".to_owned(), partition, count: 2 };
        let argument = quorate_layout::place::placed_argument(&place, b"");
        let mut sim = Sim::builder().argument(argument).native::<Bank>().unwrap();
        let without_key = sim.as_operator().set("accounts", &name, "5");
        assert_refused(without_key, Error::WRONG_PARTITION, "needs its partition key");
        let with_key = sim.as_operator().partition_key(&name).set("accounts", &name, "5");
        if partition == owner {
            assert_eq!(with_key, Ok(()));
            // An existing row needs no partition key.
            sim.as_operator().set("accounts", &name, "6").unwrap();
            assert_eq!(sim.balance(name.clone()), Ok(Some(6)));
        } else {
            assert_refused(with_key, Error::WRONG_PARTITION, "belongs to partition");
        }
        // Each partition has its own value of an item, so an item needs no partition key.
        sim.as_operator().set("is-open", &(), "true").unwrap();
    }
}

#[test]
fn failed_job_gets_one_more_attempt_with_the_same_key() {
    let mut sim = Sim::native::<Clinic>();
    let id = sim.send_mail().unwrap();
    let mut keys = Vec::new();
    // In each round, the job's only attempt fails, and the operator grants another. `keys` has their idempotency keys.
    for _ in 0..2 {
        assert_refused(sim.as_operator().retry("mails", id), Error::VALUE_CHANGED, "not failed");
        let attempts = sim.work_on(&MAILS, |_, attempt| {
            keys.push(attempt.key);
            Err(JobError::from(std::fmt::Error))
        });
        assert_eq!(attempts, Ok(1));
        assert_eq!(sim.failed_mails(), Ok(1));
        sim.as_operator().retry("mails", id).unwrap();
        assert_eq!(sim.failed_mails(), Ok(0));
    }
    assert_eq!(keys[0], keys[1]);
    assert_eq!(sim.work_on(&MAILS, |_, _| Ok(())), Ok(1));
    assert_refused(sim.as_operator().retry("mails", id), Error::NO_ROW, "no job 1");
    // Only the collection's counters are left, so the list of failed jobs is empty too.
    assert_eq!(sim.state().keys().filter(|key| key.starts_with(b"mails\0")).count(), 1);
}

const PAYOUTS: TypedJobs<u8> = TypedJobs::new("payouts").attempts(1);
const NOTICES: TypedJobs<u8> = TypedJobs::new("notices").attempts(1).allow_retry();
const LETTERS: TypedJobs<u8> = TypedJobs::new("letters").attempts(1);

struct Office;

#[module(name = "office", collections(PAYOUTS, NOTICES, LETTERS))]
impl Office {
    #[command]
    fn submit(cx: &mut Context<Self>) -> Result<()> {
        [PAYOUTS, NOTICES, LETTERS].iter().try_for_each(|jobs| jobs.submit(cx, 0).map(drop))
    }

    #[job_failed(PAYOUTS)]
    fn refund(_: &mut Context<Self>, _: Job<u8>) -> Result<()> {
        Ok(())
    }

    #[job_failed(NOTICES)]
    fn warn(_: &mut Context<Self>, _: Job<u8>) -> Result<()> {
        Ok(())
    }
}

#[test]
fn job_whose_failure_was_handled_is_retried_only_if_the_module_allows_it() {
    let mut sim = Sim::native::<Office>();
    sim.submit().unwrap();
    for jobs in [PAYOUTS, NOTICES, LETTERS] {
        assert_eq!(sim.work_on(&jobs, |_, _| Err(JobError::from("down"))), Ok(1));
    }
    assert_refused(sim.as_operator().retry("payouts", 1), Error::FORBIDDEN, "allow_retry");
    assert_eq!(sim.work_on(&PAYOUTS, |_, _| Ok(())), Ok(0));
    sim.as_operator().retry("notices", 1).unwrap();
    sim.as_operator().retry("letters", 1).unwrap();
}

#[test]
fn operator_discards_only_a_failed_job() {
    let mut sim = Sim::native::<Clinic>();
    let id = sim.send_mail().unwrap();
    assert_refused(sim.as_operator().discard("mails", id), Error::VALUE_CHANGED, "not failed");
    assert_eq!(sim.work_on(&MAILS, |_, _| Err(JobError::from("down"))), Ok(1));
    sim.as_operator().discard("mails", id).unwrap();
    assert_eq!(sim.failed_mails(), Ok(0));
    // Only the collection's counters are left.
    assert_eq!(sim.state().keys().filter(|key| key.starts_with(b"mails\0")).count(), 1);
}

const BY_SIZE: Index<u8, String, u8> =
    Index::new("by-size", |size: &u8| Some(100 / size)).with_count();
const STAGED: Index<u8, String, u8> = Index::unique("staged", |size: &u8| Some(*size)).staged();
const SAME: Upgrade<u8, u8> = Upgrade::new(2, |old: u8| 100 / (100 / old));
const BOXES: Table<String, u8> = Table::new("boxes", &[&BY_SIZE, &STAGED]).upgrades(&[&SAME]);

struct Depot;

#[module(name = "depot", state_version = 2, collections(BOXES))]
impl Depot {
    /// Overwrites the box `ann`, and leaves its index entries.
    #[command]
    fn damage(cx: &mut Context<Self>, stored: String) -> Result<()> {
        cx.store_mut().put(b"boxes\0ann\0\x01", stored.as_bytes())
    }
}

#[test]
fn unreadable_row_is_replaced_or_deleted_with_its_index_entries() {
    let ann = "ann".to_owned();
    let corrected = |damage: Option<&str>, replacement: Option<&str>| {
        let mut sim = Sim::native::<Depot>();
        // The entries of the second row also end with the key of the first.
        sim.as_operator().set("boxes", &ann, "5").unwrap();
        sim.as_operator().set("boxes", &"joann".to_owned(), "5").unwrap();
        if let Some(stored) = damage {
            sim.damage(stored.to_owned()).unwrap();
        }
        match replacement {
            Some(json) => sim.as_operator().set("boxes", &ann, json).unwrap(),
            None => sim.as_operator().delete("boxes", &ann).unwrap(),
        }
        sim.state()
    };
    // A wrong type, a panic in the upgrade, and a panic in the index function.
    for damage in ["v2 true", "0", "v2 0"] {
        for replacement in [None, Some("5"), Some("7")] {
            assert_eq!(
                corrected(Some(damage), replacement),
                corrected(None, replacement),
                "{damage}"
            );
        }
    }
}
