//! Tests how the library divides the data of a partition, the *source*, into two *halves* during a split. The tests
//! take the role of the host, and make its calls by hand (specified in host/core/src/split/calls.rs).
//!
//! For each *entry*, which is a stored key with its value, the host asks the source which half gets it. The answer
//! names that half (the *side*), and has a *note*: bytes about the entry's owner, which the host passes on unread. The
//! half then *adopts* the entry: it stores it, and updates its own indexes and totals.
//!
//! The module is a shop. A sale goes to the half of its customer, and its lines and reminders *follow* it there. Each
//! half computes `TOTAL` by adding up its own sales, which makes it a *summed* item.
//!
//! A call that names only the id of a sale is routed by the hash of that id, which may lead to the half without the
//! sale. For such an id, both halves store a *forward*: a record with the customer's hash, which redirects the call.
//!
//! The keys of these tests hash to these partitions:
//!
//! | key | of 2 partitions | of 4 |
//! |---|---|---|
//! | 10 | 1 | 1 |
//! | alice, 12 | 1 | 3 |
//! | carol, 3 | 2 | 2 |
//! | erin, 1 | 2 | 4 |

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_guest::native::{self, Entry, Export, Host, KeyRange, Parts};
use quorate_guest::prelude::*;
use quorate_guest::{EncodeKey, Order, Owner};
use serde_json::{Value, json};

const HASH_OF_ALICE: u32 = 3_927_234_078;
const HASH_OF_ERIN: u32 = 2_839_924_863;

#[derive(Serialize, Deserialize)]
struct Sale {
    customer: String,
    receipt: u32,
    cents: u64,
}

const BY_RECEIPT: Index<u32, u64, Sale> = Index::unique("by-receipt", |sale| Some(sale.receipt));
const BY_CUSTOMER: Index<String, u64, Sale> =
    Index::new("by-customer", |sale: &Sale| Some(sale.customer.clone()))
        .with_sum(|sale: &Sale| sale.cents.into())
        .with_ranges();
const SALES: Table<u64, Sale> = Table::new("sales", &[&BY_RECEIPT, &BY_CUSTOMER])
    .owned_by(|_: &u64, sale: &Sale| Owner::key(&sale.customer))
    .adds_to("total", |_: &u64, sale: &Sale| sale.cents.into());
const LINES: Set<(u64, u32)> =
    Set::new("lines").owned_by(|(sale, _): &(u64, u32)| Owner::row(&SALES, sale));
const TOTAL: Item<u64> = Item::new("total").summed();
const PRICES: Map<String, u64> = Map::new("prices").shared();
const REMINDERS: Timers<u64> =
    Timers::new("reminders").alias("notices").owned_by(|sale: &u64| Owner::row(&SALES, sale));
const MAILS: TypedJobs<String> = TypedJobs::new("mails").owned_by(|to: &String| Owner::key(to));

// A split requires both `per_partition` and `__strict_keys`. The first confirms that a receipt needs to be unique only
// within its partition. The second turns on the feature `strict-keys`, which keeps new ids with their partition key.
struct Shop;

#[module(
    name = "shop",
    __strict_keys,
    collections(SALES, LINES, TOTAL, PRICES, MAILS),
    per_partition("index by-receipt")
)]
impl Shop {
    /// Stores a sale under an id that the test chooses, so the id may belong to another half than the customer.
    #[command]
    fn sell(cx: &mut Context<Self>, id: u64, customer: String, receipt: u32) -> Result<()> {
        let cents = 100 * id;
        if !SALES.contains(cx, &id)? {
            let total = TOTAL.get(cx)?.unwrap_or(0);
            TOTAL.set(cx, &(total + cents))?;
        }
        SALES.insert(cx, &id, &Sale { customer, receipt, cents })?;
        LINES.insert(cx, &(id, 1_u32)).map(drop)
    }

    /// Removes a sale, but keeps its line.
    #[command]
    fn archive(cx: &mut Context<Self>, id: u64) -> Result<()> {
        SALES.remove(cx, &id)
    }

    #[command]
    fn set_price(cx: &mut Context<Self>) -> Result<()> {
        PRICES.insert(cx, "tea", &3)
    }

