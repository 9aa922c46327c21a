//! Transfers between accounts that must not be overdrawn, and the audit after them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use crate::closed_loop::{Connection, Latencies, Load, Phase, Record as _};

/// Balance of a new account. It is so low that some transfers are refused.
const OPENING_BALANCE: i64 = 1000;
const AMOUNT_MAX: i64 = 100;
/// Connections that open the accounts, and read them for the audit.
const CLERKS: usize = 64;

/// A connection to a system that keeps accounts. It does one thing at a time.
pub(super) trait Bank: Connection {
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

pub(super) struct Outcome {
    /// The sender had too little money.
    pub(super) is_refused: bool,
    /// Transactions that failed because another transfer came first.
    pub(super) retries: u64,
}

/// The results that clients saw during the measurement.
#[derive(Default)]
pub(super) struct Tally {
    /// Only transfers that moved money, with all their retries.
    pub(super) latencies: Latencies,
    pub(super) refused: u64,
    pub(super) retries: u64,
}

/// The tally of a client, and what all its transfers have added to each account.
type Books = (Tally, Vec<i64>);

/// New accounts for one measurement.
pub(super) struct Accounts {
    address: String,
    names: Arc<[String]>,
}

impl Accounts {
    pub(super) async fn open<B: Bank>(address: &str, count: usize) -> Result<Self> {
        static NEXT_SET: AtomicU64 = AtomicU64::new(0);
        let set = NEXT_SET.fetch_add(1, Ordering::Relaxed);
        let names = (0..count).map(|n| format!("account-{set:03}-{n:05}")).collect();
        let accounts = Self { address: address.to_owned(), names };
        accounts
            .for_each(async |bank: &mut B, name| bank.open_account(name, OPENING_BALANCE).await)
            .await?;
        Ok(accounts)
    }

    /// Starts clients that each make one transfer after the other, until `phase` ends.
    pub(super) async fn start_transfers<B: Bank>(
        &self,
        clients: usize,
        phase: &Arc<Phase>,
    ) -> Result<Load<Books>> {
        let banks = try_join_all((0..clients).map(|_| B::open(&self.address))).await?;
        let client = |(bank, seed)| run(bank, seed, Arc::clone(&self.names), Arc::clone(phase));
        Ok(banks.into_iter().zip(0..).map(client).collect())
    }

    /// Waits for the end of the clients, and fails unless all balances are right.
    pub(super) async fn audit<B: Bank>(&self, mut load: Load<Books>) -> Result<Tally> {
        let mut total = Tally::default();
        let mut expected = vec![OPENING_BALANCE; self.names.len()];
        while let Some(ended) = load.join_next().await {
            let (tally, changes) = ended??;
            total.latencies.extend(tally.latencies);
            total.refused += tally.refused;
            total.retries += tally.retries;
            expected.iter_mut().zip(changes).for_each(|(balance, change)| *balance += change);
        }
        let balances = self.for_each(async |bank: &mut B, name| bank.balance(name).await).await?;
        check(&balances, &expected)?;
        Ok(total)
    }

    /// Returns the results in the order of the accounts.
    async fn for_each<B: Bank, T>(
        &self,
        action: impl AsyncFn(&mut B, &str) -> Result<T>,
    ) -> Result<Vec<T>> {
        let clerks = self.names.chunks(self.names.len().div_ceil(CLERKS)).map(async |names| {
            let (mut bank, mut results) = (B::open(&self.address).await?, Vec::new());
            for name in names {
                results.push(action(&mut bank, name).await?);
            }
            anyhow::Ok(results)
        });
        Ok(try_join_all(clerks).await?.into_iter().flatten().collect())
    }
}

async fn run(
    mut bank: impl Bank,
    seed: u64,
    names: Arc<[String]>,
    phase: Arc<Phase>,
) -> Result<Books> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut tally, mut changes) = (Tally::default(), vec![0; names.len()]);
    while !phase.has_ended() {
        let from = random.usize(..names.len());
        let to = (from + random.usize(1..names.len())) % names.len();
        let amount = random.i64(1..=AMOUNT_MAX);
        let started = Instant::now();
        let outcome = bank.transfer(&names[from], &names[to], amount).await?;
        if !outcome.is_refused {
            changes[from] -= amount;
            changes[to] += amount;
        }
        if phase.count_response() {
            tally.retries += outcome.retries;
            if outcome.is_refused {
                tally.refused += 1;
            } else {
                tally.latencies.add(started.elapsed());
            }
        }
    }
    Ok((tally, changes))
}

/// `expected` has the balances that follow from the acknowledged transfers.
fn check(balances: &[i64], expected: &[i64]) -> Result<()> {
    let (sum, opened) = (balances.iter().sum::<i64>(), OPENING_BALANCE * expected.len() as i64);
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
    fn audit_finds_lost_money_an_overdraft_and_a_lost_transfer() {
        let error = |balances, expected| check(balances, expected).unwrap_err().to_string();
        check(&[0, 2000], &[0, 2000]).unwrap();
        assert!(error(&[900, 1000], &[900, 1100]).contains("1900 together"));
        assert!(error(&[-1, 2001], &[-1, 2001]).contains("overdrawn"));
        assert!(error(&[1000, 1000], &[900, 1100]).contains("should have 900"));
    }
}
