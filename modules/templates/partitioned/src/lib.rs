//! Accounts that are spread over partitions. `quorate dev --watch --partitions 4` runs them.
//!
//! A transfer to another partition is a debit and a message. If the credit is refused, the money comes back.

use quorate_guest::prelude::*;

/// The largest deposit. JavaScript can represent the sum of many such amounts exactly.
pub const DEPOSIT_MAX: u64 = 1_000_000_000;

/// The balances of this partition, by the name of the account. `owned_by_key` tells a split that this name decides the
/// partition. `adds_to` lets a split compute the item `total` of each half.
const BALANCES: Map<String, u64> =
    Map::new("balances").owned_by_key().adds_to("total", |_, balance: &u64| (*balance).into());
/// The sum of these balances. The commands keep it up to date, and a split gives each half the sum of its own.
const TOTAL: Item<u64> = Item::new("total").summed();
/// Money on its way to another partition. Each credit is a message to the function `credit` of this same service
/// (`self`), in the partition of its field `to`.
const CREDITS: Outbox<Credit> = Outbox::new("self/credit").key("to");

/// The second half of a transfer.
#[derive(Debug, Row, JsonSchema)]
pub struct Credit {
    pub from: String,
    pub to: String,
    pub amount: u64,
}

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum BankError {
    #[error(code = 1, "there is no account {account}")]
    NoSuchAccount { account: String },
    #[error(code = 2, "the account exists already")]
    AccountExists,
    #[error(code = 3, "only {available} are available")]
    InsufficientFunds { available: u64 },
    #[error(code = 4, "the amount is too large")]
    TooLarge,
}

/// A partition of the bank.
#[derive(Debug)]
pub struct Bank;

#[module(name = "partitioned", __strict_keys, collections(BALANCES, TOTAL), error = BankError)]
impl Bank {
    /// Opens an empty account.
    #[command(key = account)]
    fn open(cx: &mut Context<Self>, account: String) -> Result<()> {
        if BALANCES.get(cx, &account)?.is_some() {
            return Err(BankError::AccountExists.into());
        }
        BALANCES.insert(cx, &account, &0)
    }

    /// Adds money to an account, and returns its balance.
    #[command(key = account)]
    fn deposit(cx: &mut Context<Self>, account: String, amount: u64) -> Result<u64> {
        if amount > DEPOSIT_MAX {
            return Err(BankError::TooLarge.into());
        }
        add(cx, account, amount)
    }

    /// Moves money, and returns the balance of `from`. In another partition, `to` gets the money a moment later. If
    /// that partition has no such account, the money comes back.
    #[command(key = from)]
    fn transfer(cx: &mut Context<Self>, from: String, to: String, amount: u64) -> Result<u64> {
        let available = Self::balance(cx, from.clone())?;
        let rest =
            available.checked_sub(amount).ok_or(BankError::InsufficientFunds { available })?;
        BALANCES.insert(cx, &from, &rest)?;
        TOTAL.set(cx, &(Self::total(cx)? - amount))?;
        let credit = Credit { from: from.clone(), to, amount };
        // An account of this partition needs no message.
        if cx.owns(&credit.to)? {
            Self::credit(cx, credit)?;
        } else {
            CREDITS.send(cx, &credit)?;
        }
        Self::balance(cx, from)
    }

    /// Returns the balance of an account.
    #[query(key = account)]
    fn balance(cx: &ReadContext, account: String) -> Result<u64> {
        Ok(BALANCES.get(cx, &account)?.ok_or(BankError::NoSuchAccount { account })?)
    }

    /// Returns the sum of the balances in one partition. Money on its way is in none.
    #[query]
    fn total(cx: &ReadContext) -> Result<u64> {
        Ok(TOTAL.get(cx)?.unwrap_or(0))
    }

    /// Tests run each invariant after each step, and a deployment runs it on the data that it converts.
    #[invariant]
    fn total_is_the_sum(cx: &ReadContext) -> Result<()> {
        let mut sum = 0;
        for entry in BALANCES.iter(cx) {
            let (_, balance) = entry?;
            sum += balance;
        }
        let total = Self::total(cx)?;
        assert!(sum == total, "the balances add up to {sum}, but the total is {total}");
        Ok(())
    }

    /// Adds the money of a transfer to its account.
    #[message(from = "self", key = to)]
    fn credit(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        add(cx, credit.to, credit.amount).map(drop)
    }

    // Runs in the sender's partition if `credit` has returned an error.
    #[refused(CREDITS)]
    fn refund(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        add(cx, credit.from, credit.amount).map(drop)
    }
}

/// Adds money to an account and to the total. Returns the new balance.
fn add(cx: &mut Context<Bank>, account: String, amount: u64) -> Result<u64> {
    // No balance is larger than the total, so this check covers both.
    let total = Bank::total(cx)?.checked_add(amount).ok_or(BankError::TooLarge)?;
    TOTAL.set(cx, &total)?;
    let balance = Bank::balance(cx, account.clone())? + amount;
    BALANCES.insert(cx, &account, &balance)?;
    Ok(balance)
}
