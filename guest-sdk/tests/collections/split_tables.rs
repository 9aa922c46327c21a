//! Tests migrations that read a table which has had a row upgrade, and write to other collections.
//!
//! `First` stores the command of each job. `Second` adds a team with a row upgrade, and `Third` moves the command to a
//! map. The argument of its deployment selects the method.

use std::time::Duration;

use quorate_guest::Upgrade;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

#[derive(Row)]
struct FirstJob {
    command: String,
}

#[derive(Row)]
struct SecondJob {
    team: String,
    command: String,
}

#[derive(Row)]
struct Job {
    team: String,
}

const TEAMS: Upgrade<FirstJob, SecondJob> =
    Upgrade::new(2, |FirstJob { command }| SecondJob { team: "web".to_owned(), command });
const FIRST: Table<u32, FirstJob> = Table::new("jobs", &[]);
const SECOND: Table<u32, SecondJob> = Table::new("jobs", &[]).upgrades(&[&TEAMS]);
const SECOND_AS_MAP: Map<u32, SecondJob> = Map::new("jobs");
const JOBS: Table<u32, Job> = Table::new("jobs", &[&BY_TEAM]).version(2);
const BY_TEAM: Index<String, u32, Job> = Index::new("by-team", |job| Some(job.team.clone()));
const COMMANDS: Map<u32, String> = Map::new("commands");

/// More rows than one step can convert.
const ROWS: u32 = 1500;

struct First;

#[module(name = "jobs", collections(FIRST))]
impl First {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        (0..ROWS)
            .try_for_each(|id| FIRST.insert(cx, &id, &FirstJob { command: format!("run {id}") }))
    }
}

struct Second;

#[module(name = "jobs", state_version = 2, collections(SECOND))]
impl Second {}

struct Third;

fn split(cx: &mut Context<Third>, id: u32, old: SecondJob) -> Result<()> {
    COMMANDS.insert(cx, &id, &old.command)?;
    SECOND.remove(cx, &id)?;
    JOBS.insert(cx, &id, &Job { team: old.team })
}

#[module(name = "jobs", state_version = 3, collections(JOBS, COMMANDS))]
impl Third {
    /// Returns the commands of a team, through the index.
    #[query]
    fn commands(cx: &ReadContext, team: String) -> Result<Vec<Option<String>>> {
        BY_TEAM.keys(cx, &team).map(|id| COMMANDS.get(cx, &id?)).collect()
    }

    #[migrate(from = 2)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        match step.argument {
            b"table step" => return SECOND.migrate_step(cx, step, 700, split),
            b"map step" => return SECOND_AS_MAP.migrate_step(cx, step, 700, split),
            b"table each" => SECOND.migrate_each(cx, split)?,
            b"map each" => SECOND_AS_MAP.migrate_each(cx, split)?,
            b"map get" => drop(SECOND_AS_MAP.get(cx, &0)?),
            // The second conversion goes around the index that the first has rebuilt.
            b"bypass" => {
                JOBS.migrate_with(cx, |cx, id, old: SecondJob| {
                    COMMANDS.insert(cx, &id, &old.command)?;
                    Ok(Job { team: "none".to_owned() })
                })?;
                let unindexed: Table<u32, Job> = Table::new("jobs", &[]).version(2);
                let job = Job { team: "web".to_owned() };
                COMMANDS.migrate_each(cx, |cx, id, _| unindexed.insert(cx, &id, &job))?;
            }
            _ => JOBS.migrate_with(cx, |cx, id, SecondJob { team, command }| {
                COMMANDS.insert(cx, &id, &command)?;
                Ok(Job { team })
            })?,
        }
        Ok(MigrationProgress::Done)
    }

    #[migrate_down(to = 2)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        SECOND.migrate_with(cx, |cx, id, Job { team }| {
            let command = COMMANDS.get(cx, &id)?.unwrap_or_default();
            COMMANDS.remove(cx, &id)?;
            Ok(SecondJob { team, command })
        })
    }
}

fn upgraded() -> Sim<Second> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    let mut sim = sim.upgrade_to::<Second>(b"").unwrap();
    sim.advance(Duration::from_secs(1));
    sim
}

#[test]
fn each_method_splits_an_upgraded_table() {
    let commands: Vec<_> = (0..ROWS).map(|id| Some(format!("run {id}"))).collect();
    for method in ["", "table step", "map step", "table each", "map each", "bypass"] {
        let mut sim = upgraded().upgrade_to::<Third>(method.as_bytes()).unwrap();
        assert!(sim.commands("web").unwrap() == commands, "{method}");
    }
}

#[test]
fn rollback_joins_the_rows_again() {
    let rows = |sim: &Sim<Second>| {
        let mut state = sim.state();
        state.retain(|key, _| key.starts_with(b"jobs\0") || key.starts_with(b"commands\0"));
        state
    };
    let sim = upgraded();
    let before = rows(&sim);
    let sim = sim.upgrade_to::<Third>(b"").unwrap().upgrade_to::<Second>(b"").unwrap();
    assert!(rows(&sim) == before);
}

#[test]
fn read_without_versions_names_the_version_of_the_row() {
    let failed = upgraded().upgrade_to::<Third>(b"map get").unwrap_err();
    assert!(failed.why.to_string().contains("a table with .version(2)"), "{}", failed.why);
}

#[test]
fn handle_without_versions_waits_until_all_rows_have_one_version() {
    for method in ["map step", "map each"] {
        let mut sim = Sim::native::<First>();
        sim.fill().unwrap();
        let sim = sim.upgrade_to::<Second>(b"").unwrap();
        let mut sim = sim.upgrade_to::<Third>(method.as_bytes()).unwrap();
        assert_eq!(sim.commands("web").unwrap().len(), ROWS as usize);
    }
}
