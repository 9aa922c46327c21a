//! A random test of the check that protects stored data when a new version of a module is deployed. After any change
//! of a stored type, either the check refuses the upgrade, or every old value reads as before.
//!
//! A [`Case`] is one of the changes in `changes!`, such as a renamed field, inside a random chain of
//! containers, the *layers*. For example, `Remark` becomes `Comment` inside `Vec<Option<_>>`.
//!
//! Rust cannot create such types at run time, so one type, [`Node`], stands in for all of them. Its `Deserialize` looks
//! up the current case in a thread-local, and calls serde's own code for the layer that it has reached.
//!
//! Some cases also change the type of the row's key, from one of [`KEY_TYPES`] to another. [`RowKey`]
//! stands in for these. The stored bytes are always [`KEY`], and the upgrade must be refused if the new
//! type reads them as a different value.
//!
//! `QUORATE_SEED` sets the first seed, and `QUORATE_CASES` the number of cases.
//!
//! To run more cases:
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_CASES=10000 cargo test -p quorate-guest --test guest random_changes
//! ```

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate_guest::prelude::*;
use quorate_guest::{EncodeKey, Key};
use quorate_sim::{Checks, Sim, StartError};
use serde::Deserializer;

/// Derives the same traits for each type.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

// The first group has the old and new types of the changes. The generic types after it are layers.
types! {
    struct Plain { id: u32 }
    struct Remark { id: u32, remark: Option<u32> }
    struct Comment { id: u32, comment: Option<u32> }
    struct Aliased { id: u32, #[serde(alias = "remark")] comment: Option<u32> }
    struct Size { width: u32, height: u32 }
    struct Turned { height: u32, width: u32 }
    struct RankOne { id: u32, #[serde(default = "one")] rank: u32 }
    enum Two { Open, Done }
    enum Three { Open, Done, Lost }
    enum Reversed { Done, Open }
    enum Closed { Open, #[serde(alias = "Done")] Closed }
    enum Unknown { Open, #[serde(other)] Unknown }
    struct Due(Timestamp);

    struct Holder<T> { name: String, inner: T }
    enum Variant<T> { Empty, Other(Remark), Full { inner: T } }
    #[serde(tag = "kind")] enum Tagged<T> { Other(Remark), Full { inner: T } }
    #[serde(untagged)] enum Untagged<T> { Empty(bool), Full { inner: T } }
    struct Flat<T> { #[serde(flatten)] holder: Holder<T> }
}

fn one() -> u32 {
    1
}

/// A value of the type before the change, or after it.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Side<Old, New> {
    Old(Old),
    New(New),
}

/// Defines two enums with a variant for each line of its input: `Change` names the change, and `Leaf` holds a value of
/// its old or its new type. Take the line `Wider: u32 => u64, n, *new == u64::from(n), ["json"];`:
///
/// 1. `Wider: u32 => u64` names the change, and gives the old and the new type.
/// 2. `n` is the value that the old module stores. Each case draws the number `n` at random.
/// 3. `*new == u64::from(n)` tells if `new`, the value as the new type reads it, still means the same. If this part is
///    `false`, the check must always refuse.
/// 4. `["json"]` lists the codecs with which the change is *easy*: the check must accept it. Otherwise it may refuse.
///
/// The input begins with `n, new;`, because the hygiene of macros lets the lines use only names that the caller passes.
macro_rules! changes {
    ($n:ident, $new:ident; $($name:ident: $from:ty => $to:ty, $value:expr, $keeps:expr, $easy:expr;)*) => {
        #[derive(Debug, Clone, Copy)]
        enum Change { $($name),* }

        const CHANGES: &[Change] = &[$(Change::$name),*];

        #[derive(Debug, Serialize)]
        #[serde(untagged)]
        enum Leaf { $($name(Side<$from, $to>)),* }

        #[allow(unused_variables, reason = "not each change needs both")]
        impl Change {
            /// Returns the old value.
            fn value(self, $n: u32) -> Leaf {
                match self { $(Self::$name => Leaf::$name(Side::Old($value))),* }
            }

            /// Returns true if the new type has read `leaf` with the meaning of the old value.
            fn keeps(leaf: &Leaf, $n: u32) -> bool {
                match leaf { $(Leaf::$name(Side::New($new)) => $keeps,)* _ => false }
            }

            fn easy_codecs(self) -> &'static [&'static str] {
                match self { $(Self::$name => &$easy),* }
            }

            fn read<'de, D: Deserializer<'de>>(self, is_new: bool, from: D) -> Result<Leaf, D::Error> {
                Ok(match self {
                    $(Self::$name if is_new => Leaf::$name(Side::New(Deserialize::deserialize(from)?)),
                      Self::$name => Leaf::$name(Side::Old(Deserialize::deserialize(from)?)),)*
                })
            }
        }
    };
}

changes! {
    n, new;
    Nothing: Remark => Remark, Remark { id: 1, remark: Some(n) }, new.remark == Some(n), ["json", "postcard"];
    Renamed: Remark => Comment, Remark { id: 1, remark: Some(n) }, new.comment == Some(n), [];
    Aliased: Remark => Aliased, Remark { id: 1, remark: Some(n) }, new.comment == Some(n), ["json", "postcard"];
    Removed: Remark => Plain, Remark { id: 1, remark: Some(n) }, false, [];
    RemovedUnused: Remark => Plain, Remark { id: n, remark: None }, new.id == n, ["json"];
    Added: Plain => Remark, Plain { id: n }, new.id == n, ["json"];
    AddedDefault: Plain => RankOne, Plain { id: n }, new.id == n, ["json"];
    RemovedDefault: RankOne => Plain, RankOne { id: 1, rank: n }, n == 1, [];
    Swapped: Size => Turned, Size { width: n, height: 0 }, new.width == n, ["json"];
    NewVariant: Two => Three, Two::Done, *new == Three::Done, ["json", "postcard"];
    Reordered: Two => Reversed, Two::Done, *new == Reversed::Done, ["json"];
    Other: Two => Unknown, Two::Done, false, [];
    VariantAlias: Two => Closed, Two::Done, *new == Closed::Closed, ["postcard"];
    Wider: u32 => u64, n, *new == u64::from(n), ["json"];
    Signed: u32 => i32, n, i64::from(*new) == i64::from(n), ["json"];
    Rounded: u64 => f64, (1 << 60) + 1, false, [];
    Wrapped: Timestamp => Due, Timestamp::from_micros(n.into()), new.0.as_micros() == u64::from(n), ["json", "postcard"];
    ToTime: u64 => Timestamp, n.into(), false, [];
    FromTime: Due => u64, Due(Timestamp::from_micros(n.into())), false, [];
    ToBytes: String => Bytes, "aGk=".to_owned(), **new == *b"aGk=", [];
    ToSet: Vec<u32> => std::collections::BTreeSet<u32>, vec![n, n], false, [];
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Layer {
    Holder,
    Optional,
    List,
    Map,
    Tuple,
    Variant,
    Tagged,
    Untagged,
    Flat,
}

const LAYERS: [Layer; 9] = {
    use Layer::*;
    [Holder, Optional, List, Map, Tuple, Variant, Tagged, Untagged, Flat]
};
/// Number of the [`LAYERS`] before `Tagged`. The others are *opaque*: postcard cannot store them, and the check cannot
/// see the types inside them.
const PLAIN_LAYERS: usize = 6;

/// A layer around another node, or the changed value in the middle.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Node {
    Leaf(Leaf),
    Holder(Box<Holder<Node>>),
    Optional(Option<Box<Node>>),
    List(Vec<Node>),
    Map(BTreeMap<SessionId, Node>),
    Tuple(Box<(Uuid, Node)>),
    Variant(Box<Variant<Node>>),
    Tagged(Box<Tagged<Node>>),
    Untagged(Box<Untagged<Node>>),
    Flat(Box<Flat<Node>>),
}

impl Node {
    fn wrap(self, layer: &Layer) -> Self {
        let holder = |inner| Holder { name: "ann".to_owned(), inner };
        match layer {
            Layer::Holder => Self::Holder(holder(self).into()),
            Layer::Optional => Self::Optional(Some(self.into())),
            Layer::List => Self::List(vec![self]),
            Layer::Map => Self::Map([(SessionId::from_bytes([7; 16]), self)].into()),
            Layer::Tuple => Self::Tuple((Uuid::nil(), self).into()),
            Layer::Variant => Self::Variant(Variant::Full { inner: self }.into()),
            Layer::Tagged => Self::Tagged(Tagged::Full { inner: self }.into()),
            Layer::Untagged => Self::Untagged(Untagged::Full { inner: self }.into()),
            Layer::Flat => Self::Flat(Flat { holder: holder(self) }.into()),
        }
    }

    /// Returns the innermost value, or `None` if a layer was read as a different variant.
    fn leaf(self) -> Option<Leaf> {
        let inner = match self {
            Self::Leaf(leaf) => return Some(leaf),
            Self::Holder(holder) => holder.inner,
            Self::Optional(inner) => *inner?,
            Self::List(mut items) => items.pop()?,
            Self::Map(mut entries) => entries.pop_first()?.1,
            Self::Tuple(tuple) => tuple.1,
            Self::Flat(flat) => flat.holder.inner,
            Self::Variant(variant) => {
                let Variant::Full { inner } = *variant else { return None };
                inner
            }
            Self::Tagged(tagged) => {
                let Tagged::Full { inner } = *tagged else { return None };
                inner
            }
            Self::Untagged(untagged) => {
                let Untagged::Full { inner } = *untagged else { return None };
                inner
            }
        };
        inner.leaf()
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let case = case();
        let depth = DEPTH.get();
        DEPTH.set(depth + 1);
        let node = match case.layers.get(depth) {
            None => case.change.read(IS_NEW.get(), from).map(Self::Leaf),
            Some(Layer::Holder) => Deserialize::deserialize(from).map(Self::Holder),
            Some(Layer::Optional) => Deserialize::deserialize(from).map(Self::Optional),
            Some(Layer::List) => Deserialize::deserialize(from).map(Self::List),
            Some(Layer::Map) => Deserialize::deserialize(from).map(Self::Map),
            Some(Layer::Tuple) => Deserialize::deserialize(from).map(Self::Tuple),
            Some(Layer::Variant) => Deserialize::deserialize(from).map(Self::Variant),
            Some(Layer::Tagged) => Deserialize::deserialize(from).map(Self::Tagged),
            Some(Layer::Untagged) => Deserialize::deserialize(from).map(Self::Untagged),
            Some(Layer::Flat) => Deserialize::deserialize(from).map(Self::Flat),
        };
        DEPTH.set(depth);
        node
    }
}

/// A stored value of the old or the new module. Decoding it tells the nodes inside which of the two modules reads.
#[derive(Serialize)]
struct Root<const NEW: bool>(Node);

impl<'de, const NEW: bool> Deserialize<'de> for Root<NEW> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        IS_NEW.set(NEW);
        Node::deserialize(from).map(Self)
    }
}

/// A key of the old or the new module. It decodes itself with the type that the case names.
struct RowKey<const NEW: bool> {
    bytes: Vec<u8>,
    /// The decoded value, as `Debug` shows it. It is empty in a key that is only written.
    text: String,
}

type ReadKey = fn(&mut &[u8]) -> Option<String>;

fn read_key<K: Key + std::fmt::Debug>(encoded: &mut &[u8]) -> Option<String> {
    K::decode(encoded).map(|key| format!("{key:?}"))
}

/// Each of these types can decode the bytes of [`KEY`].
const KEY_TYPES: [ReadKey; 8] = [
    read_key::<u64>,
    read_key::<i64>,
    read_key::<Timestamp>,
    read_key::<String>,
    read_key::<Vec<u8>>,
    read_key::<(u32, i32)>,
    read_key::<(i32, u32)>,
    read_key::<(u16, String)>,
];
/// These bytes are both a string, which `\0\x01` ends, and a number of 8 bytes.
const KEY: &[u8] = b"abcdef\0\x01";

impl<const NEW: bool> EncodeKey for RowKey<NEW> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(&self.bytes);
    }
}

