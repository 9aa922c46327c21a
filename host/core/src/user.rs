//! Users: people whose login token a node has checked (docs/internals/module-abi.md, "Users").
//!
//! Users need core level 6, a version of the cluster's replicated behaviour (`levels.rs`). A module has separate
//! exports for their commands and queries. The names of these exports begin with an underscore, because older nodes
//! refuse an unknown export that begins with `quorate_`.
//!
//! The state machine knows a user only as JSON, `{"id":"ann","claims":{}}`, which it passes to the module.

/// Longest JSON of a user, in bytes.
pub const JSON_BYTES_MAX: usize = 16 << 10;
/// Stands in for the user in the query of a visitor: a person who has not signed in.
pub const VISITOR: &str = "null";
/// Code of the application error with which a module refuses a user.
pub use quorate_layout::codes::FORBIDDEN;

/// Hashes an idempotency key that a user has chosen. No other user and no client gets the same hash.
pub fn idempotency_key(key: [u8; 16], id: &str) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key("quorate idempotency key of a user");
    let mut hash = [0; 16];
    hasher.update(&key).update(id.as_bytes()).finalize_xof().fill(&mut hash);
    hash
}

/// Appends the fields that follow the header in the input of a user's command or query.
pub(crate) fn write_input(input: &mut Vec<u8>, user: &str, payload: &[u8]) {
    input.extend_from_slice(&(user.len() as u32).to_le_bytes());
    input.extend_from_slice(user.as_bytes());
    input.extend_from_slice(payload);
}
