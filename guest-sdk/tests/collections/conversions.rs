//! Tests *conversions*: calls such as `PRICES.migrate`, which convert a whole table or map in a migration.
//!
//! Version `One` of a shop stores euros, and version `Two` cents. If the rows are too many for one step,
//! `PRICES.migrate` *pauses*: it returns an error, and the next step runs the migration's function from its start.
//! The library then skips the finished conversions, and continues the paused one.
//!
//! The argument of the deployment selects what the migration of `Two` does, including several mistakes.

use quorate_guest::prelude::*;
use quorate_sim::Sim;

const EUROS: Table<u32, u64> = Table::new("prices", &[&BY_EUROS]);
const BY_EUROS: Index<u64, u32, u64> = Index::unique("by-price", |euros| Some(*euros));
const PRICES: Table<u32, Price> = Table::new("prices", &[&BY_CENTS]);
const BY_CENTS: Index<u64, u32, Price> = Index::unique("by-price", |price| Some(price.cents));
const STOCK: Map<u32, u64> = Map::new("stock");
/// Number of times that the code after the conversions has run.
const RUNS: Sequence = Sequence::new("runs");
/// The migration sets this timer. When it fires, it sets `RUNS` to 99.
const SALE: Timers<()> = Timers::new("sale");

#[derive(Serialize, Deserialize)]
struct Price {
    cents: u64,
}

/// The id and the cents of each article, the sum of the stock, and `RUNS`.
type Contents = (Vec<(u32, u64)>, u64, u64);

struct One;

#[module(name = "shop", collections(EUROS, STOCK, RUNS))]
impl One {
    #[command]
    fn fill(cx: &mut Context<Self>, articles: u32) -> Result<()> {
        for id in 0..articles {
            EUROS.insert(cx, &id, &id.into())?;
            STOCK.insert(cx, &id, &1)?;
        }
        Ok(())
    }
}

struct Two;

#[module(name = "shop", state_version = 2, collections(PRICES, STOCK, RUNS))]
impl Two {
    /// Returns the articles with their cents in order of the index, the whole stock, and the runs.
    #[query]
    fn contents(cx: &ReadContext) -> Result<Contents> {
        let rows =
            PRICES.range_by(cx, &BY_CENTS, ..).map(|row| row.map(|(id, price)| (id, price.cents)));
        let stock = STOCK.iter(cx).map(|entry| Ok(entry?.1)).sum::<Result<_>>()?;
        Ok((rows.collect::<Result<_>>()?, stock, RUNS.last(cx)?))
    }

    #[timer(SALE)]
    fn sale(cx: &mut Context<Self>) -> Result<()> {
        RUNS.continue_after(cx, 99)
    }

    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        let in_cents = |euros: u64| Price { cents: 100 * euros };
        match step.argument {
            // Converts the table "prices" twice: from euros to dimes, and then to cents. Dimes are a `u64` too, so the
            // first conversion can write them through `EUROS`.
            b"two versions" => {
                EUROS.migrate(cx, |euros: u64| 10 * euros)?;
                PRICES.migrate(cx, |dimes: u64| Price { cents: 10 * dimes })?;
            }
            // Converts the table with one call. Then converts the stock in explicit steps, of 700 entries each.
            b"own steps" => {
                PRICES.migrate(cx, in_cents)?;
                // The pauses of `PRICES.migrate` must not count in `step.number`. So the first step for the stock,
                // which has no cursor yet, must have the number 0.
                assert_eq!(step.number == 0, step.cursor.is_empty());
                return STOCK
                    .migrate_step(cx, step, 700, |cx, id, n| STOCK.insert(cx, &id, &(2 * n)));
            }
            // Mistake: writes before the conversion, so each step would repeat that write.
            b"write first" => {
                RUNS.next(cx)?;
                PRICES.migrate(cx, in_cents)?;
            }
            // Mistake: drops the error with which `migrate` asks for another step.
            b"ignore pause" => {
                drop(PRICES.migrate(cx, in_cents));
                RUNS.next(cx)?;
            }
            // Mistake: drops the error of a row that cannot be converted.
            b"ignore failure" => drop(PRICES.try_migrate(cx, |_, id, euros| match id {
                2 => Err(Error::new(1, "no price")),
                _ => Ok(in_cents(euros)),
            })),
            // Mistake: gives two rows the same price, although the index is unique.
            b"twins" => PRICES.migrate(cx, |euros: u64| Price { cents: euros / 2 })?,
            _ => PRICES.migrate(cx, in_cents)?,
        }
        STOCK.migrate(cx, |count: u64| 2 * count)?;
        RUNS.next(cx)?;
        let now = cx.time();
        SALE.set(cx, &(), now);
        Ok(MigrationProgress::Done)
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        EUROS.migrate(cx, |price: Price| price.cents / 100)?;
        STOCK.migrate(cx, |count: u64| count / 2)?;
        // A sequence cannot be removed, but it is stored as an item. So remove `RUNS` through an item of its name.
        let runs: Item<u64> = Item::new("runs");
        runs.remove(cx)
    }
}

/// More rows than one step can convert.
const MANY: u32 = 1500;

fn shop(articles: u32) -> Sim<One> {
    let mut sim = Sim::native::<One>();
    sim.fill(articles).unwrap();
    sim
}

fn expected_prices(articles: u32) -> Vec<(u32, u64)> {
    (0..articles).map(|id| (id, 100 * u64::from(id))).collect()
}

#[test]
fn each_value_is_converted_once_in_both_directions() {
    for (articles, argument) in [(0, ""), (3, ""), (MANY, ""), (MANY, "two versions")] {
        let sim = shop(articles);
        let before = sim.state();
        let mut sim = sim.upgrade_to::<Two>(argument.as_bytes()).unwrap();
        assert_eq!(sim.contents(), Ok((expected_prices(articles), 2 * u64::from(articles), 1)));
        sim.advance(std::time::Duration::from_secs(1));
        assert_eq!(sim.contents().unwrap().2, 99, "the timer of the migration fires");
        // Going back to `One` runs `down`, which restores the old bytes. It deletes the count of the timer.
        sim.accept_change("runs");
        assert_eq!(sim.upgrade_to::<One>(b"").unwrap().state(), before);
    }
}

#[test]
fn migration_can_continue_with_its_own_steps() {
    let mut sim = shop(MANY).upgrade_to::<Two>(b"own steps").unwrap();
    // This migration returns before the code that counts the runs.
    assert_eq!(sim.contents(), Ok((expected_prices(MANY), 2 * u64::from(MANY), 0)));
}

#[test]
fn wrong_migration_is_refused_and_changes_nothing() {
    for (articles, argument, expected) in [
        (0, "write first", "migrate prices before all other changes"),
        (MANY, "ignore failure", "no price"),
        (3, "twins", "two rows have the same field"),
    ] {
        let sim = shop(articles);
        let before = sim.state();
        let failed = sim.upgrade_to::<Two>(argument.as_bytes()).unwrap_err();
        assert!(failed.why.to_string().contains(expected), "{}", failed.why);
        assert_eq!(failed.sim.state(), before);
    }
    // Only a table with many rows needs another step.
    let failed = shop(MANY).upgrade_to::<Two>(b"ignore pause").unwrap_err();
    assert!(failed.why.to_string().contains("must return the error"), "{}", failed.why);
}
