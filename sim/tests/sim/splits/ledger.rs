//! The modules for the tests of splits. The ledger has each kind of data that a split moves. It takes over the accounts
//! and events of the bank of release 0.1.3, and has a later version that renames the events. The shop is never split,
//! and exchanges messages with the ledger.
//!
//! `owned_by` and `owned_by_key` name the *owner* of a row: a partition key such as a customer, or another row. A split
//! moves each row to the partition of its owner. With `owned_by_key`, the owner is the row's own key, or the first part
//! of that key if it is a tuple.

use std::time::Duration;

use quorate_guest::Owner;
use quorate_guest::prelude::*;

/// The ledger refuses money for this account.
pub(super) const NOBODY: &str = "nobody";

/// The payload of all messages. Each has a `number` of its own, which shows their order.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct Credit {
    from: String,
    to: String,
    amount: u64,
    number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub(super) struct Order {
    pub(super) customer: String,
    pub(super) cents: u64,
    /// No two orders have the same.
    pub(super) number: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Mail {
    to: String,
    pub(super) number: u64,
}

/// A row of [`RECEIVED`].
type Received = ((String, String), Vec<u64>);

/// All data of one partition.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Contents {
    pub(super) balances: Vec<(String, u64)>,
    pub(super) total: u64,
    pub(super) orders: Vec<(u64, Order)>,
    /// Number of orders that the unique index finds.
    pub(super) indexed_orders: u64,
    /// From the totals of an index.
    pub(super) ordered_cents: u64,
    pub(super) lines: Vec<(u64, u64)>,
    pub(super) reminders: Vec<(u64, u32)>,
    pub(super) mails: Vec<((String, u64), u32)>,
    pub(super) received: Vec<Received>,
    pub(super) events: Vec<(u64, String)>,
}

/// A row that the bank of release 0.1.3 has written.
#[derive(Debug, Serialize, Deserialize)]
struct OpenedAccount {
    #[serde(alias = "cents")]
    balance: u64,
}

/// The text of an event ends with its account, as in `opened account-3`.
pub(super) fn account_of(event: &str) -> &str {
    event.rsplit(' ').next().unwrap()
}

const fn events(name: &'static str) -> Table<u64, String> {
    Table::new(name, &[]).owned_by(|_: &u64, event: &String| Owner::key(account_of(event)))
}

const OPENED: Map<String, OpenedAccount> = Map::new("accounts").owned_by_key();
const EVENT_IDS: Sequence = Sequence::new("event-ids");
const EVENTS: Table<u64, String> = events("events");
const JOURNAL: Table<u64, String> = events("journal");
const BALANCES: Map<String, u64> = Map::new("balances")
    .owned_by_key()
    .adds_to("total", |_: &String, balance: &u64| i128::from(*balance));
/// The sum of the balances. `adds_to` and `summed` let a split compute it again for each half.
const TOTAL: Item<u64> = Item::new("total").summed();
const IDS: Sequence = Sequence::new("ids");
const BY_NUMBER: Index<u64, u64, Order> = Index::unique("by-number", |order| Some(order.number));
const BY_CENTS: Index<u64, u64, Order> = Index::new("by-cents", |order: &Order| Some(order.cents))
    .with_sum(|order: &Order| i128::from(order.cents))
    .with_ranges();
const ORDERS: Table<u64, Order> = Table::new("orders", &[&BY_NUMBER, &BY_CENTS])
    .owned_by(|_: &u64, order: &Order| Owner::key(&order.customer));
/// The lines of all orders. A line is the id of its order, and a number.
const LINES: Set<(u64, u64)> =
    Set::new("lines").owned_by(|line: &(u64, u64)| Owner::row(&ORDERS, &line.0));
const REMINDERS: Timers<u64> =
    Timers::new("reminders").owned_by(|id: &u64| Owner::row(&ORDERS, id));
/// Says how often the reminder of each order has fired.
const REMINDED: Map<u64, u32> =
    Map::new("reminded").owned_by(|id: &u64, _: &u32| Owner::row(&ORDERS, id));
pub(super) const MAILS: TypedJobs<Mail, ()> =
    TypedJobs::new("mails").attempts(100).owned_by(|mail: &Mail| Owner::key(&mail.to));
/// Says how often each mail was reported as done.
const MAILED: Map<(String, u64), u32> = Map::new("mailed").owned_by_key();
/// The numbers of the credits in the order of their arrival, by their receiver and sender.
const RECEIVED: Map<(String, String), Vec<u64>> = Map::new("received").owned_by_key();
/// An outbox is named `SERVICE/HANDLER`, where `self` is the module's own service. The field `to` of a message selects
/// the receiving partition. If the handler fails, the sender's `#[refused]` function gets the message back.
const CREDITS: Outbox<Credit> = Outbox::new("self/credit").key("to");
const STATEMENTS: Outbox<Credit> = Outbox::new("shop/statement");

