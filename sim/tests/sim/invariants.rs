//! Invariants in the simulator: after each step, and in the check before an upgrade.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::{Failure, Problem, Sim, StartError};

const CENTS: Map<String, u64> = Map::new("cents");
const TOTAL: Item<u64> = Item::new("total");
const HOLDER: Item<(SessionId, Timestamp)> = Item::new("holder");
const INTEREST: Timers<()> = Timers::new("interest");
const LEASE: Duration = Duration::from_secs(60);

fn check_total(cx: &ReadContext) -> Result<()> {
    let sum = CENTS.iter(cx).map(|entry| Ok(entry?.1)).sum::<Result<u64>>()?;
    let total = TOTAL.get(cx)?.unwrap_or(0);
    if sum == total { Ok(()) } else { Err(Error::other(format_args!("{sum} is not {total}"))) }
}

fn deposit<M: Module>(cx: &mut Context<M>, account: &str, cents: u64) -> Result<()> {
    let total = TOTAL.get(cx)?.unwrap_or(0);
    TOTAL.set(cx, &(total + cents))?;
    let balance = CENTS.get(cx, account)?.unwrap_or(0);
    CENTS.insert(cx, account, &(balance + cents))
}

/// Has a bug for each kind of step.
pub(crate) struct Bank;

#[module(name = "bank", collections(CENTS, TOTAL, HOLDER))]
impl Bank {
    #[command(users)]
    fn deposit(cx: &mut Context<Self>, _: quorate_guest::Sender, cents: u32) -> Result<()> {
        deposit(cx, "ann", cents.into())
    }

    #[command]
    fn forge(cx: &mut Context<Self>) -> Result<()> {
        CENTS.insert(cx, "eve", &7)
    }

    #[command]
    fn promise_interest(cx: &mut Context<Self>) -> Result<()> {
        INTEREST.set(cx, &(), cx.time().after(LEASE));
        Ok(())
    }

    #[timer(INTEREST)]
    fn pay_interest(cx: &mut Context<Self>) -> Result<()> {
        Self::forge(cx)
    }

    #[command]
    fn lock(cx: &mut Context<Self>) -> Result<()> {
        let holder = (cx.require_session()?, cx.time().after(LEASE));
        HOLDER.set(cx, &holder)
    }

    #[query(public)]
    fn total(cx: &ReadContext) -> Result<u64> {
        Ok(TOTAL.get(cx)?.unwrap_or(0))
    }

    #[invariant]
    fn total_is_the_sum(cx: &ReadContext) -> Result<()> {
        check_total(cx)
    }

    #[invariant]
    fn lock_ends(cx: &ReadContext) -> Result<()> {
        if let Some((session, end)) = HOLDER.get(cx)? {
            assert!(cx.has_session(session), "the holder is gone");
            assert!(cx.time() <= end, "the lease is over");
        }
        Ok(())
    }
}

/// Defines a later version of the bank, whose migrations in both directions apply `$convert` to each balance.
macro_rules! version {
    ($name:ident, $invariant:ident, $convert:expr) => {
        pub(crate) struct $name;

        #[module(name = "bank", state_version = 2, collections(CENTS, TOTAL, HOLDER))]
        impl $name {
            #[command]
            fn counterfeit(cx: &mut Context<Self>) -> Result<()> {
                CENTS.insert(cx, "mal", &3)
            }

            #[migrate(from = 1)]
            fn convert(cx: &mut Context<Self>) -> Result<()> {
                let convert: fn(u64) -> u64 = $convert;
                for (account, cents) in CENTS.iter(cx).collect::<Result<Vec<_>>>()? {
                    CENTS.insert(cx, &account, &convert(cents))?;
                }
                Ok(())
            }

            #[migrate_down(to = 1)]
            fn convert_back(cx: &mut Context<Self>) -> Result<()> {
                Self::convert(cx)
            }

            #[invariant]
            fn $invariant(cx: &ReadContext) -> Result<()> {
                check_total(cx)
            }
        }
    };
}

version!(Exact, total_is_the_sum, |cents| cents);
version!(Rounding, total_is_the_sum, |cents| cents / 100 * 100);
version!(ExactRenamed, nothing_is_lost, |cents| cents);
version!(RoundingRenamed, nothing_is_lost, |cents| cents / 100 * 100);

