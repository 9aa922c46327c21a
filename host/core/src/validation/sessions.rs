//! The rules for the records of sessions. In the key of such a record, the session's id follows the prefix.

use std::collections::BTreeMap;

use quorate_protocol::{RequestId, SessionId};

use super::{Checked, Records, broken, decode, require_equal, undecodable, with_prefix};
use crate::apply::OUTBOX_RECORD_BYTES;
use crate::codec::Record;
use crate::keys;
use crate::records::{
    CachedResponse, OutboxEntry, PayloadReferences, ResponseSizes, SessionProfile, SessionProgress,
    StateMeta,
};

impl Records {
    pub(super) fn check_sessions(&self) -> Checked {
        let profiles = self.under(&[keys::PROFILE]);
        let meta: StateMeta = self.get(keys::META)?.unwrap_or_default();
        let rule = "the metadata counts the sessions";
        require_equal(rule, keys::META, meta.sessions, profiles.len() as u64)?;

        for prefix in [keys::PROGRESS, keys::RESPONSE, keys::OUTBOX] {
            for (key, _) in self.under(&[prefix]) {
                let session = key[1..].first_chunk().copied().map(SessionId);
                if session.is_none_or(|session| self.value(&keys::profile(session)).is_none()) {
                    return Err(broken(
                        "a session that has ended leaves no records",
                        key,
                        "exists",
                    ));
                }
            }
        }

        let mut by_creation_key = BTreeMap::new();
        for (key, value) in profiles {
            let profile: SessionProfile = decode(key, value)?;
            if profile.creation_key.0 != [0; 16] {
                by_creation_key
                    .insert(keys::creation_key(&profile.creation_key), key[1..].to_vec());
            }
            let key = with_prefix(keys::PROGRESS, key);
            let missing = || broken("each session has a progress record", &key, "is missing");
            let progress = self.get(&key)?.ok_or_else(missing)?;
            self.check_responses(&key, &progress)?;
            self.check_outbox(&key, &progress)?;
        }
        let rule = "each creation key leads to its session";
        self.require_exactly(keys::CREATION_KEY, by_creation_key, rule)
    }

    fn check_responses(&self, progress_key: &[u8], progress: &SessionProgress) -> Checked {
        let mut count = 0;
        let mut bytes = 0;
        for (key, value) in self.under(&with_prefix(keys::RESPONSE, progress_key)) {
            for (request, size) in response_sizes(key, value)? {
                if request > progress.last_executed {
                    let finding = format!("has one to the command {request}");
                    return Err(broken("only an executed command has a response", key, &finding));
                }
                // A shared record stays until all its responses are evicted.
                if request >= progress.lowest_pending {
                    count += 1;
                    bytes += size;
                }
            }
        }
        let rule = "a session counts its cached responses";
        require_equal(rule, progress_key, progress.cached_responses, count)?;
        let rule = "a session counts the bytes of its cached responses";
        require_equal(rule, progress_key, progress.cached_bytes, bytes)
    }

    fn check_outbox(&self, progress_key: &[u8], progress: &SessionProgress) -> Checked {
        let outbox = self.under(&with_prefix(keys::OUTBOX, progress_key));
        let rule = "a session counts the requests in its outbox";
        require_equal(rule, progress_key, progress.outbox as usize, outbox.len())?;
        let mut bytes = 0;
        for (newer_ones, (key, value)) in (0..).zip(outbox.iter().rev()) {
            let expected = progress.last_request.0.checked_sub(newer_ones).map(RequestId);
            let rule = "an outbox has the newest requests, without a gap";
            require_equal(rule, key, keys::request_of(key), expected)?;
            bytes += u64::from(decode::<OutboxEntry>(key, value)?.bytes) + OUTBOX_RECORD_BYTES;
        }
        let rule = "a session counts the bytes in its outbox";
        require_equal(rule, progress_key, progress.outbox_bytes, bytes)
    }

    /// Checks the payloads, which the entries of several outboxes can share.
    pub(super) fn check_payloads(&self) -> Checked {
        let mut references = BTreeMap::new();
        for (key, value) in self.under(&[keys::OUTBOX]) {
            let entry: OutboxEntry = decode(key, value)?;
            let payload_key = keys::payload(entry.payload);
            let missing = || broken("each request has its payload", &payload_key, "is missing");
            let payload = self.value(&payload_key).ok_or_else(missing)?;
            let rule = "a request has the length of its payload";
            require_equal(rule, key, entry.bytes as usize, payload.len())?;
            *references.entry(payload_key).or_insert(0) += 1;
        }
        let payloads = self.under(&[keys::PAYLOAD]);
        if let Some((key, _)) = payloads.iter().find(|(key, _)| !references.contains_key(key)) {
            return Err(broken("each payload belongs to a request", key, "has none"));
        }
        let shared = references.into_iter().filter(|(_, count)| *count > 1);
        let counts = shared.map(|(key, count)| {
            (with_prefix(keys::PAYLOAD_REFERENCES, &key), PayloadReferences(count).to_bytes())
        });
        let rule = "a shared payload counts its requests";
        self.require_exactly(keys::PAYLOAD_REFERENCES, counts.collect(), rule)
    }
}

/// Returns the request id and the size of each response in a record.
fn response_sizes(key: &[u8], value: &[u8]) -> Checked<Vec<(RequestId, u64)>> {
    match keys::request_of_response(key) {
        Some(request) => {
            Ok(vec![(request, decode::<CachedResponse>(key, value)?.response.bytes())])
        }
        None => Ok(ResponseSizes::decode(value).map_err(|error| undecodable(key, &error))?.0),
    }
}
