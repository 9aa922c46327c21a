//! A log whose entries have many operations, as that of a busy cluster.

use std::sync::Arc;

use quorate_core::entry::{
    CommandHeader, Entry, KeyedCommandHeader, NewSession, Operation, RequestNumbering,
};
use quorate_core::memory::InMemoryState;
use quorate_core::query;
use quorate_core::snapshot::SnapshotDecoder;
use quorate_core::state::StateView;
use quorate_guest::native::ExportedModule;
use quorate_protocol::v2::KeyLifetime;
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};
use quorate_sim::replay::{LoggedEntry, ReplayError};
use quorate_sim::{Sim, SimMachine};

type Apply = fn(&Arc<dyn StateView>, u64, &[u8]) -> Result<LoggedEntry, ReplayError>;

pub(super) struct Log {
    pub(super) state: Arc<InMemoryState>,
    pub(super) time_us: u64,
    index: u64,
    /// Gives each session and each command an id.
    ids: u64,
    apply: Apply,
}

impl Log {
    pub(super) fn native<M: ExportedModule>() -> Self {
        Self::after(&Sim::native::<M>().into_machine(), LoggedEntry::native::<M>)
    }

    pub(super) fn wasm(code: &[u8]) -> Self {
        let machine = Sim::builder().code(code).unwrap().into_machine();
        Self::after(&machine, |before, index, content| {
            LoggedEntry::new(before, index, content, &[])
        })
    }

    fn after(machine: &SimMachine, apply: Apply) -> Self {
        let snapshot = machine.snapshot().unwrap();
        let (mut decoder, header) = SnapshotDecoder::open(&snapshot[..]).unwrap();
        let mut state = InMemoryState::default();
        while let Some(record) = decoder.next_record().unwrap() {
            state.0.insert(record.key.to_vec(), record.value.into());
        }
        let time_us = machine.time().as_micros();
        Self { state: Arc::new(state), time_us, index: header.index, ids: 0, apply }
    }

    pub(super) fn append(&mut self, operations: Vec<Operation>) -> LoggedEntry {
        self.index += 1;
        self.time_us += 1000;
        let seed = u128::from(self.index).to_le_bytes();
        let content = Entry { time_us: self.time_us, seed, operations }.encode();
        let before: Arc<dyn StateView> = self.state.clone();
        let entry = (self.apply)(&before, self.index, &content).unwrap();
        Arc::make_mut(&mut self.state).write(entry.result().writes.clone());
        entry
    }

    fn next_id(&mut self) -> [u8; 16] {
        self.ids += 1;
        u128::from(self.ids).to_be_bytes()
    }

    /// Returns the id of a new session, and the operation that creates it.
    pub(super) fn session(&mut self, capabilities: &[(&str, &str)]) -> (SessionId, Operation) {
        let session = SessionId(self.next_id());
        let capabilities =
            capabilities.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let new = NewSession {
            session,
            creation_key: CreationKey(session.0),
            secret_hash: [7; 32],
            timeout_ms: 0,
            numbering: RequestNumbering::Any,
            capabilities: capabilities.collect(),
        };
        (session, Operation::CreateSession(new))
    }

    pub(super) fn command_of(&mut self, session: SessionId, payload: &str) -> Operation {
        self.ids += 1;
        let request = RequestId(self.ids);
        let header =
            CommandHeader { session, generation: Generation(1), request, lowest_pending: request };
        Operation::Command { header, payload: payload.into() }
    }

    /// Returns a command of the client `web`, without a session.
    pub(super) fn command(&mut self, payload: &str) -> Operation {
        Operation::KeyedCommand { header: self.keyed_header("web"), payload: payload.into() }
    }

    pub(super) fn user_command(&mut self, user: &str, payload: &str) -> Operation {
        let user = format!(r#"{{"id":"{user}","claims":{{}}}}"#);
        Operation::UserCommand { header: self.keyed_header(""), user, payload: payload.into() }
    }

    fn keyed_header(&mut self, client: &str) -> KeyedCommandHeader {
        let key = self.next_id();
        KeyedCommandHeader {
            key,
            lifetime: KeyLifetime::Minutes,
            fingerprint: key,
            module: query::active_module(&*self.state).unwrap().unwrap().hash,
            session: None,
            client: client.to_owned(),
            position: None,
            link: None,
        }
    }

    pub(super) fn due_timers(&self) -> Vec<Operation> {
        let due = query::due_timers(&*self.state, self.time_us, 100).unwrap().into_iter();
        due.map(|timer| Operation::FireTimer { name: timer.name, due_us: timer.due_us }).collect()
    }
}

pub(super) fn expire(session: SessionId) -> Operation {
    Operation::ExpireSession { session, generation: Generation(1) }
}
