//! Reads the modules that are stored in the replicated state, and the history of their activations.
//!
//! The code of a module is uploaded and stored in *chunks*, with one operation of the log for each. So until an upload
//! has finished, some chunks of its module are missing.

use std::collections::BTreeMap;

use quorate_protocol::{RequestId, SessionId};
use sha2::{Digest, Sha256};

use crate::entry::{CHUNK_BYTES_MAX, Operation};
use crate::keys;
use crate::module::{ModuleHash, ModuleLimits};
use crate::records::{
    self, Activation, ModuleRecord, OutboxEntry, Record, SessionProfile, SessionProgress, read,
};
use crate::state::{Fault, KeyRange, StateView, Visit, is_range_empty};

/// Maximum number of modules that a cluster stores.
pub const MODULES_MAX: usize = 64;
/// Maximum total size of the stored modules. [`may_store`] allows more if four modules of the largest allowed size
/// would not fit.
pub const MODULES_BYTES_MAX: u64 = 128 << 20;
/// Number of activations that a cluster remembers. Beyond this, the oldest is deleted, unless a request that its
/// module has sent is still waiting.
pub const ACTIVATIONS_MAX: usize = 128;
/// Maximum number of keys and timers that a reinstallation deletes. A *reinstallation* deletes the data of the active
/// module, and installs another module. It does all that in one log entry, because commands would have to wait between
/// several steps. So it is refused if there is more data.
pub const REINSTALL_KEYS_MAX: u64 = 100_000;

/// Returns true if a cluster may store this number of modules, with this number of chunks in total.
/// `chunks` includes those that are not uploaded yet.
pub fn may_store(modules: usize, chunks: u64, limits: &ModuleLimits) -> bool {
    let bytes_max = MODULES_BYTES_MAX.max(limits.module_bytes_max.saturating_mul(4));
    modules <= MODULES_MAX && chunks.saturating_mul(CHUNK_BYTES_MAX as u64) <= bytes_max
}

/// Lists all modules, including those with missing chunks.
pub fn modules(state: &dyn StateView) -> Result<Vec<(ModuleHash, ModuleRecord)>, Fault> {
    list(state, keys::modules(), keys::hash_of_module)
}

/// Lists the activations by log index, oldest first.
pub fn activations(state: &dyn StateView) -> Result<Vec<(u64, Activation)>, Fault> {
    list(state, keys::activations(), keys::index_of_activation)
}

/// Returns the name of the operator who has made an activation, if it is known.
pub fn deployer(state: &dyn StateView, activation_index: u64) -> Result<Option<String>, Fault> {
    read(state, &keys::deployer(activation_index))
}

/// Returns true if [`Operation::MarkDeployment`] has marked an activation.
pub fn has_deployment_mark(state: &dyn StateView, activation_index: u64) -> Result<bool, Fault> {
    Ok(state.get(&keys::deployment_mark(activation_index))?.is_some())
}

fn list<K, R: Record>(
    state: &dyn StateView,
    range: KeyRange,
    decode_key: impl Fn(&[u8]) -> Option<K>,
) -> Result<Vec<(K, R)>, Fault> {
    let mut found = Vec::new();
    records::scan(state, range, decode_key, |key, record, _| {
        found.push((key, record));
        Visit::More
    })?;
    Ok(found)
}

/// Returns true if the active module has neither data nor timers.
pub fn is_data_empty(state: &dyn StateView) -> Result<bool, Fault> {
    Ok(is_range_empty(state, keys::module_data())? && is_range_empty(state, keys::timers())?)
}

/// Returns the module that was active at a log index. Returns `None` if its activation has been
/// forgotten.
pub fn active_module_at(activations: &[(u64, Activation)], index: u64) -> Option<ModuleHash> {
    let mut newest_first = activations.iter().rev();
    newest_first.find(|(since, _)| *since <= index).map(|(_, activation)| activation.hash)
}

/// Returns the position in `activations` of the module that sent a request at a replicated time. Returns `None` if its
/// activation has been forgotten.
pub fn position_of_sender(activations: &[(u64, Activation)], created_us: u64) -> Option<usize> {
    // The replicated time grows with each entry.
    activations.iter().rposition(|(_, activation)| activation.time_us <= created_us)
}

