//! A module for the tests of compatibility between releases, like `bank.rs`. It replaces `old_shop.rs`.
//!
//! The module only exists to use a row upgrade, totals, searches, a staged index, a removed index, each kind of owner,
//! an invariant and a constant. `stored.rs` runs it in the simulator, and the steps in `split.jsonl` deploy it.

use std::sync::LazyLock;
use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_guest::{Owner, Upgrade, words};

#[derive(Debug, Serialize, Deserialize)]
pub struct OldOrder {
    customer: String,
    day: u64,
    note: String,
    euros: u64,
}

#[derive(Debug, Row)]
pub struct Order {
    customer: String,
    day: u64,
    note: String,
    cents: u64,
}

#[derive(Debug, Row)]
pub struct Review {
    author: String,
    stars: u8,
    text: String,
}

const CENTS: Upgrade<OldOrder, Order> = Upgrade::new(2, |old: OldOrder| Order {
    customer: old.customer,
    day: old.day,
    note: old.note,
    cents: 100 * old.euros,
})
.back(|new| OldOrder {
    customer: new.customer,
    day: new.day,
    note: new.note,
    euros: new.cents / 100,
});

const BY_DAY: Index<u64, u64, Order> = Index::new("by-day", |order: &Order| Some(order.day))
    .with_sum(|order| order.cents.into())
    .with_ranges();
const BY_WORD: Index<String, u64, Order> =
    Index::each("by-word", |order: &Order| words(&order.note)).with_count();
const BY_CUSTOMER: Index<String, u64, Order> =
    Index::new("by-customer", |order: &Order| Some(order.customer.clone())).staged();
const BY_NOTE: Index<String, u64, Order> =
    Index::searchable("by-note", |order| Some(order.note.clone()));
const BY_STARS: Index<(u8, bool), (String, Timestamp), Review> =
    Index::new("by-stars", |review: &Review| Some((review.stars, review.text.is_empty())))
        .with_count();
const BY_TEXT: Index<(String, String), (String, Timestamp), Review> =
    Index::searchable("by-text", |review: &Review| {
        Some((review.author.clone(), review.text.clone()))
    })
    .with_joined_words();

const ORDER_IDS: Sequence = Sequence::new("order-ids");
const ORDERS: Table<u64, Order> = Table::new("orders", &[&BY_DAY, &BY_WORD, &BY_CUSTOMER, &BY_NOTE])
    .numbered()
    .upgrades(&[&CENTS])
    .rows_per_step(1)
    .owned_by(|_: &u64, order: &Order| Owner::key(&order.customer))
    .adds_to("revenue", |_, order| order.cents.into());
const REVIEWS: Table<(String, Timestamp), Review> = Table::new("reviews", &[&BY_STARS, &BY_TEXT])
    .owned_by(|_, review: &Review| Owner::key(&review.author));
/// The numbers of vouchers have the same type as the ids of orders, but do not follow them in a split.
const VOUCHERS: Map<u64, u64> = Map::new("vouchers").owned_by(|number, _| Owner::plain_key(number));
const REVENUE: Item<u64> = Item::new("revenue").summed();
const ADDRESSES: Map<String, String> = Map::new("addresses").owned_by_key();
const PRICES: Map<String, u64> = Map::new("prices").shared();
const NOTICES: Map<u64, String> = Map::new("notices").stays();
const REMINDERS: Timers<u64> = Timers::new("reminders").owned_by(|id| Owner::row(&ORDERS, id));
const MAILS: TypedJobs<String, ()> =
    TypedJobs::new("mails").attempts(1).owned_by(|customer: &String| Owner::key(customer));

/// Tests start nodes on frozen data at any later date, so no reminder may become due.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

static CITY: LazyLock<String> = LazyLock::new(|| "Bern".to_owned());

quorate_guest::constants!(CITY);

#[derive(Debug)]
pub struct Shop;

#[module(
    name = "shop",
    __strict_keys,
    state_version = 2,
    collections(ORDER_IDS, ORDERS, REVIEWS, VOUCHERS, REVENUE, ADDRESSES, PRICES, NOTICES, MAILS)
)]
impl Shop {
    #[command(key = customer)]
    fn place(cx: &mut Context<Self>, customer: String, cents: u64) -> Result<u64> {
        ADDRESSES.insert(cx, &customer, &CITY)?;
        REVENUE.set(cx, &(REVENUE.get(cx)?.unwrap_or(0) + cents))?;
        MAILS.submit(cx, customer.clone())?;
        let order = Order { customer, day: 2, note: "Müsli".to_owned(), cents };
        let id = ORDERS.insert_next(cx, &ORDER_IDS, &order)?;
        REMINDERS.set(cx, &id, cx.time().after(CENTURY));
        Ok(id)
    }

