//! Converts the module's requests to the text of events.
//!
//! A long request arrives from the leader without its payload, which this node reads from its own copy of the outbox. All
//! streams with the same payload share one conversion and one text, which waits for room in the
//! [budget for answers](quorate_gateway::answer_budget).

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use quorate_core::query;
use quorate_core::records::{OutboxEntry, PayloadId};
use quorate_gateway::converter::ConversionError;
use quorate_protocol::{RequestId, SessionId};

use crate::api::{Api, StartedApi};
use crate::cluster::Cluster;
use crate::payloads::on_one_line;
use crate::sse::guarded;

/// Any stream that waits for a conversion moves it on. So a stream whose reader has stopped holds up no other.
type Conversion = BoxFuture<'static, Option<Bytes>>;

/// The texts that some stream has not sent yet.
#[derive(Debug, Default)]
pub(super) struct SharedTexts(Mutex<BTreeMap<TextId, WeakShared<Conversion>>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TextId {
    payload: PayloadId,
    /// The log entry that has activated the converting module.
    activation: u64,
}

impl SharedTexts {
    fn find_or_start(&self, id: TextId, start: impl FnOnce() -> Conversion) -> Shared<Conversion> {
        let mut texts = self.0.lock();
        if let Some(conversion) = texts.get(&id).and_then(WeakShared::upgrade) {
            return conversion;
        }
        // A search through all texts is too slow for each one.
        if texts.len().is_power_of_two() {
            texts.retain(|_, conversion| conversion.upgrade().is_some());
        }
        let conversion = start().shared();
        texts.insert(id, conversion.downgrade().expect("the conversion has not ended"));
        conversion
    }
}

/// Returns the event of a request after its line `id`. Returns `None` if the reader must get the request from a different
/// node.
pub(super) async fn text_of(
    started: &StartedApi,
    session: SessionId,
    request: RequestId,
    payload: &[u8],
) -> Option<String> {
    let _conversion_permit = started.streams.conversions.acquire().await;
    let entry = query::outbox_entry(&*started.cluster.state.view(), session, request).ok()?;
    convert(&started.cluster, payload, entry.map(|entry| entry.created_us)).await
}

/// Like [`text_of`], for a request that has arrived without its payload.
pub(super) async fn shared_text_of(
    api: &Arc<Api>,
    session: SessionId,
    request: RequestId,
) -> Option<Bytes> {
    let StartedApi { cluster, streams, .. } = api.started().ok()?;
    let read_entry =
        || query::outbox_entry(&*cluster.state.view(), session, request).ok().flatten();
    let entry = match read_entry() {
        Some(entry) => entry,
        None => {
            api.wait_until_up_to_date().await.ok()?;
            read_entry()?
        }
    };
    let activation = cluster.converter.active_module(&cluster.state.view()).ok()?.module.index;
    let id = TextId { payload: entry.payload, activation };
    let conversion =
        streams.shared_texts.find_or_start(id, || convert_stored(Arc::clone(api), entry).boxed());
    let text = conversion.clone().await?;
    Some(guarded(text, conversion))
}

async fn convert_stored(api: Arc<Api>, entry: OutboxEntry) -> Option<Bytes> {
    let StartedApi { cluster, streams, .. } = api.started().ok()?;
    let owner = api.options.answer_budget.event_reader();
    let _room = owner.reserve(entry.bytes as usize).await;
    let _conversion_permit = streams.conversions.acquire().await;
    let payload = query::outbox_payload(&*cluster.state.view(), &entry).ok()?;
    let text = convert(cluster, &payload, Some(entry.created_us)).await?;
    Some(owner.unsent(text.into()))
}

async fn convert(cluster: &Cluster, payload: &[u8], created_us: Option<u64>) -> Option<String> {
    let (head, data) = match cluster.decode_request(payload, created_us).await {
        Ok(json) => ("data: ", json),
        Err(ConversionError::Fault(_) | ConversionError::NoModule) => return None,
        Err(error) => ("event: error\ndata: ", error.to_string()),
    };
    Some([head, &*on_one_line(&data), "\n\n"].concat())
}

#[cfg(test)]
mod tests {
    use quorate_core::context::OperationId;

    use super::*;

    #[test]
    fn text_is_converted_once_and_kept_only_while_a_stream_has_it() {
        let texts = SharedTexts::default();
        let convert = |index, text: &'static str| {
            let payload = PayloadId { operation: OperationId { index, position: 0 }, number: 0 };
            let id = TextId { payload, activation: 1 };
            texts.find_or_start(id, || std::future::ready(Some(Bytes::from(text))).boxed())
        };
        let text_in = |conversion: Shared<Conversion>| conversion.now_or_never().flatten().unwrap();
        let unsent = convert(1, "first");
        assert_eq!(text_in(convert(1, "second")), "first");
        drop(unsent);
        assert_eq!(text_in(convert(1, "second")), "second");
        (2..100).for_each(|index| drop(convert(index, "other")));
        assert_eq!(texts.0.lock().len(), 1);
    }
}
