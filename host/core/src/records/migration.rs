//! The stored records of a running migration. `apply/migration.rs` has the logic.
//!
//! Suppose that a module with state version 2 replaces one with version 1. The new module converts the data, and then
//! *prepares* it, which fills its indexes. Both take one or more steps, and [`Migration`] records the progress. The old
//! value of each changed key is kept as an [`UndoValue`], so that a failure can be undone.
//!
//! If a session ends meanwhile, the module cannot be told yet. Such an *event* waits as a [`DeferredEvent`].

use quorate_protocol::SessionId;

use super::{ActivationKind, ActiveModule, NotActivated, Record};
use crate::codec::{DecodeError, RecordReader, RecordWriter, enum_records, struct_records};
use crate::context::Effect;
use crate::keys;
use crate::module::Manifest;
use crate::state::{Fault, KeyRange, StateView, Value};

/// The phases come in this order. Only a migration that names invariants has `Verifying`, and only an aborted one has
/// `Undoing`. `DeletingUndoValues` is left out if no undo value remains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPhase {
    /// The module changes its data, step by step.
    Forward,
    /// The data is converted, and the leader runs the invariants on it. The next step activates the new module.
    Verifying,
    /// The migration was aborted, and its changes are being undone.
    Undoing,
    /// The data is final. The active module gets the events that were deferred. A new module may then be told which
    /// sessions exist ([`SessionReplay`]).
    DeliveringEvents,
    /// Clients are served again. The undo values are being deleted.
    DeletingUndoValues,
}

/// The function of a module that the steps call. The steps of `Up` or `Down` are followed by those of `Prepare`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationDirection {
    /// `quorate_migrate` of the new module.
    Up,
    /// `quorate_migrate_down` of the active module.
    Down,
    /// `_quorate_prepare` of the new module. The data already has the state version of this module.
    Prepare,
}

impl MigrationDirection {
    /// Finds a migration between two versions of a module. Returns `None` if both have the same
    /// state version. If both modules can migrate, the new one does it.
    ///
    /// # Errors
    /// [`NotActivated::OtherName`], [`NotActivated::NoMigration`].
    pub fn between(active: &Manifest, next: &Manifest) -> Result<Option<Self>, NotActivated> {
        let (from, to) = (active.state_version, next.state_version);
        if active.name != next.name {
            Err(NotActivated::OtherName)
        } else if from == to {
            Ok(None)
        } else if next.migrates_from.contains(&from) {
            Ok(Some(Self::Up))
        } else if active.migrates_down_to.contains(&to) {
            Ok(Some(Self::Down))
        } else {
            Err(NotActivated::NoMigration { from, to })
        }
    }
}

/// The current migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Migration {
    /// Number of the next step. The activation itself is step 0.
    pub number: u32,
    pub phase: MigrationPhase,
    pub direction: MigrationDirection,
    /// Module that the migration leads to. `index` is that of the entry that began the migration.
    pub next: ActiveModule,
    /// State version from which the data is migrated. While it differs from that of `next`, the rows may have changed,
    /// and the preparation fills all indexes again. So if the migration reports that it has changed nothing, this
    /// field is set to the state version of `next`.
    pub from: u32,
    /// Data that the last step has left for the next one. In [`MigrationPhase::Verifying`] and
    /// [`MigrationPhase::DeliveringEvents`], a [`SessionReplay`] or nothing.
    pub cursor: Vec<u8>,
}

impl Migration {
    /// Returns true if the migration may still either succeed or be aborted.
    pub fn is_undecided(&self) -> bool {
        matches!(self.phase, MigrationPhase::Forward | MigrationPhase::Verifying)
    }

    /// Returns true if commands are refused, and events for the module are deferred.
    pub fn holds_events(&self) -> bool {
        self.phase != MigrationPhase::DeletingUndoValues
    }

    /// Returns true if queries must still see the data from before the migration, by reading the undo values.
    pub fn hides_changes(&self) -> bool {
        self.is_undecided() || self.phase == MigrationPhase::Undoing
    }

    /// Moves to `phase`, with an empty cursor.
    pub(crate) fn enter(self, phase: MigrationPhase) -> Self {
        Self { phase, cursor: Vec::new(), ..self }
    }
}

/// Progress in telling a new module which sessions exist, in the order of their ids. For example, sessions 1 and 3 are
/// live, but the module's data lists 2 and 3. The module is told that 1 exists, that 2 is gone, and that 3 exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionReplay {
    /// After a `Reinstall`, which deletes the module's data, each session is reported as newly created.
    pub kind: ActivationKind,
    /// Last session that the module was told about.
    pub last: Option<SessionId>,
    /// Next session that the module's data lists: at first 2, in the example. `core` cannot read that list, so the
    /// module names this session in each response.
    pub known: Option<SessionId>,
}

