//! Compares the answers of two modules to the same commands. `was` is the answer that the replaced module gave, and
//! `would` is the answer that the new module would give. A *trial* finds the latter: it runs the new module on past
//! commands, with a copy of the state.

use quorate_core::entry::{Entry, Operation};
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, StateView};
use quorate_schema::Schema;

use crate::added_fields::AddedFields;

#[derive(Debug)]
pub struct Comparison {
    /// The module that gave the original answers. The same as `new` if no module was active.
    pub replaced: ModuleHash,
    pub new: ModuleHash,
    /// `None` unless the replaced module has the codec `json`. With other codecs, clients cannot skip an unknown field.
    added_fields: Option<AddedFields>,
}

/// An operation whose client would get a different answer.
#[derive(Debug)]
pub struct Difference<'a> {
    /// Position of the operation in its entry.
    pub position: u32,
    pub was: &'a OperationResult,
    pub would: &'a OperationResult,
    /// The answer only has more fields, which clients ignore.
    pub is_extended: bool,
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

    /// Compares the results that both modules have for an entry.
    pub fn differences<'a>(
        &'a self,
        entry: &'a Entry,
        was: &'a [OperationResult],
        would: &'a [OperationResult],
    ) -> impl Iterator<Item = Difference<'a>> {
        let operations = (0..).zip(&entry.operations);
        let results = was.iter().zip(would);
        operations.zip(results).filter_map(|((position, operation), (was, would))| {
            if !is_request(operation) || was == would {
                return None;
            }
            let is_extended = match (payload_of(was), payload_of(would)) {
                (Some(was), Some(would)) => self.is_extended(was, would),
                _ => false,
            };
            Some(Difference { position, was, would, is_extended })
        })
    }

    /// Returns true if the payload `would` is the payload `was` with fields added.
    pub fn is_extended(&self, was: &[u8], would: &[u8]) -> bool {
        match (&self.added_fields, str::from_utf8(was), str::from_utf8(would)) {
            (Some(added), Ok(was), Ok(would)) => added.explain(was, would),
            _ => false,
        }
    }
}

/// Returns true if a client gets the result of the operation. Only these results are compared. Others may well differ,
/// such as the result of uploading the new module, or of a correction that the new module forbids.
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
    payload.strip_prefix(br#"{"quorate."#).is_some_and(|name| !name.starts_with(b"jobs."))
}

fn payload_of(result: &OperationResult) -> Option<&[u8]> {
    match result {
        OperationResult::Responded { response: Response::Success(payload), .. } => Some(payload),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::entry::KeyedCommandHeader;
    use quorate_protocol::v2::KeyLifetime;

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
        };
        let operations = vec![Operation::KeyedCommand { header, payload: Vec::new() }];
        Entry { time_us: 0, seed: [0; 16], operations }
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
