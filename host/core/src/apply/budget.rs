//! Budget of one log entry. It limits the fuel (executed instructions), the writes, the responses and the effects of
//! all its operations together. An *effect* is an action of the module besides a write, such as setting a timer.
//!
//! Operations that must not be refused, such as the end of a session, still take effect when the budget is used up.
//! The stored response of a repeated command counts too. Otherwise many repeats of one large response would need a
//! gigabyte on every node.

use crate::context::CallContext;
use crate::module::{CallResult, ModuleLimits};
use crate::result::Response;

/// Resources that the operations of an entry have used.
///
/// The budget consists of four *shares*, each as large as the limits of one operation. It is not a hard limit: an
/// operation can exceed its share if an old level repeats its call after a trap, if it deletes many requests to clients, or if it
/// is a [step](crate::step).
pub(super) struct EntryBudget {
    limits: ModuleLimits,
    /// The used fuel, for statistics. The limit applies to `charged_fuel`.
    pub(super) fuel: u64,
    charged_fuel: u64,
    written_bytes: u64,
    response_bytes: u64,
    effects: u64,
    effect_bytes: u64,
}

/// Budget of an entry, as a multiple of the limits of one operation.
const SHARES: u64 = 4;
/// Deleting a request from an *outbox*, the module's unacknowledged requests to a client, costs as much as writing this
/// many bytes. A single entry could otherwise end many sessions with full outboxes, and stop all nodes for minutes.
const DELETED_REQUEST_BYTES: u64 = 512;

impl EntryBudget {
    pub(super) fn new(limits: ModuleLimits) -> Self {
        Self {
            limits,
            fuel: 0,
            charged_fuel: 0,
            written_bytes: 0,
            response_bytes: 0,
            effects: 0,
            effect_bytes: 0,
        }
    }

    /// Returns true if no other operation may start, because less than a full share is left for it.
    pub(super) fn is_exhausted(&self) -> bool {
        self.exceeds(SHARES - 1)
    }

    /// Returns true if the entry may return no other response from the cache. Such a response costs
    /// no fuel, but memory.
    pub(super) fn is_response_budget_exhausted(&self) -> bool {
        self.response_bytes > self.limits.response_bytes_max.saturating_mul(SHARES - 1)
    }

    /// Returns true if no other hook may run, not even for an operation that must succeed. A *hook* is a call that
    /// tells the module about an event, such as the end of a session. The session then still ends, but the module is
    /// not told.
    pub(super) fn is_exhausted_for_hooks(&self) -> bool {
        self.exceeds(SHARES)
    }

    pub(super) fn add_fuel(&mut self, call: &CallResult) {
        self.fuel += call.fuel;
        self.charged_fuel += call.charged_fuel;
    }

    pub(super) fn add_response(&mut self, response: &Response) {
        self.response_bytes += response.bytes();
    }

    pub(super) fn add_deleted_request(&mut self) {
        self.written_bytes += DELETED_REQUEST_BYTES;
    }

    /// Adds the writes and effects of a call.
    pub(super) fn add_writes(&mut self, context: &CallContext) {
        self.written_bytes += context.written_bytes();
        self.effects += context.effects().len() as u64;
        self.effect_bytes += context.effect_bytes();
    }

    /// Returns true if the entry has used more than this many shares of any resource.
    fn exceeds(&self, shares: u64) -> bool {
        let exceeds = |used: u64, limit: u64| used > limit.saturating_mul(shares);
        exceeds(self.charged_fuel, self.limits.fuel_per_command)
            || exceeds(self.written_bytes, self.limits.write_bytes_max)
            || exceeds(self.response_bytes, self.limits.response_bytes_max)
            || exceeds(self.effects, self.limits.effects_max)
            || exceeds(self.effect_bytes, self.limits.effect_bytes_max)
    }
}
