//! Limits that operators set for the whole cluster. They are part of the replicated state.

use crate::codec::struct_records;
use crate::module::ModuleLimits;

mod spec;

pub use spec::{InvalidLimits, LIMIT_SPECS, LimitSpec, LimitUnit};

/// Replicated limits, in milliseconds and bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    pub module: ModuleLimits,
    /// Timeout of a session if its client asks for none.
    pub session_timeout_ms: u32,
    /// Shortest timeout of a session. A client that asks for less gets this one.
    pub session_timeout_min_ms: u32,
    /// Longest timeout of a session. A client that asks for more gets this one.
    pub session_timeout_max_ms: u32,
    /// Number of sessions. No more can be created.
    pub sessions_max: u64,
    /// Number of cached responses of a session. New commands are then refused as overloaded.
    pub cached_responses_max: u32,
    /// Bytes of cached responses of a session. New commands are then refused as overloaded. The
    /// last response may exceed the limit.
    pub cached_bytes_max: u64,
    /// Number of requests that a client has not acknowledged. The session is closed if there are
    /// more.
    pub outbox_requests_max: u32,
    /// Bytes of requests that a client has not acknowledged. The session is closed if there are
    /// more.
    pub outbox_bytes_max: u64,
    /// Largest command.
    pub command_bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            module: ModuleLimits::default(),
            session_timeout_ms: 90_000,
            session_timeout_min_ms: 1_000,
            session_timeout_max_ms: 24 * 60 * 60 * 1000,
            sessions_max: 100_000,
            cached_responses_max: 4096,
            cached_bytes_max: 4 << 20,
            outbox_requests_max: 10_000,
            outbox_bytes_max: 16 << 20,
            command_bytes_max: 1 << 20,
        }
    }
}

impl Limits {
    /// Returns the timeout of a new session. `requested_ms` is 0 if the client asks for none.
    pub fn session_timeout(&self, requested_ms: u32) -> u32 {
        match requested_ms {
            0 => self.session_timeout_ms,
            requested => requested.clamp(
                self.session_timeout_min_ms,
                self.session_timeout_max_ms.max(self.session_timeout_min_ms),
            ),
        }
    }
}

struct_records! {
    Limits {
        module, session_timeout_ms, session_timeout_min_ms, session_timeout_max_ms, sessions_max,
        cached_responses_max, cached_bytes_max, outbox_requests_max, outbox_bytes_max,
        command_bytes_max
    }
    ModuleLimits {
        module_bytes_max, fuel_per_command, memory_bytes_max, write_bytes_max, response_bytes_max,
        effects_max, effect_bytes_max
    }
}
