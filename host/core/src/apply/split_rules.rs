//! The rules by which a [split](crate::split) affects all other operations: which of them wait, and which additional
//! keys their writes cause. None of these rules applies in a cluster without a split.
//!
//! The *relay* is the client that carries messages between partitions. It keeps running at a frozen source, so that the
//! waiting messages can leave.
//!
//! For each timer that the source sends to the target, it stores a *note* under [`keys::sent_timer`]. After the switch,
//! `split_tidying.rs` cancels the timers that have moved. Until then, the note shows that these timers must not
//! fire at the source.

use super::EntryExecutor;
use super::commands::Sender;
use super::module_calls::{CallChanges, CompletedCall};
use super::split_steps::TIMER_MOVED;
use crate::entry::Operation;
use crate::keys::{self, TimerEvent};
use crate::overlay::Overlay;
use crate::result::{Refusal, Response};
use crate::split::carried::SkippedPrefixes;
use crate::split::{FROZEN, Phase, Role, Split, library};
use crate::state::{Fault, StateView};

const FROZEN_MESSAGE: &str =
    "the service is being split, and the command had no effect: send it again";

impl EntryExecutor<'_> {
    /// Returns true if the operation must be refused before it reads or writes anything.
    pub(super) fn waits_for_split(&self, operation: &Operation) -> bool {
        let Some(split) = &self.split else { return false };
        match operation {
            Operation::Activate { .. } | Operation::Reinstall { .. } | Operation::SetLimits(_) => {
                true
            }
            Operation::FireTimer { .. } => split.holds_commands(),
            // A target is *closed*, and so is a source that is sealed or ready. Even the repeat of a keyed command can
            // write a record that the target would miss.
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

    /// Refuses a new command while commands wait. Only those of the relay run at a frozen source.
    pub(super) fn check_split_allows(
        &self,
        sender: Sender<'_>,
        payload: &[u8],
    ) -> Result<(), Refusal> {
        if !self.holds_commands() {
            return Ok(());
        }
        let is_from_relay = matches!(sender, Sender::Client) && library::is_relay_command(payload);
        if self.is_frozen() && is_from_relay { Ok(()) } else { Err(Refusal::Migrating) }
    }

    /// Returns the error [`FROZEN`] as the response to a new command of a session, if commands wait.
    ///
    /// A client repeats a refused command in the same session. But the split is about to end that session, and the
    /// client would then not know whether the command has run. This response tells it that the command had no effect.
    pub(super) fn frozen_answer(&self, payload: &[u8]) -> Option<CompletedCall> {
        // The commands of the SDK itself, such as those of the relay, are left to `check_split_allows`.
        if !self.holds_commands() || library::is_library_command(payload) {
            return None;
        }
        let response = Response::ApplicationError { code: FROZEN, payload: FROZEN_MESSAGE.into() };
        Some(CompletedCall { response, needs_next_step: false, changes: CallChanges::default() })
    }

    /// Returns the key of a timer's note. Returns `None` if notes do not matter: unless the source has switched, or for
    /// a timer that the module has not set.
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
/// After the switch, the staying half moves from the hidden range to the usual one, in the order of its keys. The keys
/// from the split's cursor on have not moved yet. Their writes also stay in the usual range, because live queries watch
/// for changes there.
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
