//! Reads the records of messages from the state of a cluster, without its module. The module's library has written
//! them, in the format of guest-sdk/src/messages/records.rs.
//!
//! A *pair* is the sequence of messages from one partition to another. The sender has a [`Pair`] record and the waiting
//! messages, and the receiver has a [`Receipt`]. The *place* says which partition of which service a cluster is.

use quorate_core::context::MODULE_DATA;
use quorate_core::state::{Fault, StateView, Visit};
use quorate_gateway::reserved::{scan_collection, stored_place};
use quorate_layout::messages::{Message, Pair, Peer, Receipt};
use quorate_schema::Place;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::receiver_of;
use crate::{CliError, Result};

/// The collection with the sender's record of each pair.
const PAIRS: &str = "quorate.pairs";
/// The collection with the waiting messages, without their bodies.
const QUEUE: &str = "quorate.queue";
/// The collection with the receiver's receipt for each pair.
const INBOX: &str = "quorate.inbox";

/// A waiting message, without its body.
#[derive(Deserialize)]
pub(super) struct Queued {
    name: String,
    /// The random id of the message.
    pub(super) mark: String,
    /// The time at which it was sent, in microseconds since 1970.
    time: u64,
}

pub(super) fn place(state: &dyn StateView) -> Result<Option<Place>> {
    stored_place(state).map_err(|fault| unreadable(&fault))
}

pub(super) fn pairs(state: &dyn StateView) -> Result<Vec<Pair>> {
    all(state, PAIRS)
}

pub(super) fn receipts(state: &dyn StateView) -> Result<Vec<Receipt>> {
    all(state, INBOX)
}

pub(super) fn pair_key(receiver: &Peer) -> Vec<u8> {
    key(PAIRS, receiver)
}

pub(super) fn receipt_key(sender: &Peer) -> Vec<u8> {
    key(INBOX, sender)
}

/// Returns the key of a waiting message. `offset` is 0 for the oldest one, which is stored in the slot `pair.first`.
pub(super) fn queue_key(pair: &Pair, offset: u64) -> Vec<u8> {
    let mut key = key(QUEUE, &receiver_of(pair));
    key.extend((pair.first + offset).to_be_bytes());
    key
}

/// Returns the key of a waiting message's body. It is in the collection `SERVICE/NAME`, which is named after the
/// receiving service and the message. `MODULE_DATA` is the prefix of all keys of the module.
pub(super) fn body_key(pair: &Pair, name: &str, offset: u64) -> Vec<u8> {
    let mut key = vec![MODULE_DATA];
    key.extend(format!("{}/{name}\0", pair.service).into_bytes());
    key.push(pair.partition as u8);
    key.extend((pair.first + offset).to_be_bytes());
    key
}

pub(super) fn queued(state: &dyn StateView, pair: &Pair, offset: u64) -> Result<Option<Queued>> {
    get(state, &queue_key(pair, offset))
}

/// Returns a waiting message. Its body is `null` if a migration has deleted it.
pub(super) fn message(state: &dyn StateView, pair: &Pair, offset: u64) -> Result<Option<Message>> {
    let Some(Queued { name, mark, time }) = queued(state, pair, offset)? else { return Ok(None) };
    let body = get(state, &body_key(pair, &name, offset))?.unwrap_or_default();
    Ok(Some(Message { name, mark, time, body }))
}

pub(super) fn get<T: DeserializeOwned>(state: &dyn StateView, key: &[u8]) -> Result<Option<T>> {
    let value = state.get(key).map_err(|fault| unreadable(&fault))?;
    value.map(|json| decode(&json)).transpose()
}

pub(super) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json)
        .map_err(|error| CliError::host(format!("a record of messages is unreadable: {error}")))
}

fn all<T: DeserializeOwned>(state: &dyn StateView, collection: &str) -> Result<Vec<T>> {
    let mut records: Vec<Result<T>> = Vec::new();
    let scanned = scan_collection(state, collection.as_bytes(), |json| {
        records.push(decode(json));
        Visit::More
    });
    scanned.map_err(|fault| unreadable(&fault))?;
    records.into_iter().collect()
}

/// Returns the key of the record about another partition: `MODULE_DATA`, the collection, a zero byte, the service, a
/// zero byte, and the partition number as one byte.
fn key(collection: &str, other: &Peer) -> Vec<u8> {
    let mut key = vec![MODULE_DATA];
    key.extend(format!("{collection}\0{}\0", other.service).into_bytes());
    key.push(other.partition as u8);
    key
}

pub(super) fn unreadable(fault: &Fault) -> CliError {
    CliError::host(format!("cannot read the replayed data: {fault}"))
}