struct_records! {
    Migration { number, phase, direction, from, cursor, next }
    SessionReplay { kind, last, known }
    FilledCollections { prefixes }
}

enum_records! {
    MigrationPhase, "phase of a migration" {
        Forward = 1, Undoing = 2, DeliveringEvents = 3, DeletingUndoValues = 4, Verifying = 5
    }
    MigrationDirection, "direction of a migration" { Up = 1, Down = 2, Prepare = 3 }
}

/// Value that a key of the module had before the current migration. `None` if the key did not
/// exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndoValue(pub Option<Value>);

impl Record for UndoValue {
    fn encode(&self, out: &mut RecordWriter) {
        match &self.0 {
            None => out.u8(0),
            Some(value) => out.u8(1).raw(value),
        };
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            0 => Ok(Self(None)),
            1 => Ok(Self(Some(input.rest().into()))),
            other => Err(DecodeError::unknown("kind of undo value", other)),
        }
    }
}

/// The collections that were empty before the current migration wrote them, such as a new index. Their keys have no
/// undo values, because deleting them all undoes the migration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilledCollections {
    /// Each is a [`collection_prefix_of`](crate::keys::collection_prefix_of). In order.
    prefixes: Vec<Vec<u8>>,
}

impl FilledCollections {
    /// In a module without collections, each key may look like a different name.
    const MAX: usize = 100;

    /// # Errors
    /// If the state cannot be read, or if the record is damaged.
    pub fn read(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(super::read(state, keys::FILLED_COLLECTIONS)?.unwrap_or_default())
    }

    /// Returns true if a key of the state belongs to one of the collections.
    pub fn contains(&self, data_key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| data_key.starts_with(prefix))
    }

    /// Returns true if a key with this prefix can belong to one of the collections.
    pub(crate) fn overlaps(&self, prefix: &[u8]) -> bool {
        self.contains(prefix) || self.prefixes.iter().any(|filled| filled.starts_with(prefix))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.prefixes.len() == Self::MAX
    }

    pub(crate) fn add(&mut self, prefix: &[u8]) {
        self.prefixes.push(prefix.to_vec());
        self.prefixes.sort();
    }

    pub(crate) fn ranges(&self) -> Vec<KeyRange> {
        self.prefixes.iter().map(|prefix| keys::range_of_collection(prefix)).collect()
    }
}

/// Effects (actions besides writes, such as setting a timer) of the last step of a migration. They wait until the
/// preparation and the verification of the data have succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeferredEffects(pub Vec<Effect>);

impl Record for DeferredEffects {
    fn encode(&self, out: &mut RecordWriter) {
        // The limits of an operation are far below 2^32 effects.
        out.u32(self.0.len() as u32);
        for effect in &self.0 {
            match effect {
                Effect::Request { sessions, payload } => {
                    out.u8(1).u32(sessions.len() as u32).raw(sessions.as_flattened()).bytes(payload)
                }
                Effect::SetTimer { due_us, key, payload } => {
                    out.u8(2).u64(*due_us).bytes(key).bytes(payload)
                }
                Effect::CancelTimer { key } => out.u8(3).bytes(key),
                Effect::CloseSession { session } => out.u8(4).raw(session),
            };
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let mut effects = Vec::new();
        for _ in 0..input.u32()? {
            effects.push(match input.u8()? {
                1 => Effect::Request {
                    sessions: (0..input.u32()?).map(|_| input.array()).collect::<Result<_, _>>()?,
                    payload: input.bytes()?.into(),
                },
                2 => Effect::SetTimer {
                    due_us: input.u64()?,
                    key: input.bytes()?.to_vec(),
                    payload: input.bytes()?.into(),
                },
                3 => Effect::CancelTimer { key: input.bytes()?.to_vec() },
                4 => Effect::CloseSession { session: input.array()? },
                other => return Err(DecodeError::unknown("kind of effect", other)),
            });
        }
        Ok(Self(effects))
    }
}

/// Event that the module gets after the current migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeferredEvent {
    pub session: SessionId,
    /// Kind of event, one of [`module_input::tag`](crate::module_input::tag).
    pub tag: u8,
    /// Input of the module call, without its header.
    pub body: Vec<u8>,
}

impl Record for DeferredEvent {
    fn encode(&self, out: &mut RecordWriter) {
        out.raw(&self.session.0).u8(self.tag).raw(&self.body);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            session: SessionId(input.array()?),
            tag: input.u8()?,
            body: input.rest().to_vec(),
        })
    }
}
