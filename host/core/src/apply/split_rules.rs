//! The rules by which a [split](crate::split) affects ordinary operations. Without a split, none of them applies.
//!
//! For example, a client sends a command that writes the row `ann` at the source. The effect depends on the phase:
//!
//! 1. *Copying*: the command runs. If a step has copied `ann` already, the key is marked, so that it is copied again.
//! 2. *Frozen*: the command fails without an effect, and the client can send it again later. The code calls this
//!    *waiting* or *holding* commands, although nothing is queued. Only the *relay*, the client that carries messages
//!    between partitions, still runs commands.
//! 3. *Sealed* and *ready*: the source is *closed*, so the relay and new sessions are refused too. A target is closed
//!    until its switch.
//! 4. After the *switch*, commands run as usual. Meanwhile the source is *tidying* in the background: it moves its
//!    half out of the hidden range, and cancels the timers that now belong to the target.

use quorate_layout::calls;

use super::EntryExecutor;
use super::commands::Sender;
use super::module_calls::{CallChanges, CompletedCall};
use super::split_steps::TIMER_MOVED;
use crate::entry::Operation;
use crate::keys::{self, TimerEvent};
use crate::overlay::Overlay;
use crate::result::{Refusal, Response};
use crate::split::carried::SkippedPrefixes;
use crate::split::{FROZEN, Phase, Role, Split};
use crate::state::{Fault, StateView};

const FROZEN_MESSAGE: &str =
    "the service is being split, and the command had no effect: send it again";

impl EntryExecutor<'_> {
    /// Returns true if the operation must be refused. This is checked before it reads or writes anything.
    pub(super) fn waits_for_split(&self, operation: &Operation) -> bool {
        let Some(split) = &self.split else { return false };
        match operation {
            // The module and the limits must not change in any phase.
            Operation::Activate { .. }
            | Operation::ActivateDescribed { .. }
            | Operation::ActivateVerified { .. }
            | Operation::Reinstall { .. }
            | Operation::SetLimits(_) => true,
            Operation::FireTimer { .. } | Operation::Pause { .. } => split.holds_commands(),
            // A closed cluster refuses even the retry of a finished command, because it can write a record that the
            // target would miss. A frozen source lets these operations pass here, so that retries get their responses.
            Operation::CreateSession(_)
            | Operation::ExpireKeys { .. }
            | Operation::KeyedCommand { .. }
            | Operation::UserCommand { .. }
            | Operation::OperatorCommand { .. } => split.is_closed(),
            _ => false,
        }
    }

    /// Returns true if commands wait: at a target, and at a source that is frozen, sealed or ready.
    fn holds_commands(&self) -> bool {
        self.split.as_ref().is_some_and(Split::holds_commands)
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.split.as_ref().is_some_and(|split| split.phase == Phase::Frozen)
    }

    /// Refuses a new command just before the module would run it, if commands wait. A frozen source still runs those of
    /// the relay. The refusal `Migrating` also stands for a split, and tells the client to try again.
    pub(super) fn check_split_allows(
        &self,
        sender: Sender<'_>,
        payload: &[u8],
    ) -> Result<(), Refusal> {
        if !self.holds_commands() {
            return Ok(());
        }
        let is_from_relay = matches!(sender, Sender::Client) && calls::is_relay_command(payload);
        if self.is_frozen() && is_from_relay { Ok(()) } else { Err(Refusal::Migrating) }
    }

    /// Returns the error [`FROZEN`] as the response to a new command of a session, if commands wait.
    ///
    /// Such a command does not reach `check_split_allows`. After its [`Refusal`], the client would retry until the
    /// split ends its session, and would then not know whether the command has run. This response ends the retries.
    pub(super) fn frozen_answer(&self, payload: &[u8]) -> Option<CompletedCall> {
        // The commands of the SDK itself, such as those of the relay, are left to `check_split_allows`.
        if !self.holds_commands() || calls::is_reserved(payload) {
            return None;
        }
        let response = Response::ApplicationError { code: FROZEN, payload: FROZEN_MESSAGE.into() };
        Some(CompletedCall { response, needs_next_step: false, changes: CallChanges::default() })
    }

    /// Returns the key of a timer's *note*, which says if the timer has moved to the target. The source still has such
    /// a timer until tidying cancels it, and the note keeps it from firing there.
    ///
    /// Returns `None` before the switch, and for a timer that the module has not set.
    fn timer_note_key(&self, event: TimerEvent<'_>) -> Option<Vec<u8>> {
        let is_switched = self.split.as_ref().is_some_and(Split::is_switched);
        match event {
            TimerEvent::Module(key) if is_switched => Some(keys::sent_timer(key)),
            _ => None,
        }
    }

    /// Returns true if a timer belongs to the target, and tidying has not cancelled it yet.
    pub(super) fn has_timer_moved(&self, event: TimerEvent<'_>) -> Result<bool, Fault> {
        let Some(note_key) = self.timer_note_key(event) else { return Ok(false) };
        Ok(self.records.get(&note_key)?.as_deref() == Some(TIMER_MOVED))
    }

    /// Deletes a timer's note. After the switch, the module may set a new timer under the key of one that has moved.
    /// With the note, tidying would cancel the new timer.
    pub(super) fn forget_moved_timer(&mut self, event: TimerEvent<'_>) {
        if let Some(note_key) = self.timer_note_key(event) {
            self.records.delete(note_key);
        }
    }
}

/// Repeats the module's writes in the hidden range, for the keys that the module still reads from there.
///
/// After the switch, the source's half moves from the hidden range to the usual one, in the order of its keys.
/// `split.cursor` is the first key that has not moved yet, so a write to this or a later key must reach the hidden
/// range. The original write is kept too, because live queries watch for changes only in the usual range.
pub(super) fn repeat_in_hidden_range(split: &Split, module_writes: &mut Overlay) {
    if !split.is_switched() {
        return;
    }
    let mut repeated = Overlay::new();
    for (key, value) in module_writes.range(&keys::module_entry(&split.cursor), None) {
        // The first byte of a key names its range, and `staying` replaces it by that of the hidden range.
        repeated.write(keys::staying(&key[1..]), value.cloned());
    }
    module_writes.merge(repeated);
}

/// Marks each written key that the steps have already passed, so that a later step takes it again. Keys that a split
/// does not carry, such as those of indexes, get no mark.
pub(super) fn mark_changed_keys(
    split: &Split,
    state: &dyn StateView,
    writes: &mut Overlay,
) -> Result<(), Fault> {
    if split.role == Role::Target || split.is_tidying() {
        return Ok(());
    }
    let skipped = SkippedPrefixes::read(state)?;
    let mut marks = Overlay::new();
    for (key, _) in writes.iter().filter(|(key, _)| skipped.needs_mark(split, key)) {
        marks.put(keys::changed_key(key), []);
    }
    writes.merge(marks);
    Ok(())
}
