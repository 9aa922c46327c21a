//! A ledger: accounts, transfers, holds that expire, statements, and payouts by a worker.
//!
//! A *hold* reserves money until it is sent to an account, is released, or expires. A *payout* sends money to a bank.
//! It is a job for a *worker*, such as `quorate work payouts --exec ./pay`, which returns a [`BankAnswer`].
//!
//! No payout is both paid and refunded. Its money returns only if the bank declines the first attempt. After a timeout
//! or any other failure, nobody knows whether the bank has paid. Unless a later attempt succeeds, the money then stays
//! held until a person has asked the bank, and calls `confirm-payout` or `refund-payout`.
//!
//! Amounts are whole cents. A command changes everything or nothing, so money is never lost between two
//! accounts, and a function can return an error at any point.
//!
//! Operators cannot correct rows or retry jobs (`edits = false`), because a change of one row would break the books.
//!
//! The people who sign in on the page in `web/` can call only the functions with `users`, and only for their own
//! accounts. Clients, the programs with a key of the cluster, can call all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{Sender, User};

/// The only client that may do payouts. `quorate access add` generates its identity.
pub const PAYOUT_CLIENT: &str = "payouts";
/// A gift for the first account of each user, so that the page has money to send. Remove it before the money is real.
pub const WELCOME_CENTS: u64 = 10_000;
const NAME_BYTES_MAX: usize = 64;
// Users are not trusted, so their accounts and the pages of their statements are limited. The number of entries is not:
// a user's transfers can add them as fast as the nodes allow.
const ACCOUNTS_PER_USER_MAX: usize = 8;
const STATEMENT_ENTRIES_MAX: u32 = 200;

const ACCOUNTS: Map<String, Account> = Map::new("accounts");
/// The id of a user, and the name of an account that belongs to this user.
const OWNED: Set<(String, String)> = Set::new("owned");
const ENTRIES: Table<u64, Entry> = Table::new("entries", &[&BY_ACCOUNT]);
const BY_ACCOUNT: Index<String, u64, Entry> =
    Index::new("entries-by-account", |entry| Some(entry.account.clone()));
const HOLDS: Map<u64, Hold> = Map::new("holds");
const HOLD_ENDS: Timers<u64> = Timers::new("hold-ends");
/// A job may run twice, so the worker must give the key of the job to the bank as an idempotency key.
pub const PAYOUTS: TypedJobs<Payout, BankAnswer> = TypedJobs::new("payouts").worker(PAYOUT_CLIENT);
/// The payouts that the bank has declined after an attempt that may have paid, by the id of the job.
const DOUBTFUL: Map<u64, Payout> = Map::new("doubtful-payouts");
/// Numbers the entries and the holds.
const IDS: Sequence = Sequence::new("ids");

#[derive(Debug, Clone, Default, PartialEq, Eq, Row, JsonSchema)]
pub struct Account {
    /// The money that can be spent.
    pub available: u64,
    /// The money that is reserved for holds and payouts.
    pub held: u64,
}

/// A line of a statement.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
pub struct Entry {
    pub account: String,
    pub time: Timestamp,
    pub amount: u64,
    pub movement: Movement,
}

/// The source or the destination of money.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Movement {
    Deposit,
    ReceivedFrom(String),
    SentTo(String),
    /// Has the bank's reference.
    PaidOut(String),
}

#[derive(Row)]
struct Hold {
    account: String,
    amount: u64,
}

/// A payment to a bank account.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
pub struct Payout {
    pub account: String,
    pub amount: u64,
    pub iban: String,
}

/// The result of a payout. Without a definite answer, as after a timeout, the worker must fail the attempt.
#[derive(Debug, Clone, PartialEq, Eq, Row, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BankAnswer {
    /// Has the bank's reference.
    Paid(String),
    /// The bank has not paid, and never will. Has the reason.
    Declined(String),
}

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum LedgerError {
    #[error(code = 1, "there is no account {account}")]
    NoSuchAccount { account: String },
    #[error(code = 2, "the account exists already")]
    AccountExists,
    #[error(
        code = 3,
        "a name has 1 to {NAME_BYTES_MAX} bytes; that of a user's account is @ and then a-z, 0-9 or -, and no other begins with @"
    )]
    InvalidName,
    #[error(code = 4, "only {available} are available")]
    InsufficientFunds { available: u64 },
    #[error(code = 5, "the amount is 0, or too large for the account")]
    InvalidAmount,
    #[error(code = 6, "there is no such hold, or it has expired")]
    NoSuchHold,
    #[error(code = 8, "a user can have {ACCOUNTS_PER_USER_MAX} accounts")]
    TooManyAccounts,
    #[error(code = 9, "the money would stay in the same account")]
    SameAccount,
    #[error(code = 10, "there is no such payout, or its outcome is not in doubt")]
    NoDoubtfulPayout,
}

