//! Compares all that two modules show for the same operations. `was` belongs to the replaced module, and `would` to the
//! new module. A *trial* finds the latter: it runs the new module on past operations, with a copy of the state.

use quorate_core::apply::{EntryResult, Output};
use quorate_core::entry::{Entry, Operation};
use quorate_core::keys::TimerEvent;
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::query;
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, StateView};
use quorate_layout::calls;
use quorate_schema::Schema;

use super::added_fields::AddedFields;

#[derive(Debug)]
pub struct Comparison {
    /// The module that gave the original answers. The same as `new` if no module was active.
    pub replaced: ModuleHash,
    pub new: ModuleHash,
    /// `None` unless the replaced module has the codec `json`. With other codecs, clients cannot skip an unknown field.
    added_fields: Option<AddedFields>,
}

/// The parts of an operation that can be seen from outside the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation<'a> {
    /// `None` if the result does not depend on the author's code, or reaches no application.
    pub result: Option<&'a OperationResult>,
    /// Sorted by session, because no client sees the order between two sessions.
    pub outputs: Vec<&'a Output>,
}

impl<'a> Observation<'a> {
    fn of(operation: &Operation, position: u32, applied: &'a EntryResult) -> Self {
        let has_result = is_request(operation) || is_timer_of_author(operation);
        let result = applied.results.get(position as usize).filter(|_| has_result);
        let mut outputs: Vec<_> = applied.outputs.get(&position).into_iter().flatten().collect();
        outputs.sort_by_key(|output| match output {
            Output::Request { session, .. } | Output::SessionClosed(session) => Some(*session),
            Output::HookFailed(_) => None,
        });
        Self { result, outputs }
    }

    fn trap(&self) -> Option<Trap> {
        match self.result? {
            OperationResult::Responded { response: Response::Trapped(trap), .. }
            | OperationResult::Rejected(Response::Trapped(trap)) => Some(*trap),
            _ => None,
        }
    }

    /// Returns true if a call of the module has failed or has not run, and so has written nothing.
    pub fn has_failed(&self) -> bool {
        let is_success = matches!(
            self.result,
            None | Some(
                OperationResult::Responded { response: Response::Success(_), .. }
                    | OperationResult::Created { .. }
                    | OperationResult::Fired
            )
        );
        !is_success || self.outputs.iter().copied().any(is_failure)
    }

    /// Returns true if a trap, or the failure of a hook or timer, is the only thing that `fixed` does not repeat.
    fn is_fixed_by(&self, fixed: &Self) -> bool {
        let mut outputs = self.outputs.iter();
        self.trap().is_some()
            || (self.result == fixed.result
                && outputs.all(|output| is_failure(output) || fixed.outputs.contains(output)))
    }
}

fn is_failure(output: &Output) -> bool {
    matches!(output, Output::HookFailed(_))
}

/// An operation with a different answer, request or failure.
#[derive(Debug)]
pub struct Difference<'a> {
    /// Position of the operation in its entry.
    pub position: u32,
    /// The outputs that both modules share at the start are left out.
    pub was: Observation<'a>,
    pub would: Observation<'a>,
    pub kind: DifferenceKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The answer and the requests only have more fields, which clients ignore.
    NewFields,
    /// The call succeeds with both modules, or fails with both.
    Content,
    /// The call has trapped, or is a hook or timer that has failed. It succeeds with the new module.
    FixedTrap,
    /// The call was refused, and succeeds with the new module.
    NewSuccess,
    /// The call has succeeded, and fails with the new module.
    NewFailure,
}

impl DifferenceKind {
    /// Returns true if the call fails with only one of the modules, so that only the other one writes.
    pub fn has_one_failure(self) -> bool {
        matches!(self, Self::FixedTrap | Self::NewSuccess | Self::NewFailure)
    }
}

impl Comparison {
    /// Compares the active module of the state `before` with the module `new`, which is stored in `copy`, the copy of
    /// the state for the trial.
    pub fn new(
        before: &dyn StateView,
        copy: &dyn StateView,
        new: ModuleHash,
    ) -> Result<Self, Fault> {
        let active = query::active_module(before)?;
        let old_schema = Schema::stored(before, None)?;
        let new_schema = Schema::stored(copy, Some(new))?;
        let added = match (old_schema, new_schema) {
            (Some(old), Some(new)) => AddedFields::between(old.document(), new.document()),
            _ => AddedFields::default(),
        };
        let is_json = active.as_ref().is_some_and(|active| active.manifest.codec == "json");
        let added_fields = if is_json { Some(added) } else { None };
        let replaced = active.map_or(new, |active| active.hash);
        Ok(Self { replaced, new, added_fields })
    }

