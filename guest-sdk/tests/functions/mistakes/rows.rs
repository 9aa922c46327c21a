use std::collections::BTreeMap;

use quorate_guest::prelude::*;

#[derive(Serialize, Deserialize)]
struct Unproved;

#[derive(Row)]
struct MaybeText(Option<String>);

#[derive(Row)]
struct Fields {
    unproved: Unproved,
    nested: Option<MaybeText>,
    by_pair: BTreeMap<(u8, u8), u8>,
}

#[derive(Row)]
struct Skipped {
    #[serde(skip)]
    cache: u64,
}

#[derive(Row)]
#[serde(untagged)]
enum Untagged {
    Small(u8),
    Large(u64),
}

#[derive(Row)]
#[serde(rename_all = "lowercase")]
enum Unit {
    Mb,
    MB,
}

#[derive(Default, Row)]
#[serde(default)]
struct OwnDefault {
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

macro_rules! with_default {
    ($default:expr) => {
        #[derive(Row)]
        struct FromMacro {
            #[serde(default = $default, skip_serializing_if = "Option::is_none")]
            limit: Option<u32>,
        }
    };
}

with_default!("fifty");

fn fifty() -> Option<u32> {
    Some(50)
}

fn main() {}
