//! Reads and writes the library's own records, which are JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{from_json, not_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::Order;
use crate::module::Module;
use crate::place::{PARTITIONS_MAX, is_name};

/// Returns the key of the record of a partition, in the collection `name`.
pub(super) fn key(name: &str, service: &str, partition: u32) -> Vec<u8> {
    [name.as_bytes(), &[0], service.as_bytes(), &[0, partition as u8]].concat()
}

/// Fails if a call names a partition that cannot exist.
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

/// Returns all records of the collection `name`, each after `tidy`.
pub(super) fn all<T: DeserializeOwned>(
    cx: &ReadContext<'_>,
    name: &str,
    tidy: fn(T) -> T,
) -> Result<Vec<T>> {
    let [mut start, end] = [0, 1].map(|byte| [name.as_bytes(), &[byte]].concat());
    let mut records = Vec::new();
    loop {
        let entries = cx.store().scan(&start, &end, Order::Ascending, 1000, 32 << 10)?;
        let Some((last, _)) = entries.last() else { return Ok(records) };
        start = [&last[..], &[0]].concat();
        for (_, json) in &entries {
            records.push(tidy(decode(json)?));
        }
    }
}

fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    from_json(json).map_err(|malformed| Error::malformed_state("quorate", &malformed))
}