    #[command]
    fn announce(cx: &mut Context<Self>, text: String) -> Result<u64> {
        let id = cx.for_key("bob", |cx| ORDER_IDS.next(cx))?;
        PRICES.insert(cx, &text, &id)?;
        NOTICES.insert(cx, &id, &text)?;
        Ok(id)
    }

    /// Stores an order under an id that the sequence has not given out.
    #[command(key = customer)]
    fn adopt(cx: &mut Context<Self>, customer: String, id: u64) -> Result<()> {
        ORDERS.insert(cx, &id, &Order { customer, day: 0, note: String::new(), cents: 0 })
    }

    #[command(key = author)]
    fn review(
        cx: &mut Context<Self>,
        author: String,
        at: Timestamp,
        stars: u8,
        #[serde(alias = "comment")] text: String,
    ) -> Result<()> {
        REVIEWS.insert(cx, &(author.clone(), at), &Review { author, stars, text })
    }

    #[command(key = number, id_of = none)]
    fn issue(cx: &mut Context<Self>, number: u64, cents: u64) -> Result<()> {
        VOUCHERS.insert(cx, &number, &cents)
    }

    /// Never compiled, so the module must not offer it.
    #[cfg(any())]
    #[command]
    fn absent(cx: &mut Context<Self>) -> Result<Absent> {}

    #[query(key = id, id_of = ORDERS)]
    fn cents(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        Ok(ORDERS.get(cx, &id)?.map(|order| order.cents))
    }

    /// Returns the summed item, the sum from day 1 on, and the number of orders with the word "tea".
    #[query]
    fn figures(cx: &ReadContext) -> Result<(u64, u64, u64)> {
        let sum = u64::try_from(BY_DAY.totals_in(cx, 1..)?.sum())?;
        let teas = BY_WORD.totals(cx, &"tea".to_owned())?.count();
        Ok((REVENUE.get(cx)?.unwrap_or(0), sum, teas))
    }

    #[query]
    fn search(cx: &ReadContext, text: String) -> Result<Page<u64>> {
        let prefix = words(&text).into_iter().next().unwrap_or_default();
        Ok(ORDERS.search(cx, &BY_WORD, &prefix).page(None, 1)?.map(|(id, _)| id))
    }

    #[query]
    fn find(cx: &ReadContext, text: String, after: Option<String>) -> Result<Page<u64>> {
        Ok(ORDERS.search_words(cx, &BY_NOTE, &text).page(after.as_deref(), 1)?.map(|(id, _)| id))
    }

    #[query(key = author)]
    fn reviews(cx: &ReadContext, author: String, text: String) -> Result<Page<String>> {
        let page = REVIEWS.search_words(cx, &BY_TEXT, &(author, text)).page(None, 10)?;
        Ok(page.map(|(_, review)| review.text))
    }

    /// Returns each day with the number of its orders, and their sum.
    #[query]
    fn days(cx: &ReadContext, after: Option<String>) -> Result<Page<(u64, u64, i128)>> {
        let page = BY_DAY.groups(cx, ..).page(after.as_deref(), 2)?;
        Ok(page.map(|(day, totals)| (day, totals.count(), totals.sum())))
    }

    /// Counts the reviews with five stars, separately for those with and without a text.
    #[query]
    fn praise(cx: &ReadContext) -> Result<Page<(bool, u64)>> {
        let page = BY_STARS.groups_of_prefix(cx, &5_u8).page(None, 2)?;
        Ok(page.map(|((_, is_empty), totals)| (is_empty, totals.count())))
    }

    #[invariant]
    fn reviews_have_at_most_five_stars(cx: &ReadContext) -> Result<()> {
        for entry in REVIEWS.iter(cx) {
            let (_, review) = entry?;
            assert!(review.stars <= 5, "a review has {} stars", review.stars);
        }
        Ok(())
    }

    #[timer(REMINDERS)]
    fn remind(cx: &mut Context<Self>, id: u64) -> Result<()> {
        NOTICES.insert(cx, &id, &"unpaid".to_owned())
    }
}
