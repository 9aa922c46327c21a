//! The check of the rows that commands write after the trial of a migration. Only a node has such rows, but only the
//! simulator can run modules that a test defines.

use std::sync::Arc;

use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::state::StateView;
use quorate_core::stored_modules::hash_of;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_upgrade::{Activation, Check, DataChanges, Rebuild, Reversed, Scope, TrialState as _};

use super::SimMachine;
use super::check::StateCopy;
use crate::{Sim, builder};

const PRICES: Map<String, u64> = Map::new("prices");
const LOWERCASE: Map<String, (String, u64)> = Map::new("lowercase");

/// Defines a version of a module whose command stores a price.
macro_rules! version {
    ($name:ident, $version:literal, { $($item:tt)* }) => {
        struct $name;

        impl Module for $name {
            const STATE_VERSION: u32 = $version;
            const COLLECTIONS: Collections<Self> = &[&PRICES, &LOWERCASE];
            type Codec = Json;
            type Command = (String, u64);
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = ();

            fn command(cx: &mut Context<Self>, (name, price): (String, u64)) -> Result<()> {
                PRICES.insert(cx, &name, &price)
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }

            $($item)*
        }

        export_module!($name, name: "prices");
    };
}

version!(First, 1, {});
version!(Capping, 2, {
    const MIGRATES_FROM: &'static [u32] = &[1];
    const MIGRATES_DOWN_TO: &'static [u32] = &[1];

    fn migrate(cx: &mut Context<Self>, _: u32, _: &[u8]) -> Result<()> {
        PRICES.migrate(cx, |euros: u64| 100 * euros.min(1000))
    }

    fn migrate_down(cx: &mut Context<Self>, _: u32, _: &[u8]) -> Result<()> {
        PRICES.migrate(cx, |cents: u64| cents / 100)
    }
});
version!(Filtering, 2, {
    const MIGRATES_FROM: &'static [u32] = &[1];

    fn migrate(cx: &mut Context<Self>, _: u32, _: &[u8]) -> Result<()> {
        PRICES.migrate_each(cx, |cx, name, price| match price {
            0 => PRICES.remove(cx, &name).map(drop),
            13 => Err(Error::new(1, "bad luck")),
            _ => Ok(()),
        })
    }
});
version!(Moving, 2, {
    const MIGRATES_FROM: &'static [u32] = &[1];
    const MIGRATES_DOWN_TO: &'static [u32] = &[1];

    fn migrate(cx: &mut Context<Self>, _: u32, _: &[u8]) -> Result<()> {
        PRICES.migrate_each(cx, |cx, name, price| {
            PRICES.remove(cx, &name)?;
            LOWERCASE.insert(cx, &name.to_lowercase(), &(name, price))
        })
    }

    fn migrate_down(cx: &mut Context<Self>, _: u32, _: &[u8]) -> Result<()> {
        LOWERCASE.migrate_each(cx, |cx, _, (name, price)| PRICES.insert(cx, &name, &price))
    }
});

fn set_price(machine: &mut SimMachine, name: &str, price: u64) {
    let command = format!(r#"["{name}",{price}]"#);
    machine.command_without_session(command.as_bytes()).unwrap().unwrap();
}

/// Tries `N` on one price of `Tea`, which must pass. Then sets another price, and returns the names of the objections.
fn objections_after<N: ExportedModule>(name: &str, price: u64) -> Vec<String> {
    let mut machine = Sim::native::<First>().into_machine();
    set_price(&mut machine, "Tea", 5);
    let earlier = Arc::clone(&machine.state);
    set_price(&mut machine, name, price);
    let code = builder::native_code::<N>();
    machine.register::<N>(&code).unwrap();
    let modules = &*machine.library;
    let new = hash_of(&code);

    let copy = StateCopy::of(&earlier);
    copy.store_module(new, &code);
    let new_manifest = &query::load_module(&*copy.view(), modules, new).unwrap();
    let expected = Some(machine.active().unwrap().hash);
    let operation = Operation::Activate { expected, hash: new, argument: Vec::new() };
    let mut trial = Activation::new(&copy, operation).unwrap();
    while trial.step(modules, [0; 16]).unwrap() {}
    let written_keys = copy.written.take();
    let before: Arc<dyn StateView> = earlier.clone();
    let check = Check {
        modules,
        new,
        new_manifest,
        argument: &[],
        before: &before,
        after: &copy.view(),
        is_written: &|key| written_keys.contains(key),
        written: &trial.written,
        scope: Scope::Deployment,
        rebuild: &Rebuild::NONE,
        reversed: &Reversed::new(),
        supervisor: &machine.supervisor(),
    };
    let of_trial = check.run(&copy).unwrap().unwrap().comparison;
    assert_eq!(of_trial.objections, []);

    let changed = machine.state.0.iter().filter(|(key, value)| earlier.0.get(*key) != Some(*value));
    let changed = changed.map(|(key, _)| key.clone());
    let keys = Arc::new(changed.filter(|key| key[1..].starts_with(b"prices\0")).collect());
    let changes = DataChanges { earlier: Arc::clone(&before), keys, filled: Vec::new() };
    let newest: Arc<dyn StateView> = machine.state.clone();
    let check = Check {
        before: &newest,
        after: &newest,
        is_written: &|_| false,
        scope: Scope::BeforeMigration(&changes),
        reversed: &of_trial.reversed,
        ..check
    };
    let findings = check.run(&StateCopy::of(&machine.state)).unwrap().unwrap();
    assert!(findings.is_complete);
    findings.comparison.objections.into_iter().map(|objection| objection.name).collect()
}

#[test]
fn late_row_must_return_by_the_way_back() {
    assert_eq!(objections_after::<Capping>("Tea", 7), [""; 0]);
    assert_eq!(objections_after::<Capping>("Milk", 7), [""; 0]);
    assert_eq!(objections_after::<Capping>("Gold", 2000), ["prices"]);
}

#[test]
fn late_row_is_followed_although_the_trial_has_written_nothing() {
    assert_eq!(objections_after::<Filtering>("Milk", 7), [""; 0]);
    assert_eq!(objections_after::<Filtering>("Water", 0), ["prices"]);
    assert_eq!(objections_after::<Filtering>("Salt", 13), ["unchecked-new-rows"]);
}

#[test]
fn late_row_may_not_take_the_new_key_of_another() {
    assert_eq!(objections_after::<Moving>("Tea", 7), [""; 0]);
    assert_eq!(objections_after::<Moving>("Milk", 7), [""; 0]);
    assert_eq!(objections_after::<Moving>("TEA", 7), ["unchecked-new-rows"]);
}
