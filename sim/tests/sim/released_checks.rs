//! The check of later writes, for a module whose library compares its indexes itself.

use std::sync::Arc;

use quorate_core::context::MODULE_DATA;
use quorate_core::key::Key;
use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{ModuleLimits, Modules as _};
use quorate_core::records::{ActiveModule, Record as _};
use quorate_core::state::{StateView, Value};
use quorate_core::stored_modules::hash_of;
use quorate_engine::{Config, Engine};
use quorate_sim::Sim;
use quorate_upgrade::{
    Check, DataChanges, Rebuild, Reversed, Scope, Supervisor, TrialState, WrittenCollections,
};

use crate::released_modules::read;

struct OneThread;

impl Supervisor for OneThread {
    fn last_panic(&self) -> Option<String> {
        None
    }
}

/// A check of later writes needs no copy of the trial.
struct NoCopy;

impl TrialState for NoCopy {
    fn view(&self) -> Arc<dyn StateView> {
        unreachable!()
    }

    fn write(&self, _: impl IntoIterator<Item = (impl Into<Key>, Option<Value>)>) {
        unreachable!()
    }
}

#[test]
fn stale_entry_of_a_changed_row_is_found_although_nothing_has_written_it() {
    let code = read("tests/releases/0.1.4/modules/shop.wasm");
    let mut sim = Sim::builder().code(&code).unwrap();
    let session = sim.session(&[]);
    sim.call_bytes(session, br#"{"place":{"customer":"ann","cents":5}}"#).unwrap();
    let data = sim.state().into_iter();
    let earlier = InMemoryState(
        data.map(|(key, value)| ([&[MODULE_DATA], &*key].concat(), value.into())).collect(),
    );
    let row = earlier.0.keys().find(|key| key[1..].starts_with(b"orders\0")).unwrap().clone();
    let mut without_row = earlier.clone();
    without_row.0.remove(&row);

    let engine = Engine::new(Config::default()).unwrap();
    let new_manifest =
        engine.load(hash_of(&code), &code, &ModuleLimits::default()).unwrap().unwrap();
    // The check reads nothing for the module that is active already, so any other module must be.
    let other = read("tests/releases/0.1.4/modules/counter-c.wasm");
    let manifest = engine.load(hash_of(&other), &other, &ModuleLimits::default()).unwrap().unwrap();
    let active = ActiveModule { hash: hash_of(&other), index: 1, manifest };
    let changes = DataChanges {
        earlier: Arc::new(earlier.clone()),
        keys: Arc::new([row.clone()].into()),
        filled: Vec::new(),
    };
    let error_in = |mut state: InMemoryState, scope| {
        state.0.insert(keys::ACTIVE_MODULE.to_vec(), active.to_bytes().into());
        let state: Arc<dyn StateView> = Arc::new(state);
        let check = Check {
            modules: &engine,
            new: hash_of(&code),
            new_manifest: &new_manifest,
            argument: &[],
            before: &state,
            after: &state,
            is_written: &|_| false,
            written: &WrittenCollections::default(),
            scope,
            rebuild: &Rebuild::NONE,
            reversed: &Reversed::new(),
            supervisor: &(Arc::new(OneThread) as Arc<dyn Supervisor>),
        };
        check.run(&NoCopy).unwrap().unwrap().unreadable.map(|unreadable| unreadable.error)
    };
    assert_eq!(error_in(earlier.clone(), Scope::LaterWrites(&changes)), None);
    assert!(error_in(without_row, Scope::LaterWrites(&changes)).unwrap().contains("by-day"));

    // A migration that leaves the orders alone does not excuse an unreadable one.
    let mut unreadable = earlier.clone();
    unreadable.0.insert(row, b"[]".to_vec().into());
    assert_eq!(error_in(earlier, Scope::BeforeMigration(&changes)), None);
    assert!(error_in(unreadable, Scope::BeforeMigration(&changes)).unwrap().contains("orders"));
}