    /// Changes the module that the commands of an entry name, so that the trial treats them as the cluster did.
    ///
    /// A command with an idempotency key names the module that it is meant for, and is refused if a different module
    /// is active. In the trial, the new module is active.
    pub fn address(&self, entry: &mut Entry) {
        if self.replaced == self.new {
            return;
        }
        for operation in &mut entry.operations {
            if let Operation::KeyedCommand { header, .. }
            | Operation::UserCommand { header, .. }
            | Operation::OperatorCommand { header, .. } = operation
            {
                let was_accepted = header.module == self.replaced;
                // A refused command may have named the new module. Naming the replaced one keeps it refused.
                header.module = if was_accepted { self.new } else { self.replaced };
            }
        }
    }

    /// Compares the operations of an entry that both modules have applied.
    pub fn differences<'a>(
        &'a self,
        entry: &'a Entry,
        was: &'a EntryResult,
        would: &'a EntryResult,
    ) -> impl Iterator<Item = Difference<'a>> {
        (0..).zip(&entry.operations).filter_map(|(position, operation)| {
            let mut was = Observation::of(operation, position, was);
            let mut would = Observation::of(operation, position, would);
            // The new module may forbid an operator's correction.
            if was == would || matches!(operation, Operation::OperatorCommand { .. }) {
                return None;
            }
            // A client has repeated a dropped call, and has got its stored response.
            if would.trap() == Some(Trap::Skipped) {
                return None;
            }
            let kind = self.kind_of(&was, &would);
            let shared = was
                .outputs
                .iter()
                .zip(&would.outputs)
                .take_while(|(was, would)| was == would)
                .count();
            was.outputs.drain(..shared);
            would.outputs.drain(..shared);
            Some(Difference { position, was, would, kind })
        })
    }

    fn kind_of(&self, was: &Observation<'_>, would: &Observation<'_>) -> DifferenceKind {
        match (was.has_failed(), would.has_failed()) {
            (true, false) if was.is_fixed_by(would) => DifferenceKind::FixedTrap,
            (true, false) => DifferenceKind::NewSuccess,
            (false, true) => DifferenceKind::NewFailure,
            _ if self.only_adds_fields(was, would) => DifferenceKind::NewFields,
            _ => DifferenceKind::Content,
        }
    }

    fn only_adds_fields(&self, was: &Observation<'_>, would: &Observation<'_>) -> bool {
        let payloads = was.result.and_then(payload_of).zip(would.result.and_then(payload_of));
        let keeps_result = was.result == would.result
            || payloads.is_some_and(|(was, would)| self.is_extended(was, would));
        let keeps_outputs = was.outputs.iter().zip(&would.outputs).all(|pair| match pair {
            (was, would) if was == would => true,
            (
                Output::Request { session, payload: was },
                Output::Request { session: receiver, payload: would },
            ) => session == receiver && self.is_extended(was, would),
            _ => false,
        });
        keeps_result && keeps_outputs && was.outputs.len() == would.outputs.len()
    }

    /// Returns true if the payload `would` is the payload `was` with fields added.
    pub fn is_extended(&self, was: &[u8], would: &[u8]) -> bool {
        match (&self.added_fields, str::from_utf8(was), str::from_utf8(would)) {
            (Some(added), Ok(was), Ok(would)) => added.explain(was, would),
            _ => false,
        }
    }
}

/// Returns the operations of an entry with their positions, except for commands whose function was paused. No module
/// has seen those.
pub fn unpaused_operations(entry: &Entry) -> impl Iterator<Item = (u32, &Operation)> {
    let follows_marker = move |position: u32| {
        position > 0 && entry.operations[position as usize - 1] == Operation::RefuseAsPaused
    };
    (0..).zip(&entry.operations).filter(move |(position, _)| !follows_marker(*position))
}

/// Returns true for an *event*: an operation that runs a timer or hook of the module, and has no answer.
pub fn is_event(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::FireTimer { .. }
            | Operation::CloseSession { .. }
            | Operation::ExpireSession { .. }
            | Operation::Acknowledge { .. }
    )
}

/// Returns true for a timer that both modules must fire. A key that begins with a zero byte belongs to the library,
/// and each build may divide that work differently.
fn is_timer_of_author(operation: &Operation) -> bool {
    let Operation::FireTimer { name, .. } = operation else { return false };
    matches!(TimerEvent::from_name(name), Some(TimerEvent::Module(key)) if !key.starts_with(&[0]))
}

/// Returns true if a client gets the module's answer to the operation.
pub fn is_request(operation: &Operation) -> bool {
    match operation {
        Operation::Command { payload, .. } | Operation::KeyedCommand { payload, .. } => {
            !is_for_the_library(payload)
        }
        Operation::UserCommand { .. } | Operation::CreateSession(_) => true,
        _ => false,
    }
}

/// Returns true for a command that the module's library handles itself, and whose response no application sees. The
/// names of such commands begin with `quorate.`. They assign a partition, or carry messages between clusters.
///
/// The reports of workers (`quorate.jobs.`) do not count, because their responses reach the application.
fn is_for_the_library(payload: &[u8]) -> bool {
    calls::is_reserved(payload) && !payload.starts_with(calls::JOB_CALL)
}

