//! A module that writes random values, and compares its collections with a plain map.
//!
//! This file is also built as a crate of its own, to run in the engine (`cli/tests/cli/templates/model.rs`).
//!
//! Each command runs one [`Case`]. [`Draw`] produces its values, and [`Any::round_trips`] predicts which of them the
//! library must refuse.

use std::collections::BTreeMap;

use quorate_guest::prelude::*;
use quorate_guest::{EncodeKey, Order};
use serde_json::{Value, json};

/// Draws random values, with the generator splitmix64. It prefers values at the edges of their types.
struct Draw(u64);

impl Draw {
    fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.bits() % bound
    }

    fn pick<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices.into_iter().nth(self.below(N as u64) as usize).expect("an index below N")
    }

    /// Returns a 128-bit number.
    fn wide(&mut self) -> u128 {
        let bits = u128::from(self.bits()) << 64 | u128::from(self.bits());
        let shift = self.below(128);
        self.pick([0, u128::MAX, 1 << 127, bits, bits >> shift])
    }

    fn price(&mut self) -> f64 {
        self.below(100_000) as f64 / 100.0 + 19.99
    }

    fn float(&mut self) -> f64 {
        let any = f64::from_bits(self.bits());
        let price = self.price();
        let edge = self.pick([-0.0, 1.0, 1e20, 5e-324, f64::MAX, f64::NAN, f64::NEG_INFINITY]);
        self.pick([any, price, edge])
    }

    fn text(&mut self) -> String {
        let parts = ["a", "B", "\0", "\"", "\\", "é", "😀", "null", "-0", "\n"];
        (0..self.below(3)).map(|_| self.pick(parts)).collect()
    }

    fn time(&mut self) -> DateTime<Utc> {
        // The shift keeps the time within the range of `DateTime`.
        let seconds = self.bits() as i64 >> 22;
        DateTime::from_timestamp(seconds, self.below(1_000_000_000) as u32).expect("in range")
    }

    fn key(&mut self) -> RowKey {
        (self.pick([i64::MIN, -1, 7]), self.pick(["", "a\0", "é"]).to_owned())
    }

    /// Returns a random value. `type_seed` chooses its type and the types of its parts, so the same `type_seed`
    /// gives values of the same type. `depth` is the number of containers around the value.
    fn value(&mut self, type_seed: u64, depth: u32) -> Any {
        const PLAIN_KINDS: u64 = 16;
        const CONTAINER_KINDS: u64 = 8;
        let mut types = Draw(type_seed);
        let kind = types.below(if depth < 3 { PLAIN_KINDS + CONTAINER_KINDS } else { PLAIN_KINDS });
        // The type seeds for the parts of a container.
        let first = types.bits();
        let second = types.bits();
        let byte = self.bits() as u8;
        let length = self.below(3);
        match kind {
            0 => Any::F64(self.float()),
            1 => Any::F32(f32::from_bits(self.bits() as u32)),
            2 => Any::U128(self.wide()),
            3 => Any::I128(self.wide() as i128),
            4 => Any::Text(self.text(), self.pick(['\0', '"', '😀'])),
            5 => Any::Bytes(self.text().into_bytes().into(), Uuid::from_u128(self.wide())),
            6 => Any::Time(self.time(), self.time().date_naive()),
            // A decimal has 96 bits, and at most 28 digits after the point.
            7 => Any::Decimal(Decimal::from_i128_with_scale(
                self.wide() as i128 >> 33,
                self.below(29) as u32,
            )),
            8 => Any::Unit(self.pick([None, Some(())])),
            9 => {
                let object = json!({ self.text(): [self.price(), 1.0, self.bits(), null] });
                Any::Json(self.pick([None, Some(Value::Null), Some(object)]))
            }
            // The depths are on both sides of the limit of 100 levels.
            10 => {
                let levels = self.pick([60, 101, 125, 130]);
                let nested = (0..levels).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
                Any::Deep(levels, nested)
            }
            11 => {
                let wide = self.wide();
                let price = self.price();
                let text = self.text();
                Any::Untagged(self.pick([
                    Untagged::Small(byte),
                    Untagged::Large(wide as u64),
                    Untagged::Wide(wide),
                    Untagged::Point { x: price },
                    Untagged::Label { x: price, text },
                ]))
            }
            12 => {
                let rest = (0..length).map(|_| (self.text(), self.price())).collect();
                Any::Flat { a: byte, rest }
            }
            13 => Any::Sparse { first: self.pick([None, Some(byte)]), second: length as u8 },
            14 => Any::NoDefault { list: vec![byte; length as usize] },
            15 => Any::ByPair((0..length).map(|at| ((at, true), byte)).collect()),
            16 | 17 => {
                let inner = Box::new(self.value(first, depth + 1));
                Any::Nested(self.pick([None, Some(None), Some(Some(inner))]))
            }
            18 | 19 => Any::List((0..length).map(|_| self.value(first, depth + 1)).collect()),
            20 | 21 => Any::ByNumber(
                (0..length).map(|_| (self.wide() as i128, self.value(first, depth + 1))).collect(),
            ),
            _ => Any::List(vec![self.value(first, depth + 1), self.value(second, depth + 1)]),
        }
    }
}

