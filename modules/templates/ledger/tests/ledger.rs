//! Tests of the module, in the simulator.
//!
//! `#[module]` generates the trait `LedgerCalls`, with a method for each command and query. These
//! call as a client without a session, unless they follow `sim.by(session)` or `sim.as_user(id)`.

use std::time::Duration;

use quorate_guest::{Error, JobError};
use quorate_module_ledger::{
    Account, BankAnswer, Ledger, LedgerCalls, LedgerError, Movement, PAYOUTS, WELCOME_CENTS,
};
use quorate_sim::{Failure, Search, Sim};

/// Starts a ledger in which Ann has 100, and Bob nothing.
fn start() -> Result<Sim<Ledger>, Failure> {
    let mut sim = Sim::native::<Ledger>();
    sim.open("ann")?;
    sim.open("bob")?;
    sim.deposit("ann", 100)?;
    Ok(sim)
}

#[test]
fn transfer_moves_all_or_nothing() -> Result<(), Failure> {
    let mut sim = start()?;
    assert_eq!(sim.transfer("ann", "bob", 30)?, 70);
    assert_eq!(sim.transfer("ann", "ann", 70), Err(LedgerError::SameAccount.into()));
    let too_much = LedgerError::InsufficientFunds { available: 70 };
    assert_eq!(sim.transfer("ann", "bob", 71), Err(too_much.into()));
    let unknown = LedgerError::NoSuchAccount { account: "eve".to_owned() };
    assert_eq!(sim.transfer("ann", "eve", 1), Err(unknown.into()));
    assert_eq!(sim.balance("ann")?, Account { available: 70, held: 0 });
    assert_eq!(sim.balance("bob")?, Account { available: 30, held: 0 });
    Ok(())
}

#[test]
fn invalid_names_and_amounts_are_refused() -> Result<(), Failure> {
    let mut sim = start()?;
    assert_eq!(sim.open("ann"), Err(LedgerError::AccountExists.into()));
    assert_eq!(sim.open(""), Err(LedgerError::InvalidName.into()));
    assert_eq!(sim.transfer("ann", "bob", 0), Err(LedgerError::InvalidAmount.into()));
    // Nothing is available after this hold, but held money counts towards the largest balance too.
    sim.hold("ann", 100, 60)?;
    assert_eq!(sim.deposit("ann", u64::MAX), Err(LedgerError::InvalidAmount.into()));
    Ok(())
}

#[test]
fn hold_is_captured_once_or_expires() -> Result<(), Failure> {
    let mut sim = start()?;
    // A hold reserves an amount for a number of seconds. A capture pays it to an account.
    let (captured, expired) = (sim.hold("ann", 10, 60)?, sim.hold("ann", 20, 60)?);
    assert_eq!(sim.balance("ann")?, Account { available: 70, held: 30 });
    sim.capture(captured, "bob")?;
    sim.advance(Duration::from_secs(60));
    for hold in [captured, expired] {
        assert_eq!(sim.capture(hold, "bob"), Err(LedgerError::NoSuchHold.into()));
    }
    assert_eq!(sim.balance("ann")?, Account { available: 90, held: 0 });
    // The capture has cancelled its timer. Otherwise that timer would have failed to find its hold.
    assert_eq!(sim.failed_hooks(), []);
    Ok(())
}

#[test]
fn statement_has_pages_with_the_newest_entry_first() -> Result<(), Failure> {
    let mut sim = start()?;
    sim.transfer("ann", "bob", 1)?;
    sim.transfer("ann", "bob", 2)?;
    let first = sim.statement("ann", None, 2)?;
    assert_eq!(first.items.iter().map(|entry| entry.amount).collect::<Vec<_>>(), [2, 1]);
    let last = sim.statement("ann", first.next, 2)?;
    assert_eq!(last.items[0].movement, Movement::Deposit);
    assert_eq!((last.items.len(), last.next), (1, None));
    Ok(())
}

#[test]
fn only_the_payout_client_does_payouts() -> Result<(), Failure> {
    let mut sim = start()?;
    // In a secure cluster, the nodes set `quorate.client`.
    let stranger = sim.try_session(&[("work-on", "payouts"), ("quorate.client", "shop")]);
    assert_eq!(stranger.map_err(|failure| failure.code()), Err(Some(Error::FORBIDDEN)));
    sim.pay_out("ann", 40, "DE00")?;
    sim.work_on(&PAYOUTS, |_, _| Ok(BankAnswer::Paid("ref-1".to_owned())))?;
    assert_eq!(sim.balance("ann")?, Account { available: 60, held: 0 });
    Ok(())
}

#[test]
fn money_returns_if_the_bank_declines_the_first_attempt() -> Result<(), Failure> {
    let mut sim = start()?;
    let job = sim.pay_out("ann", 40, "DE00")?;
    sim.work_on(&PAYOUTS, |_, _| Ok(BankAnswer::Declined("no such IBAN".to_owned())))?;
    assert_eq!(sim.balance("ann")?, Account { available: 100, held: 0 });
    assert_eq!(sim.refund_payout(job), Err(LedgerError::NoDoubtfulPayout.into()));
    Ok(())
}

/// Fails an attempt at each waiting payout, and waits for the longest backoff.
fn time_out(sim: &mut Sim<Ledger>) -> Result<usize, Failure> {
    let count = sim.work_on(&PAYOUTS, |_, _| Err(JobError::from("the bank does not answer")))?;
    sim.advance(Duration::from_secs(60));
    Ok(count)
}

