//! Decides whether a command repeats the one that has used its idempotency key.
//!
//! The sender's *fingerprint* covers the bytes that the sender wrote. From the level `REPEATS_BY_MEANING` on, a command
//! with a different fingerprint is a repeat too if it means the same. Two further tests find that out:
//!
//! 1. Both payloads have the same *digest*, a hash that ignores the spelling of JSON.
//! 2. The active module reads both payloads as the same command. So a default may be left out, and with JSON payloads
//!    a deployment may lie between the two. This needs the first payload, which is kept if there is room.

use quorate_protocol::v2::KeyLifetime;

use super::{EarlyExit, EntryExecutor};
use crate::entry::KeyedCommandHeader;
use crate::idempotency::{KEPT_BYTES_MAX, KeyLedger, PAYLOADS_UP_TO_BYTES};
use crate::json_spelling::{canonical, has_differences_of};
use crate::levels;
use crate::records::{KeyedResponse, half_hash};

/// The stored hash has this many bytes of the fingerprint, and then as many of the digest. So the digest takes no room.
const HALF: usize = 8;

/// The relation of a command to the first one with its idempotency key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Likeness {
    Same,
    Different,
    /// The command may be a repeat in another spelling.
    Unknown,
}

impl EntryExecutor<'_> {
    /// Returns the hash to store for a command with an idempotency key.
    pub(super) fn hash_to_keep(&self, command: &KeyedCommandHeader, payload: &[u8]) -> [u8; 16] {
        let mut hash = command.fingerprint;
        if self.level >= levels::REPEATS_BY_MEANING {
            hash[HALF..].copy_from_slice(&self.digest(command, payload)[..HALF]);
        }
        hash
    }

    /// Returns the payload to store, if any. Generated keys have the short lifetime and need none, because their repeats
    /// come from the same program.
    pub(super) fn payload_to_keep(
        &self,
        command: &KeyedCommandHeader,
        payload: &[u8],
        ledger: &KeyLedger,
    ) -> Option<Vec<u8>> {
        let is_kept = self.level >= levels::REPEATS_BY_MEANING
            && command.lifetime == KeyLifetime::Hours
            && payload.len() as u64 <= KEPT_BYTES_MAX
            && ledger.bytes < PAYLOADS_UP_TO_BYTES
            && !self.refuses_growth;
        if is_kept { Some(payload.to_vec()) } else { None }
    }

    /// Compares a command with the first one. If that needs the module, the command is refused whenever a new one would
    /// have to wait, or be encoded again.
    pub(super) fn compare_with_first(
        &mut self,
        first: &KeyedResponse,
        command: &KeyedCommandHeader,
        payload: &[u8],
    ) -> Result<Likeness, EarlyExit> {
        let hash = first.cached.payload_hash;
        if self.level < levels::REPEATS_BY_MEANING {
            let is_same = hash == command.fingerprint;
            return Ok(if is_same { Likeness::Same } else { Likeness::Unknown });
        }
        if hash[..HALF] == command.fingerprint[..HALF] || self.has_hash(command, payload, hash) {
            return Ok(Likeness::Same);
        }
        self.check_module_takes(command, payload)?;
        let Some(meaning) = self.command_as_json(payload)? else { return Ok(Likeness::Unknown) };
        if self.has_hash(command, &meaning, hash)
            && self.shows_differences(&meaning, &meaning, payload)
        {
            return Ok(Likeness::Same);
        }
        let Some(first_payload) = &first.payload else { return Ok(Likeness::Unknown) };
        let Some(first_meaning) = self.command_as_json(first_payload)? else {
            return Ok(Likeness::Unknown);
        };
        if canonical(&first_meaning) != canonical(&meaning) {
            // An earlier module may have read the first payload differently, or have had other defaults.
            let is_same_module =
                self.active.as_ref().is_some_and(|active| active.index < first.cached.index);
            return Ok(if is_same_module { Likeness::Different } else { Likeness::Unknown });
        }
        if !self.has_hash(command, first_payload, hash) {
            // The first command had another session, or was encoded for another module. It may still be this one.
            return Ok(Likeness::Unknown);
        }
        let is_same = self.shows_differences(&meaning, first_payload, payload);
        Ok(if is_same { Likeness::Same } else { Likeness::Unknown })
    }

    /// Returns true if `hash` was stored for this payload, in the session of `command`.
    fn has_hash(&self, command: &KeyedCommandHeader, payload: &[u8], hash: [u8; 16]) -> bool {
        // Lower levels have stored the whole fingerprint, which is the hash of the JSON as its sender wrote it.
        hash[HALF..] == self.digest(command, payload)[..HALF]
            || (command.session.is_none() && hash == half_hash(payload))
    }

    /// The digest covers the session, because the response may say that this session has a lock. With a binary codec, it
    /// also covers the module, because the next one may read the same bytes as a different command.
    fn digest(&self, command: &KeyedCommandHeader, payload: &[u8]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&command.session.map_or([0; 16], |session| session.0));
        if self.has_json_payloads() {
            hasher.update(&canonical(payload));
        } else {
            if let Some(active) = &self.active {
                hasher.update(&active.hash.0);
            }
            hasher.update(payload);
        }
        hasher.finalize().into()
    }

    /// Returns true if two payloads differ only in values that their common `meaning` shows, which are defaults. A type
    /// may leave out or mask a value when it writes a command, such as a password, and two commands may differ in that
    /// value. An alias, or a value that the module writes in another form, looks the same.
    fn shows_differences(&self, meaning: &[u8], first: &[u8], second: &[u8]) -> bool {
        self.has_json_payloads() && has_differences_of(meaning, first, second)
    }

    fn has_json_payloads(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.manifest.codec == "json")
    }
}
