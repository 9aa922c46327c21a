//! The load `transfers`: clients move random amounts between accounts, which must never be overdrawn.
//!
//! A system takes part by implementing [`Bank`]. Each client adds up its acknowledged transfers. At the end, an audit
//! compares all balances with these sums. The program in `peers/` shares this file.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use tokio::task::JoinSet;

use crate::loops::{Caller, Job, Loops, Progress};

/// Balance of a new account. It is low enough that some transfers are refused.
const OPENING_BALANCE: i64 = 1000;
const AMOUNT_MAX: i64 = 100;

/// A connection to a system that keeps accounts. It does one thing at a time.
pub(crate) trait Bank: Caller {
    fn open_account(&mut self, name: &str, balance: i64)
    -> impl Future<Output = Result<()>> + Send;

    fn balance(&mut self, name: &str) -> impl Future<Output = Result<i64>> + Send;

    /// Moves money in one atomic step, unless `from` has too little.
    fn transfer(
        &mut self,
        from: &str,
        to: &str,
        amount: i64,
    ) -> impl Future<Output = Result<Outcome>> + Send;
}

pub(crate) struct Outcome {
    /// The sender had too little money.
    pub(crate) is_refused: bool,
    /// Transactions that failed because another transfer came first.
    pub(crate) retries: u64,
}

/// Opens new accounts, and starts clients that each make one transfer after the other. The loops fail at
/// their end unless all balances are right.
pub(crate) fn start<B: Bank>(job: Job) -> Loops {
    Loops::spawn(|progress| run::<B>(job, progress))
}

async fn run<B: Bank>(job: Job, progress: Arc<Progress>) -> Result<()> {
    // `job.size` is the number of accounts, and `job.in_flight` the number of clients.
    // Each run has accounts of its own, because several runs use the same servers.
    let run_id = fastrand::u32(..);
    let names: Arc<[String]> = (0..job.size).map(|n| format!("acct-{run_id:08x}-{n:05}")).collect();
    let accounts_each = names.len().div_ceil(job.in_flight);

    // Each client opens its share of the accounts.
    let mut banks = Vec::new();
    for _ in 0..job.in_flight {
        banks.push(B::connect(&job.address).await?);
    }
    let opening: Vec<_> =
        banks.iter_mut().zip(names.chunks(accounts_each)).map(open_accounts).collect();
    try_join_all(opening).await?;

    // Transfer until the loops are stopped.
    let mut clients = JoinSet::new();
    for (bank, seed) in banks.drain(..).zip(0..) {
        clients.spawn(transfer(bank, seed, Arc::clone(&names), Arc::clone(&progress)));
    }
    let mut expected = vec![OPENING_BALANCE; names.len()];
    while let Some(ended) = clients.join_next().await {
        let (bank, changes) = ended??;
        banks.push(bank);
        for (balance, change) in expected.iter_mut().zip(changes) {
            *balance += change;
        }
    }

    // Each client reads its share of the accounts, for the audit.
    let reading: Vec<_> = banks.iter_mut().zip(names.chunks(accounts_each)).map(balances).collect();
    check(&try_join_all(reading).await?.concat(), &expected)
}

async fn open_accounts<B: Bank>((bank, names): (&mut B, &[String])) -> Result<()> {
    for name in names {
        bank.open_account(name, OPENING_BALANCE).await?;
    }
    Ok(())
}

async fn balances<B: Bank>((bank, names): (&mut B, &[String])) -> Result<Vec<i64>> {
    let mut balances = Vec::new();
    for name in names {
        balances.push(bank.balance(name).await?);
    }
    Ok(balances)
}

/// Makes transfers until the loops stop. Returns the connection, and the net amount that it has added to each account.
async fn transfer<B: Bank>(
    mut bank: B,
    seed: u64,
    names: Arc<[String]>,
    progress: Arc<Progress>,
) -> Result<(B, Vec<i64>)> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut changes = vec![0; names.len()];
    while !progress.should_stop() {
        let from = random.usize(..names.len());
        // Any account but the sender.
        let to = (from + random.usize(1..names.len())) % names.len();
        let amount = random.i64(1..=AMOUNT_MAX);
        let started = Instant::now();
        let outcome = bank.transfer(&names[from], &names[to], amount).await?;
        let mut tally = progress.tally();
        tally.retries += outcome.retries;
        if outcome.is_refused {
            tally.refused += 1;
        } else {
            tally.succeed(started);
            changes[from] -= amount;
            changes[to] += amount;
        }
    }
    Ok((bank, changes))
}

/// The audit. `expected` has the balances that follow from the acknowledged transfers.
fn check(balances: &[i64], expected: &[i64]) -> Result<()> {
    let sum = balances.iter().sum::<i64>();
    let opened = OPENING_BALANCE * expected.len() as i64;
    ensure!(sum == opened, "the accounts have {sum} together, but began with {opened}");
    for (n, (balance, expected)) in balances.iter().zip(expected).enumerate() {
        ensure!(*balance >= 0, "account {n} is overdrawn: {balance}");
        ensure!(balance == expected, "account {n} has {balance}, but should have {expected}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    #[ignore = "soak"]
    fn audit_finds_lost_money_an_overdraft_and_a_lost_transfer() {
        let error = |balances, expected| check(balances, expected).unwrap_err().to_string();
        check(&[0, 2000], &[0, 2000]).unwrap();
        assert!(error(&[900, 1000], &[900, 1100]).contains("1900 together"));
        assert!(error(&[-1, 2001], &[-1, 2001]).contains("overdrawn"));
        assert!(error(&[1000, 1000], &[900, 1100]).contains("should have 900"));
    }
}
