//! An exchange for one kind of shares, with planted bugs. `measure.mjs` turns on one at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_guest::Step;
use quorate_guest::prelude::*;

const BUG: Item<String> = Item::new("bug");
/// An account lacks the money and shares that its orders hold.
const ACCOUNTS: Map<String, Funds> = Map::new("accounts");
/// The sum of all accounts and orders.
const TOTAL: Item<Funds> = Item::new("total");
const ORDERS: Map<u64, Order> = Map::new("orders");
const IDS: Sequence = Sequence::new("ids");
const EXPIRIES: Timers<u64> = Timers::new("expiries");
const PAYOUTS: TypedJobs<Payout> = TypedJobs::new("payouts").attempts(3);

/// A withdrawal must stay below this.
const WITHDRAWAL_LIMIT: u32 = 4321;

#[derive(Debug, Default, Clone, Copy, PartialEq, Row)]
struct Funds {
    cash: i64,
    shares: i64,
}

#[derive(Clone, Copy, PartialEq, Row, JsonSchema)]
enum Side {
    Buy,
    Sell,
}

#[derive(PartialEq, Row)]
struct Order {
    trader: String,
    side: Side,
    price: i64,
    quantity: i64,
    /// The part of the quantity that has not been traded.
    left: i64,
    session: Option<SessionId>,
}

#[derive(Row, JsonSchema)]
struct Payout {
    trader: String,
    cash: u32,
}

impl Funds {
    fn plus(self, other: Self) -> Self {
        Self { cash: self.cash + other.cash, shares: self.shares + other.shares }
    }
}

impl Order {
    /// Returns the funds that the order holds for this quantity.
    fn hold(&self, quantity: i64) -> Funds {
        match self.side {
            Side::Buy => Funds { cash: self.price * quantity, shares: 0 },
            Side::Sell => Funds { cash: 0, shares: quantity },
        }
    }

    /// The best order of a side has the lowest rank.
    fn rank(&self) -> i64 {
        if self.side == Side::Buy { -self.price } else { self.price }
    }

    fn crosses(&self, other: &Self) -> bool {
        self.side != other.side && self.rank() + other.rank() <= 0
    }
}

struct Exchange;

#[module(collections(BUG, ACCOUNTS, TOTAL, ORDERS, IDS, PAYOUTS))]
impl Exchange {
    #[command]
    fn plant(cx: &mut Context<Self>, bug: String) -> Result<()> {
        BUG.set(cx, &bug)
    }

    #[command]
    fn deposit(cx: &mut Context<Self>, trader: String, cash: u32, shares: u16) -> Result<()> {
        issue(cx, &trader, Funds { cash: cash.into(), shares: shares.into() })
    }

    #[command]
    fn withdraw(cx: &mut Context<Self>, trader: String, cash: u32) -> Result<()> {
        let limit = WITHDRAWAL_LIMIT + u32::from(planted(cx, "withdrawal-at-the-limit")?);
        if cash >= limit {
            return Err(Error::new(1, "over the limit"));
        }
        issue(cx, &trader, Funds { cash: -i64::from(cash), shares: 0 })?;
        PAYOUTS.submit(cx, Payout { trader, cash }).map(drop)
    }

    #[job_failed(PAYOUTS)]
    fn refund(cx: &mut Context<Self>, job: Job<Payout>) -> Result<()> {
        let Payout { trader, cash } = job.payload;
        let refund = Funds { cash: cash.into(), shares: 0 };
        if job.attempt == 3 && planted(cx, "last-attempt-refunds-twice")? {
            credit(cx, &trader, refund)?;
        }
        issue(cx, &trader, refund)
    }

    #[command]
    fn place(
        cx: &mut Context<Self>,
        trader: String,
        side: Side,
        price: u16,
        quantity: u16,
        seconds: Option<u32>,
    ) -> Result<u64> {
        if price == 0 || quantity == 0 {
            return Err(Error::new(2, "an empty order"));
        }
        let quantity = i64::from(quantity);
        let session = cx.session();
        let mut order =
            Order { trader, side, price: price.into(), quantity, left: quantity, session };
        credit(cx, &order.trader, order.hold(-quantity))?;

        let mut resting = Vec::from_iter(orders(cx)?);
        resting.retain(|(_, other)| order.crosses(other));
        if planted(cx, "newest-order-trades-first")? {
            resting.reverse();
        }
        resting.sort_by_key(|(_, other)| other.rank());
        if planted(cx, "matching-stops-after-eight")? {
            resting.truncate(8);
        }
        for (id, mut other) in resting {
            if order.left > 0 {
                trade(cx, &mut order, &mut other)?;
                store(cx, id, &other)?;
            }
        }
        let id = IDS.next(cx)?;
        store(cx, id, &order)?;
        if let Some(seconds) = seconds {
            EXPIRIES.set(cx, &id, cx.time().after(Duration::from_secs(seconds.into())));
        }
        Ok(id)
    }

    #[command]
    fn amend(cx: &mut Context<Self>, trader: String, order: u64, left: u16) -> Result<()> {
        let mut amended = own_order(cx, &trader, order)?;
        let ignores_trades = planted(cx, "amendment-ignores-trades")?;
        let held = if ignores_trades { amended.quantity } else { amended.left };
        credit(cx, &trader, amended.hold(held - i64::from(left)))?;
        amended.quantity += i64::from(left) - amended.left;
        amended.left = left.into();
        store(cx, order, &amended)
    }

    #[command]
    fn cancel(cx: &mut Context<Self>, trader: String, order: u64) -> Result<()> {
        let is_partly_traded = ORDERS.get(cx, &order)?.is_some_and(|old| old.left < old.quantity);
        if !(is_partly_traded && planted(cx, "stranger-cancels-a-traded-order")?) {
            own_order(cx, &trader, order)?;
        }
        close(cx, order, false)
    }

