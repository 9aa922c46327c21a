//! The library refuses a value that encoding would silently change, such as NaN or a rounded number.
//! It accepts a value that only looks different afterwards, such as a negative zero.
//!
//! The last test is about a page whose filter skips too many rows.

use std::collections::{BTreeMap, BinaryHeap};

use quorate_guest::prelude::*;
use quorate_sim::Sim;
use serde_json::Value;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Offer {
    price: f64,
}

const OFFER: Item<Offer> = Item::new("offer");
const BALANCE: Item<Decimal> = Item::new("balance");
const HEAP: Item<BinaryHeap<u8>> = Item::new("heap");
const HASHES: Set<[u8; 4]> = Set::new("hashes");
const NOTES: Map<u32, u32> = Map::new("notes");
const CHOICES: SessionMap<u8, Option<()>> = SessionMap::new("choices");
const JOBS: Jobs<Option<()>> = Jobs::new("jobs");

struct Exact;

#[module(
    name = "exact",
    collections(OFFER, BALANCE, HEAP, HASHES, NOTES, CHOICES, JOBS),
    request = Job<Option<()>>
)]
impl Exact {
    /// Returns the errors of writes that must fail.
    #[command]
    fn write_unfit(cx: &mut Context<Self>) -> Result<Vec<String>> {
        let session = cx.require_session()?;
        let results = [
            OFFER.set(cx, &Offer { price: f64::NAN }),
            // A slice has a different encoding than the array that the set expects.
            HASHES.insert(cx, &b"abcd"[..]).map(drop),
            // In JSON, `Some(())` is `null`, which would be read as `None`.
            CHOICES.insert(cx, session, &1, &Some(())).map(drop),
            JOBS.submit(cx, Job::new("a=1", Some(()))).map(drop),
        ];
        Ok(results.map(|result| result.unwrap_err().message().to_owned()).into())
    }

    #[command]
    fn write_equal(cx: &mut Context<Self>) -> Result<()> {
        BALANCE.set(cx, &-Decimal::new(0, 2))?;
        // A heap may have its items in a different order after it is read again.
        HEAP.set(cx, &vec![1, 2, 3, 4, 5, 6, 7].into())
    }

    #[command]
    fn divide(cx: &mut Context<Self>, by: f64) -> Result<Offer> {
        // This write must be undone if the result cannot be encoded.
        NOTES.insert(cx, &1, &1)?;
        Ok(Offer { price: 1.0 / by })
    }

    #[command]
    fn fill(cx: &mut Context<Self>, from: u32, to: u32, owner: u32) -> Result<()> {
        (from..to).try_for_each(|id| NOTES.insert(cx, &id, &owner))
    }

    #[query]
    fn notes(cx: &ReadContext, owner: u32, after: Option<String>) -> Result<Page<u32>> {
        let page =
            NOTES.iter(cx).page_where(after.as_deref(), 5, |(_, author)| *author == owner)?;
        Ok(page.map(|(id, _)| id))
    }

    // With `transparent`, the call is `{"echo":VALUE}`, without the name of the parameter.
    #[query(transparent)]
    fn echo(_: &ReadContext, value: (Value, Decimal, f64, u128)) -> Result<Value> {
        let (json, decimal, float, integer) = value;
        Ok(format!("{json} {decimal} {float:?} {integer}").into())
    }

    #[query]
    fn count(_: &ReadContext, values: BTreeMap<String, Option<Value>>) -> Result<usize> {
        Ok(values.values().flatten().count())
    }
}

