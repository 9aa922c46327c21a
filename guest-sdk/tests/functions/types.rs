//! UUIDs, dates, decimals and bytes, as payloads and as keys.

use quorate_guest::prelude::*;
use quorate_guest::{EncodeKey, Key};
use quorate_sim::Sim;

const PRICES: Map<(NaiveDate, Uuid, Bytes), Decimal> = Map::new("prices");

struct Prices;

#[module(name = "prices", collections(PRICES))]
impl Prices {
    #[command]
    fn add(
        cx: &mut Context<Self>,
        day: NaiveDate,
        id: Uuid,
        tag: Bytes,
        price: Decimal,
    ) -> Result<(Decimal, DateTime<Utc>)> {
        let key = (day, id, tag);
        let sum = PRICES.get(cx, &key)?.unwrap_or_default() + price;
        PRICES.insert(cx, &key, &sum)?;
        Ok((sum, cx.time().into()))
    }
}

#[test]
fn usual_types_are_strings_in_json() {
    let mut sim = Sim::native::<Prices>();
    let session = sim.session(&[]);
    let mut add = |tag: &str, price: &str| {
        let id = Uuid::nil();
        let json = format!(
            r#"{{"add":{{"day":"2024-02-29","id":"{id}","tag":"{tag}","price":"{price}"}}}}"#
        );
        sim.call_bytes(session, json.as_bytes()).map(|json| String::from_utf8(json).unwrap())
    };
    add("AP8=", "0.10").unwrap();
    let response = add("AP8=", "0.20").unwrap();
    assert!(response.starts_with(r#"["0.30","2025-01-01T00:00:00"#), "{response}");
    assert!(add("!", "1").unwrap_err().to_string().contains("not base64"));
}

/// Checks that the keys keep their order and their value, and returns the bytes of the last one.
fn encode_ascending<K: Key + PartialEq + std::fmt::Debug>(keys: &[K]) -> Vec<u8> {
    let encode = |key: &K| {
        let mut bytes = Vec::new();
        EncodeKey::encode(key, &mut bytes);
        assert_eq!(K::decode(&mut &bytes[..]).as_ref(), Some(key));
        bytes
    };
    let mut encoded: Vec<_> = keys.iter().map(encode).collect();
    assert!(encoded.is_sorted_by(|a, b| a < b), "{keys:?}");
    encoded.pop().unwrap()
}

#[test]
fn keys_keep_their_order_and_their_stored_form() {
    let days = [NaiveDate::MIN, "0000-01-01".parse().unwrap(), "0001-01-02".parse().unwrap()];
    assert_eq!(encode_ascending(&days), [0x80, 0, 0, 2]);
    let time = |seconds, nanos| DateTime::<Utc>::from_timestamp(seconds, nanos).unwrap();
    let times = [DateTime::<Utc>::MIN_UTC, time(-1, 999), time(0, 0), time(1, 2)];
    assert_eq!(encode_ascending(&times), [0x80, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 2]);
    assert_eq!(encode_ascending(&[Bytes(vec![]), Bytes(vec![0]), Bytes(vec![7])]), [7, 0, 1]);
}

#[test]
fn time_beyond_chrono_stops_at_its_limit() {
    assert_eq!(DateTime::from(Timestamp::from_micros(u64::MAX)), DateTime::<Utc>::MAX_UTC);
}

#[test]
#[should_panic = "which is before 1970"]
fn time_before_1970_is_no_timestamp() {
    let _ = Timestamp::from(DateTime::<Utc>::MIN_UTC);
}