    #[command]
    fn mail(cx: &mut Context<Self>, to: String) -> Result<u64> {
        MAILS.submit(cx, to)
    }

    // With `id_of`, the partition key is the id of a sale, so the forwards of the sales apply to it.
    #[query(key = id, id_of = SALES)]
    fn has_line(cx: &ReadContext, id: u64) -> Result<bool> {
        LINES.contains(cx, &(id, 1_u32))
    }

    #[query]
    fn mails(cx: &ReadContext) -> Result<JobTotals> {
        MAILS.totals(cx)
    }

    #[timer(REMINDERS)]
    fn remind(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    // Handles a message from this service or from the service "till". With `key = ""`, its body is the partition key.
    #[message(from = "self", from = "till", key = "", id_of = SALES)]
    fn ring(_cx: &mut Context<Self>, _id: u64) -> Result<()> {
        Ok(())
    }
}

/// The data of a cluster or of a half. As the module's host, it ignores timers, requests and log lines.
#[derive(Debug, Default, PartialEq)]
struct Data(RefCell<BTreeMap<Vec<u8>, Vec<u8>>>);

impl Host for Data {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.borrow().get(key).cloned()
    }

    fn put(&self, key: &[u8], value: &[u8]) {
        self.0.borrow_mut().insert(key.to_vec(), value.to_vec());
    }

    fn delete(&self, key: &[u8]) {
        self.0.borrow_mut().remove(key);
    }

    fn delete_range(&self, _: KeyRange<'_>, _: u32) -> u32 {
        unreachable!("these modules delete no ranges")
    }

    fn scan(
        &self,
        range: KeyRange<'_>,
        order: Order,
        _: Parts,
        limit: u32,
        _: usize,
    ) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.0.borrow().clone().into_iter().collect();
        entries.retain(|(key, _)| {
            key.as_slice() >= range.start && (range.end.is_empty() || key.as_slice() < range.end)
        });
        if order == Order::Descending {
            entries.reverse();
        }
        entries.truncate(limit as usize);
        entries
    }

    fn emit(&self, _: &[u8]) {}

    fn log(&self, _: Level, _: &str) {}
}

// The *tags*: the byte in the input of the module that says which call it is.
const COMMAND: u8 = 1;
const QUERY: u8 = 7;
const DESCRIBE_SPLIT: u8 = 22;
const FIND_OWNERS: u8 = 23;
const ADOPT: u8 = 24;
// The kinds of keys in `FIND_OWNERS`.
const ENTRY: u8 = 1;
const TIMER: u8 = 2;
// The sides in an answer of `FIND_OWNERS`.
const STAYS: u8 = 1;
const MOVES: u8 = 2;
const BOTH: u8 = 3;
/// A flag of an answer: the half without the entry must get the note too.
const TELLS_OTHER_HALF: u8 = 1;
/// A flag of an answer: it lists the rows that the entry follows.
const FOLLOWS_ROWS: u8 = 2;
// The kinds of changes in `ADOPT`. `ELSEWHERE` tells a half that the other half has the entry.
const PUT: u8 = 1;
const DELETE: u8 = 2;
const ELSEWHERE: u8 = 3;
/// The flags of a call while the split holds commands back.
const FROZEN: u64 = 1;