/// A value with one of the types, or serde attributes, that a module is likely to store.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Any {
    F64(f64),
    F32(f32),
    U128(u128),
    I128(i128),
    Text(String, char),
    Bytes(Bytes, Uuid),
    Time(DateTime<Utc>, NaiveDate),
    Decimal(Decimal),
    Unit(Option<()>),
    Json(Option<Value>),
    Deep(u8, Value),
    Untagged(Untagged),
    Flat {
        a: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, f64>,
    },
    Sparse {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        second: u8,
    },
    NoDefault {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        list: Vec<u8>,
    },
    ByPair(BTreeMap<(u64, bool), u8>),
    #[allow(clippy::option_option, reason = "people store it")]
    Nested(Option<Option<Box<Any>>>),
    List(Vec<Any>),
    ByNumber(BTreeMap<i128, Any>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Small(u8),
    Large(u64),
    Wide(u128),
    Point { x: f64 },
    Label { x: f64, text: String },
}

impl Any {
    /// Returns true if the value reads back unchanged: from JSON if `is_json`, and otherwise from postcard. These are
    /// the rules of docs/reference/rust.md.
    fn round_trips(&self, is_json: bool) -> bool {
        match self {
            Self::F64(number) => !is_json || number.is_finite(),
            Self::F32(number) => !is_json || number.is_finite(),
            // In JSON, both are `null`, which is read as `None`.
            Self::Unit(Some(())) | Self::Nested(Some(None)) => !is_json,
            Self::Json(Some(value)) => is_json && !value.is_null(),
            Self::Deep(levels, _) => is_json && *levels < 100,
            // An untagged value is read as the first variant that fits: a small `Large` as `Small`, and a `Label` as
            // `Point`.
            Self::Untagged(Untagged::Large(number)) => is_json && *number > 255,
            // An untagged enum cannot hold a `u128` in JSON, and postcard supports no untagged enum at all.
            Self::Untagged(Untagged::Wide(_) | Untagged::Label { .. }) => false,
            // Postcard supports neither `Decimal`, nor a field that `skip_serializing_if` leaves out.
            Self::Untagged(_) | Self::Decimal(_) | Self::Sparse { first: None, .. } => is_json,
            // The key "a" would collide with the field `a`.
            Self::Flat { rest, .. } => is_json && !rest.contains_key("a"),
            // An empty list is left out, and the field has no default with which to read it again.
            Self::NoDefault { list } => !list.is_empty(),
            // A key in JSON cannot be a tuple.
            Self::ByPair(map) => !is_json || map.is_empty(),
            Self::Nested(Some(Some(inner))) => inner.round_trips(is_json),
            Self::List(items) => items.iter().all(|item| item.round_trips(is_json)),
            Self::ByNumber(map) => map.values().all(|item| item.round_trips(is_json)),
            _ => true,
        }
    }
}

type RowKey = (i64, String);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Row {
    name: String,
    price: f64,
    #[serde(skip)]
    cached: u8,
    #[serde(with = "quorate_guest::chrono::serde::ts_seconds")]
    time: DateTime<Utc>,
    value: Any,
}