#[derive(Debug)]
pub struct Ledger;

#[module(
    name = "ledger",
    collections(ACCOUNTS, OWNED, ENTRIES, HOLDS, PAYOUTS, DOUBTFUL, IDS),
    edits = false,
    error = LedgerError
)]
impl Ledger {
    /// Opens an account. If a user opens it, it belongs to this user, and has a name such as `@ann`.
    #[command(users)]
    fn open(cx: &mut Context<Self>, sender: Sender, account: String) -> Result<()> {
        if !may_have_name(sender, &account) {
            return Err(LedgerError::InvalidName.into());
        }
        if ACCOUNTS.contains(cx, &account)? {
            return Err(LedgerError::AccountExists.into());
        }
        ACCOUNTS.insert(cx, &account, &Account::default())?;
        if let Some(user) = sender.user() {
            give_to(cx, user, &account)?;
        }
        Ok(())
    }

    /// Adds money that has arrived from outside.
    #[command]
    fn deposit(cx: &mut Context<Self>, account: String, amount: u64) -> Result<()> {
        pay_in(cx, &account, amount)
    }

    /// Moves money, and returns the rest that is available to the sender.
    #[command(users)]
    fn transfer(
        cx: &mut Context<Self>,
        sender: Sender,
        from: String,
        to: String,
        amount: u64,
    ) -> Result<u64> {
        check_owner(cx, sender, &from)?;
        if from == to {
            return Err(LedgerError::SameAccount.into());
        }
        let Account { available, held } = load(cx, &from)?;
        let rest = spend(available, amount)?;
        ACCOUNTS.insert(cx, &from, &Account { available: rest, held })?;
        deliver(cx, &from, &to, amount)?;
        Ok(rest)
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
        debit(cx, &account, amount)?;
        deliver(cx, &account, &to, amount)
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
        PAYOUTS.submit(cx, Payout { account, amount, iban })
    }

    #[job_done(PAYOUTS)]
    fn bank_answered(cx: &mut Context<Self>, job: Job<Payout>, answer: BankAnswer) -> Result<()> {
        let Job { id, attempt, payload: payout, .. } = job;
        match answer {
            BankAnswer::Paid(reference) => book_payout(cx, &payout, reference),
            BankAnswer::Declined(reason) if attempt == 1 => {
                log!(cx, Level::Warn, "payout {id} is declined: {reason}");
                give_back(cx, &payout.account, payout.amount)
            }
            // The bank may decline a repeat just because an earlier attempt has paid.
            BankAnswer::Declined(reason) => {
                ask_for_decision(cx, id, &reason);
                DOUBTFUL.insert(cx, &id, &payout)
            }
        }
    }

    /// Runs after the last attempt. Each attempt may have paid, so the money stays held, and so does the failed job.
    #[job_failed(PAYOUTS)]
    fn payout_failed(cx: &mut Context<Self>, job: Job<Payout>) -> Result<()> {
        ask_for_decision(cx, job.id, &job.error.unwrap_or_default());
        Ok(())
    }

    /// Ends a failed or doubtful payout that the bank has paid after all.
    #[command]
    fn confirm_payout(cx: &mut Context<Self>, job: u64, reference: String) -> Result<()> {
        let payout = take_doubtful_payout(cx, job)?;
        book_payout(cx, &payout, reference)
    }

    /// Ends a failed or doubtful payout that the bank has not paid, and makes its money available again.
    #[command]
    fn refund_payout(cx: &mut Context<Self>, job: u64) -> Result<()> {
        let Payout { account, amount, .. } = take_doubtful_payout(cx, job)?;
        give_back(cx, &account, amount)
    }

    /// Returns the accounts of the user who asks, by name.
    #[query(users)]
    fn accounts(cx: &ReadContext, sender: Sender) -> Result<BTreeMap<String, Account>> {
        let names = owned_by(cx, sender.require_user()?)?;
        names.into_iter().map(|name| load(cx, &name).map(|account| (name, account))).collect()
    }

