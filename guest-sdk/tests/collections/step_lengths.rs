//! The result of a migration does not depend on where its steps end, or the migration is refused.

use std::cell::Cell;
use std::collections::BTreeSet;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

/// More rows than one step can visit.
const MANY: u32 = 3000;

const ORDERS: Map<u32, u64> = Map::new("orders");
const TOTAL: Item<u64> = Item::new("total");
const COUNTER: Sequence = Sequence::new("counter");
const NOTES: Map<u32, Vec<u64>> = Map::new("notes");

struct Before;

#[module(name = "shop", collections(ORDERS))]
impl Before {
    /// The first and the last order have 1 cent, and all others have different amounts.
    #[command]
    fn fill(cx: &mut Context<Self>, count: u32) -> Result<()> {
        (0..count).try_for_each(|id| ORDERS.insert(cx, &id, &u64::from(1 + id % (count - 1))))
    }
}

struct After;

#[module(name = "shop", state_version = 2, collections(ORDERS, TOTAL, COUNTER, NOTES))]
impl After {
    #[query]
    fn total(cx: &ReadContext) -> Result<Option<u64>> {
        TOTAL.get(cx)
    }

    /// Returns the different values at this position of the notes.
    #[query]
    fn noted(cx: &ReadContext, position: usize) -> Result<BTreeSet<u64>> {
        NOTES.iter(cx).map(|entry| entry.map(|(_, note)| note[position])).collect()
    }

    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        match step.argument {
            b"stored" => ORDERS.migrate_each(cx, |cx, id, cents| {
                let total = TOTAL.get(cx)?.unwrap_or(0) + cents;
                TOTAL.set(cx, &total)?;
                let number = COUNTER.next(cx)?;
                NOTES.insert(cx, &id, &vec![number])
            })?,
            b"random" => {
                let batch = cx.random().next_u64();
                ORDERS.migrate_each(cx, |cx, id, _| {
                    let own = cx.random().next_u64();
                    let note = vec![own, batch, cx.time().as_micros(), cx.log_index()];
                    NOTES.insert(cx, &id, &note)
                })?;
                let afterwards = cx.random().next_u64();
                TOTAL.set(cx, &afterwards)?;
            }
            b"sum" => sum_in_a_variable(cx)?,
            // The short steps have grown by the time that they reach the two notes.
            b"small after large" => {
                ORDERS.migrate_each(cx, |cx, id, cents| match id {
                    0 | 1 => NOTES.insert(cx, &id, &vec![cents]),
                    _ => Ok(()),
                })?;
                let mut count = 0;
                NOTES.migrate_each(cx, |_, _, _| {
                    count += 1;
                    Ok(())
                })?;
                TOTAL.set(cx, &count)?;
            }
            b"counter" => {
                let counter = Cell::new(0);
                ORDERS.migrate_each(cx, |cx, id, _| {
                    NOTES.insert(cx, &id, &vec![counter.replace(counter.get() + 1)])
                })?;
            }
            // Only the first row changes the variable.
            b"found" => {
                let mut found = Vec::new();
                ORDERS.migrate_each(cx, |cx, id, cents| {
                    if id == 0 {
                        found.push(cents);
                    }
                    NOTES.insert(cx, &id, &vec![cents])
                })?;
                TOTAL.set(cx, &found.iter().sum())?;
            }
            // Only the last row depends on another one.
            b"duplicates" => {
                let mut seen = BTreeSet::new();
                ORDERS.migrate_each(cx, |cx, id, cents| {
                    NOTES.insert(cx, &id, &vec![u64::from(seen.insert(cents))])
                })?;
            }
            b"early read" => {
                let earlier = TOTAL.get(cx)?.unwrap_or(0);
                ORDERS.migrate_each(cx, |cx, id, cents| {
                    TOTAL.set(cx, &cents)?;
                    NOTES.insert(cx, &id, &vec![earlier])
                })?;
            }
            b"own steps" => {
                let mut counter = 0;
                return ORDERS.migrate_step(cx, step, 100, |cx, id, _| {
                    counter += 1;
                    NOTES.insert(cx, &id, &vec![counter])
                });
            }
            _ => {}
        }
        Ok(MigrationProgress::Done)
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<()> {
        if step.argument == b"sum down" { sum_in_a_variable(cx) } else { Ok(()) }
    }
}

fn sum_in_a_variable(cx: &mut Context<After>) -> Result<()> {
    let mut sum = 0;
    ORDERS.migrate_each(cx, |_, _, cents| {
        sum += cents;
        Ok(())
    })?;
    TOTAL.set(cx, &sum)
}

fn shop(orders: u32) -> Sim<Before> {
    let mut sim = Sim::native::<Before>();
    sim.fill(orders).unwrap();
    sim
}

#[track_caller]
fn assert_names_the_cause(why: &str, collection: &str) {
    assert!(why.contains("the result depends on where the steps end"), "{why}");
    assert!(why.contains("in an item, a sequence or a map"), "{why}");
    assert!(why.ends_with(&format!("different values in {collection}")), "{why}");
}

#[test]
fn migration_that_keeps_state_between_rows_is_refused() {
    for (orders, argument, collection) in [
        (10, "sum", "total"),
        (10, "counter", "notes"),
        (10, "found", "total"),
        (10, "duplicates", "notes"),
        (10, "early read", "notes"),
        (10, "own steps", "notes"),
        (MANY, "found", "total"),
        (MANY, "duplicates", "notes"),
        (MANY, "small after large", "total"),
    ] {
        let sim = shop(orders);
        let before = sim.state();
        let failed = sim.upgrade_to::<After>(argument.as_bytes()).unwrap_err();
        assert_names_the_cause(&failed.why.to_string(), collection);
        assert_eq!(failed.sim.state(), before, "{argument}");
    }
}

#[test]
fn way_back_that_keeps_state_between_rows_is_refused() {
    let sim = shop(10).upgrade_to::<After>(b"").unwrap();
    let failed = sim.upgrade_to::<Before>(b"sum down").unwrap_err();
    assert_names_the_cause(&failed.why.to_string(), "total");
}

#[test]
fn sum_and_counter_in_the_store_outlast_the_steps() {
    let mut sim = shop(MANY).upgrade_to::<After>(b"stored").unwrap();
    let count = u64::from(MANY);
    assert_eq!(sim.total(), Ok(Some(count * (count - 1) / 2 + 1)));
    assert_eq!(sim.noted(0), Ok((1..=count).collect()));
}

#[test]
fn steps_share_their_time_and_continue_their_random_numbers() {
    let mut sim = shop(MANY).upgrade_to::<After>(b"random").unwrap();
    let own = sim.noted(0).unwrap();
    assert_eq!(own.len(), MANY as usize);
    for position in 1..=3 {
        assert_eq!(sim.noted(position).unwrap().len(), 1, "{position}");
    }
    let afterwards = sim.total().unwrap().unwrap();
    assert!(!own.contains(&afterwards) && !sim.noted(1).unwrap().contains(&afterwards));
}