/// Lists by log index the activations whose modules may have sent a request that is still waiting. Only such a module
/// can convert its binary request to JSON, so the cluster keeps it.
///
/// This reads only the oldest and the newest request of each session, and counts all activations between them.
pub fn senders_of_waiting_requests(
    state: &dyn StateView,
) -> Result<BTreeMap<u64, Activation>, Fault> {
    let activations = activations(state)?;
    let position = |session: SessionId, request: RequestId| -> Result<Option<usize>, Fault> {
        let entry = read::<OutboxEntry>(state, &keys::outbox(session, request))?;
        Ok(entry.and_then(|entry| position_of_sender(&activations, entry.created_us)))
    };
    let mut sessions = Vec::new();
    records::scan(
        state,
        keys::profiles(),
        keys::session_of_profile,
        |id, _: SessionProfile, _| {
            sessions.push(id);
            Visit::More
        },
    )?;
    let mut senders = BTreeMap::new();
    for session in sessions {
        let progress = read::<SessionProgress>(state, &keys::progress(session))?;
        let Some(progress) = progress.filter(|progress| progress.outbox > 0) else { continue };
        let Some(newest) = position(session, progress.last_request)? else { continue };
        let oldest = position(session, progress.first_unacknowledged())?.unwrap_or(0);
        for (index, activation) in activations.iter().take(newest + 1).skip(oldest) {
            senders.entry(*index).or_insert_with(|| activation.clone());
        }
    }
    Ok(senders)
}

/// Returns the last module that was active before the current one, and that differs from it.
pub fn previously_active_module(activations: &[(u64, Activation)]) -> Option<ModuleHash> {
    let (_, newest) = activations.last()?;
    let mut newest_first = activations.iter().rev();
    newest_first.find_map(|(_, activation)| activation.replaced.filter(|hash| *hash != newest.hash))
}

pub fn module(state: &dyn StateView, hash: ModuleHash) -> Result<Option<ModuleRecord>, Fault> {
    read(state, &keys::module(hash))
}

/// Returns the numbers of the missing chunks of a module with `total` chunks.
pub fn missing_chunks(
    state: &dyn StateView,
    hash: ModuleHash,
    total: u32,
) -> Result<Vec<u32>, Fault> {
    let mut missing = Vec::new();
    for number in 0..total {
        if state.get(&keys::module_chunk(hash, number))?.is_none() {
            missing.push(number);
        }
    }
    Ok(missing)
}

/// Returns the code of a module. Returns `None` if chunks are missing. Does not check the hash.
pub fn code(state: &dyn StateView, hash: ModuleHash) -> Result<Option<Vec<u8>>, Fault> {
    let Some(record) = module(state, hash)?.filter(|record| record.present == record.total) else {
        return Ok(None);
    };
    let mut code = Vec::new();
    for number in 0..record.total {
        match state.get(&keys::module_chunk(hash, number))? {
            Some(chunk) => code.extend_from_slice(&chunk),
            None => return Ok(None),
        }
    }
    Ok(Some(code))
}

pub fn hash_of(code: &[u8]) -> ModuleHash {
    ModuleHash(Sha256::digest(code).into())
}

/// Splits the code of a module into chunks.
///
/// # Panics
/// If there are more than 2^32 chunks. All limits are far below that.
pub fn chunks(code: &[u8]) -> impl ExactSizeIterator<Item = &[u8]> {
    let chunks = code.chunks(CHUNK_BYTES_MAX);
    // Check the number here, so that callers can cast it to `u32`.
    u32::try_from(chunks.len()).expect("a module is limited to a few MiB");
    chunks
}

/// Returns the operation that stores chunk `number`. Returns `None` after the last chunk.
pub fn store_chunk(hash: ModuleHash, code: &[u8], number: u32) -> Option<Operation> {
    let mut chunks = chunks(code);
    let total = chunks.len() as u32;
    let bytes = chunks.nth(number as usize)?.to_vec();
    Some(Operation::ModuleChunk { hash, number, total, bytes })
}