/// Changes the balance of an account, and the total, by `amount`.
fn add(cx: &mut Context<Ledger>, account: &str, amount: i64) -> Result<()> {
    let account = account.to_owned();
    let balance = BALANCES.get(cx, &account)?.unwrap_or(0);
    let total = TOTAL.get(cx)?.unwrap_or(0);
    BALANCES.insert(cx, &account, &balance.checked_add_signed(amount).unwrap())?;
    TOTAL.set(cx, &total.checked_add_signed(amount).unwrap())
}

fn note_received<M: Module>(cx: &mut Context<M>, credit: Credit) -> Result<()> {
    let key = (credit.to, credit.from);
    let mut numbers = RECEIVED.get(cx, &key)?.unwrap_or_default();
    numbers.push(credit.number);
    RECEIVED.insert(cx, &key, &numbers)
}

pub(super) struct Ledger;

// The attributes mean the following:
//
// - `per_partition` accepts that the index is unique only within each partition.
// - `key` names the argument that is the partition key of a call.
// - `id_of` says that this argument is the id of a row. The call then follows the row if a split has moved it.
// - `__strict_keys` makes each new id select the same partition as the call's partition key, also after later splits.
#[module(
    name = "bank",
    collections(
        BALANCES, TOTAL, IDS, ORDERS, LINES, REMINDED, MAILS, MAILED, RECEIVED, OPENED, EVENT_IDS,
        EVENTS
    ),
    per_partition("index by-number"),
    __strict_keys
)]
impl Ledger {
    #[command(key = account)]
    fn deposit(cx: &mut Context<Self>, account: String, amount: u64) -> Result<()> {
        add(cx, &account, amount as i64)
    }

    #[command(key = from)]
    fn transfer(
        cx: &mut Context<Self>,
        from: String,
        to: String,
        amount: u64,
        number: u64,
    ) -> Result<()> {
        add(cx, &from, -(amount as i64))?;
        CREDITS.send(cx, &Credit { from, to, amount, number })
    }

    /// Stores an order, and returns its id. With `old_id`, the id need not belong to the customer's partition, like the
    /// ids that a module has generated before it turned on strict keys.
    #[command(key = customer)]
    fn order(
        cx: &mut Context<Self>,
        customer: String,
        cents: u64,
        number: u64,
        old_id: bool,
    ) -> Result<u64> {
        // The offset keeps these ids apart from those of the sequence.
        let id = if old_id { 1_000_000_000 + number } else { IDS.next(cx)? };
        ORDERS.insert(cx, &id, &Order { customer, cents, number })?;
        // The amount also serves as the delay, so that the reminders are due at different times.
        REMINDERS.set(cx, &id, cx.time().after(Duration::from_secs(cents)));
        Ok(id)
    }

    #[command(key = id, id_of = ORDERS)]
    fn add_line(cx: &mut Context<Self>, id: u64, number: u64) -> Result<()> {
        assert!(ORDERS.contains(cx, &id)?, "the order {id} is not here");
        LINES.insert(cx, &(id, number))?;
        Ok(())
    }

    #[command(key = id, id_of = ORDERS)]
    fn cancel_order(cx: &mut Context<Self>, id: u64, lines: Vec<u64>) -> Result<()> {
        assert!(ORDERS.contains(cx, &id)?, "the order {id} is not here");
        for number in lines {
            LINES.remove(cx, &(id, number))?;
        }
        REMINDERS.cancel(cx, &id);
        REMINDED.remove(cx, &id)?;
        ORDERS.remove(cx, &id)
    }

    /// Stores an event under the id that it had in another system.
    #[command(key = account)]
    fn import_event(cx: &mut Context<Self>, account: String, id: u64) -> Result<()> {
        EVENTS.insert(cx, &id, &format!("imported {account}"))
    }

    #[command(key = account)]
    fn note(cx: &mut Context<Self>, account: String) -> Result<u64> {
        EVENTS.insert_next(cx, &EVENT_IDS, &format!("noted {account}"))
    }

    #[query(key = id, id_of = EVENTS)]
    fn find_event(cx: &ReadContext, id: u64) -> Result<Option<String>> {
        EVENTS.get(cx, &id)
    }

    #[command(key = to)]
    fn mail(cx: &mut Context<Self>, to: String, number: u64) -> Result<()> {
        MAILS.submit(cx, Mail { to, number }).map(drop)
    }

    #[command(key = from)]
    fn send_statement(cx: &mut Context<Self>, from: String, number: u64) -> Result<()> {
        STATEMENTS.send(cx, &Credit { from, to: "shop".to_owned(), amount: 0, number })
    }

