//! The check of a deployment objects to a migration that removes rows, or changes binary ones.

use std::collections::BTreeMap;

use quorate_guest::Postcard;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::names;

#[derive(Serialize, Deserialize)]
struct Patient {
    name: String,
    history: Option<String>,
    /// By the name of the doctor.
    visits: BTreeMap<String, Visit>,
}

#[derive(Serialize, Deserialize)]
struct Visit {
    cents: u64,
    is_paid: bool,
}

const PATIENTS: Map<u32, Patient> = Map::new("patients");
const PEOPLE: Map<String, Patient> = Map::new("people");
const GUESTS: Map<u32, Patient> = Map::new("guests");
const NAMES: Set<String> = Set::new("names");
const FEES: Map<u32, (u64, u64), Postcard> = Map::new("fees");
const PRICES: Map<u32, (u64, u64), Postcard> = Map::new("prices");
const IDS: Sequence = Sequence::new("ids");

/// More than one batch of the check.
const PATIENT_COUNT: u32 = 1100;

struct First;

#[module(name = "clinic", collections(PATIENTS, FEES, IDS))]
impl First {
    /// Only the last patient has a history.
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        for id in 1..=PATIENT_COUNT {
            let history = (id == PATIENT_COUNT).then(|| "аллергия".to_owned());
            let visits =
                [("Иванова".to_owned(), Visit { cents: 4500 + u64::from(id), is_paid: false })]
                    .into();
            PATIENTS.insert(
                cx,
                &id,
                &Patient { name: format!("patient {id}"), history, visits },
            )?;
        }
        FEES.insert(cx, &1, &(10, 20))?;
        IDS.next(cx).map(drop)
    }
}

/// Defines the second version of the module: its further options of `#[module]`, and its migration.
macro_rules! version {
    ($name:ident($($option:tt)*), |$cx:ident| $migration:block) => {
        struct $name;

        #[module(
            name = "clinic",
            state_version = 2,
            collections(PATIENTS, PEOPLE, GUESTS, NAMES, FEES, PRICES, IDS),
            $($option)*
        )]
        impl $name {
            #[migrate(from = 1)]
            fn migrate($cx: &mut Context<Self>) -> Result<()> $migration
        }
    };
}

/// Removes all patients, and passes each to `store`.
fn move_patients<M: Module>(
    cx: &mut Context<M>,
    store: impl Fn(&mut Context<M>, u32, Patient) -> Result<()>,
) -> Result<()> {
    for id in 1..=PATIENT_COUNT {
        let patient = PATIENTS.get(cx, &id)?.unwrap();
        PATIENTS.remove(cx, &id)?;
        store(cx, id, patient)?;
    }
    Ok(())
}

fn objections_to<N: ExportedModule>() -> Vec<String> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    names::<_, N>(sim)
}

#[test]
fn field_that_is_forgotten_in_a_move_is_named() {
    version!(ToPeople(), |cx| {
        move_patients(cx, |cx, _, old| {
            PEOPLE.insert(cx, &old.name.clone(), &Patient { history: None, ..old })
        })
    });
    assert_eq!(objections_to::<ToPeople>(), ["patients.history"]);

    version!(Renumbered(), |cx| {
        move_patients(cx, |cx, id, old| {
            PATIENTS.insert(cx, &(id + 10_000), &Patient { visits: BTreeMap::new(), ..old })
        })
    });
    assert_eq!(objections_to::<Renumbered>(), ["patients.visits.*.cents"]);
}

#[test]
fn complete_move_has_no_objection() {
    version!(Moved(), |cx| {
        IDS.next(cx)?;
        move_patients(cx, |cx, _, old| PEOPLE.insert(cx, &old.name, &old))
    });
    assert!(objections_to::<Moved>().is_empty());
}

#[test]
fn row_that_is_overwritten_by_a_moved_one_is_named() {
    version!(Colliding(), |cx| {
        let moved = PATIENTS.get(cx, &1)?.unwrap();
        PATIENTS.remove(cx, &1)?;
        PATIENTS.insert(cx, &2, &moved)
    });
    let expected = ["patients.name", "patients.visits.*.cents"];
    assert_eq!(objections_to::<Colliding>(), expected);

    // Each row takes the key of one that has moved before.
    version!(Shifted(), |cx| {
        move_patients(cx, |cx, id, old| PATIENTS.insert(cx, &(id - 1), &old))
    });
    assert!(objections_to::<Shifted>().is_empty());
}

#[test]
fn value_may_move_into_a_key_or_be_dropped() {
    version!(OnlyNames(dropped("patients.history", "patients.visits")), |cx| {
        move_patients(cx, |cx, _, old| NAMES.insert(cx, &old.name).map(drop))
    });
    assert!(objections_to::<OnlyNames>().is_empty());
}

#[test]
fn deleted_row_is_named_unless_its_collection_is_dropped() {
    version!(Filtered(), |cx| { PATIENTS.remove(cx, &7).map(drop) });
    assert_eq!(objections_to::<Filtered>(), ["patients.name", "patients.visits.*.cents"]);

    version!(Deleted(dropped("patients")), |cx| { cx.delete_collection("patients") });
    assert!(objections_to::<Deleted>().is_empty());
}

#[test]
fn rows_are_followed_into_a_renamed_collection() {
    version!(Renamed(), |cx| {
        cx.rename_collection("fees", "prices")?;
        cx.rename_collection("patients", "guests")?;
        GUESTS.remove(cx, &7).map(drop)
    });
    assert_eq!(objections_to::<Renamed>(), ["patients.name", "patients.visits.*.cents"]);
}

#[test]
fn changed_binary_rows_are_not_passed_in_silence() {
    version!(Halved(), |cx| { FEES.migrate(cx, |(first, _): (u64, u64)| (first, 0)) });
    assert_eq!(objections_to::<Halved>(), ["fees"]);
}
