use quorate_guest::prelude::*;

#[derive(Row)]
struct OldPatient {
    name: String,
    history: String,
}

#[derive(Row)]
struct Patient {
    name: String,
}

const OLD_PATIENTS: Table<u64, OldPatient> = Table::new("patients", &[]);
const PATIENTS: Table<u64, Patient> = Table::new("patients", &[]);
const HISTORIES: Map<u64, String> = Map::new("histories");

pub struct Clinic;

#[module(state_version = 2, collections(PATIENTS, HISTORIES))]
impl Clinic {
    #[migrate(from = 1)]
    fn split(cx: &mut Context<Self>) -> Result<()> {
        PATIENTS.migrate_with(cx, |cx, id, OldPatient { name, history }| {
            HISTORIES.insert(cx, &id, &history)?;
            Ok(Patient { name })
        })
    }

    #[migrate_down(to = 1)]
    fn join(cx: &mut Context<Self>) -> Result<()> {
        OLD_PATIENTS.migrate_with(cx, |cx, id, Patient { name }| {
            Ok(OldPatient { name, history: HISTORIES.get(cx, &id)?.unwrap_or_default() })
        })
    }
}