impl Data {
    /// Returns an empty half, with the two keys that the host stores: which partition it is, and that it comes from a
    /// split.
    fn half(partition: u32, count: u32) -> Self {
        let data = Self::default();
        let place = format!(r#"{{"service":"shop","partition":{partition},"count":{count}}}"#);
        data.put(b"quorate.place\0", place.as_bytes());
        data.put(b"quorate.halved\0", b"true");
        data
    }

    /// Calls the module as the host does. The module returns the byte 0 and the response. After a failure, it returns
    /// another byte, the error code in 4 bytes, and the error.
    fn call<M: Module>(&self, tag: u8, flags: u64, body: &[u8]) -> Result<Vec<u8>> {
        let export = if tag == QUERY { Export::Query } else { Export::Apply };
        // The header has 53 bytes before the tag.
        let input = [&[0_u8; 53][..], &[tag], &flags.to_le_bytes(), body].concat();
        match native::call::<M>(self, export, &input).unwrap().as_slice() {
            [0, response @ ..] => Ok(response.to_vec()),
            failure => {
                let code = u32::from_le_bytes(failure[1..5].try_into().unwrap());
                Err(Error::from_payload(code, &failure[5..]))
            }
        }
    }

    /// Sends a command or query to `Shop`, as JSON.
    fn send(&self, tag: u8, flags: u64, call: &Value) -> Result<Value> {
        let response = self.call::<Shop>(tag, flags, call.to_string().as_bytes())?;
        Ok(serde_json::from_slice(&response).unwrap())
    }

    fn command(&self, command: &Value) {
        self.send(COMMAND, 0, command).unwrap();
    }

    fn sell(&self, id: u64, customer: &str, receipt: u32) {
        self.command(&json!({ "sell": { "id": id, "customer": customer, "receipt": receipt } }));
    }

    fn has_line(&self, id: u64) -> Result<Value> {
        self.send(QUERY, 0, &json!({ "has-line": { "id": id } }))
    }

    fn keys(&self) -> Vec<Vec<u8>> {
        self.0.borrow().keys().cloned().collect()
    }

    fn remove_forwards(&self) {
        self.0.borrow_mut().retain(|key, _| !key.starts_with(b"quorate.moved\0"));
    }
}

/// An answer of `FIND_OWNERS`: the side (1 byte), the flags (1 byte), the length of the note (4 bytes), the note, and
/// then any rows that led to the owner.
#[derive(Debug)]
struct OwnerAnswer {
    bytes: Vec<u8>,
}

impl OwnerAnswer {
    fn side(&self) -> u8 {
        self.bytes[0]
    }

    fn has_flag(&self, flag: u8) -> bool {
        self.bytes[1] & flag != 0
    }

    fn note_with_length(&self) -> &[u8] {
        let after_flags = &self.bytes[2..];
        let (length, _) = split_u32(after_flags);
        &after_flags[..4 + length]
    }
}

/// A partition that is being split.
struct Split<'a> {
    source: &'a Data,
    partition: u32,
    count: u32,
    staying: Data,
    moving: Data,
}

impl<'a> Split<'a> {
    /// Begins to split `source`, which is this `partition` of `count`. So 1 of 1 becomes the staying half 1 of 2, and
    /// the moving half 2 of 2.
    fn new(source: &'a Data, partition: u32, count: u32) -> Self {
        let staying = Data::half(partition, 2 * count);
        let moving = Data::half(partition + count, 2 * count);
        Self { source, partition, count, staying, moving }
    }

    /// Asks the source about one key.
    fn find_owner(&self, kind: u8, key: &[u8]) -> Result<OwnerAnswer> {
        let key_count = 1;
        let head = [self.partition, self.count, key_count].map(u32::to_le_bytes).concat();
        let body = [head, vec![kind], with_length(key)].concat();
        let bytes = self.source.call::<Shop>(FIND_OWNERS, 0, &body)?;
        Ok(OwnerAnswer { bytes })
    }

    /// Brings one key to the halves. `has_changed` is true if it was brought before. A key that the source no longer
    /// has is deleted in both halves.
    fn carry(&self, key: &[u8], has_changed: bool) -> Result<()> {
        let no_note = with_length(b"");
        let Some(value) = self.source.get(key) else {
            adopt(&self.staying, DELETE, key, b"", &no_note)?;
            return adopt(&self.moving, DELETE, key, b"", &no_note);
        };
        let answer = self.find_owner(ENTRY, key)?;
        let note_with_length = answer.note_with_length();
        for (side, half) in [(STAYS, &self.staying), (MOVES, &self.moving)] {
            if answer.side() == side || answer.side() == BOTH {
                adopt(half, PUT, key, &value, note_with_length)?;
            } else if answer.has_flag(TELLS_OTHER_HALF) || has_changed {
                adopt(half, ELSEWHERE, key, b"", note_with_length)?;
            }
        }
        Ok(())
    }