    #[timer(EXPIRIES)]
    fn expire(cx: &mut Context<Self>, order: u64) -> Result<()> {
        let releases_all = planted(cx, "expiry-releases-the-traded-part")?;
        close(cx, order, releases_all)
    }

    #[session_expired]
    fn disconnect(cx: &mut Context<Self>, session: SessionId) -> Result<()> {
        let count = if planted(cx, "disconnect-cancels-only-three")? { 3 } else { usize::MAX };
        let own = orders(cx)?.into_iter().filter(|(_, order)| order.session == Some(session));
        own.take(count).try_for_each(|(id, _)| close(cx, id, false))
    }

    #[invariant]
    fn funds_add_up(cx: &ReadContext) -> Result<()> {
        let held = orders(cx)?.into_values().map(|order| order.hold(order.left));
        let mut sum = held.fold(Funds::default(), Funds::plus);
        for account in ACCOUNTS.iter(cx) {
            sum = sum.plus(account?.1);
        }
        assert_eq!(sum, TOTAL.get(cx)?.unwrap_or_default());
        Ok(())
    }

    #[invariant]
    fn orders_can_rest(cx: &ReadContext) -> Result<()> {
        let orders = orders(cx)?;
        let best = |side| {
            let of_side = orders.values().filter(|order| order.side == side);
            of_side.min_by_key(|order| order.rank())
        };
        let is_crossed = best(Side::Buy).zip(best(Side::Sell)).is_some_and(|(a, b)| a.crosses(b));
        assert!(!is_crossed, "the book is crossed");
        let mut sessions = orders.values().filter_map(|order| order.session);
        assert!(sessions.all(|session| cx.has_session(session)), "a session has ended");
        Ok(())
    }

    #[rule]
    fn commands_keep_their_terms(step: &Step<Self>) -> Result<()> {
        match step.command() {
            Some(ExchangeCommand::Withdraw { cash, response: Some(()), .. }) => {
                assert!(cash < WITHDRAWAL_LIMIT, "over the limit");
            }
            Some(ExchangeCommand::Cancel { trader, order, response: Some(()) }) => {
                own_order(step.before(), &trader, order)?;
            }
            Some(ExchangeCommand::Place { response: Some(new), .. }) => {
                let after = orders(step.after())?;
                for (id, order) in orders(step.before())? {
                    let is_better = |(other_id, other): (&u64, &Order)| {
                        let priority = (other.rank(), *other_id);
                        *other_id != new
                            && other.side == order.side
                            && priority < (order.rank(), id)
                    };
                    let has_traded = after.get(&id) != Some(&order);
                    assert!(
                        !has_traded || !after.iter().any(is_better),
                        "{id} has jumped the queue"
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn planted(cx: &ReadContext, bug: &str) -> Result<bool> {
    Ok(BUG.get(cx)?.as_deref() == Some(bug))
}

fn orders(cx: &ReadContext) -> Result<BTreeMap<u64, Order>> {
    ORDERS.iter(cx).collect()
}

fn own_order(cx: &ReadContext, trader: &str, id: u64) -> Result<Order> {
    let order = ORDERS.get(cx, &id)?.ok_or_else(|| Error::new(3, "no such order"))?;
    if order.trader == trader { Ok(order) } else { Err(Error::new(4, "not your order")) }
}

fn store(cx: &mut Context<Exchange>, id: u64, order: &Order) -> Result<()> {
    if order.left == 0 { ORDERS.remove(cx, &id) } else { ORDERS.insert(cx, &id, order) }
}

fn close(cx: &mut Context<Exchange>, id: u64, releases_all: bool) -> Result<()> {
    let Some(order) = ORDERS.get(cx, &id)? else { return Ok(()) };
    credit(cx, &order.trader, order.hold(if releases_all { order.quantity } else { order.left }))?;
    ORDERS.remove(cx, &id)
}

fn credit(cx: &mut Context<Exchange>, trader: &str, change: Funds) -> Result<()> {
    let funds = ACCOUNTS.get(cx, trader)?.unwrap_or_default().plus(change);
    if funds.cash < 0 || funds.shares < 0 {
        return Err(Error::new(5, "insufficient funds"));
    }
    ACCOUNTS.insert(cx, trader, &funds)
}

/// Moves funds into the exchange, or out of it.
fn issue(cx: &mut Context<Exchange>, trader: &str, change: Funds) -> Result<()> {
    credit(cx, trader, change)?;
    let total = TOTAL.get(cx)?.unwrap_or_default().plus(change);
    TOTAL.set(cx, &total)
}

/// Trades at the price of the resting order.
fn trade(cx: &mut Context<Exchange>, new: &mut Order, resting: &mut Order) -> Result<()> {
    let shares = new.left.min(resting.left);
    new.left -= shares;
    resting.left -= shares;
    let price = resting.price;
    let (buyer, seller) = if new.side == Side::Buy { (new, resting) } else { (resting, new) };
    let mut saved = (buyer.price - price) * shares;
    if planted(cx, "better-price-is-not-refunded")? {
        saved = 0;
    }
    let seller_before = ACCOUNTS.get(cx, seller.trader.as_str())?.unwrap_or_default();
    credit(cx, &buyer.trader, Funds { cash: saved, shares })?;
    if planted(cx, "self-trade-loses-shares")? {
        ACCOUNTS.insert(cx, seller.trader.as_str(), &seller_before)?;
    }
    credit(cx, &seller.trader, Funds { cash: price * shares, shares: 0 })
}
