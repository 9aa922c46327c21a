//! The library for TypeScript stores the same bytes. `guest-js/tests/types.test.ts` checks it with the same list.

use std::collections::BTreeMap;

use quorate_guest::{Bytes, Codec, Json, Key, Timestamp, Uuid};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Case {
    r#type: String,
    json: String,
    /// In hexadecimal.
    key: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Object {
    name: String,
    note: Option<String>,
    kind: Kind,
    count: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Plain,
    Sized { width: u8 },
}

impl Case {
    fn value<T: Serialize + DeserializeOwned>(&self) -> T {
        let value = Json::decode(self.json.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(Json::encode(&value).unwrap()).unwrap(), self.json);
        value
    }

    fn key<T: Serialize + DeserializeOwned + Key>(&self) {
        let mut key = Vec::new();
        self.value::<T>().encode(&mut key);
        let digits: Vec<String> = key.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(Some(digits.concat()), self.key, "{}", self.json);
    }
}

#[test]
fn keys_and_values_have_the_bytes_of_the_shared_list() {
    let list = include_str!("../../../guest-js/tests/encodings.json");
    for case in serde_json::from_str::<Vec<Case>>(list).unwrap() {
        match &*case.r#type {
            "string" => case.key::<String>(),
            "boolean" => case.key::<bool>(),
            "null" => case.key::<()>(),
            "u8" => case.key::<u8>(),
            "i8" => case.key::<i8>(),
            "u16" => case.key::<u16>(),
            "i16" => case.key::<i16>(),
            "u32" => case.key::<u32>(),
            "i32" => case.key::<i32>(),
            "u64" | "uint" => case.key::<u64>(),
            "i64" | "int" => case.key::<i64>(),
            "timestamp" => case.key::<Timestamp>(),
            "date" => case.key::<quorate_guest::chrono::NaiveDate>(),
            "uuid" => case.key::<Uuid>(),
            "bytes" => case.key::<Bytes>(),
            "tuple" => case.key::<((u8, String), i32, bool)>(),
            "numbers" => drop(case.value::<Vec<f64>>()),
            "record" => drop(case.value::<BTreeMap<String, u8>>()),
            "object" => drop(case.value::<Object>()),
            "json" => drop(case.value::<serde_json::Value>()),
            other => panic!("the list has the unknown type {other}"),
        }
    }
}
