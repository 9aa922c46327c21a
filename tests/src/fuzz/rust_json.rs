//! The codec `Json` of modules in Rust must agree with serde_json: in values, in errors, and in the bytes that it writes.

use std::collections::BTreeMap;
use std::fmt::Debug;

use quorate_guest::{Codec, Json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Serialize, Deserialize)]
enum Typed {
    Unit,
    Text(String),
    Numbers(u64, i64, f64),
    Rare(i128, f32, char),
    List(Vec<Typed>),
    Map(BTreeMap<i32, Option<bool>>),
    Fields {
        #[serde(alias = "old")]
        name: String,
        count: Option<u8>,
    },
    Tagged(Tagged),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Empty,
    Open {
        size: f64,
        #[serde(flatten)]
        others: BTreeMap<String, Value>,
    },
}

pub fn json(input: &[u8]) {
    check::<Typed>(input);
    check::<Value>(input);
}

fn check<T: Serialize + DeserializeOwned + Debug>(input: &[u8]) {
    let read: Result<T, _> = Json::decode(input).map_err(|error| error.to_string());
    let expected = serde_json::from_slice::<T>(input).map_err(|error| error.to_string());
    // The text tells -0.0 from 0.0.
    assert_eq!(format!("{read:?}"), format!("{expected:?}"));
    if let Ok(value) = read {
        assert_eq!(Json::encode(&value).ok(), serde_json::to_vec(&value).ok());
    }
}