impl Row {
    /// Returns the row without the parts that its attributes leave out.
    fn as_stored(&self) -> Self {
        let time = DateTime::from_timestamp(self.time.timestamp(), 0).expect("in range");
        Self { cached: 0, time, ..self.clone() }
    }

    /// Returns the field of the index `BY_NAME`, which leaves out the rows with an empty name.
    fn unique_name(&self) -> Option<String> {
        Some(self.name.clone()).filter(|name| !name.is_empty())
    }
}

const BY_NAME: Index<String, RowKey, Row> = Index::unique("by-name", Row::unique_name);
const BY_PRICE: Index<u64, RowKey, Row> = Index::new("by-price", |row| Some(row.price.to_bits()));
/// An index on fields that change when the row is stored: `cached` is skipped, and `time` loses its fraction.
const BY_LOSSY: Index<(u8, DateTime<Utc>), RowKey, Row> =
    Index::new("by-lossy", |row| Some((row.cached, row.time)));

/// One random case: a table and an item with the codec `C`, and what they should contain. Values are
/// compared by `Debug`, which shows all digits of a float.
struct Case<C> {
    table: Table<RowKey, Row, C>,
    has_indexes: bool,
    is_json: bool,
    /// The expected rows of the table.
    rows: BTreeMap<RowKey, Row>,
    /// The expected value of the item `LAST`.
    last: Option<Any>,
}

impl<C: Codec<Row> + Codec<Any> + CodecName> Case<C> {
    /// An item with the last value that could be stored.
    const LAST: Item<Any, C> = Item::new("last");

    /// Writes and removes random rows, and compares the whole store with the expected one after each change. Then reads
    /// the rows in pages, and removes everything.
    ///
    /// Nodes limit the size of a function, so this one and its large steps are not inlined.
    #[inline(never)]
    fn run(cx: &mut Context<Model>, draw: &mut Draw) -> Result<()> {
        let has_indexes = draw.below(4) > 0;
        let table =
            Table::new("rows", if has_indexes { &[&BY_NAME, &BY_PRICE, &BY_LOSSY] } else { &[] });
        let is_json = C::NAME == "json";
        let mut case = Self { table, has_indexes, is_json, rows: BTreeMap::new(), last: None };
        let type_seeds = [draw.bits(), draw.bits()];
        for _ in 0..12 {
            let key = draw.key();
            let type_seed = draw.pick(type_seeds);
            if draw.below(5) == 0 {
                case.table.remove(cx, &key)?;
                case.rows.remove(&key);
            } else {
                let name = draw.text();
                let price = draw.price();
                let time = draw.time();
                let cached = draw.below(3) as u8;
                let value = draw.value(type_seed, 0);
                case.write(cx, &key, &Row { name, price, cached, time, value });
            }
            let read = case.table.get(cx, &key)?;
            assert_eq!(format!("{read:?}"), format!("{:?}", case.rows.get(&key)));
            assert_eq!(format!("{:?}", Self::LAST.get(cx)?), format!("{:?}", case.last));
            assert_eq!(stored(cx)?, case.expected_bytes());
        }
        if has_indexes {
            case.check_pages(cx, draw)?;
        }
        case.rows.keys().try_for_each(|key| case.table.remove(cx, key))?;
        Self::LAST.remove(cx)?;
        assert_eq!(stored(cx)?, BTreeMap::new());
        Ok(())
    }

    /// Writes the row's value to `LAST`, and the row to the table. Expects exactly the errors that the rules predict.
    #[inline(never)]
    fn write(&mut self, cx: &mut Context<Model>, key: &RowKey, row: &Row) {
        let is_encodable = row.value.round_trips(self.is_json);
        let value_error = if is_encodable { None } else { Some(Error::NOT_ENCODABLE) };
        let set = Self::LAST.set(cx, &row.value);
        assert_eq!(set.as_ref().err().map(Error::code), value_error, "{:?}: {set:?}", row.value);
        if set.is_ok() {
            self.last = Some(row.value.clone());
        }
        let mut others = self.rows.iter().filter(|(other, _)| *other != key);
        let is_taken = self.has_indexes
            && others.any(|(_, other)| other.unique_name().as_ref() == Some(&row.name));
        let expected = if is_encodable && is_taken { Some(Error::NOT_UNIQUE) } else { value_error };
        let inserted = self.table.insert(cx, key, row);
        assert_eq!(inserted.as_ref().err().map(Error::code), expected, "{row:?}: {inserted:?}");
        if inserted.is_ok() {
            self.rows.insert(key.clone(), row.as_stored());
        }
    }