impl<const NEW: bool> Key for RowKey<NEW> {
    fn decode(encoded: &mut &[u8]) -> Option<Self> {
        let bytes = encoded.to_vec();
        let key_type = if NEW { case().new_key } else { case().old_key };
        let text = KEY_TYPES[key_type](encoded)?;
        Some(Self { bytes, text })
    }
}

#[derive(Debug, Clone)]
struct Case {
    codec: &'static str,
    /// From the outside in.
    layers: Vec<Layer>,
    change: Change,
    /// The index of the old key type in [`KEY_TYPES`].
    old_key: usize,
    new_key: usize,
    /// The `n` from which the old value is built.
    number: u32,
}

thread_local! {
    static CASE: RefCell<Option<Case>> = const { RefCell::new(None) };
    /// True while the new module decodes.
    static IS_NEW: Cell<bool> = const { Cell::new(false) };
    /// The index of the layer that is being decoded.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

fn case() -> Case {
    CASE.with_borrow(Clone::clone).unwrap()
}

impl Case {
    fn draw(mut seed: u64) -> Self {
        // Draws a number below `bound`, with the generator splitmix64.
        let mut below = |bound: usize| {
            seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let bits = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((bits ^ (bits >> 31)) % bound as u64) as usize
        };
        let codec = ["json", "postcard"][below(2)];
        let change = CHANGES[below(CHANGES.len())];
        // In an opaque layer, the check sees only JSON. It cannot tell a timestamp from a number there, or bytes from a
        // string. So these changes get no opaque layer.
        let changes_meaning = matches!(change, Change::ToTime | Change::FromTime | Change::ToBytes);
        let allows_opaque = codec == "json" && !changes_meaning;
        let usable_layers = if allows_opaque { LAYERS.len() } else { PLAIN_LAYERS };
        let mut unused = LAYERS[..usable_layers].to_vec();
        // Up to four different layers.
        let layers = (0..below(5)).map(|_| unused.remove(below(unused.len()))).collect();
        let old_key = below(KEY_TYPES.len());
        let new_key = if below(5) == 0 { below(KEY_TYPES.len()) } else { old_key };
        let number = [0, 1, 7, 300, 70_000][below(5)];
        Self { codec, layers, change, old_key, new_key, number }
    }

    /// Returns the value that the old module stores.
    fn value(&self) -> Root<false> {
        let leaf = Node::Leaf(self.change.value(self.number));
        Root(self.layers.iter().rev().fold(leaf, Node::wrap))
    }

    /// Returns true if the new type can decode the old value at all.
    fn is_decodable(&self) -> bool {
        fn decodes<C: Codec<Root<false>> + Codec<Root<true>>>(value: &Root<false>) -> bool {
            <C as Codec<Root<true>>>::decode(&C::encode(value).unwrap()).is_ok()
        }
        let value = self.value();
        if self.codec == "json" { decodes::<Json>(&value) } else { decodes::<Postcard>(&value) }
    }
}

const OLD_JSON: Map<RowKey<false>, Root<false>> = Map::new("json");
const OLD_POSTCARD: Map<RowKey<false>, Root<false>, Postcard> = Map::new("postcard");
const NEW_JSON: Map<RowKey<true>, Root<true>> = Map::new("json");
const NEW_POSTCARD: Map<RowKey<true>, Root<true>, Postcard> = Map::new("postcard");

struct Old;

#[module(name = "drawn", collections(OLD_JSON, OLD_POSTCARD))]
impl Old {
    #[command]
    fn write(cx: &mut Context<Self>) -> Result<()> {
        let case = case();
        let key = RowKey { bytes: KEY.to_vec(), text: String::new() };
        if case.codec == "json" {
            OLD_JSON.insert(cx, &key, &case.value())
        } else {
            OLD_POSTCARD.insert(cx, &key, &case.value())
        }
    }
}

struct New;

#[module(name = "drawn", collections(NEW_JSON, NEW_POSTCARD))]
impl New {
    #[query]
    fn reads_as_before(cx: &ReadContext) -> Result<bool> {
        let case = case();
        // The old module has written one row, to one of the two maps.
        let (key, value) = NEW_JSON.iter(cx).chain(NEW_POSTCARD.iter(cx)).next().unwrap()?;
        let is_same_key = Some(key.text) == KEY_TYPES[case.old_key](&mut &*KEY);
        let is_same_value = value.0.leaf().is_some_and(|leaf| Change::keeps(&leaf, case.number));
        Ok(is_same_key && is_same_value)
    }
}

#[test]
fn upgrade_is_refused_or_keeps_every_value() {
    let setting =
        |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first_seed = setting("QUORATE_SEED", 0);
    for seed in (0..setting("QUORATE_CASES", 1000)).map(|offset| first_seed.wrapping_add(offset)) {
        let case = Case::draw(seed);
        CASE.set(Some(case.clone()));
        let context = format!("QUORATE_SEED={seed} QUORATE_CASES=1: {case:?}");
        let is_easy =
            case.change.easy_codecs().contains(&case.codec) && case.old_key == case.new_key;
        // The simulator would panic at a value that the new module cannot decode. Such a case counts as refused.
        if !case.is_decodable() {
            assert!(!is_easy, "{context}");
            continue;
        }
        // By default, the simulator runs each command twice to check that it is deterministic. Here, once is enough.
        let checks = Checks { twice: false, ..Checks::default() };
        let mut sim = Sim::builder().checks(checks).native::<Old>().unwrap();
        sim.write().expect(&context);
        match sim.upgrade_to::<New>(b"").map_err(|failed| failed.why) {
            Ok(mut sim) => assert_eq!(sim.reads_as_before(), Ok(true), "{context}"),
            Err(StartError::LosesData(text)) => assert!(!is_easy, "{context}{text}"),
            Err(other) => panic!("{context}: {other}"),
        }
    }
}