#[test]
fn failed_payout_stays_held_until_a_person_decides() -> Result<(), Failure> {
    let mut sim = start()?;
    let paid = sim.pay_out("ann", 40, "DE00")?;
    let unpaid = sim.pay_out("ann", 10, "DE00")?;
    // A job has ten attempts by default. Nobody can refund it while one is left.
    for _ in 0..10 {
        assert_eq!(sim.refund_payout(paid), Err(LedgerError::NoDoubtfulPayout.into()));
        assert_eq!(time_out(&mut sim)?, 2);
    }
    assert_eq!(sim.balance("ann")?, Account { available: 50, held: 50 });
    let retried = sim.as_operator().retry("payouts", unpaid);
    assert_eq!(retried.map_err(|failure| failure.code()), Err(Some(Error::FORBIDDEN)));
    sim.confirm_payout(paid, "ref-1")?;
    sim.refund_payout(unpaid)?;
    assert_eq!(sim.refund_payout(paid), Err(LedgerError::NoDoubtfulPayout.into()));
    assert_eq!(sim.balance("ann")?, Account { available: 60, held: 0 });
    Ok(())
}

#[test]
fn payout_that_is_declined_after_a_timeout_stays_held() -> Result<(), Failure> {
    let mut sim = start()?;
    let job = sim.pay_out("ann", 40, "DE00")?;
    time_out(&mut sim)?;
    sim.work_on(&PAYOUTS, |_, _| Ok(BankAnswer::Declined("over the daily limit".to_owned())))?;
    assert_eq!(sim.balance("ann")?, Account { available: 60, held: 40 });
    sim.confirm_payout(job, "ref-1")?;
    assert_eq!(sim.refund_payout(job), Err(LedgerError::NoDoubtfulPayout.into()));
    assert_eq!(sim.balance("ann")?, Account { available: 60, held: 0 });
    Ok(())
}

#[test]
fn operator_cannot_correct_a_balance() -> Result<(), Failure> {
    let mut sim = start()?;
    let corrected = sim.as_operator().patch("accounts", &"ann".to_owned(), r#"{"available":70}"#);
    assert_eq!(corrected.map_err(|failure| failure.code()), Err(Some(Error::FORBIDDEN)));
    Ok(())
}

#[test]
fn user_sees_and_sends_only_their_own_money() -> Result<(), Failure> {
    let mut sim = start()?;
    sim.as_user("carol").open("@savings")?;
    sim.as_user("carol-2").open("@wallet")?;
    assert_eq!(sim.as_user("carol").transfer("@savings", "@wallet", 30)?, WELCOME_CENTS - 30);
    assert_eq!(sim.as_user("carol-2").balance("@wallet")?.available, WELCOME_CENTS + 30);
    assert_eq!(sim.as_user("carol").accounts()?.into_keys().collect::<Vec<_>>(), ["@savings"]);
    // These are the accounts of another user, of a client, and of nobody.
    for account in ["@wallet", "ann", "unknown"] {
        assert_eq!(sim.as_user("carol").balance(account), Err(Failure::forbidden()));
        assert_eq!(sim.as_user("carol").statement(account, None, 9), Err(Failure::forbidden()));
        assert_eq!(
            sim.as_user("carol").transfer(account, "@savings", 1),
            Err(Failure::forbidden())
        );
    }
    assert_eq!(sim.as_user("carol").open("@wallet"), Err(LedgerError::AccountExists.into()));
    assert_eq!(sim.as_user("carol").deposit("@savings", 1), Err(Failure::forbidden()));
    assert_eq!(sim.as_user("carol").pay_out("@savings", 1, "DE00"), Err(Failure::forbidden()));

    // A cursor from another user's statement must not reveal that user's entries.
    let cursor = sim.as_user("carol-2").statement("@wallet", None, 1)?.next;
    let page = sim.as_user("carol").statement("@savings", cursor, 9)?;
    assert!(page.items.iter().all(|entry| entry.account == "@savings"), "{page:?}");
    Ok(())
}

#[test]
fn user_gets_one_gift_and_eight_accounts() -> Result<(), Failure> {
    let mut sim = Sim::native::<Ledger>();
    for number in 0..8 {
        sim.as_user("carol").open(format!("@{number}"))?;
    }
    assert_eq!(sim.as_user("carol").open("@8"), Err(LedgerError::TooManyAccounts.into()));
    let accounts = sim.as_user("carol").accounts()?;
    assert_eq!(accounts.values().map(|account| account.available).sum::<u64>(), WELCOME_CENTS);
    Ok(())
}

#[test]
fn user_cannot_take_or_imitate_the_names_of_others() -> Result<(), Failure> {
    let mut sim = start()?;
    let long = format!("@{}", "a".repeat(64));
    // No `@`, nothing after it, upper case, a space, an invisible character, and too long.
    for name in ["acme", "@", "@Ann", "@ann ", "@ann\u{200b}", &long] {
        assert_eq!(sim.as_user("carol").open(name), Err(LedgerError::InvalidName.into()), "{name}");
    }
    assert_eq!(sim.open("@carol"), Err(LedgerError::InvalidName.into()));
    sim.as_user("carol").open("@carol")?;
    let to_long_name = sim.as_user("carol").transfer("@carol", long, 1);
    assert_eq!(to_long_name, Err(LedgerError::InvalidName.into()));
    Ok(())
}

#[test]
fn search_finds_no_bug() {
    // Takes random steps, and fails if one breaks an invariant, panics, or makes a hook fail.
    let report = Search::new(&Sim::native::<Ledger>()).run();
    // If a function needs special values, offer them with `Search::values`.
    let mut never_succeeded = report.never_succeeded;
    // Random steps seldom leave a payout in doubt.
    never_succeeded.retain(|function| !function.name.ends_with("-payout"));
    assert_eq!(never_succeeded, []);
}
