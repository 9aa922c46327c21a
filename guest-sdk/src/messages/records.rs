//! Reads and writes the JSON records that the library keeps in the module's data for messages between clusters.
//!
//! For example, partition 1 of the service `orders` sends the message `charge` to partition 2 of `billing`. Each side
//! names the other one in its keys. Below, `0` is a zero byte, and the partition number is one byte too. SLOT is a
//! big-endian u64 that orders the waiting messages.
//!
//! ```text
//! at the sender:
//!   quorate.pairs 0 billing 0 2        how far the delivery has got: a `Pair` of protocol.rs
//!   quorate.queue 0 billing 0 2 SLOT   a waiting message: {"name":"charge","mark":"...","time":TIME,"hash":HASH}
//!   billing/charge 0 2 SLOT            the body of that message, at most 128 KiB
//! at the receiver:
//!   quorate.inbox 0 orders 0 1         how far it has received: a `Receipt` of protocol.rs
//! ```
//!
//! `mark` is the random id of the message, and `hash` is the hash of its partition key.
//!
//! # Rules for other libraries
//!
//! The library for TypeScript must store the same bytes, so it follows these rules too:
//!
//! - The JSON has no white space, and its fields have the order of the Rust type.
//! - A new `Pair` has 0 in its counters, an empty mark, and `null` in its optional fields. Its field `stopped`, the
//!   reason why the delivery has stopped, has at most 1 KiB.
//! - The module describes `billing/charge` to the host as a collection of the kind `outbox`, with keys of the type
//!   `(u8, u64)`. So a deployment can check that the new module reads the waiting bodies.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{from_json, not_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::Order;
use crate::module::Module;
use crate::place::{PARTITIONS_MAX, is_name};

/// Limits of one scan in [`all`].
const SCAN_ENTRIES: u32 = 1000;
const SCAN_BYTES: usize = 32 << 10;

/// Returns the key `name 0 SERVICE 0 PARTITION`, where `name` is for example `quorate.pairs`. The partition number fits
/// into one byte, because it is at most [`PARTITIONS_MAX`].
pub(super) fn key(name: &str, service: &str, partition: u32) -> Vec<u8> {
    [name.as_bytes(), &[0], service.as_bytes(), &[0, partition as u8]].concat()
}

/// Fails if the cluster at the other end has an invalid service name or partition number. Partitions count from 1, but
/// 0 is allowed too: a sender queues messages under 0 until it knows how many partitions their receiver has.
pub(super) fn check_peer(service: &str, partition: u32) -> Result<()> {
    if is_name(service.as_bytes()) && partition <= PARTITIONS_MAX {
        return Ok(());
    }
    let text = format!("there can be no partition {partition} of the service {service:?}");
    Err(Error::reserved(Error::MALFORMED_PAYLOAD, text))
}

#[inline(never)]
pub(crate) fn get<T: DeserializeOwned>(cx: &ReadContext<'_>, key: &[u8]) -> Result<Option<T>> {
    cx.store().get(key)?.map(|json| decode(&json)).transpose()
}

#[inline(never)]
pub(super) fn put<M: Module>(
    cx: &mut Context<'_, M>,
    key: &[u8],
    record: &impl Serialize,
) -> Result<()> {
    let json = serde_json::to_vec(record).map_err(|error| not_json(&error))?;
    cx.store_mut().put(key, &json)
}

/// Returns all records of the collection `name`. `trim` can remove large parts of each record, so
/// that they are not all in memory at once.
pub(super) fn all<T: DeserializeOwned>(
    cx: &ReadContext<'_>,
    name: &str,
    trim: fn(T) -> T,
) -> Result<Vec<T>> {
    // All keys of the collection begin with its name and a zero byte.
    let mut start = [name.as_bytes(), &[0]].concat();
    let end = [name.as_bytes(), &[1]].concat();
    let mut records = Vec::new();
    loop {
        let entries = cx.store().scan(&start, &end, Order::Ascending, SCAN_ENTRIES, SCAN_BYTES)?;
        let Some((last_key, _)) = entries.last() else { return Ok(records) };
        // The smallest key after the last one.
        start = [&last_key[..], &[0]].concat();
        for (_, json) in &entries {
            records.push(trim(decode(json)?));
        }
    }
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    from_json(json).map_err(|malformed| Error::malformed_state("quorate", &malformed))
}