    #[query(key = id, id_of = ORDERS)]
    fn find_order(cx: &ReadContext, id: u64) -> Result<Option<Order>> {
        ORDERS.get(cx, &id)
    }

    #[query]
    fn contents(cx: &ReadContext) -> Result<Contents> {
        let orders: Vec<(u64, Order)> = ORDERS.iter(cx).collect::<Result<_>>()?;
        let mut indexed_orders = 0;
        for (_, order) in &orders {
            indexed_orders += BY_NUMBER.keys(cx, &order.number).count() as u64;
        }
        Ok(Contents {
            balances: BALANCES.iter(cx).collect::<Result<_>>()?,
            total: TOTAL.get(cx)?.unwrap_or(0),
            orders,
            indexed_orders,
            ordered_cents: BY_CENTS.totals_in(cx, 0_u64..)?.sum() as u64,
            lines: LINES.iter(cx).collect::<Result<_>>()?,
            reminders: REMINDED.iter(cx).collect::<Result<_>>()?,
            mails: MAILED.iter(cx).collect::<Result<_>>()?,
            received: RECEIVED.iter(cx).collect::<Result<_>>()?,
            events: EVENTS.iter(cx).collect::<Result<_>>()?,
        })
    }

    #[message(from = "self", key = to)]
    fn credit(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        if credit.to == NOBODY {
            return Err(Error::new(1, "there is no such account"));
        }
        add(cx, &credit.to, credit.amount as i64)?;
        note_received(cx, credit)
    }

    #[message(from = "shop", key = to)]
    fn payment(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        Self::credit(cx, credit)
    }

    #[refused(CREDITS)]
    fn refund(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        add(cx, &credit.from, credit.amount as i64)
    }

    #[refused(STATEMENTS)]
    fn not_stated(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[timer(REMINDERS)]
    fn remind(cx: &mut Context<Self>, id: u64) -> Result<()> {
        let count = REMINDED.get(cx, &id)?.unwrap_or(0);
        REMINDED.insert(cx, &id, &(count + 1))
    }

    #[job_done(MAILS)]
    fn mailed(cx: &mut Context<Self>, job: Job<Mail>) -> Result<()> {
        let key = (job.payload.to, job.payload.number);
        let count = MAILED.get(cx, &key)?.unwrap_or(0);
        MAILED.insert(cx, &key, &(count + 1))
    }
}

/// The next version of the ledger, in which the events are called `journal`. The test rolls it back before a message is
/// delivered or a timer fires.
pub(super) struct Renamed;

#[module(
    name = "bank",
    state_version = 2,
    collections(
        BALANCES, TOTAL, IDS, ORDERS, LINES, REMINDED, MAILS, MAILED, RECEIVED, OPENED, EVENT_IDS,
        JOURNAL
    ),
    per_partition("index by-number"),
    __strict_keys
)]
impl Renamed {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("events", "journal")
    }

    #[migrate_down(to = 1)]
    fn rename_back(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("journal", "events")
    }

    #[command(key = account)]
    fn journalize(cx: &mut Context<Self>, account: String) -> Result<u64> {
        JOURNAL.insert_next(cx, &EVENT_IDS, &format!("noted {account}"))
    }

    #[query(key = id, id_of = JOURNAL)]
    fn find_in_journal(cx: &ReadContext, id: u64) -> Result<Option<String>> {
        JOURNAL.get(cx, &id)
    }

    #[refused(CREDITS)]
    fn refund(_cx: &mut Context<Self>) -> Result<()> {
        unreachable!("no message is delivered")
    }

    #[refused(STATEMENTS)]
    fn not_stated(_cx: &mut Context<Self>) -> Result<()> {
        unreachable!("no message is delivered")
    }

    #[timer(REMINDERS)]
    fn remind(_cx: &mut Context<Self>, _id: u64) -> Result<()> {
        unreachable!("no time passes")
    }
}

const PAYMENTS: Outbox<Credit> = Outbox::new("ledger/payment").key("to");

pub(super) struct Shop;

#[module(name = "shop", collections(RECEIVED))]
impl Shop {
    #[command]
    fn pay(cx: &mut Context<Self>, to: String, amount: u64, number: u64) -> Result<()> {
        PAYMENTS.send(cx, &Credit { from: "shop".to_owned(), to, amount, number })
    }

    #[query]
    fn statements(cx: &ReadContext) -> Result<Vec<Received>> {
        RECEIVED.iter(cx).collect()
    }

    #[message(from = "ledger")]
    fn statement(cx: &mut Context<Self>, credit: Credit) -> Result<()> {
        note_received(cx, credit)
    }

    #[refused(PAYMENTS)]
    fn not_paid(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}