fn payload_of(result: &OperationResult) -> Option<&[u8]> {
    match result {
        OperationResult::Responded { response: Response::Success(payload), .. } => Some(payload),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::apply::ApplyStats;
    use quorate_core::entry::KeyedCommandHeader;
    use quorate_protocol::SessionId;
    use quorate_protocol::v2::KeyLifetime;
    use serde_json::json;

    use super::*;

    /// Returns an entry with one command, which names the module whose hash repeats the byte `module`.
    fn entry_for(module: u8) -> Entry {
        let header = KeyedCommandHeader {
            key: [0; 16],
            lifetime: KeyLifetime::Hours,
            fingerprint: [0; 16],
            module: ModuleHash([module; 32]),
            session: None,
            client: String::new(),
            position: None,
            link: None,
        };
        let operations = vec![Operation::KeyedCommand { header, payload: Vec::new() }];
        Entry { time_us: 0, seed: [0; 16], operations }
    }

    #[test]
    fn requests_are_compared_in_the_order_of_each_session() {
        let applied = |requests: &[(u8, &str)]| {
            let outputs = requests.iter().map(|(session, json)| Output::Request {
                session: SessionId([*session; 16]),
                payload: json.as_bytes().into(),
            });
            EntryResult {
                index: 1,
                time_us: 0,
                ended_us: 0,
                writes: [].into(),
                results: vec![OperationResult::Done],
                outputs: [(0, outputs.collect())].into(),
                events: Vec::new(),
                hash: [0; 32],
                migration_step: None,
                consistency_check: None,
                stats: ApplyStats::default(),
            }
        };
        let added = AddedFields::between(&json!({}), &json!({ "properties": { "new": {} } }));
        let module = ModuleHash([1; 32]);
        let comparison = Comparison { replaced: module, new: module, added_fields: Some(added) };
        let entry = entry_for(1);
        let was = applied(&[(1, "7"), (1, "8"), (2, "{}")]);
        // `None` stands for no difference.
        let is_extended = |would: &[(u8, &str)]| {
            comparison
                .differences(&entry, &was, &applied(would))
                .next()
                .map(|found| found.kind == DifferenceKind::NewFields)
        };
        assert_eq!(is_extended(&[(2, "{}"), (1, "7"), (1, "8")]), None);
        assert_eq!(is_extended(&[(1, "7"), (1, "8"), (2, r#"{"new":1}"#)]), Some(true));
        assert_eq!(is_extended(&[(1, "7"), (1, "8"), (3, r#"{"new":1}"#)]), Some(false));
        assert_eq!(is_extended(&[(1, "8"), (1, "7"), (2, "{}")]), Some(false));
        assert_eq!(is_extended(&[(1, "7"), (1, "8")]), Some(false));
    }

    #[test]
    fn only_a_success_fixes_a_trap() {
        use DifferenceKind::{Content, FixedTrap, NewFailure, NewSuccess};
        let responded = |response| OperationResult::Responded { index: 1, response };
        let one = responded(Response::Success(vec![1]));
        let two = responded(Response::Success(vec![2]));
        let error = responded(Response::ApplicationError { code: 1, payload: Vec::new() });
        let trap = responded(Response::Trapped(Trap::Panicked));
        let hook_failed = Output::HookFailed(Response::Trapped(Trap::Panicked));
        let module = ModuleHash([1; 32]);
        let comparison = Comparison { replaced: module, new: module, added_fields: None };
        for (was, outputs, would, expected) in [
            (&trap, vec![], &one, FixedTrap),
            (&trap, vec![], &error, Content),
            (&error, vec![], &one, NewSuccess),
            (&one, vec![], &trap, NewFailure),
            (&one, vec![&hook_failed], &one, FixedTrap),
            // A fixed hook must not hide a different answer.
            (&one, vec![&hook_failed], &two, NewSuccess),
        ] {
            let was = Observation { result: Some(was), outputs };
            let would = Observation { result: Some(would), outputs: Vec::new() };
            assert_eq!(comparison.kind_of(&was, &would), expected, "{was:?} -> {would:?}");
        }
    }

    #[test]
    fn command_names_the_new_module_only_if_the_cluster_accepted_it() {
        let replaced = ModuleHash([1; 32]);
        // Each case has the new module, the module that the command names, and the one that it names in the trial.
        for (new, named, expected) in [(2, 1, 2), (2, 2, 1), (2, 3, 1), (1, 1, 1), (1, 3, 3)] {
            let comparison =
                Comparison { replaced, new: ModuleHash([new; 32]), added_fields: None };
            let mut entry = entry_for(named);
            comparison.address(&mut entry);
            assert_eq!(entry, entry_for(expected), "new module {new}, command for {named}");
        }
    }
}