    /// Returns the money of an account.
    #[query(users)]
    fn balance(cx: &ReadContext, sender: Sender, account: String) -> Result<Account> {
        check_owner(cx, sender, &account)?;
        load(cx, &account)
    }

    /// Returns the entries of an account, newest first.
    #[query(users)]
    fn statement(
        cx: &ReadContext,
        sender: Sender,
        account: String,
        /// `next` of the previous page.
        after: Option<String>,
        #[default(50)] limit: u32,
    ) -> Result<Page<Entry>> {
        check_owner(cx, sender, &account)?;
        // This fails if the account does not exist.
        load(cx, &account)?;
        let limit = limit.min(STATEMENT_ENTRIES_MAX);
        let entries = ENTRIES.rows_by(cx, &BY_ACCOUNT, &account).descending();
        Ok(entries.page(after.as_deref(), limit)?.map(|(_, entry)| entry))
    }

    /// Tests run each invariant after each step, and a deployment runs it on the data that it converts.
    #[invariant]
    fn statements_explain_all_money(cx: &ReadContext) -> Result<()> {
        let mut on_the_way = 0;
        for account in ACCOUNTS.iter(cx) {
            let (name, Account { available, held }) = account?;
            let mut sum = 0;
            for entry in ENTRIES.rows_by(cx, &BY_ACCOUNT, &name) {
                let (_, Entry { amount, movement, .. }) = entry?;
                let change = match movement {
                    Movement::Deposit | Movement::ReceivedFrom(_) => i128::from(amount),
                    Movement::SentTo(_) | Movement::PaidOut(_) => -i128::from(amount),
                };
                sum += change;
                if matches!(movement, Movement::SentTo(_) | Movement::ReceivedFrom(_)) {
                    on_the_way -= change;
                }
            }
            let money = i128::from(available) + i128::from(held);
            assert!(money == sum, "{name} has {money}, but its statement adds up to {sum}");
        }
        assert!(on_the_way == 0, "{on_the_way} more were sent than received");
        Ok(())
    }

    #[invariant]
    fn held_money_has_hold_or_payout(cx: &ReadContext) -> Result<()> {
        let mut reserved: BTreeMap<String, u64> = BTreeMap::new();
        for hold in HOLDS.iter(cx) {
            let (_, Hold { account, amount }) = hold?;
            *reserved.entry(account).or_default() += amount;
        }
        for job in PAYOUTS.after(cx, 0) {
            let Payout { account, amount, .. } = job?.payload;
            *reserved.entry(account).or_default() += amount;
        }
        for payout in DOUBTFUL.iter(cx) {
            let (_, Payout { account, amount, .. }) = payout?;
            *reserved.entry(account).or_default() += amount;
        }
        for account in ACCOUNTS.iter(cx) {
            let (name, Account { held, .. }) = account?;
            let due = reserved.get(&name).copied().unwrap_or(0);
            assert!(held == due, "{name} has {held} held, but its holds and payouts need {due}");
        }
        Ok(())
    }
}

/// Tells if the sender may open an account with this name. Only the names of users' accounts begin with `@`, so no user
/// can take a name to which a client will send money. They allow few characters, so no user can imitate another's name.
fn may_have_name(sender: Sender, name: &str) -> bool {
    let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_allowed = match (sender, name.strip_prefix('@')) {
        (Sender::User(_), Some(rest)) => !rest.is_empty() && rest.bytes().all(is_plain),
        (Sender::Client, None) => !name.is_empty(),
        _ => false,
    };
    is_allowed && name.len() <= NAME_BYTES_MAX
}

/// Refuses a user to whom the account does not belong. Clients may use every account.
fn check_owner(cx: &ReadContext, sender: Sender, name: &str) -> Result<()> {
    let Some(user) = sender.user() else { return Ok(()) };
    let is_owner = OWNED.contains(cx, &(user.id().to_owned(), name.to_owned()))?;
    if is_owner { Ok(()) } else { Err(Error::forbidden()) }
}

fn owned_by(cx: &ReadContext, user: &User) -> Result<Vec<String>> {
    OWNED.prefix(cx, user.id()).map(|key| key.map(|(_, name)| name)).collect()
}

/// Makes a user the owner of a new account.
fn give_to(cx: &mut Context<Ledger>, user: &User, name: &str) -> Result<()> {
    match owned_by(cx, user)?.len() {
        // Only the first account gets the gift.
        0 => pay_in(cx, name, WELCOME_CENTS)?,
        ACCOUNTS_PER_USER_MAX.. => return Err(LedgerError::TooManyAccounts.into()),
        _ => {}
    }
    OWNED.insert(cx, &(user.id().to_owned(), name.to_owned())).map(drop)
}

