//! Reads and writes the records that the library itself keeps for messages between clusters: the waiting messages,
//! and the progress of each sender and receiver (`Pair` and `Receipt` in `protocol.rs`). Each record is a JSON value
//! in the module's data, under a key that begins with `quorate.`.
//!
//! In these keys, `0` is a zero byte, PARTITION is a u8, and SLOT is a big-endian u64. SERVICE and PARTITION name the
//! other side. SLOT orders the waiting messages, and NAME is the name of a message:
//!
//! ```text
//! quorate.pairs 0 SERVICE 0 PARTITION        a Pair
//! quorate.queue 0 SERVICE 0 PARTITION SLOT   {"name":"charge","mark":"...","time":TIME,"hash":HASH}
//! SERVICE/NAME 0 PARTITION SLOT              the body of the message, at most 128 KiB
//! quorate.inbox 0 SERVICE 0 PARTITION        a Receipt
//! ```
//!
//! A *mark* is the random id of a message, and HASH is the hash of its partition key.
//!
//! The JSON has no white space, and its fields have the order of the Rust type. A new `Pair` has zeros, an empty mark,
//! and `null` in its fields `stopped` and `found`. `stopped` says why messages cannot be delivered, in at most 1 KiB.
//! `found` has the receiver's position in the messages, while the two sides disagree about it.
//! For the check before a deployment, the bodies are a collection of the kind `outbox`, with the key `(u8, u64)`.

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

/// Returns the stored key of the record about a partition, in the collection `name`. The partition number fits
/// into one byte, because it is at most [`PARTITIONS_MAX`].
pub(super) fn key(name: &str, service: &str, partition: u32) -> Vec<u8> {
    [name.as_bytes(), &[0], service.as_bytes(), &[0, partition as u8]].concat()
}

/// Fails if a call names a partition that cannot exist. The number 0 passes: messages wait under it until the sender
/// knows how many partitions their receiver has.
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
