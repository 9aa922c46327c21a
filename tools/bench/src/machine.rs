//! Runs the replicated state machine in this process, without a network and a log, for the benchmarks `apply` and
//! `migrate`. The data is in a map in memory, or in the state store of a node.
//!
//! The file also has [`name`], with which all benchmarks print the values of their flags.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use quorate_core::apply::{EntryResult, apply_skipping};
use quorate_core::entry::{Entry, Operation};
use quorate_core::levels;
use quorate_core::limits::Limits;
use quorate_core::memory::InMemoryState;
use quorate_core::meter::Meter;
use quorate_core::module::{ModuleHash, Modules};
use quorate_core::records::FeatureLevels;
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::stored_modules;
use quorate_engine::Engine;
use quorate_raft::machine::stopwatch::Stopwatch;
use quorate_runtime::drive::Driver;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::state::{Options, StateStore};
use quorate_storage::{Identity, LogPosition, NoLog};

/// Storage of the replicated data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StateKind {
    /// A map in memory
    Map,
    /// The state store of a node, in a temporary directory
    Store,
}

pub(crate) struct Machine {
    state: State,
    engine: Arc<Engine>,
    /// The index of the last applied entry.
    index: u64,
}

impl Machine {
    /// Creates a state machine without a module.
    pub(crate) fn new(kind: StateKind) -> Result<Self> {
        Ok(Self {
            state: State::new(kind)?,
            engine: Arc::new(Engine::new(quorate_engine::Config::default())?),
            index: 0,
        })
    }

    /// Uploads and compiles a module.
    pub(crate) fn store_module(&mut self, code: &[u8]) -> Result<ModuleHash> {
        let hash = stored_modules::hash_of(code);
        for chunk in (0..).map_while(|number| stored_modules::store_chunk(hash, code, number)) {
            self.apply_operations(vec![chunk])?;
        }
        match self.engine.load(hash, code, &Limits::default().module)? {
            Ok(_) => Ok(hash),
            Err(rejected) => bail!("the module was rejected: {rejected:?}"),
        }
    }

    /// Writes the first entries of a cluster (its genesis): activates the module, and turns on the newest behaviour.
    pub(crate) fn start(&mut self, code: &[u8]) -> Result<ModuleHash> {
        let hash = self.store_module(code)?;
        let activated = self.apply_operations(vec![Operation::Activate {
            expected: None,
            hash,
            argument: Vec::new(),
        }])?;
        if activated.results != [(OperationResult::Activated { hash })] {
            bail!("the module was not activated: {:?}", activated.results);
        }
        let levels = FeatureLevels { core: levels::NEWEST, ..FeatureLevels::default() };
        self.apply_operations(vec![Operation::RaiseLevels(levels)])?;
        // The mark ends the genesis. Its value is arbitrary here.
        self.apply_operations(vec![Operation::GenesisMark { genesis: [1; 32] }])?;
        Ok(hash)
    }

    /// Applies an entry with these operations.
    pub(crate) fn apply_operations(&mut self, operations: Vec<Operation>) -> Result<EntryResult> {
        self.apply(&encode_entry(operations), None)
    }

    /// Applies an encoded entry, and commits its writes. `meter` times the stages.
    pub(crate) fn apply(&mut self, bytes: &[u8], meter: Option<&Stopwatch>) -> Result<EntryResult> {
        self.index += 1;
        // With a meter, the reads of the view and the commit of the writes are timed too.
        let view = self.state.view();
        let view = match meter {
            Some(meter) => meter.reading(view),
            None => view,
        };
        let meter_of_core = meter.map(|meter| Arc::new(meter.clone()) as Arc<dyn Meter>);
        // The empty list means that no operation is skipped.
        let mut applied =
            apply_skipping(&view, &*self.engine, self.index, bytes, &[], meter_of_core)?;
        drop(view);
        let writes = std::mem::take(&mut applied.writes);
        match meter {
            Some(meter) => meter.state(|| self.state.commit(self.index, writes)),
            None => self.state.commit(self.index, writes),
        }
        Ok(applied)
    }

    /// Waits until the state store accepts another entry.
    pub(crate) async fn wait_for_capacity(&self) -> Result<()> {
        self.state.wait_for_capacity().await
    }

    pub(crate) async fn close(self) {
        self.state.close().await;
    }
}

/// Encodes a log entry. Its time and its random seed are arbitrary.
pub(crate) fn encode_entry(operations: Vec<Operation>) -> Vec<u8> {
    let entry = Entry { time_us: 0, seed: [7; 16], operations };
    entry.encode()
}

/// Returns the name of a value on the command line.
pub(crate) fn name(value: impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

enum State {
    Map(Arc<Map>),
    Store(StateStore, tempfile::TempDir),
}

impl State {
    fn new(kind: StateKind) -> Result<Self> {
        Ok(match kind {
            StateKind::Map => Self::Map(Arc::default()),
            StateKind::Store => {
                let folder = tempfile::tempdir()?;
                let disk = Arc::new(FileDisk::open(folder.path())?);
                // The store belongs to no real node, so its identity is arbitrary, and its flushes wait for no log.
                let identity = Identity { cluster: [1; 16], node: 1, incarnation: [1; 16] };
                let log = Arc::new(NoLog);
                let options = Options::default();
                let store = StateStore::open(disk, Driver::node()?, log, identity, options)?;
                Self::Store(store, folder)
            }
        })
    }

    fn view(&self) -> Arc<dyn StateView> {
        match self {
            Self::Map(map) => Arc::clone(map) as Arc<dyn StateView>,
            Self::Store(store, _) => store.view(),
        }
    }

    fn commit(&self, index: u64, writes: BTreeMap<Vec<u8>, Option<Value>>) {
        match self {
            Self::Map(map) => map.write(writes),
            Self::Store(store, _) => store.commit(LogPosition { term: 1, index }, writes, None),
        }
    }

    async fn wait_for_capacity(&self) -> Result<()> {
        match self {
            Self::Map(_) => Ok(()),
            Self::Store(store, _) => {
                store.wait_for_capacity().await.context("the state store has failed")
            }
        }
    }

    async fn close(self) {
        if let Self::Store(store, folder) = self {
            store.close().await;
            drop(folder);
        }
    }
}

/// The data in memory. The lock lets a commit change it while it is shared as a view.
#[derive(Debug, Default)]
struct Map(RwLock<InMemoryState>);

impl Map {
    fn write(&self, writes: BTreeMap<Vec<u8>, Option<Value>>) {
        let mut map = self.0.write().unwrap_or_else(PoisonError::into_inner);
        map.write(writes);
    }

    fn read(&self) -> RwLockReadGuard<'_, InMemoryState> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateView for Map {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.read().get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.read().scan(start, end, order, visit)
    }
}
