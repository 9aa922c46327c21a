//! The check of a deployment objects to a removed field if it cannot tell whether a new field has taken its place.

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::objections;

#[derive(Serialize, Deserialize)]
struct OldPatient {
    name: String,
    history: String,
    /// Has more parts than the check changes in its experiment with a row upgrade.
    address: Address,
}

#[derive(Serialize, Deserialize)]
struct Address {
    city: String,
    country: String,
    number: u32,
    postcode: String,
    street: String,
}

/// Lacks the history.
#[derive(Serialize, Deserialize)]
struct Patient {
    name: String,
    address: Address,
    ward: u32,
}

const OLD_PATIENTS: Map<u32, OldPatient> = Map::new("patients");
const PATIENTS: Map<u32, Patient> = Map::new("patients");
const HISTORIES: Map<u32, String> = Map::new("histories");

struct First;

#[module(name = "clinic", collections(OLD_PATIENTS))]
impl First {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        let address = Address {
            city: "Казань".to_owned(),
            country: "RU".to_owned(),
            number: 12,
            postcode: "420111".to_owned(),
            street: "Баумана".to_owned(),
        };
        let patient =
            OldPatient {
                name: "Анна".to_owned(), history: "аллергия".to_owned(), address
            };
        OLD_PATIENTS.insert(cx, &1, &patient)
    }
}

fn without_history(OldPatient { name, address, .. }: OldPatient) -> Patient {
    Patient { name, address, ward: 3 }
}

fn objections_to<N: ExportedModule>() -> Vec<String> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    objections::<_, N>(sim)
}

fn replaced(path: &str) -> [String; 1] {
    [format!(
        "{path}: the new module lacks this field, and the check cannot tell whether new fields keep its values"
    )]
}

#[test]
fn field_that_a_migration_forgets_beside_a_new_one_is_named() {
    struct Forgetful;

    #[module(name = "clinic", state_version = 2, collections(PATIENTS))]
    impl Forgetful {
        #[migrate(from = 1)]
        fn migrate(cx: &mut Context<Self>) -> Result<()> {
            PATIENTS.migrate(cx, without_history)
        }
    }

    assert_eq!(objections_to::<Forgetful>(), replaced("patients.history"));
}

#[test]
fn dropped_field_has_no_objection() {
    struct Dropping;

    #[module(
        name = "clinic",
        state_version = 2,
        collections(PATIENTS),
        dropped("patients.history")
    )]
    impl Dropping {
        #[migrate(from = 1)]
        fn migrate(cx: &mut Context<Self>) -> Result<()> {
            PATIENTS.migrate(cx, without_history)
        }
    }

    assert!(objections_to::<Dropping>().is_empty());
}

#[test]
fn moved_field_has_no_objection() {
    struct Moving;

    #[module(name = "clinic", state_version = 2, collections(PATIENTS, HISTORIES))]
    impl Moving {
        #[migrate(from = 1)]
        fn migrate(cx: &mut Context<Self>) -> Result<()> {
            let old = OLD_PATIENTS.get(cx, &1)?.unwrap();
            HISTORIES.insert(cx, &1, &old.history)?;
            PATIENTS.insert(cx, &1, &without_history(old))
        }
    }

    assert!(objections_to::<Moving>().is_empty());
}

#[test]
fn field_that_a_row_upgrade_may_ignore_is_named() {
    #[derive(Serialize, Deserialize)]
    struct WardPatient {
        name: String,
        history: String,
        ward: u32,
    }

    const TO_WARDS: Upgrade<OldPatient, WardPatient> = Upgrade::new(2, |old: OldPatient| {
        WardPatient { name: old.name, history: old.history, ward: 3 }
    });
    const UPGRADED: Table<u32, WardPatient> = Table::new("patients", &[]).upgrades(&[&TO_WARDS]);

    struct Upgrading;

    #[module(name = "clinic", state_version = 2, collections(UPGRADED))]
    impl Upgrading {}

    assert_eq!(objections_to::<Upgrading>(), replaced("patients.address"));
}