    /// Returns the store with the bytes that serde_json and postcard write, and with indexes built from the rows.
    #[inline(never)]
    fn expected_bytes(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        fn encode(value: &impl Serialize, is_json: bool) -> Vec<u8> {
            let json = || serde_json::to_vec(value).expect("it is kept");
            if is_json { json() } else { postcard::to_vec(value).expect("it is kept") }
        }
        let mut store = BTreeMap::new();
        if let Some(last) = &self.last {
            store.insert(b"last\0".to_vec(), encode(last, self.is_json));
        }
        for (key, row) in &self.rows {
            store.insert(stored_key("rows", key), encode(row, self.is_json));
            if !self.has_indexes {
                continue;
            }
            if let Some(name) = row.unique_name() {
                store.insert(stored_key("by-name", &(name, key)), Vec::new());
            }
            store.insert(stored_key("by-price", &(row.price.to_bits(), key)), Vec::new());
            store.insert(stored_key("by-lossy", &(row.cached, row.time, key)), Vec::new());
        }
        store
    }

    /// Reads some rows by their price, in pages. Each cursor must be that of the last row on its page.
    #[inline(never)]
    fn check_pages(&self, cx: &ReadContext, draw: &mut Draw) -> Result<()> {
        // The filter hides the rows whose key begins with this number.
        let (hidden, _) = draw.key();
        let limit = 1 + draw.below(3) as usize;
        let mut expected: Vec<_> = self.rows.iter().filter(|(key, _)| key.0 != hidden).collect();
        expected.sort_by_key(|(_, row)| row.price.to_bits());
        let mut rest = &expected[..];
        let mut after: Option<String> = None;
        loop {
            let rows = self.table.range_by(cx, &BY_PRICE, ..);
            let page =
                rows.page_where(after.as_deref(), limit as u32, |(key, _)| key.0 != hidden)?;
            let (items, later) = rest.split_at(limit.min(rest.len()));
            assert_eq!(format!("{:?}", page.items), format!("{items:?}"));
            if later.is_empty() {
                assert_eq!(page.next, None);
                return Ok(());
            }
            let (key, row) = items[limit - 1];
            assert_eq!(page.next, Some(cursor(&(row.price.to_bits(), key))));
            after = page.next;
            rest = later;
        }
    }
}

/// Returns the cursor of a page that ends at this key: its encoding, in hexadecimal.
fn cursor(key: &impl EncodeKey) -> String {
    let mut encoded = Vec::new();
    key.encode(&mut encoded);
    encoded.iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}"))
}

fn stored_key(collection: &str, key: &impl EncodeKey) -> Vec<u8> {
    let mut stored = [collection.as_bytes(), &[0]].concat();
    key.encode(&mut stored);
    stored
}

/// Returns the whole store, which is far below the limits of this scan.
fn stored(cx: &ReadContext) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    Ok(cx.store().scan(&[], &[], Order::Ascending, 1000, 1 << 20)?.into_iter().collect())
}

/// The module. Its command is the seed of a [`Case`]. The command panics if the case fails, and otherwise leaves no
/// data.
pub(crate) struct Model;

impl Module for Model {
    const STATE_VERSION: u32 = 1;
    type Codec = Json;
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(cx: &mut Context<Self>, seed: u64) -> Result<()> {
        let draw = &mut Draw(seed);
        if draw.below(3) > 0 {
            Case::<Json>::run(cx, draw)
        } else {
            Case::<Postcard>::run(cx, draw)
        }
    }

    fn query(_: &ReadContext, (): ()) -> Result<()> {
        Ok(())
    }
}

export_module!(Model, name: "model");