#[test]
fn each_collection_refuses_what_it_could_not_read() {
    let mut sim = Sim::native::<Exact>();
    let session = sim.session(&[]);
    let before = sim.state();
    let errors = sim.call_bytes(session, br#""write-unfit""#).unwrap();
    let errors: Vec<String> = serde_json::from_slice(&errors).unwrap();
    assert_eq!(
        errors[..2],
        [
            "cannot store a value in \"offer\": it could not be read again: a number is NaN or infinite, in the field `price`",
            "cannot store a key in \"hashes\": it could not be read again",
        ]
    );
    assert!(errors[2].contains("\"choices\": it would be read as a different value"), "{errors:?}");
    assert!(errors[3].contains("\"jobs\": it would be read as a different value"), "{errors:?}");
    assert_eq!(sim.state(), before);
}

#[test]
fn negative_zero_decimal_and_unordered_values_are_stored() {
    assert_eq!(Sim::native::<Exact>().write_equal(), Ok(()));
}

#[test]
fn infinite_result_fails_the_command() {
    let mut sim = Sim::native::<Exact>();
    let session = sim.session(&[]);
    let before = sim.state();
    let failure = sim.call_bytes(session, br#"{"divide":{"by":0}}"#).unwrap_err();
    assert_eq!(failure.code(), Some(Error::NOT_ENCODABLE));
    assert!(failure.to_string().contains("`price`"), "{failure}");
    assert_eq!(sim.state(), before);
}

#[test]
fn argument_that_would_be_rounded_is_refused() {
    let mut sim = Sim::native::<Exact>();
    // `echo` reads its four values as a `serde_json::Value`, a `Decimal`, an `f64` and a `u128`.
    let mut echo = |json: &str| {
        let answer = sim.query_bytes(format!(r#"{{"echo":[{json}]}}"#).as_bytes());
        answer.map(|json| String::from_utf8(json).unwrap()).map_err(|failure| failure.to_string())
    };
    let exact = r#"18446744073709551615, "0.1234567890123456789012", 0.10000000000000001, 100000000000000000001"#;
    let expected = r#""18446744073709551615 0.1234567890123456789012 0.1 100000000000000000001""#;
    assert_eq!(echo(exact).unwrap(), expected);
    // Long digits are fine within a string, and as an `f64`, because JavaScript writes large floats as integers.
    echo(r#""a 100000000000000000001", 0.30000000000000004, 123456789012345680000, 0"#).unwrap();
    for rounded in [
        // A `Value` cannot hold an integer beyond 64 bits.
        r#"{"a":[100000000000000000001]}, 0, 0, 0"#,
        "-9223372036854775809, 0, 0, 0",
        // The `Decimal` would lose digits. A string can carry more of them than a JSON number, but not this many.
        "0, 0.1234567890123456789012, 0, 0",
        r#"0, "0.12345678901234567890123456789012", 0, 0"#,
    ] {
        let error = echo(rounded).unwrap_err();
        assert!(error.contains("would be rounded"), "{rounded}: {error}");
    }
}

#[test]
#[should_panic = "would arrive as `None`"]
fn client_does_not_send_an_option_that_would_be_lost() {
    let mut sim = Sim::native::<Exact>();
    let values = |value| BTreeMap::from([("a".to_owned(), Some(value)), ("b".to_owned(), None)]);
    assert_eq!(sim.count(values(Value::Bool(true))), Ok(1));
    // `Some(Value::Null)` is `null` in JSON, like `None`. So this call panics.
    let _ = sim.count(values(Value::Null));
}

#[test]
fn filter_that_skips_too_much_shows_no_skipped_key() {
    let mut sim = Sim::native::<Exact>();
    // `fill` takes a range of ids and their owner, and `notes` filters by owner. A filter may skip 10,000 rows.
    // Skipping 5,001 is fine, so the owner 3 gets an empty last page.
    sim.fill(0, 1, 1).unwrap();
    sim.fill(1, 5001, 2).unwrap();
    assert_eq!(sim.notes(3, None), Ok(Page { items: vec![], next: None }));
    sim.fill(5001, 10_002, 2).unwrap();
    // Now 10,001 rows follow the only note of the owner 1, so the page ends early. A cursor must not reveal the key of
    // a skipped row. So it is the id of that note, 0, in hexadecimal.
    let next = Some("00000000".to_owned());
    assert_eq!(sim.notes(1, None), Ok(Page { items: vec![0], next }));
    // The next page has no note of this owner from which it could take a cursor, so it fails.
    let failure = sim.query_bytes(br#"{"notes":{"owner":1,"after":"00000000"}}"#).unwrap_err();
    assert!(failure.to_string().contains("notes skips too many rows: use an index"), "{failure}");
}