    /// Returns the keys of the source, without those that a split skips.
    fn carried_keys(&self) -> Vec<Vec<u8>> {
        let description = self.source.call::<Shop>(DESCRIBE_SPLIT, 0, b"").unwrap();
        let mut keys = self.source.keys();
        // After its first byte, the description has two lists: the prefixes to skip, and the keys of the summed items.
        // Each list begins with the number of its elements, and each element with its length.
        let (prefix_count, mut rest) = split_u32(&description[1..]);
        for _ in 0..prefix_count {
            let (length, after_length) = split_u32(rest);
            let (prefix, after_prefix) = after_length.split_at(length);
            keys.retain(|key| !key.starts_with(prefix));
            rest = after_prefix;
        }
        let one_summed_item = [1_u32.to_le_bytes().to_vec(), with_length(b"total\0")].concat();
        assert_eq!(rest, one_summed_item);
        keys
    }

    fn carry_all(&self) -> Result<()> {
        self.carried_keys().iter().try_for_each(|key| self.carry(key, false))
    }
}

/// Sends one change to a half. `note` already begins with its length.
fn adopt(half: &Data, kind: u8, key: &[u8], value: &[u8], note: &[u8]) -> Result<()> {
    let count = 1_u32.to_le_bytes().to_vec();
    let body = [count, vec![kind], with_length(key), with_length(value), note.to_vec()].concat();
    half.call::<Shop>(ADOPT, 0, &body).map(drop)
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes()[..], bytes].concat()
}

/// Returns the count or length at the start of `bytes`, and the bytes after it.
fn split_u32(bytes: &[u8]) -> (usize, &[u8]) {
    let (number, rest) = bytes.split_first_chunk::<4>().unwrap();
    (u32::from_le_bytes(*number) as usize, rest)
}

fn stored_key(name: &str, key: impl EncodeKey) -> Vec<u8> {
    let mut stored = format!("{name}\0").into_bytes();
    key.encode(&mut stored);
    stored
}

#[track_caller]
fn assert_no_owner<T: std::fmt::Debug>(result: Result<T>, cause: &str) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), Error::NO_OWNER, "{error}");
    assert!(error.message().contains(cause), "{error}");
}

#[test]
fn halves_have_the_bytes_of_partitions_that_never_had_other_data() {
    let source = Data::default();
    let expected_staying = Data::half(1, 2);
    let expected_moving = Data::half(2, 2);
    for id in 1..=30_u32 {
        let customer = ["alice", "carol", "erin"][id as usize % 3];
        let expected = if customer == "alice" { &expected_staying } else { &expected_moving };
        source.sell(id.into(), customer, id);
        // A partition takes a new sale only if its id leads there.
        let hash = quorate_layout::place::key_hash(customer).to_string();
        expected.put(format!("quorate.moved\0sales\0{id}").as_bytes(), hash.as_bytes());
        expected.sell(id.into(), customer, id);
    }
    for data in [&source, &expected_staying, &expected_moving] {
        data.command(&json!("set-price"));
    }

    // Neither the order of the keys nor a repeat may matter.
    let split = Split::new(&source, 1, 1);
    for key in split.carried_keys().iter().rev() {
        split.carry(key, false).unwrap();
    }
    for key in split.carried_keys() {
        split.carry(&key, true).unwrap();
    }
    for data in [&split.staying, &split.moving, &expected_staying, &expected_moving] {
        data.remove_forwards();
    }
    assert_eq!(split.staying, expected_staying);
    assert_eq!(split.moving, expected_moving);
}

#[test]
fn unique_field_can_pass_to_another_row_in_any_order() {
    let source = Data::default();
    source.sell(10, "alice", 1);
    source.sell(12, "alice", 2);
    let split = Split::new(&source, 1, 1);
    split.carry_all().unwrap();

    // The receipt 1 passes from sale 10 to sale 12. The half gets sale 12 first, so both have this receipt for a while.
    source.sell(10, "alice", 3);
    source.sell(12, "alice", 1);
    split.carry(&stored_key("sales", 12_u64), true).unwrap();
    split.carry(&stored_key("sales", 10_u64), true).unwrap();
    let expected = Data::half(1, 2);
    expected.sell(10, "alice", 3);
    expected.sell(12, "alice", 1);
    assert_eq!(split.staying, expected);
}

