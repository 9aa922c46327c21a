//! A ledger: accounts, transfers, holds that expire, statements, and payouts by a worker.
//!
//! Amounts are whole cents. A command changes everything or nothing, so money is never lost between two
//! accounts, and a function can return an error at any point.

use std::time::Duration;

use quorate_guest::prelude::*;

/// The only client that may do payouts. `quorate identity client` generates its identity.
pub const PAYOUT_CLIENT: &str = "payouts";
const NAME_BYTES_MAX: usize = 64;

const ACCOUNTS: Map<String, Account> = Map::new("accounts");
const ENTRIES: Table<u64, Entry> = Table::new("entries", &[&BY_ACCOUNT]);
const BY_ACCOUNT: Index<String, u64, Entry> =
    Index::new("entries-by-account", |entry| Some(entry.account.clone()));
const HOLDS: Map<u64, Hold> = Map::new("holds");
const HOLD_ENDS: Timers<u64> = Timers::new("hold-ends");
const PAYOUTS: Jobs<Payout> = Jobs::new("payouts");
/// Numbers the entries and the holds.
const IDS: Sequence = Sequence::new("ids");

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    /// The money that can be spent.
    pub available: u64,
    /// The money that is reserved for holds and payouts.
    pub held: u64,
}

/// A line of a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    pub account: String,
    pub time: Timestamp,
    pub amount: u64,
    pub movement: Movement,
}

/// The source or the destination of money.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Movement {
    Deposit,
    ReceivedFrom(String),
    SentTo(String),
    /// Has the bank's reference.
    PaidOut(String),
}

#[derive(Serialize, Deserialize)]
struct Hold {
    account: String,
    amount: u64,
}

/// A payment to a bank account. A job may run twice, so the worker must give the job's id to the bank as an
/// idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Payout {
    pub account: String,
    pub amount: u64,
    pub iban: String,
}

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum LedgerError {
    #[error(code = 1, "there is no account {account}")]
    NoSuchAccount { account: String },
    #[error(code = 2, "the account exists already")]
    AccountExists,
    #[error(code = 3, "the name of an account has 1 to {NAME_BYTES_MAX} bytes")]
    InvalidName,
    #[error(code = 4, "only {available} are available")]
    InsufficientFunds { available: u64 },
    #[error(code = 5, "the amount is 0, or too large for the account")]
    InvalidAmount,
    #[error(code = 6, "there is no such hold, or it has expired")]
    NoSuchHold,
    #[error(code = 7, "only the client {PAYOUT_CLIENT} may do payouts")]
    NotThePayoutClient,
}

#[derive(Debug)]
pub struct Ledger;

#[module(
    name = "ledger",
    collections(ACCOUNTS, ENTRIES, HOLDS, PAYOUTS, IDS),
    error = LedgerError,
    request = Job<Payout>
)]
impl Ledger {
    /// Opens an empty account.
    #[command]
    fn open(cx: &mut Context<Self>, account: String) -> Result<()> {
        if !(1..=NAME_BYTES_MAX).contains(&account.len()) {
            return Err(LedgerError::InvalidName.into());
        }
        if ACCOUNTS.contains(cx, &account)? {
            return Err(LedgerError::AccountExists.into());
        }
        ACCOUNTS.insert(cx, &account, &Account::default())
    }

    /// Adds money that has arrived from outside.
    #[command]
    fn deposit(cx: &mut Context<Self>, account: String, amount: u64) -> Result<()> {
        credit(cx, &account, amount, Movement::Deposit)
    }

    /// Moves money, and returns the rest that is available to the sender.
    #[command]
    fn transfer(cx: &mut Context<Self>, from: String, to: String, amount: u64) -> Result<u64> {
        reserve(cx, &from, amount)?;
        send(cx, &from, &to, amount)?;
        Ok(load(cx, &from)?.available)
    }

    /// Reserves money for some time, and returns the id of the hold.
    #[command]
    fn hold(
        cx: &mut Context<Self>,
        account: String,
        amount: u64,
        #[default(3600)] seconds: u32,
    ) -> Result<u64> {
        reserve(cx, &account, amount)?;
        let hold = IDS.next(cx)?;
        HOLDS.insert(cx, &hold, &Hold { account, amount })?;
        HOLD_ENDS.set(cx, &hold, cx.time().after(Duration::from_secs(seconds.into())));
        Ok(hold)
    }

    /// Sends the money of a hold to an account.
    #[command]
    fn capture(cx: &mut Context<Self>, hold: u64, to: String) -> Result<()> {
        let Hold { account, amount } = take_hold(cx, hold)?;
        send(cx, &account, &to, amount)
    }

    /// Makes the money of a hold available again.
    #[command]
    fn release(cx: &mut Context<Self>, hold: u64) -> Result<()> {
        let Hold { account, amount } = take_hold(cx, hold)?;
        give_back(cx, &account, amount)
    }

    #[timer(HOLD_ENDS)]
    fn hold_expired(cx: &mut Context<Self>, hold: u64) -> Result<()> {
        Self::release(cx, hold)
    }

