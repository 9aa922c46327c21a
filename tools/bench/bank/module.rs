//! A bank with transfers between accounts, which `quorate-bench compare` measures in its part `bank`. module.ts is the
//! same in TypeScript.

use quorate_guest::prelude::*;

const ACCOUNTS: u64 = 10_000;
const OPENING_BALANCE: u64 = 1_000_000;

#[derive(Serialize, Deserialize)]
struct Transfer {
    source: u64,
    target: u64,
    amount: u64,
}

const BALANCES: Map<u64, u64> = Map::new("balances");
const HISTORY: Table<u64, Transfer> = Table::new("history", &[]);
const IDS: Sequence = Sequence::new("ids");

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum BankError {
    #[error(code = 1, "not enough money")]
    NotEnoughMoney,
}

pub struct Bank;

#[module(collections(BALANCES, HISTORY, IDS), error = BankError)]
impl Bank {
    #[command]
    fn open(cx: &mut Context<Self>) -> Result<()> {
        (0..ACCOUNTS).try_for_each(|id| BALANCES.insert(cx, &id, &OPENING_BALANCE))
    }

    #[command]
    fn transfer(cx: &mut Context<Self>, source: u64, target: u64, amount: u64) -> Result<()> {
        let available = BALANCES.get(cx, &source)?.unwrap_or(0);
        if available < amount {
            return Err(BankError::NotEnoughMoney.into());
        }
        BALANCES.insert(cx, &source, &(available - amount))?;
        let before = BALANCES.get(cx, &target)?.unwrap_or(0);
        BALANCES.insert(cx, &target, &(before + amount))?;
        HISTORY.insert_next(cx, &IDS, &Transfer { source, target, amount })?;
        Ok(())
    }

    #[query]
    fn total(cx: &ReadContext) -> Result<u64> {
        let mut sum = 0;
        for account in BALANCES.iter(cx) {
            let (_, balance) = account?;
            sum += balance;
        }
        Ok(sum)
    }
}
