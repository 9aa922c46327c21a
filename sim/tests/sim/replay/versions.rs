//! Saved calls in later state versions of their module.

use quorate_guest::Upgrade;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::replay::{Replay, ReplayError, SaveOptions};

use super::log::Log;
use super::{entry_with, saved};

#[derive(Row)]
struct Account {
    owner: String,
    amount: u64,
}

const BY_OWNER: Index<String, u64, Account> =
    Index::new("by-owner", |account: &Account| Some(account.owner.clone()));
const BY_AMOUNT: Index<u64, u64, Account> =
    Index::new("by-amount", |account: &Account| Some(account.amount));
const SUMS: Index<String, u64, Account> =
    Index::new("sums", |account: &Account| Some(account.owner.clone()))
        .with_sum(|account| account.amount.into());

fn in_cents(old: Account) -> Account {
    Account { amount: 100 * old.amount, ..old }
}

const CENTS: Upgrade<Account, Account> = Upgrade::new(2, in_cents);

macro_rules! bank {
    ($name:ident, $version:tt, $accounts:expr, $($migration:tt)*) => {
        mod $name {
            use super::*;

            const ACCOUNTS: Table<u64, Account> = $accounts;

            pub(super) struct Bank;

            #[module(name = "bank", state_version = $version, collections(ACCOUNTS))]
            impl Bank {
                #[command]
                fn open(cx: &mut Context<Self>, id: u64, owner: String, amount: u64) -> Result<()> {
                    ACCOUNTS.insert(cx, &id, &Account { owner, amount })
                }

                #[command]
                fn balance(cx: &mut Context<Self>, owner: String) -> Result<Option<u64>> {
                    Ok(ACCOUNTS.find_by(cx, &BY_OWNER, &owner)?.map(|(_, found)| found.amount))
                }

                #[command]
                fn holder(cx: &mut Context<Self>, amount: u64) -> Result<Option<u64>> {
                    Ok(ACCOUNTS.find_by(cx, &BY_AMOUNT, &amount)?.map(|(id, _)| id))
                }

                #[command]
                fn sum(cx: &mut Context<Self>, owner: String) -> Result<u64> {
                    Ok(SUMS.totals(cx, &owner)?.sum() as u64)
                }

                $($migration)*
            }
        }
    };
}

bank!(first, 1, Table::new("accounts", &[&BY_OWNER, &BY_AMOUNT, &SUMS]),);
bank!(upgrading, 2, Table::new("accounts", &[&BY_OWNER, &BY_AMOUNT, &SUMS]).upgrades(&[&CENTS]),);
bank!(unrelated, 3, Table::new("accounts", &[&BY_OWNER, &BY_AMOUNT, &SUMS]),);
bank!(
    migrating,
    2,
    Table::new("accounts", &[&BY_OWNER, &BY_AMOUNT, &SUMS]),
    #[migrate(from = 1)]
    fn to_cents(cx: &mut Context<Self>) -> Result<()> {
        ACCOUNTS.migrate(cx, in_cents)
    }
);

const BALANCE: &str = r#"{"balance":{"owner":"ann"}}"#;
const HOLDER: &str = r#"{"holder":{"amount":5}}"#;
const SUM: &str = r#"{"sum":{"owner":"ann"}}"#;

struct Files {
    small: Replay,
    whole: Replay,
}

fn files_of(payload: &str) -> Files {
    let mut log = Log::native::<first::Bank>();
    let accounts = [
        r#"{"open":{"id":1,"owner":"ann","amount":5}}"#,
        r#"{"open":{"id":2,"owner":"bob","amount":7}}"#,
    ];
    entry_with(&mut log, &accounts);
    let entry = entry_with(&mut log, &[payload]);
    Files {
        small: saved(&entry, &SaveOptions::default()),
        whole: saved(&entry, &SaveOptions { whole_state: true, ..SaveOptions::default() }),
    }
}

fn result<M: ExportedModule>(replay: &Replay) -> String {
    replay.run::<M>().unwrap().result.to_string()
}

#[test]
fn saved_rows_go_through_the_row_upgrades() {
    let Files { small, whole } = files_of(BALANCE);
    assert_eq!(result::<first::Bank>(&small), "ok 5");
    assert_eq!(result::<upgrading::Bank>(&small), "ok 500");
    assert_eq!(result::<upgrading::Bank>(&whole), "ok 500");
}

#[test]
fn index_that_an_upgrade_changes_is_rebuilt_or_unknown() {
    for (payload, before, after) in [(HOLDER, "ok 1", "ok null"), (SUM, "ok 5", "ok 500")] {
        let Files { small, whole } = files_of(payload);
        assert_eq!(result::<first::Bank>(&small), before);
        let error = small.run::<upgrading::Bank>().unwrap_err();
        assert!(matches!(error, ReplayError::Missing { .. }), "{error}");
        assert_eq!(result::<upgrading::Bank>(&whole), after);
    }
}

#[test]
fn migration_runs_on_all_rows_or_says_how_to_save_the_call_again() {
    let Files { small, whole } = files_of(SUM);
    assert_eq!(result::<migrating::Bank>(&whole), "ok 500");

    let entry = small.call().entry;
    for (error, cause, flag) in [
        (small.run::<migrating::Bank>().unwrap_err(), "migration reads", ""),
        (whole.run::<unrelated::Bank>().unwrap_err(), "version 1 to 3", " --whole-state"),
    ] {
        let save = format!("`quorate replay save {entry}:0{flag} --module FILE.wasm`");
        let message = error.to_string();
        assert!(message.contains(cause) && message.contains(&save), "{message}");
    }
}
