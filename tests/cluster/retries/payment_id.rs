//! The block with a module that recognises a repeat by itself.

#![allow(unreachable_pub, reason = "the block is the root of a module's crate")]

use std::time::Duration;

use quorate_sim::Sim;

// The page's block begins here.
use quorate_guest::prelude::*;

const BALANCES: Map<String, u64> = Map::new("balances");
/// The response to each payment, by the id that the caller has given it.
const PAYMENTS: Map<String, u64> = Map::new("payments");

pub struct Bank;

#[module(collections(BALANCES, PAYMENTS))]
impl Bank {
    /// Adds money to an account, and returns its balance. A repeat returns the first response.
    #[command]
    fn deposit(
        cx: &mut Context<Self>,
        payment: String,
        account: String,
        amount: u64,
    ) -> Result<u64> {
        if let Some(balance) = PAYMENTS.get(cx, &payment)? {
            return Ok(balance);
        }
        let balance = BALANCES.get(cx, &account)?.unwrap_or(0) + amount;
        BALANCES.insert(cx, &account, &balance)?;
        PAYMENTS.insert(cx, &payment, &balance)?;
        Ok(balance)
    }
}

#[test]
fn late_repeat_in_another_session_pays_once() {
    let mut sim = Sim::native::<Bank>();
    let mut deposit = |payment: &str, amount: u64| {
        // Idempotency keys expire in this time.
        sim.advance(Duration::from_secs(2 * 3600));
        let session = sim.session(&[]);
        let fields = format!(r#""payment":"{payment}","account":"ann","amount":{amount}"#);
        sim.call_bytes(session, format!(r#"{{"deposit":{{{fields}}}}}"#).as_bytes()).unwrap()
    };
    let lost_response = deposit("first", 30);
    assert_eq!(deposit("second", 1), b"31");
    assert_eq!(deposit("first", 30), lost_response);
    assert_eq!(deposit("third", 1), b"32");
}
