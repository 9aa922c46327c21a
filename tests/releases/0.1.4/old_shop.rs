//! The first version of the module in `shop.rs`. Its rows have euros, and no indexes.

use quorate_guest::prelude::*;

#[derive(Debug, Serialize, Deserialize)]
pub struct Order {
    customer: String,
    day: u64,
    note: String,
    euros: u64,
}

const ORDER_IDS: Sequence = Sequence::new("order-ids");
const ORDERS: Table<u64, Order> = Table::new("orders", &[]);
const REVENUE: Item<u64> = Item::new("revenue");

#[derive(Debug)]
pub struct OldShop;

#[module(name = "shop", collections(ORDER_IDS, ORDERS, REVENUE))]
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
        REVENUE.set(cx, &2100)
    }
}