    /// Reserves money, and lets a worker pay it to a bank account. Returns the id of the job.
    #[command]
    fn pay_out(cx: &mut Context<Self>, account: String, amount: u64, iban: String) -> Result<u64> {
        reserve(cx, &account, amount)?;
        PAYOUTS.submit(cx, Job::new("payouts=v1", Payout { account, amount, iban }))
    }

    /// Every client can claim a capability, but only the cluster sets `quorate.client`. Without this check, any
    /// client could receive payouts and report them as done.
    #[session_created]
    fn check_worker(
        _: &mut Context<Self>,
        _: SessionId,
        capabilities: &Capabilities,
    ) -> Result<()> {
        let client = capabilities.get("quorate.client").map(String::as_str);
        if capabilities.contains_key("payouts") && client != Some(PAYOUT_CLIENT) {
            return Err(LedgerError::NotThePayoutClient.into());
        }
        Ok(())
    }

    /// The worker that has the job has paid. `result` is the bank's reference.
    #[command]
    fn done(cx: &mut Context<Self>, job: u64, result: String) -> Result<()> {
        let Payout { account, amount, .. } = PAYOUTS.finish(cx, job)?.payload;
        debit(cx, &account, amount, Movement::PaidOut(result))
    }

    /// The worker could not pay. The job is tried again.
    #[command]
    fn failed(cx: &mut Context<Self>, job: u64, error: String) -> Result<()> {
        PAYOUTS.fail(cx, job, &error)
    }

    /// The worker needs more time.
    #[command]
    fn renew(cx: &mut Context<Self>, job: u64) -> Result<()> {
        PAYOUTS.renew(cx, job)
    }

    /// A worker may also have paid and then died, so an operator should compare such a job with the bank.
    #[job_failed(PAYOUTS)]
    fn payout_failed(cx: &mut Context<Self>, job: Job<Payout>) -> Result<()> {
        log!(cx, Level::Warn, "payout {} has failed: {}", job.id, job.error.unwrap_or_default());
        give_back(cx, &job.payload.account, job.payload.amount)
    }

    /// Returns the money of an account.
    #[query]
    fn balance(cx: &ReadContext, account: String) -> Result<Account> {
        load(cx, &account)
    }

    /// Returns the entries of an account, newest first.
    #[query]
    fn statement(
        cx: &ReadContext,
        account: String,
        /// `next` of the previous page.
        after: Option<String>,
        #[default(50)] limit: u32,
    ) -> Result<Page<Entry>> {
        load(cx, &account)?;
        let entries = ENTRIES.rows_by(cx, &BY_ACCOUNT, &account).descending();
        Ok(entries.page(after.as_deref(), limit)?.map(|(_, entry)| entry))
    }
}

fn load(cx: &ReadContext, name: &str) -> Result<Account> {
    let unknown = || LedgerError::NoSuchAccount { account: name.to_owned() }.into();
    ACCOUNTS.get(cx, name)?.ok_or_else(unknown)
}

/// Makes available money held. All money leaves an account this way.
fn reserve(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    if amount == 0 {
        return Err(LedgerError::InvalidAmount.into());
    }
    let rest = available.checked_sub(amount).ok_or(LedgerError::InsufficientFunds { available })?;
    ACCOUNTS.insert(cx, name, &Account { available: rest, held: held + amount })
}

/// Makes held money available.
fn give_back(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    ACCOUNTS.insert(cx, name, &Account { available: available + amount, held: held - amount })
}

/// Moves held money to another account.
fn send(cx: &mut Context<Ledger>, from: &str, to: &str, amount: u64) -> Result<()> {
    debit(cx, from, amount, Movement::SentTo(to.to_owned()))?;
    credit(cx, to, amount, Movement::ReceivedFrom(from.to_owned()))
}

/// Removes held money.
fn debit(cx: &mut Context<Ledger>, name: &str, amount: u64, movement: Movement) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    ACCOUNTS.insert(cx, name, &Account { available, held: held - amount })?;
    record(cx, name, amount, movement)
}

/// Adds money. The total of an account fits into a `u64`, so no other sum can overflow.
fn credit(cx: &mut Context<Ledger>, name: &str, amount: u64, movement: Movement) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    if amount == 0 || (available + held).checked_add(amount).is_none() {
        return Err(LedgerError::InvalidAmount.into());
    }
    ACCOUNTS.insert(cx, name, &Account { available: available + amount, held })?;
    record(cx, name, amount, movement)
}

fn record(cx: &mut Context<Ledger>, name: &str, amount: u64, movement: Movement) -> Result<()> {
    let id = IDS.next(cx)?;
    ENTRIES.insert(cx, &id, &Entry { account: name.to_owned(), time: cx.time(), amount, movement })
}

fn take_hold(cx: &mut Context<Ledger>, id: u64) -> Result<Hold> {
    let hold = HOLDS.get(cx, &id)?.ok_or(LedgerError::NoSuchHold)?;
    HOLDS.remove(cx, &id)?;
    HOLD_ENDS.cancel(cx, &id);
    Ok(hold)
}
