//! The first version of the module in `shop.rs`. Its orders have euros, and no indexes.

use quorate_guest::prelude::*;

#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    customer: String,
    day: u64,
    note: String,
    euros: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Review {
    author: String,
    stars: u8,
    text: String,
}

const ORDER_IDS: Sequence = Sequence::new("order-ids");
const ORDERS: Table<u64, Order> = Table::new("orders", &[]);
const REVENUE: Item<u64> = Item::new("revenue");

/// The second version keeps this index, so a deployment need not rebuild it.
const BY_STARS: Index<(u8, bool), (String, Timestamp), Review> =
    Index::new("by-stars", |review: &Review| Some((review.stars, review.text.is_empty())))
        .with_count();
/// The second version removes this index.
const BY_LENGTH: Index<u64, (String, Timestamp), Review> =
    Index::new("by-length", |review: &Review| Some(review.text.len() as u64)).with_count();
const REVIEWS: Table<(String, Timestamp), Review> = Table::new("reviews", &[&BY_STARS, &BY_LENGTH]);

#[derive(Debug)]
pub struct OldShop;

#[module(name = "shop", collections(ORDER_IDS, ORDERS, REVENUE, REVIEWS))]
impl OldShop {
    /// Has no partition key, so the orders get the ids 1 to 6. A split then moves some of them away from their ids.
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        for number in 1..=6 {
            let customer = if number % 2 == 0 { "ann" } else { "bob" }.to_owned();
            let note = if number == 3 { "Dr. Müller-Weiß, чай" } else { "green tea" }.to_owned();
            let order = Order { customer, day: number % 3, note, euros: number };
            ORDERS.insert_next(cx, &ORDER_IDS, &order)?;
        }
        let review = Review { author: "bob".to_owned(), stars: 5, text: "O’Leary's tea".to_owned() };
        REVIEWS.insert(cx, &("bob".to_owned(), Timestamp::from_micros(1 << 50)), &review)?;
        REVENUE.set(cx, &2100)
    }
}