#[test]
fn old_ids_lead_to_their_rows_after_two_doublings() {
    let source = Data::default();
    source.sell(1, "alice", 1);
    source.sell(3, "erin", 3);
    let first = Split::new(&source, 1, 1);
    first.carry_all().unwrap();
    // The id 1 and alice are in different halves, so both store a forward to `HASH_OF_ALICE`. The id 3 is in erin's
    // half, and needs none. In the keys below, `\x001` is a zero byte followed by the id 1.
    for half in [&first.staying, &first.moving] {
        assert_eq!(half.get(b"quorate.moved\0sales\x001").unwrap(), b"3927234078");
        assert_eq!(half.get(b"quorate.moved\0sales\x003"), None);
    }

    // `odd` builds the partitions 1 and 3 of 4, and `even` the partitions 2 and 4.
    let odd = Split::new(&first.staying, 1, 2);
    let even = Split::new(&first.moving, 2, 2);
    odd.carry_all().unwrap();
    even.carry_all().unwrap();
    // The partition of an id answers with the hash of the customer, and the customer's partition has the line.
    assert_eq!(even.moving.has_line(1).unwrap_err().moved_hash(), Some(HASH_OF_ALICE));
    assert_eq!(odd.moving.has_line(1), Ok(json!(true)));
    assert_eq!(even.staying.has_line(3).unwrap_err().moved_hash(), Some(HASH_OF_ERIN));
    assert_eq!(even.moving.has_line(3), Ok(json!(true)));
    // This partition has neither the id 3 nor a forward for it.
    assert_eq!(odd.staying.has_line(3).unwrap_err().code(), Error::WRONG_PARTITION);
}

#[test]
fn line_is_found_by_the_id_of_a_sale_that_was_deleted_during_the_split() {
    let line = stored_key("lines", (1_u64, 1_u32));
    for is_line_carried_first in [true, false] {
        let source = Data::default();
        source.sell(1, "alice", 1);
        let split = Split::new(&source, 1, 1);
        if is_line_carried_first {
            split.carry(&line, false).unwrap();
        }
        source.command(&json!({ "archive": { "id": 1 } }));
        split.carry(&line, is_line_carried_first).unwrap();

        // The id itself belongs to the moving half, and alice to the staying one. If the line was carried while
        // the sale existed, the halves have a forward to alice, and the line follows it. Otherwise the id decides.
        assert_eq!(split.staying.get(&line).is_some(), is_line_carried_first);
        assert_eq!(split.moving.get(&line).is_some(), !is_line_carried_first);
        let owner = if is_line_carried_first { &split.staying } else { &split.moving };
        assert_eq!(owner.has_line(1), Ok(json!(true)));
    }
}

#[test]
fn row_that_changes_its_owner_is_refused() {
    let source = Data::default();
    source.sell(10, "alice", 1);
    let split = Split::new(&source, 1, 1);
    split.carry_all().unwrap();
    source.sell(10, "carol", 1);
    let changed = split.carry(&stored_key("sales", 10_u64), true);
    assert_no_owner(changed, "cannot split sales at the key 10: it has changed its owner");

    // A new split stores a forward from the id 10 to carol. Then the sale passes to erin, who is in the same half. The
    // next split separates erin from carol, and finds that the forward is wrong.
    let first = Split::new(&source, 1, 1);
    first.carry_all().unwrap();
    first.moving.sell(10, "erin", 1);
    assert_no_owner(Split::new(&first.moving, 2, 2).carry_all(), "since an earlier split");
}

