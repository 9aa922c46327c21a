//! Tests upgrades of rows and staged indexes, which change a table while commands run, and the mistakes that an author
//! can make with them.
//!
//! An *upgrade* converts an old row whenever it is read, and a background task rewrites the stored rows. A *staged*
//! index is filled in the background, and cannot be read until the next deployment.
//!
//! Each test starts with the version `InEuros` of a module, and deploys other versions over it with `upgrade_to`. The
//! argument `b""` of that method is passed to the migration.

use std::time::Duration;

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

#[derive(Serialize, Deserialize)]
struct OldVisit {
    phone: String,
    euros: u64,
}

#[derive(Serialize, Deserialize)]
struct Visit {
    phone: String,
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct VisitWithoutPhone {
    euros: u64,
    room: String,
}

const OLD_BY_PHONE: Index<String, u32, OldVisit> =
    Index::new("by-phone", |visit| Some(visit.phone.clone()));
const BY_PHONE: Index<String, u32, Visit> =
    Index::new("by-phone", |visit| Some(visit.phone.clone()));
const BY_CENTS: Index<u64, u32, Visit> = Index::unique("by-cents", |visit| Some(visit.cents));
const STAGED_BY_CENTS: Index<u64, u32, Visit> = BY_CENTS.staged();

/// Converts rows to version 2, the `state_version` of the module that brings this upgrade. A rollback runs `back`.
const CENTS: Upgrade<OldVisit, Visit> = Upgrade::new(2, to_cents).back(to_euros);
/// Loses the phone.
const ROOMS: Upgrade<OldVisit, VisitWithoutPhone> =
    Upgrade::new(2, |old: OldVisit| VisitWithoutPhone { euros: old.euros, room: "R1".to_owned() });
/// Panics at visit 2.
const PICKY: Upgrade<OldVisit, Visit> = Upgrade::new(2, |old: OldVisit| {
    assert_ne!(old.euros, 2, "no such price");
    to_cents(old)
});

// Each version of the module lists one of these tables. Tables with the same name read the same stored rows.
// `.version(2)` declares that all rows have reached version 2, and takes the place of the upgrade to that version.
const OLD_VISITS: Table<u32, OldVisit> = Table::new("visits", &[&OLD_BY_PHONE]);
const VISITS: Table<u32, Visit> = Table::new("visits", &[&BY_PHONE]).upgrades(&[&CENTS]);
const STAGING: Table<u32, Visit> =
    Table::new("visits", &[&BY_PHONE, &STAGED_BY_CENTS]).upgrades(&[&CENTS]);
const INDEXED: Table<u32, Visit> = Table::new("visits", &[&BY_PHONE, &BY_CENTS]).version(2);
const FORGETFUL: Table<u32, VisitWithoutPhone> = Table::new("visits", &[]).upgrades(&[&ROOMS]);
const FAILING: Table<u32, Visit> = Table::new("visits", &[]).upgrades(&[&PICKY]);
const UNVERSIONED: Table<u32, Visit> = Table::new("visits", &[&BY_PHONE]);
const STAYS: Table<u32, Visit> = Table::new("stays", &[]);
/// Converts cents to tenths of a cent.
const MILLS: Upgrade<Visit, Visit> =
    Upgrade::new(3, |old: Visit| Visit { cents: 10 * old.cents, ..old });
const IN_MILLS: Table<u32, Visit> = Table::new("visits", &[]).upgrades(&[&MILLS]);

fn to_cents(old: OldVisit) -> Visit {
    Visit { phone: old.phone, cents: 100 * old.euros }
}

fn to_euros(visit: Visit) -> OldVisit {
    OldVisit { phone: visit.phone, euros: visit.cents / 100 }
}

/// Defines a version of the module with these options and functions.
macro_rules! version {
    ($name:ident($($option:tt)*) { $($function:tt)* }) => {
        struct $name;

        #[module(name = "clinic", $($option)*)]
        impl $name {
            $($function)*
        }
    };
}

version!(InEuros(collections(OLD_VISITS)) {
    #[command]
    fn fill(cx: &mut Context<Self>, count: u32) -> Result<()> {
        let visit = |id: u32| OldVisit { phone: format!("+49{id}"), euros: id.into() };
        (0..count).try_for_each(|id| OLD_VISITS.insert(cx, &id, &visit(id)))
    }
});
version!(InCents(state_version = 2, collections(VISITS)) {
    #[query]
    fn cents_of(cx: &ReadContext, phone: String) -> Result<Option<u64>> {
        Ok(VISITS.find_by(cx, &BY_PHONE, &phone)?.map(|(_, visit)| visit.cents))
    }
});
version!(Staging(state_version = 2, collections(STAGING)) {
    #[command]
    fn set_cents(cx: &mut Context<Self>, id: u32, cents: u64) -> Result<()> {
        STAGING.patch(cx, &id, |visit| visit.cents = cents).map(drop)
    }

    #[query]
    fn read_too_early(cx: &ReadContext) -> Result<Option<u32>> {
        STAGED_BY_CENTS.find(cx, &100)
    }
});
version!(Indexed(state_version = 2, collections(INDEXED)) {
    #[query]
    fn count_entries(cx: &ReadContext) -> Result<usize> {
        Ok(INDEXED.range_by(cx, &BY_CENTS, ..).collect::<Result<Vec<_>>>()?.len())
    }
});
version!(Forgetful(state_version = 2, collections(FORGETFUL)) {});
version!(Dropping(state_version = 2, collections(FORGETFUL), dropped("visits.phone")) {});
version!(Failing(state_version = 2, collections(FAILING)) {});
// Has neither the upgrade to cents nor `.version(2)`.
version!(Unversioned(state_version = 2, collections(UNVERSIONED)) {});
// Raises the state version to 2, but leaves the rows in euros. `InCents` cannot be deployed after it, because the
// upgrade `CENTS` is only for data from before version 2.
version!(StillInEuros(state_version = 2, collections(OLD_VISITS)) {
    #[migrate(from = 1)]
    fn keep(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
});
// The next two versions follow `InCents`. Their migrations need all rows in the same version.
version!(Doubled(state_version = 3, collections(INDEXED)) {
    #[migrate(from = 2)]
    fn double(cx: &mut Context<Self>) -> Result<()> {
        INDEXED.migrate(cx, |old: Visit| Visit { cents: 2 * old.cents, ..old })
    }
});
version!(Renamed(state_version = 3, collections(STAYS)) {
    #[migrate(from = 2)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("visits", "stays")?;
        STAYS.migrate(cx, |old: Visit| old)
    }
});
// Jumps from version 1 to 3, with a mistake. Its migration converts euros to cents, and expects the upgrade `MILLS` to
// do the rest. But the migrated rows already have version 3, so `MILLS` would never convert them.
version!(MigratedAndUpgraded(state_version = 3, collections(IN_MILLS)) {
    #[migrate(from = 1)]
    fn migrate_to_cents(cx: &mut Context<Self>) -> Result<()> {
        IN_MILLS.migrate(cx, to_cents)
    }
});

/// The number of rows in a large table. Above 4096, a deployment compares only a sample of the rows with the indexes.
const MANY: u32 = 4200;

/// Starts `InEuros` with this many visits. Visit 7 has the phone "+497", and costs 7 euros.
fn clinic(visits: u32) -> Sim<InEuros> {
    let mut sim = Sim::native::<InEuros>();
    sim.fill(visits).unwrap();
    sim
}

/// Returns the stored bytes of a visit. A converted row begins with its version, as in `v2 {..}`.
fn stored_row<M>(sim: &Sim<M>, id: u32) -> String {
    let key = [b"visits\0", &id.to_be_bytes()[..]].concat();
    String::from_utf8(sim.state()[&key].clone()).unwrap()
}

/// Deploys `N`, and returns the reason why that is refused.
#[track_caller]
fn refusal<N: ExportedModule>(sim: Sim<impl Sized>) -> String {
    sim.upgrade_to::<N>(b"").map(drop).unwrap_err().why.to_string()
}

#[test]
fn large_table_is_upgraded_in_one_entry_and_converted_afterwards() {
    // The index of the last log entry shows how many entries the deployment takes.
    let mut sim = clinic(MANY);
    let index = sim.machine().index();
    let mut sim = sim.upgrade_to::<InCents>(b"").unwrap();
    assert_eq!(sim.machine().index(), index + 2, "the upload, and the activation");
    assert_eq!(sim.cents_of("+497"), Ok(Some(700)));
    assert_eq!(stored_row(&sim, 7), r#"{"phone":"+497","euros":7}"#);

    // A background step runs each millisecond, and converts about 1500 rows. So 2 ms are enough for the first rows,
    // but not for the last.
    sim.advance(Duration::from_millis(2));
    assert_eq!(stored_row(&sim, 7), r#"v2 {"phone":"+497","cents":700}"#);
    assert!(stored_row(&sim, MANY - 1).starts_with('{'));
    assert_eq!(sim.cents_of("+497"), Ok(Some(700)));

    // A rollback converts the rows back.
    let sim = sim.upgrade_to::<InEuros>(b"").unwrap();
    assert_eq!(sim.state(), clinic(MANY).state());
}

#[test]
fn second_deployment_waits_for_the_staged_index_and_names_its_duplicates() {
    let mut sim = clinic(MANY).upgrade_to::<Staging>(b"").unwrap();
    assert!(sim.read_too_early().unwrap_err().to_string().contains("is staged"));
    // Visit 7 already has this price.
    sim.set_cents(9, 700).unwrap();
    let failed = sim.upgrade_to::<Indexed>(b"").unwrap_err();
    assert!(failed.why.to_string().contains("first fix the row 7 or 9"), "{}", failed.why);

    let mut sim = failed.sim;
    sim.set_cents(9, 701).unwrap();
    let index = sim.machine().index();
    let mut sim = sim.upgrade_to::<Indexed>(b"").unwrap();
    assert_eq!(sim.machine().index(), index + 2, "the index is not filled again");
    assert_eq!(sim.count_entries(), Ok(MANY as usize));
}

#[test]
fn migration_waits_for_the_conversion() {
    let mut sim = clinic(3).upgrade_to::<InCents>(b"").unwrap();
    sim.accept_change("visits.cents");
    // No time has passed, so the rows are still old. The simulator finishes their conversion before it migrates.
    let sim = sim.upgrade_to::<Doubled>(b"").unwrap();
    // 2 euros have become 200 cents, and were then doubled. The row keeps `v2`, the version of the table `INDEXED`.
    assert_eq!(stored_row(&sim, 2), r#"v2 {"phone":"+492","cents":400}"#);
}

#[test]
fn rename_waits_for_the_conversion() {
    let mut sim = clinic(3).upgrade_to::<InCents>(b"").unwrap();
    sim.accept_change("visits");
    let sim = sim.upgrade_to::<Renamed>(b"").unwrap();
    // Visit 2 is in cents. It has no prefix `v2`, because the table `STAYS` has no upgrades.
    // The key is the name of the table, a zero byte, and the id 2 in four bytes.
    assert_eq!(sim.state()[&b"stays\0\0\0\0\x02"[..]], br#"{"phone":"+492","cents":200}"#);
}

#[test]
fn migration_that_would_skip_an_upgrade_is_refused() {
    let refusal = refusal::<MigratedAndUpgraded>(clinic(3));
    assert!(refusal.contains("would skip the upgrade to version 3"), "{refusal}");
}

#[test]
fn upgrade_that_ignores_a_field_is_refused_although_it_adds_another() {
    let refusal = refusal::<Forgetful>(clinic(3));
    assert!(refusal.contains("visits.phone: the conversion removes"), "{refusal}");
    clinic(3).upgrade_to::<Dropping>(b"").unwrap();
}

#[test]
fn upgrade_that_fails_for_a_row_is_refused() {
    // The simulator panics if the new module cannot read the data.
    let panic = std::panic::catch_unwind(|| drop(clinic(4).upgrade_to::<Failing>(b"")));
    let message = panic.unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("in visits, at the key 2"), "{message}");
}

#[test]
fn upgrade_is_neither_removed_nor_added_without_its_version() {
    let converted = clinic(3).upgrade_to::<InCents>(b"").unwrap();
    let removed = refusal::<Unversioned>(converted);
    assert!(removed.contains("replace it with .version(2)"), "{removed}");

    let late = refusal::<InCents>(clinic(3).upgrade_to::<StillInEuros>(b"").unwrap());
    assert!(
        late.contains("the upgrade to version 2 would convert rows that are not older"),
        "{late}"
    );
}
