//! Tests deployments that meet an index which is not complete yet, and a rollback that fails at a row.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{MigrationProgress, MigrationStep, Upgrade};
use quorate_sim::Sim;

type Numbers = Table<u32, u32>;
type ByNumber = Index<u32, u32, u32>;

const KEPT: ByNumber = Index::new("kept", |row| Some(*row));
const ADDED: ByNumber = Index::new("added", |row| Some(*row));
const OF_NEW_TABLE: ByNumber = Index::new("of-new-table", |row| Some(*row));
/// Only the first row has an entry, so the check finds this index valid before the filling ends.
const STAGED: ByNumber = Index::new("staged", |row: &u32| (*row == 0).then_some(0_u32)).staged();
const STAGED_UNIQUE: ByNumber =
    Index::unique("staged", |row: &u32| (*row == 0).then_some(0_u32)).staged();
const WIDEN: Upgrade<f64, u32> = Upgrade::new(2, |old: f64| old as u32).back(|row| {
    assert!(row != 0, "no way back");
    f64::NAN
});

const PLAIN: Numbers = Table::new("numbers", &[&KEPT]);
const EXTENDED: Numbers = Table::new("numbers", &[&KEPT, &ADDED]);
const NEW_TABLE: Numbers = Table::new("new-table", &[&OF_NEW_TABLE]);
const FILLING: Numbers = Table::new("numbers", &[&KEPT, &STAGED]).rows_per_step(1);
const FILLING_UNIQUE: Numbers = Table::new("numbers", &[&KEPT, &STAGED_UNIQUE]).rows_per_step(1);
const UPGRADED: Numbers = Table::new("numbers", &[&KEPT]).upgrades(&[&WIDEN]);

macro_rules! version {
    ($name:ident, $version:tt, $table:ident) => {
        version!($name, $version, $table, {});
    };
    ($name:ident, $version:tt, $table:ident, { $($items:tt)* }) => {
        struct $name;

        impl Module for $name {
            const STATE_VERSION: u32 = $version;
            const COLLECTIONS: Collections<Self> = if $version == 1 { &[&$table] } else { &[&$table, &NEW_TABLE] };
            type Codec = Json;
            type Command = ();
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = ();

            fn command(cx: &mut Context<Self>, (): ()) -> Result<()> {
                (0..9).try_for_each(|key| $table.insert(cx, &key, &key))
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }

            $($items)*
        }

        export_module!($name, name: "numbers");
    };
}

version!(Plain, 1, PLAIN);
version!(Filling, 1, FILLING);
version!(FillingAgain, 1, FILLING);
version!(FillingUnique, 1, FILLING_UNIQUE);
version!(Reading, 2, EXTENDED, {
    const MIGRATES_FROM: &'static [u32] = &[1];

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        if step.number == 0 {
            if step.argument == b"read and convert" {
                assert!(KEPT.keys(cx, &1).count() == 1, "the index lacks a row");
            }
            if step.argument.ends_with(b"convert") {
                EXTENDED.migrate(cx, |row: u32| row)?;
            }
            assert_eq!(KEPT.keys(cx, &1).count(), 1);
            NEW_TABLE.insert(cx, &1, &1)?;
            return Ok(MigrationProgress::More(Vec::new()));
        }
        assert_eq!(OF_NEW_TABLE.keys(cx, &1).count(), 1);
        assert_eq!(ADDED.keys(cx, &1).count(), 1);
        Ok(MigrationProgress::Done)
    }
});
version!(Bypassing, 2, PLAIN, {
    const MIGRATES_FROM: &'static [u32] = &[1];

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        const OLD: Map<u32, u32> = Map::new("numbers");
        match (step.number, step.argument) {
            (0, b"insert") => OLD.insert(cx, &1, &2)?,
            (0, b"delete") => cx.delete_collection("numbers")?,
            (0, b"rebuild") => {
                OLD.migrate(cx, |row: u32| 2 * row)?;
                PLAIN.migrate(cx, |row: u32| row)?;
            }
            (0, _) => OLD.migrate(cx, |row: u32| 2 * row)?,
            _ => {
                assert_eq!(KEPT.keys(cx, &1).count(), 0);
                return Ok(MigrationProgress::Done);
            }
        }
        Ok(MigrationProgress::More(Vec::new()))
    }
});

struct Upgraded;

#[module(name = "numbers", state_version = 2, collections(UPGRADED))]
impl Upgraded {
    #[init]
    fn start(cx: &mut Context<Self>, _argument: &[u8]) -> Result<()> {
        UPGRADED.insert(cx, &7, &7)
    }

    #[command]
    fn add_zero(cx: &mut Context<Self>) -> Result<()> {
        UPGRADED.insert(cx, &3, &0)
    }
}

fn start() -> Sim<Plain> {
    let mut sim = Sim::builder().native::<Plain>().unwrap();
    sim.machine().command_without_session(b"null").unwrap().unwrap();
    sim
}

#[test]
fn migration_reads_a_new_index_only_after_converting_its_table() {
    start().upgrade_to::<Reading>(b"convert").unwrap();
    let error = format!("{:?}", start().upgrade_to::<Reading>(b"").err().unwrap());
    assert!(error.contains("added") && error.contains("is not rebuilt yet"), "{error}");
}

/// On a large table, the next step would make that read while the conversion rebuilds the index.
#[test]
fn migration_that_reads_an_index_before_converting_its_table_is_refused() {
    let why = start().upgrade_to::<Reading>(b"read and convert").unwrap_err().why.to_string();
    assert!(why.contains("Short steps fail") && why.contains("the index lacks a row"), "{why}");
}

#[test]
fn migration_cannot_read_an_index_that_it_has_bypassed() {
    let mut sim = start();
    sim.accept_change("numbers");
    sim.upgrade_to::<Bypassing>(b"rebuild").unwrap();
    for way in ["insert", "delete", "convert"] {
        let error = format!("{:?}", start().upgrade_to::<Bypassing>(way.as_bytes()).err().unwrap());
        assert!(error.contains("is not rebuilt yet"), "{way}: {error}");
    }
}

#[test]
fn staged_fill_continues_only_with_the_same_options() {
    let mut sim = start().upgrade_to::<Filling>(b"").unwrap();
    sim.machine().advance(Duration::from_millis(3)).unwrap();
    let begun = sim.machine().data();
    let mut sim = sim.upgrade_to::<FillingAgain>(b"").unwrap();
    assert_eq!(sim.machine().data(), begun);
    let mut sim = sim.upgrade_to::<FillingUnique>(b"").unwrap();
    assert_ne!(sim.machine().data(), begun);
}

#[test]
fn failed_way_back_names_its_row() {
    let sim = Sim::builder().native::<Upgraded>().unwrap();
    let error = format!("{:?}", sim.upgrade_to::<Plain>(b"").err().unwrap());
    assert!(error.contains("`back` of numbers") && error.contains("at the key 7"), "{error}");
}

#[test]
fn panic_on_the_way_back_names_its_row() {
    let mut sim = Sim::builder().native::<Upgraded>().unwrap();
    sim.machine().command_without_session(br#"{"add-zero":{}}"#).unwrap().unwrap();
    let error = format!("{:?}", sim.upgrade_to::<Plain>(b"").err().unwrap());
    assert!(error.contains("no way back, in numbers, at the key 3"), "{error}");
}