#[track_caller]
fn assert_broken<T: std::fmt::Debug>(result: Result<T, Problem>, parts: &[&str]) {
    let text = result.unwrap_err().to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
#[should_panic = r#"the invariant total-is-the-sum fails after command "forge" (entry 6): 12 is not 5"#]
fn failure_names_the_invariant_and_the_command() {
    let mut sim = Sim::native::<Bank>();
    sim.deposit(5).unwrap();
    let _ = sim.forge();
}

#[test]
fn timers_ends_of_sessions_and_passing_time_are_steps_too() {
    let mut sim = Sim::native::<Bank>();
    sim.promise_interest().unwrap();
    assert_broken(sim.machine().advance(LEASE), &["total-is-the-sum fails after timer"]);

    let locked = || {
        let mut sim = Sim::native::<Bank>();
        let session = sim.session(&[]);
        sim.by(session).lock().unwrap();
        (sim.into_machine(), session)
    };
    let (mut machine, session) = locked();
    let ended = machine.end_session(session, quorate_sim::End::Expired);
    assert_broken(ended, &["lock-ends fails after the end of session", "the holder is gone"]);
    let (mut machine, _) = locked();
    assert_broken(machine.advance(2 * LEASE), &["after an advance", "the lease is over"]);
}

const FEES: Timers<(String, u8)> = Timers::new("fees");

struct Fees;

#[module(name = "fees", collections(CENTS, TOTAL))]
impl Fees {
    #[command]
    fn plan_fee(cx: &mut Context<Self>, account: String, cents: u8) -> Result<()> {
        FEES.set(cx, &(account, cents), cx.time().after(LEASE));
        Ok(())
    }

    #[timer(FEES)]
    fn charge(cx: &mut Context<Self>, fee: (String, u8)) -> Result<()> {
        CENTS.insert(cx, &fee.0, &u64::from(fee.1))
    }

    #[invariant]
    fn total_is_the_sum(cx: &ReadContext) -> Result<()> {
        check_total(cx)
    }
}

#[test]
fn failure_names_a_timer_by_its_declared_key() {
    let mut sim = Sim::native::<Fees>();
    sim.plan_fee("ann", 200).unwrap();
    assert_broken(sim.machine().advance(LEASE), &[r#"fails after timer fees "ann",200 (entry"#]);
}

#[test]
fn broken_invariant_is_reported_once() {
    let mut sim = Sim::native::<Bank>();
    let session = sim.session(&[]);
    assert_broken(sim.machine().command(session, br#""forge""#), &["total-is-the-sum"]);
    sim.by(session).deposit(1).unwrap();
    assert_eq!(sim.machine().broken_invariants().unwrap()[0].message, "8 is not 1");
}

#[test]
fn only_clients_can_run_an_invariant() {
    let mut machine = Sim::native::<Bank>().into_machine();
    let query = br#"{"quorate.invariants":"total-is-the-sum"}"#;
    assert_eq!(machine.query(None, query).unwrap(), Ok(b"null".to_vec()));
    let code = |result: Result<Vec<u8>, Failure>| result.unwrap_err().code();
    assert_eq!(
        code(machine.query_as(&"ann".into(), query).unwrap()),
        Some(Error::MALFORMED_PAYLOAD)
    );
    assert_eq!(code(machine.query_as_visitor(query).unwrap()), Some(Error::MALFORMED_PAYLOAD));
}

/// Returns a bank with 250 cents, which checks its invariants only where a cluster does.
fn bank_as_on_a_node() -> Sim<Bank> {
    let mut sim = Sim::builder().invariants(false).native::<Bank>().unwrap();
    sim.deposit(250).unwrap();
    sim
}

#[track_caller]
fn assert_refused(why: &StartError, text: &str) {
    assert!(matches!(why, StartError::LosesData(lines) if lines.contains(text)), "{why}");
}

#[test]
fn migration_that_breaks_an_invariant_is_refused_until_that_is_accepted() {
    let refused = bank_as_on_a_node().upgrade_to::<Rounding>(&[]).unwrap_err();
    let text = "invariant total-is-the-sum: it fails only with the new module: 200 is not 250";
    assert_refused(&refused.why, text);
    assert_refused(&refused.why, r#"`sim.accept_change("invariant total-is-the-sum")`"#);
    assert_eq!(refused.sim.into_machine().broken_invariants().unwrap(), []);

    let mut sim = Sim::native::<Bank>();
    sim.deposit(250).unwrap();
    sim.accept_change("invariant total-is-the-sum");
    sim.accept_change("cents");
    let mut sim = sim.upgrade_to::<Rounding>(&[]).unwrap();
    assert_eq!(sim.machine().broken_invariants().unwrap().len(), 1);
}

#[test]
fn invariant_that_fails_already_blocks_neither_an_upgrade_nor_a_rollback() {
    let mut sim = bank_as_on_a_node();
    sim.forge().unwrap();
    let mut sim = sim.upgrade_to::<Exact>(&[]).unwrap();
    assert!(sim.machine().upgrade_warnings()[0].contains("total-is-the-sum fails already"));
    let mut sim = sim.upgrade_to::<Bank>(&[]).unwrap();
    assert!(sim.machine().upgrade_warnings()[0].contains("total-is-the-sum fails already"));
}

#[test]
fn new_invariant_refuses_a_conversion_but_no_rollback() {
    let refused = bank_as_on_a_node().upgrade_to::<RoundingRenamed>(&[]).unwrap_err();
    assert_refused(&refused.why, "invariant nothing-is-lost: it fails on the converted data");

    let mut sim = refused.sim.upgrade_to::<ExactRenamed>(&[]).unwrap();
    ExactRenamedCalls::counterfeit(&mut sim).unwrap();
    let mut sim = sim.upgrade_to::<Bank>(&[]).unwrap();
    assert!(sim.machine().upgrade_warnings()[0].contains("the active module lacks it"));
}

#[test]
fn upgrade_that_converts_nothing_runs_no_invariant() {
    let mut sim = bank_as_on_a_node().upgrade_to::<Exact>(&[]).unwrap();
    ExactCalls::counterfeit(&mut sim).unwrap();
    let mut sim = sim.upgrade_to::<ExactRenamed>(&[]).unwrap();
    assert_eq!(sim.machine().upgrade_warnings(), [""; 0]);
}