fn load(cx: &ReadContext, name: &str) -> Result<Account> {
    if name.len() > NAME_BYTES_MAX {
        return Err(LedgerError::InvalidName.into());
    }
    let unknown = || LedgerError::NoSuchAccount { account: name.to_owned() }.into();
    ACCOUNTS.get(cx, name)?.ok_or_else(unknown)
}

/// Returns the available money that is left without `amount`. All money that leaves an account passes this check.
fn spend(available: u64, amount: u64) -> Result<u64> {
    if amount == 0 {
        return Err(LedgerError::InvalidAmount.into());
    }
    Ok(available.checked_sub(amount).ok_or(LedgerError::InsufficientFunds { available })?)
}

/// Moves money from `available` to `held`.
fn reserve(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    let rest = spend(available, amount)?;
    ACCOUNTS.insert(cx, name, &Account { available: rest, held: held + amount })
}

/// Moves money from `held` back to `available`.
fn give_back(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    ACCOUNTS.insert(cx, name, &Account { available: available + amount, held: held - amount })
}

/// Removes held money.
fn debit(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    ACCOUNTS.insert(cx, name, &Account { available, held: held - amount })
}

/// Adds money, unless `available + held` would no longer fit into a `u64`. So no other sum of an account can overflow.
fn credit(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    let Account { available, held } = load(cx, name)?;
    if amount == 0 || (available + held).checked_add(amount).is_none() {
        return Err(LedgerError::InvalidAmount.into());
    }
    ACCOUNTS.insert(cx, name, &Account { available: available + amount, held })
}

/// Adds money from outside, with its line of the statement.
fn pay_in(cx: &mut Context<Ledger>, name: &str, amount: u64) -> Result<()> {
    credit(cx, name, amount)?;
    record(cx, amount, [(name, Movement::Deposit)])
}

/// Adds money that has left the account `from`, with a line in both statements.
fn deliver(cx: &mut Context<Ledger>, from: &str, to: &str, amount: u64) -> Result<()> {
    credit(cx, to, amount)?;
    let sent = (from, Movement::SentTo(to.to_owned()));
    let received = (to, Movement::ReceivedFrom(from.to_owned()));
    record(cx, amount, [sent, received])
}

/// Adds lines to the statements of accounts. Counts their ids itself, so that it reads and writes [`IDS`] only once.
fn record<const N: usize>(
    cx: &mut Context<Ledger>,
    amount: u64,
    lines: [(&str, Movement); N],
) -> Result<()> {
    let mut id = IDS.last(cx)?;
    for (name, movement) in lines {
        id += 1;
        let entry = Entry { account: name.to_owned(), time: cx.time(), amount, movement };
        ENTRIES.insert(cx, &id, &entry)?;
    }
    IDS.continue_after(cx, id)
}

fn take_hold(cx: &mut Context<Ledger>, id: u64) -> Result<Hold> {
    let hold = HOLDS.get(cx, &id)?.ok_or(LedgerError::NoSuchHold)?;
    HOLDS.remove(cx, &id)?;
    HOLD_ENDS.cancel(cx, &id);
    Ok(hold)
}

fn ask_for_decision(cx: &Context<Ledger>, id: u64, error: &str) {
    log!(
        cx,
        Level::Error,
        "payout {id} may be paid: call confirm-payout or refund-payout ({error})"
    );
}

/// Deletes a payout that waits for a person's decision, and returns it. Its money is still held.
fn take_doubtful_payout(cx: &mut Context<Ledger>, id: u64) -> Result<Payout> {
    if let Some(payout) = DOUBTFUL.get(cx, &id)? {
        DOUBTFUL.remove(cx, &id)?;
        return Ok(payout);
    }
    let job = PAYOUTS.get(cx, id)?.filter(|job| job.state == JobState::Failed);
    let job = job.ok_or(LedgerError::NoDoubtfulPayout)?;
    PAYOUTS.cancel(cx, id)?;
    Ok(job.payload)
}

/// Removes the held money of a payout that the bank has paid, with its line of the statement.
fn book_payout(cx: &mut Context<Ledger>, payout: &Payout, reference: String) -> Result<()> {
    debit(cx, &payout.account, payout.amount)?;
    record(cx, payout.amount, [(&payout.account, Movement::PaidOut(reference))])
}
