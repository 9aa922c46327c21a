//! Applies log entries to a state in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_core::apply::{EntryResult, Skip, apply_skipping};
use quorate_core::context::MODULE_DATA;
use quorate_core::entry::{Entry, Operation};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::levels;
use quorate_core::limits::Limits;
use quorate_core::meter::{ApplyPhase, Meter};
use quorate_core::query;
use quorate_core::records::{FeatureLevels, Record, SessionProgress, SharedResponses, Timer, read};
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_protocol::{RequestId, SessionId};

use super::memory::InMemoryState;
use super::module::{Code, ScriptedModules};
use super::{Action, activate, chunks, command, create, id, put};

/// The prefix of the keys of cached responses.
const RESPONSES: u8 = 0x12;

#[derive(Debug, Clone, Default)]
pub(crate) struct Machine {
    pub(crate) state: Arc<InMemoryState>,
    pub(crate) modules: ScriptedModules,
    /// Log index of the last entry.
    pub(crate) index: u64,
    /// All entries so far.
    pub(crate) log: Vec<Vec<u8>>,
}

/// Number of phases that have begun and not ended.
#[derive(Debug, Default)]
struct OpenPhases(AtomicUsize);

impl Meter for OpenPhases {
    fn begin(&self, _: ApplyPhase) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn end(&self) {
        assert!(self.0.fetch_sub(1, Ordering::Relaxed) > 0);
    }
}

impl Machine {
    /// Returns a machine with data, a session, a request and a timer.
    pub(crate) fn in_use() -> Self {
        let mut machine = Self::new();
        let actions = [
            put(b"k", b"v"),
            Action::Request(vec![1], b"r".to_vec()),
            Action::SetTimer(9, b"t".to_vec(), Vec::new()),
        ];
        machine.apply(vec![create(1), command(1, 1, &actions)]);
        machine
    }

    /// Returns a machine after genesis.
    pub(crate) fn new() -> Self {
        Self::with_limits(Limits::default())
    }

    /// Returns a machine after genesis, which takes the entries 1 to 4.
    pub(crate) fn with_limits(limits: Limits) -> Self {
        Self::empty().after_genesis(limits)
    }

    /// Returns a machine after genesis, of a cluster that never raised its levels.
    pub(crate) fn at_first_level() -> Self {
        Self::default().after_genesis(Limits::default())
    }

    /// Returns a machine after genesis, of a cluster that has always had this core level.
    pub(crate) fn at_level(core: u32) -> Self {
        Self::at_level_with_limits(core, Limits::default())
    }

    pub(crate) fn at_level_with_limits(core: u32, limits: Limits) -> Self {
        Self::empty_at_level(core).after_genesis(limits)
    }

    /// Returns a machine without entries, at the newest core level.
    pub(crate) fn empty() -> Self {
        Self::empty_at_level(levels::NEWEST)
    }

    fn empty_at_level(core: u32) -> Self {
        let mut machine = Self::default();
        let levels = FeatureLevels { core, engine: 1 }.to_bytes();
        let levels = BTreeMap::from([(keys::LEVELS.to_vec(), Some(levels.into()))]);
        Arc::make_mut(&mut machine.state).write(levels);
        machine
    }

    fn after_genesis(mut self, limits: Limits) -> Self {
        let machine = &mut self;
        let code = Self::first_module();
        machine.one(Operation::SetLimits(limits));
        machine.apply(chunks(&code));
        let activated = machine.one(activate(None, &code));
        assert_eq!(activated, OperationResult::Activated { hash: code.hash() });
        machine.one(Operation::GenesisMark { genesis: [1; 32] });
        machine.modules.take_calls();
        self
    }

    pub(crate) fn first_module() -> Code {
        Code::new("1.0.0", 1)
    }

    /// Replicated time of an entry.
    pub(crate) fn time_us(index: u64) -> u64 {
        1_000_000 * index
    }

    #[track_caller]
    pub(crate) fn apply(&mut self, operations: Vec<Operation>) -> EntryResult {
        let index = self.index + 1;
        self.apply_entry(&Entry {
            time_us: Self::time_us(index),
            seed: [index as u8; 16],
            operations,
        })
    }

    #[track_caller]
    pub(crate) fn apply_at(&mut self, time_us: u64, operations: Vec<Operation>) -> EntryResult {
        self.apply_entry(&Entry { time_us, seed: [0; 16], operations })
    }

    /// Encodes the next entry.
    pub(crate) fn next_entry(&self, operations: Vec<Operation>) -> Vec<u8> {
        let index = self.index + 1;
        Entry { time_us: Self::time_us(index), seed: [index as u8; 16], operations }.encode()
    }

    #[track_caller]
    pub(crate) fn apply_entry(&mut self, entry: &Entry) -> EntryResult {
        let bytes = entry.encode();
        assert_eq!(Entry::decode(&bytes).as_ref(), Ok(entry));
        self.apply_bytes(bytes)
    }

    #[track_caller]
    pub(crate) fn apply_bytes(&mut self, bytes: Vec<u8>) -> EntryResult {
        self.try_apply(bytes, &[]).unwrap()
    }

