//! Tests that steps end by their work. Native code uses no fuel, so the work here is writing: each tiny row becomes so
//! large that three of them fill a step.

use std::time::Duration;

use quorate_guest::Upgrade;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

const ROWS: u32 = 12;
const LENGTH: usize = 100_000;

const LENGTHS: Map<u32, usize> = Map::new("rows");
const EXPAND: Upgrade<usize, String> = Upgrade::new(2, |length| "x".repeat(length));
const TEXTS: Table<u32, String> = Table::new("rows", &[]).upgrades(&[&EXPAND]);
const VISITED: Map<u32, String> = Map::new("visited");

struct Tiny;

#[module(name = "texts", collections(LENGTHS))]
impl Tiny {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        (0..ROWS).try_for_each(|id| LENGTHS.insert(cx, &id, &LENGTH))
    }
}

struct Upgraded;

#[module(name = "texts", state_version = 2, collections(TEXTS))]
impl Upgraded {}

struct Migrated;

#[module(name = "texts", state_version = 2, collections(LENGTHS, VISITED))]
impl Migrated {
    #[migrate(from = 1)]
    fn visit(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        LENGTHS.migrate_step(cx, step, 1000, |cx, id, length| {
            log!(cx, Level::Info, "{}", step.number);
            VISITED.insert(cx, &id, &"x".repeat(length))
        })
    }
}

fn filled() -> Sim<Tiny> {
    let mut sim = Sim::native::<Tiny>();
    sim.fill().unwrap();
    sim
}

#[test]
fn background_step_ends_by_its_writes() {
    let mut sim = filled();
    sim.accept_change("rows");
    let mut sim = sim.upgrade_to::<Upgraded>(b"").unwrap();
    let mut converted = 0;
    for _ in 0..ROWS {
        sim.advance(Duration::from_millis(1));
        let before = converted;
        converted = sim.state().values().filter(|value| value.len() > LENGTH).count();
        assert!(converted - before <= 3, "from {before} to {converted}");
    }
    assert_eq!(converted, ROWS as usize);
}

#[test]
fn step_of_an_author_ends_by_its_writes_before_its_limit() {
    let sim = filled().upgrade_to::<Migrated>(b"").unwrap();
    let steps: Vec<u32> = sim.logged().iter().map(|(_, step)| step.parse().unwrap()).collect();
    assert_eq!(steps, Vec::from_iter((0..ROWS).map(|id| id / 3)));
}