#[test]
fn row_of_another_partition_is_refused() {
    let source = Data::half(1, 2);
    // A module without owners may have stored this row.
    let key = [b"sales\0".as_slice(), &10_u64.to_be_bytes()].concat();
    source.put(&key, br#"{"customer":"carol","receipt":1,"cents":1000}"#);
    assert_no_owner(Split::new(&source, 1, 2).carry_all(), "its owner belongs to partition 2");
}

#[test]
fn jobs_keep_their_ids_and_keys_and_are_counted_once() {
    let source = Data::default();
    for to in ["alice", "carol", "erin"] {
        source.command(&json!({ "mail": { "to": to } }));
    }
    let split = Split::new(&source, 1, 1);
    // Carry everything twice, which must not count a job twice.
    split.carry_all().unwrap();
    split.carry_all().unwrap();
    // The job for alice stays, and those for carol and erin move. Both halves count all three as submitted,
    // because this count gives the next id, and both continue after the source's last id.
    for (half, waiting) in [(&split.staying, 1), (&split.moving, 2)] {
        let totals = half.send(QUERY, 0, &json!("mails")).unwrap();
        assert_eq!(totals["waiting"], waiting);
        assert_eq!(totals["submitted"], 3);
    }
    // A job queue stores the idempotency key of each job under the byte 5 and the id of the job.
    let key_of_second = stored_key("mails", (5_u8, 2_u64));
    assert_eq!(split.moving.get(&key_of_second).unwrap(), source.get(&key_of_second).unwrap());
    assert_eq!(split.staying.get(&key_of_second), None);
}

#[test]
fn timers_go_with_their_owner() {
    let source = Data::default();
    source.sell(1, "alice", 1);
    let split = Split::new(&source, 1, 1);
    let side_of = |key: &[u8]| split.find_owner(TIMER, key).map(|answer| answer.side());
    // The id 1 alone would move, but its sale belongs to alice, who stays. `notices` is the old name of these timers.
    assert_eq!(side_of(&stored_key("reminders", 1_u64)), Ok(STAYS));
    assert_eq!(side_of(&stored_key("notices", 1_u64)), Ok(STAYS));
    // There is no sale 3, so its id decides.
    assert_eq!(side_of(&stored_key("reminders", 3_u64)), Ok(MOVES));
    // Both halves get the timers of jobs and schedules. The module has no timers with the name `alarms`.
    assert_eq!(side_of(&stored_key("mails", 1_u64)), Ok(BOTH));
    assert_eq!(side_of(b"quorate:schedule sweep 7"), Ok(BOTH));
    assert_no_owner(side_of(&stored_key("alarms", 1_u64)), "cannot split alarms");
}

#[test]
fn followers_name_their_row_even_if_it_is_missing() {
    let source = Data::default();
    source.sell(1, "alice", 1);
    source.sell(3, "alice", 3);
    source.command(&json!({ "archive": { "id": 3 } }));
    let split = Split::new(&source, 1, 1);
    // Sale 1 stays with alice. Sale 3 is archived, so its id decides.
    for (id, side) in [(1_u64, STAYS), (3, MOVES)] {
        // The answer ends with the side of the followed rows, their number as a `u32`, and their keys.
        let one_row = [vec![side, 1, 0, 0, 0], with_length(&stored_key("sales", id))].concat();
        let line = split.find_owner(ENTRY, &stored_key("lines", (id, 1_u32))).unwrap();
        let reminder = split.find_owner(TIMER, &stored_key("reminders", id)).unwrap();
        for answer in [line, reminder] {
            assert!(answer.has_flag(FOLLOWS_ROWS));
            assert!(answer.bytes.ends_with(&one_row), "{answer:?}");
        }
    }
}

/// Returns the command that delivers messages from the service `sender` to partition 1 of 2: one `ring` for each id of
/// a sale. The `mark` identifies a message, and is set to the same id. The other fields are those of a first delivery.
///
/// In the response, `receipt.last.number` counts the messages that the partition has taken, and `elsewhere` lists those
/// that now belong to another partition. This `receipt` acknowledges a delivery, and is not the receipt of a sale.
fn rings(sender: &str, ids: &[Value]) -> Value {
    let message =
        |id: &Value| json!({ "name": "ring", "mark": id.to_string(), "time": 1, "body": id });
    let messages: Vec<Value> = ids.iter().map(message).collect();
    json!({ "quorate.deliver": {
        "from": { "service": sender, "partition": 1 },
        "to": { "service": "shop", "partition": 1, "count": 2 },
        "after": { "number": 0, "mark": "", "refused": 0 },
        "skip": 0, "return": 0, "messages": messages,
    } })
}

#[test]
fn frozen_partition_takes_only_the_messages_of_its_own_service() {
    let half = Data::half(1, 2);
    let foreign = half.send(COMMAND, FROZEN, &rings("till", &[json!(10)])).unwrap();
    assert_eq!(foreign["stopped"], "shop 1 of 2 is being split");
    assert_eq!(foreign["receipt"]["last"]["number"], 0);
    let own = half.send(COMMAND, FROZEN, &rings("self", &[json!(10)])).unwrap();
    assert_eq!(own["receipt"]["last"]["number"], 1);
}

#[test]
fn half_lists_the_messages_of_other_partitions_up_to_an_unreadable_one() {
    let source = Data::default();
    source.sell(1, "alice", 1);
    source.sell(10, "erin", 10);
    let split = Split::new(&source, 1, 1);
    split.carry_all().unwrap();
    // The staying half takes the message for alice's sale 1. Sale 10 has moved with erin, so the half takes neither
    // that message nor any later one. But it lists those that belong to the other half: 10 and 3, and not its own 12.
    // The id 4 belongs to the other half too, but the list ends at the unreadable message.
    let ids = [json!(1), json!(10), json!(12), json!(3), json!("unreadable"), json!(4)];
    let response = split.staying.send(COMMAND, 0, &rings("till", &ids)).unwrap();
    assert_eq!(response["receipt"]["last"]["number"], 1);
    let expected =
        json!([{ "mark": "10", "hash": HASH_OF_ERIN }, { "mark": "3", "hash": 340_534_253 }]);
    // The id 10 has a forward to erin. The id 3 has none, so it comes with its own hash.
    assert_eq!(response["elsewhere"], expected);
}

// The next two modules cannot be split. `Unprepared` has several mistakes, and `Keyless` has no partition key.
const DRAFTS: Map<u64, String> = Map::new("drafts");
const FLAGS: Set<bool> = Set::new("flags").owned_by_key();

struct Unprepared;

#[module(name = "unprepared", __strict_keys, collections(DRAFTS, FLAGS, TOTAL), dropped("gone"))]
impl Unprepared {
    #[query(key = id)]
    fn draft(cx: &ReadContext, id: u64) -> Result<Option<String>> {
        DRAFTS.get(cx, &id)
    }

    #[init]
    fn start(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}

struct Keyless;

#[module(name = "keyless", collections(PRICES))]
impl Keyless {}

#[test]
fn module_that_cannot_be_split_names_each_cause() {
    let data = Data::default();
    // The data has two collections that the module does not list. It names only `gone` as dropped.
    data.put(b"gone\0key", b"1");
    data.put(b"old-index\0key", b"");
    for cause in [
        "these have no owner: drafts;",
        "an integer or a UUID: flags;",
        "and an `adds_to`: total;",
        "`per_partition` lacks them: init;",
        "nor names in `dropped`: old-index",
    ] {
        assert_no_owner(data.call::<Unprepared>(DESCRIBE_SPLIT, 0, b""), cause);
    }
    assert_no_owner(data.call::<Keyless>(DESCRIBE_SPLIT, 0, b""), "has a partition key");
}

#[test]
fn split_waits_until_a_removed_index_is_cleared() {
    let data = Data::default();
    data.put(b"old-index\0a", b"");
    // This marker of the library has the next key to delete.
    data.put(b"quorate.totals\0old-index\0\x01", b"old-index\0a");
    let refused = data.call::<Shop>(DESCRIBE_SPLIT, 0, b"").unwrap_err();
    assert_eq!(refused.code(), Error::WORK_PENDING);
}

#[test]
fn split_waits_for_background_work() {
    let data = Data::default();
    // This record of the library says that an index of the table is still being filled.
    let record = br#"{"oldest":1,"newest":1,"filling":["by-receipt"],"done":0,"total":0}"#;
    data.put(b"quorate.tables\0sales", record);
    let refused = data.call::<Shop>(DESCRIBE_SPLIT, 0, b"").unwrap_err();
    assert_eq!(refused.code(), Error::WORK_PENDING);
}
