//! Tests work that asks `should_yield`, and continues in a timer.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

const ROWS: u32 = 100;
const TEXTS: Map<u32, String> = Map::new("texts");
/// The key is the next id, and the length of the texts.
const REST: Timers<(u32, u32)> = Timers::new("rest");

struct Writer;

#[module(collections(TEXTS))]
impl Writer {
    #[command]
    fn fill(cx: &mut Context<Self>, length: u32) -> Result<()> {
        Self::fill_from(cx, (0, length))
    }

    #[timer(REST)]
    fn fill_from(cx: &mut Context<Self>, rest: (u32, u32)) -> Result<()> {
        let (from, length) = rest;
        for id in from..ROWS {
            if cx.should_yield() {
                REST.set(cx, &(id, length), cx.time());
                break;
            }
            TEXTS.insert(cx, &id, &"x".repeat(length as usize))?;
        }
        Ok(())
    }
}

/// Returns the number of rows that the command has written by itself. The timers must write all others.
fn rows_of_command(mut sim: Sim<Writer>, length: u32) -> usize {
    sim.fill(length).unwrap();
    let rows = sim.state().len();
    sim.advance(Duration::from_secs(1));
    assert_eq!(sim.state().len(), ROWS as usize);
    rows
}

#[test]
fn native_command_yields_after_32_units_or_by_its_writes() {
    assert_eq!(rows_of_command(Sim::native::<Writer>(), 1), 32);
    assert_eq!(rows_of_command(Sim::native::<Writer>(), 100_000), 3);
}

#[test]
fn lower_limit_of_fuel_makes_a_native_command_yield_sooner() {
    let mut sim = Sim::native::<Writer>();
    sim.set_limits(|limits| limits.module.fuel_per_command = 2_000_000);
    assert_eq!(rows_of_command(sim, 1), 1);
}
