//! `#[derive(Row)]` stores the bytes of serde's own derives, and each value that would not read back is still refused.

use std::collections::{BTreeMap, BTreeSet};

use quorate_guest::prelude::*;
use quorate_sim::Sim;
use serde::de::DeserializeOwned;

/// Declares the same types with these derives.
macro_rules! types {
    ($module:ident: $($derive:ident),*) => {
        mod $module {
            use super::*;

            #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, $($derive),*)]
            pub(super) struct Id(pub(super) u32);

            #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, $($derive),*)]
            #[serde(rename_all = "kebab-case")]
            pub(super) enum Colour {
                DarkRed,
                #[serde(other)]
                Unknown,
            }

            #[derive(Debug, PartialEq, $($derive),*)]
            #[serde(rename_all_fields = "camelCase")]
            pub(super) enum Tree {
                Leaf(Option<Id>),
                Pair(Box<Self>, Box<Self>),
                Named { first_name: String },
            }

            #[derive(Debug, PartialEq, $($derive),*)]
            #[serde(deny_unknown_fields)]
            pub(super) struct Everything {
                #[serde(rename = "by", alias = "owner")]
                r#type: String,
                #[serde(skip_serializing_if = "Option::is_none")]
                absent: Option<u8>,
                #[serde(default, skip_serializing_if = "Vec::is_empty")]
                empty: Vec<u8>,
                numbers: (f32, f64, i128, usize),
                maps: (BTreeMap<Id, ()>, BTreeMap<Colour, [bool; 2]>, BTreeMap<Timestamp, char>),
                dates: BTreeSet<(NaiveDate, DateTime<Utc>)>,
                ids: (Uuid, SessionId, Bytes),
                tree: Tree,
            }

            pub(super) fn everything() -> Everything {
                let named = Tree::Named { first_name: "Zoë \"Z\"".to_owned() };
                Everything {
                    r#type: "ann".to_owned(),
                    absent: None,
                    empty: Vec::new(),
                    numbers: (0.1, -0.0, i128::MIN, 7),
                    maps: ([(Id(1), ())].into(), [(Colour::DarkRed, [true, false])].into(), [(Timestamp::from_micros(5), '\n')].into()),
                    dates: [(NaiveDate::MIN, DateTime::<Utc>::MIN_UTC), (NaiveDate::MAX, DateTime::<Utc>::MAX_UTC)].into(),
                    ids: (Uuid::max(), SessionId::from_bytes([0xa7; 16]), Bytes(vec![0, 255])),
                    tree: Tree::Pair(Box::new(Tree::Leaf(Some(Id(2)))), Box::new(named)),
                }
            }
        }
    };
}

types!(rows: Row);
types!(plain: Serialize, Deserialize);

/// Encodes a value as a collection does. Returns the value that is read, or the error of the write.
fn stored<T: Serialize + DeserializeOwned + 'static>(value: &T) -> Result<T> {
    let bytes = <Json as Codec<T>>::__encode_stored(value).map(|_| Json::encode(value).unwrap())?;
    Ok(<Json as Codec<T>>::__decode_stored(bytes.into()).unwrap())
}

#[test]
fn row_has_the_bytes_and_the_description_of_the_plain_derives() {
    assert_eq!(Json::encode(&rows::everything()), Json::encode(&plain::everything()));
    assert_eq!(
        Postcard::encode(&rows::Tree::Leaf(None)),
        Postcard::encode(&plain::Tree::Leaf(None))
    );
    assert_eq!(
        <Json as Codec<rows::Everything>>::__describe(),
        <Json as Codec<plain::Everything>>::__describe()
    );
    assert_eq!(stored(&rows::everything()), Ok(rows::everything()));
}

#[test]
fn absent_field_comes_from_the_default_of_the_row() {
    #[derive(Debug, PartialEq, Row)]
    #[serde(default)]
    struct Settings {
        limit: u32,
    }

    impl Default for Settings {
        fn default() -> Self {
            Self { limit: 50 }
        }
    }

    assert_eq!(Json::decode(b"{}"), Ok(Settings { limit: 50 }));
}

#[test]
fn row_refuses_a_float_without_json_and_too_many_levels() {
    #[derive(Debug, Row)]
    struct Price(f64);

    let error = stored(&Price(f64::NAN)).unwrap_err();
    assert!(error.message().ends_with("a number is NaN or infinite"), "{error}");
    let leaf = || Box::new(rows::Tree::Leaf(None));
    let tree = |pairs| (0..pairs).fold(*leaf(), |tree, _| rows::Tree::Pair(Box::new(tree), leaf()));
    assert_eq!(stored(&tree(49)), Ok(tree(49)));
    let error = stored(&tree(50)).unwrap_err();
    assert!(error.message().ends_with("more than 100 levels"), "{error}");
}

#[test]
fn wrapper_around_a_row_is_still_read_back() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(try_from = "rows::Id")]
    struct Even(rows::Id);

    impl TryFrom<rows::Id> for Even {
        type Error = &'static str;

        fn try_from(id: rows::Id) -> Result<Self, &'static str> {
            if id.0.is_multiple_of(2) { Ok(Self(id)) } else { Err("odd") }
        }
    }

    assert!(stored(&Even(rows::Id(2))).is_ok());
    assert_eq!(stored(&Even(rows::Id(3))).unwrap_err().code(), Error::NOT_ENCODABLE);
    assert_eq!(stored(&Some(None::<rows::Id>)).unwrap_err().code(), Error::NOT_ENCODABLE);
}

#[derive(Row)]
struct Person {
    city: String,
    visits: u32,
}

const BY_CITY: Index<String, u8, Person> = Index::new("by-city", |row| Some(row.city.clone()));
const PEOPLE: Table<u8, Person> = Table::new("people", &[&BY_CITY]);

struct Registry;

#[module(name = "registry", collections(PEOPLE))]
impl Registry {
    #[command]
    fn relocate(cx: &mut Context<Self>) -> Result<Vec<u32>> {
        PEOPLE.insert(cx, &1, &Person { city: "Oslo".to_owned(), visits: 1 })?;
        PEOPLE.patch(cx, &1, |row| row.city = "Rome".to_owned())?;
        let visits =
            |city| Ok(PEOPLE.find_by(cx, &BY_CITY, city)?.map_or(0, |(_, row)| row.visits));
        ["Oslo", "Rome"].into_iter().map(visits).collect()
    }
}

#[test]
fn table_of_rows_keeps_its_index() {
    assert_eq!(Sim::native::<Registry>().relocate(), Ok(vec![0, 1]));
}