    /// Applies the next entry. Changes nothing if that fails.
    pub(crate) fn try_apply(
        &mut self,
        bytes: Vec<u8>,
        skips: &[Skip],
    ) -> Result<EntryResult, Fault> {
        let base: Arc<dyn StateView> = Arc::clone(&self.state) as _;
        let index = self.index + 1;
        let open = Arc::new(OpenPhases::default());
        let meter: Arc<dyn Meter> = Arc::clone(&open) as _;
        let applied = apply_skipping(&base, &self.modules, index, &bytes, skips, Some(meter));
        // Every phase ends, even after a panic.
        assert_eq!(open.0.load(Ordering::Relaxed), 0);
        let applied = applied?;
        self.index = index;
        Arc::make_mut(&mut self.state).write(applied.writes.clone());
        self.log.push(bytes);
        quorate_core::validate(&*self.state).unwrap();
        assert_eq!(query::meta(&*self.state).unwrap().hash, applied.hash);
        assert_eq!(applied.migration_step, self.next_step());
        Ok(applied)
    }

    #[track_caller]
    pub(crate) fn one(&mut self, operation: Operation) -> OperationResult {
        self.apply(vec![operation]).results.remove(0)
    }

    #[track_caller]
    pub(crate) fn results(&mut self, operations: Vec<Operation>) -> Vec<OperationResult> {
        self.apply(operations).results
    }

    /// Reads a key of the module.
    pub(crate) fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        let key = [&[MODULE_DATA], key].concat();
        self.state.get(&key).unwrap().map(|value| value.to_vec())
    }

    pub(crate) fn data(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let data = self.state.0.range(vec![MODULE_DATA]..);
        data.map(|(key, value)| (key[1..].to_vec(), value.to_vec())).collect()
    }

    /// Returns the module's data as queries see it.
    pub(crate) fn visible_data(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let visible = query::visible_state(Arc::clone(&self.state) as _).unwrap();
        let (start, end) = ([MODULE_DATA], [MODULE_DATA + 1]);
        let [ascending, descending] = [Order::Ascending, Order::Descending].map(|order| {
            let mut data = Vec::new();
            let mut visit = |key: &[u8], value: &Value| {
                data.push((key[1..].to_vec(), value.to_vec()));
                Visit::More
            };
            visible.scan(&start, Some(&end), order, &mut visit).unwrap();
            data
        });
        assert!(ascending.iter().eq(descending.iter().rev()), "the order changes the data");
        ascending.into_iter().collect()
    }

    /// Returns the number of the next step, if there is a migration.
    pub(crate) fn next_step(&self) -> Option<u32> {
        let migration = query::migration(&*self.state).unwrap();
        migration.map(|migration| migration.number)
    }

    /// Returns the ids and payloads of the requests in an outbox.
    pub(crate) fn outbox(&self, session: u8) -> Vec<(u64, Vec<u8>)> {
        let Some((_, progress)) = query::session(&*self.state, id(session)).unwrap() else {
            return Vec::new();
        };
        let first = progress.first_unacknowledged();
        let requests =
            query::outbox(&*self.state, id(session), first, usize::MAX, usize::MAX).unwrap();
        requests.iter().map(|request| (request.id.0, request.payload.to_vec())).collect()
    }

    pub(crate) fn progress(&self, session: u8) -> SessionProgress {
        let found = query::session(&*self.state, id(session)).unwrap();
        found.expect("the session exists").1
    }

    pub(crate) fn exists(&self, session: u8) -> bool {
        query::session(&*self.state, id(session)).unwrap().is_some()
    }

    pub(crate) fn caches(&self, session: u8, request: u64) -> bool {
        let found = query::session(&*self.state, id(session)).unwrap();
        let lowest = found.map_or(0, |(_, progress)| progress.lowest_pending.0);
        let key = (id(session), RequestId(request));
        request >= lowest && self.stored_responses().contains(&key)
    }

    /// Returns the session and the request id of each stored response. An evicted response stays while it shares a
    /// record with one that is not.
    pub(crate) fn stored_responses(&self) -> Vec<(SessionId, RequestId)> {
        let mut stored = Vec::new();
        for (key, value) in self.state.0.range(vec![RESPONSES]..vec![RESPONSES + 1]) {
            let session = SessionId(*key[1..].first_chunk().unwrap());
            match keys::request_of_response(key) {
                Some(request) => stored.push((session, request)),
                None => {
                    let SharedResponses(shared) = SharedResponses::from_bytes(value).unwrap();
                    stored.extend(shared.into_iter().map(|(request, _)| (session, request)));
                }
            }
        }
        stored
    }

    pub(crate) fn timer(&self, of: TimerEvent<'_>) -> Option<Timer> {
        read(&*self.state, &keys::timer(&of.name())).unwrap()
    }

    /// Returns the state without the record that every entry changes.
    pub(crate) fn state_without_meta(&self) -> InMemoryState {
        let mut state = (*self.state).clone();
        state.0.remove(keys::META);
        state
    }
}
