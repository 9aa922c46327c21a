//! A module for the tests of compatibility between releases. `cargo xtask freeze` records what it stores at each
//! release, and later releases are compared with that record.
//!
//! The module only exists to use partition keys, messages, typed jobs and a schedule, so its logic and values are
//! arbitrary. `stored.rs` runs it in the simulator, and the steps in `services.jsonl` deploy it.

use std::time::Duration;

use quorate_guest::Peer;
use quorate_guest::prelude::*;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    #[serde(alias = "cents")]
    balance: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Credit {
    from: String,
    to: String,
    amount: u64,
}

#[derive(Debug, PartialEq, ModuleError)]
pub enum BankError {
    #[error(code = 1, "there is no account {account}")]
    NoAccount { account: String },
}

const ACCOUNTS: Map<String, Account> = Map::new("accounts");
const EVENT_IDS: Sequence = Sequence::new("event-ids");
const EVENTS: Table<u64, String> = Table::new("events", &[]).numbered();
const CREDITS: Outbox<Credit> = Outbox::new("self/credit").key("to").capacity(100);
const REPORTS: Outbox<String> = Outbox::new("audit/report");
const REMINDERS: Timers<String> = Timers::new("reminders").alias("alarms");
pub const STATEMENTS: TypedJobs<String, u32> =
    TypedJobs::new("statements").worker("printer").attempts(2).lease_seconds(50);

#[derive(Debug)]
pub struct Bank;

#[module(
    name = "bank",
    collections(ACCOUNTS, EVENT_IDS, EVENTS, STATEMENTS),
    error = BankError,
    relay = "courier",
    dropped("drafts"),
    per_partition("schedule close-empty-accounts", "message report")
)]
impl Bank {
    #[command(key = account)]
    fn open(cx: &mut Context<Self>, account: String, balance: u64) -> Result<u64> {
        ACCOUNTS.insert(cx, &account, &Account { balance })?;
        note(cx, format!("opened {account}"))
    }

    #[command(key = from)]
    fn transfer(cx: &mut Context<Self>, from: String, to: String, amount: u64) -> Result<u64> {
        let sender = ACCOUNTS.patch(cx, &from, |account| account.balance -= amount)?;
        let credit = Credit { from, to, amount };
        if cx.owns(&credit.to)? {
            add(cx, &credit.to, amount)?;
        } else {
            CREDITS.send(cx, &credit)?;
        }
        Ok(sender.balance)
    }

    #[command(key = account)]
    fn print(cx: &mut Context<Self>, account: String) -> Result<u64> {
        STATEMENTS.submit(cx, account)
    }

    #[command(key = account)]
    fn suspect(cx: &mut Context<Self>, account: String) -> Result<()> {
        REMINDERS.set(cx, &account, cx.time().after(Duration::from_secs(30)));
        REPORTS.send(cx, &account)
    }

    #[query(public, key = account)]
    fn balance(cx: &ReadContext, account: String) -> Result<u64> {
        Ok(ACCOUNTS.get(cx, &account)?.ok_or(BankError::NoAccount { account })?.balance)
    }

    #[query]
    fn events(
        cx: &ReadContext,
        #[default] after: Option<String>,
        #[default] until: Option<String>,
    ) -> Result<Page<(u64, String)>> {
        let is_shown = |(_, event): &(u64, String)| !event.starts_with("opened");
        EVENTS.iter(cx).page_until_where(after.as_deref(), 2, until.as_deref(), is_shown)
    }

    #[message(from = "self", key = to)]
    fn credit(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        add(cx, &credit.to, credit.amount)
    }

    #[message(from = "bank")]
    fn report(cx: &mut Context<Self>, from: &Peer, account: String) -> Result<()> {
        note(cx, format!("{} {} suspects {account}", from.service, from.partition)).map(drop)
    }

    #[refused(CREDITS)]
    fn refund(cx: &mut Context<Self>, credit: Credit, error: Error) -> Result<()> {
        add(cx, &credit.from, credit.amount)?;
        note(cx, format!("refunded {} after error {}", credit.from, error.code())).map(drop)
    }

    #[refused(REPORTS)]
    fn unreported(cx: &mut Context<Self>) -> Result<()> {
        note(cx, "unreported".to_owned()).map(drop)
    }

    #[job_done(STATEMENTS)]
    fn printed(cx: &mut Context<Self>, job: Job<String>, pages: u32) -> Result<()> {
        note(cx, format!("printed {pages} pages for {}", job.payload)).map(drop)
    }

    #[job_failed(STATEMENTS)]
    fn unprinted(cx: &mut Context<Self>, job: Job<String>) -> Result<()> {
        note(cx, format!("printed nothing for {}", job.payload)).map(drop)
    }

    #[timer(REMINDERS)]
    fn remind(cx: &mut Context<Self>, account: String) -> Result<()> {
        note(cx, format!("reminded {account}")).map(drop)
    }

    // Tests start nodes on the saved ("frozen") data directory of a release at any later date, so this schedule may be
    // due during such a test.
    /// Changes nothing without an empty account, so frozen data directories keep their values on any day.
    #[schedule("0 8 * * MON")]
    fn close_empty_accounts(cx: &mut Context<Self>, due: Timestamp) -> Result<()> {
        for (name, account) in ACCOUNTS.iter(cx).page(None, 100)?.items {
            if account.balance == 0 {
                ACCOUNTS.remove(cx, &name)?;
                note(cx, format!("closed {name} at {} s", due.as_micros() / 1_000_000))?;
            }
        }
        Ok(())
    }
}

fn add(cx: &mut Context<Bank>, account: &String, amount: u64) -> Result<()> {
    let balance = Bank::balance(cx, account.clone())? + amount;
    ACCOUNTS.insert(cx, account, &Account { balance })
}

/// Appends an event to `EVENTS`, and returns its id.
fn note(cx: &mut Context<Bank>, event: String) -> Result<u64> {
    EVENTS.insert_next(cx, &EVENT_IDS, &event)
}
