//! A wholesaler with the tables and the five transactions of TPC-C, which `quorate-bench compare` measures in its part
//! `wholesale`. module.ts is the same in TypeScript, and schema.sql in PostgreSQL.
//!
//! A warehouse has ten districts, and a district has its own customers and orders. Amounts are cents, and taxes and
//! discounts are percent.

use std::collections::BTreeSet;

use quorate_guest::prelude::*;

const DISTRICT_COUNT: u64 = 10;
/// The customers of a district. At first, each has made one order.
const CUSTOMER_COUNT: u64 = 300;
/// The first orders of a district, which are delivered from the start.
const DELIVERED_ORDERS: u64 = 210;
/// `fill_stock` adds this many of the items.
const ITEMS_AT_ONCE: u64 = 1000;
/// `stock_level` looks at the items of this many orders.
const RECENT_ORDERS: u64 = 20;

#[derive(Row)]
struct Warehouse {
    name: String,
    address: Address,
    tax: u64,
    paid: u64,
}

#[derive(Row)]
struct District {
    name: String,
    address: Address,
    tax: u64,
    paid: u64,
    next_order: u64,
}

#[derive(Row)]
struct Address {
    street1: String,
    street2: String,
    city: String,
    state: String,
    zip: String,
}

#[derive(Row)]
struct Customer {
    warehouse: u64,
    district: u64,
    first: String,
    middle: String,
    last: String,
    address: Address,
    phone: String,
    since: Timestamp,
    credit: String,
    credit_limit: u64,
    discount: u64,
    balance: i64,
    paid: u64,
    payments: u64,
    deliveries: u64,
    notes: String,
}

#[derive(Row)]
struct Payment {
    warehouse: u64,
    district: u64,
    customer: u64,
    at: Timestamp,
    amount: u64,
    notes: String,
}

#[derive(Row)]
struct Order {
    warehouse: u64,
    district: u64,
    customer: u64,
    entered: Timestamp,
    carrier: Option<u64>,
    lines: u64,
}

#[derive(Row, JsonSchema)]
pub struct Line {
    item: u64,
    supplier: u64,
    delivered: Option<Timestamp>,
    quantity: u64,
    amount: u64,
    label: String,
}

#[derive(Row)]
struct Product {
    name: String,
    price: u64,
    notes: String,
}

#[derive(Row)]
struct Stock {
    quantity: u64,
    /// A label for each district.
    labels: Vec<String>,
    sold: u64,
    orders: u64,
    notes: String,
}

#[derive(Row, JsonSchema)]
pub struct Wanted {
    item: u64,
    quantity: u64,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Sums {
    paid: u64,
    orders: u64,
}

/// The warehouse, the district, and the number of a customer or order within that district.
type InDistrict = (u64, u64, u64);
/// The warehouse, the district and the last name, followed by the first name.
type FullName = ((u64, u64, String), String);

const WAREHOUSES: Map<u64, Warehouse> = Map::new("warehouses");
const DISTRICTS: Map<(u64, u64), District> = Map::new("districts");
const CUSTOMERS: Table<InDistrict, Customer> = Table::new("customers", &[&BY_NAME]);
const BY_NAME: Index<FullName, InDistrict, Customer> = Index::new("customers-by-name", |row| {
    Some(((row.warehouse, row.district, row.last.clone()), row.first.clone()))
});
const HISTORY: Table<u64, Payment> = Table::new("history", &[]);
const HISTORY_IDS: Sequence = Sequence::new("history-ids");
const ORDERS: Table<InDistrict, Order> = Table::new("orders", &[&BY_CUSTOMER]);
const BY_CUSTOMER: Index<InDistrict, InDistrict, Order> =
    Index::new("orders-by-customer", |row| Some((row.warehouse, row.district, row.customer)));
/// The key is the warehouse and the district, followed by the number of the order.
const UNDELIVERED: Set<((u64, u64), u64)> = Set::new("undelivered");
/// The key is that of the order, followed by the number of the line.
const LINES: Map<(InDistrict, u64), Line> = Map::new("lines");
const ITEMS: Map<u64, Product> = Map::new("items");
/// The key is the warehouse and the item.
const STOCK: Map<(u64, u64), Stock> = Map::new("stock");

#[derive(Debug, PartialEq, Eq, ModuleError)]
pub enum WholesaleError {
    #[error(code = 1, "no such item")]
    NoSuchItem,
    #[error(code = 2, "no such row")]
    NoSuchRow,
}

fn filler(length: usize) -> String {
    "x".repeat(length)
}

fn address() -> Address {
    Address {
        street1: filler(15),
        street2: filler(15),
        city: filler(15),
        state: filler(2),
        zip: filler(9),
    }
}

/// Returns a row that must exist.
fn found<T>(row: Option<T>) -> Result<T> {
    row.ok_or_else(|| WholesaleError::NoSuchRow.into())
}

/// Returns the key of the customer with this `last` name, or else `key`. Of those with the same last name, it takes the
/// middle one by first name.
fn find_customer(cx: &ReadContext, key: InDistrict, last: Option<String>) -> Result<InDistrict> {
    let Some(last) = last else { return Ok(key) };
    let (warehouse, district, _) = key;
    let rows = CUSTOMERS.prefix_by(cx, &BY_NAME, &(warehouse, district, last));
    let rows = rows.collect::<Result<Vec<_>>>()?;
    found(rows.get(rows.len() / 2).map(|(key, _)| *key))
}

fn new_customer((warehouse, district, number): InDistrict, since: Timestamp) -> Customer {
    Customer {
        warehouse,
        district,
        first: format!("first{}", 1000 + number),
        middle: "OE".to_owned(),
        last: format!("last{}", number % 100),
        address: address(),
        phone: filler(16),
        since,
        credit: if number % 10 == 0 { "BC" } else { "GC" }.to_owned(),
        credit_limit: 5_000_000,
        discount: 5,
        balance: 0,
        paid: 0,
        payments: 0,
        deliveries: 0,
        notes: filler(400),
    }
}

pub struct Wholesale;

#[module(
    collections(WAREHOUSES, DISTRICTS, CUSTOMERS, HISTORY, HISTORY_IDS, ORDERS, UNDELIVERED, LINES, ITEMS, STOCK),
    error = WholesaleError
)]
impl Wholesale {
    #[command]
    fn fill_stock(cx: &mut Context<Self>, warehouse: u64, part: u64) -> Result<()> {
        for item in part * ITEMS_AT_ONCE + 1..=(part + 1) * ITEMS_AT_ONCE {
            if warehouse == 1 {
                let price = 100 + item % 9900;
                ITEMS.insert(cx, &item, &Product { name: filler(19), price, notes: filler(38) })?;
            }
            let labels = (0..DISTRICT_COUNT).map(|_| filler(24)).collect();
            let stock =
                Stock { quantity: 10 + item % 91, labels, sold: 0, orders: 0, notes: filler(38) };
            STOCK.insert(cx, &(warehouse, item), &stock)?;
        }
        Ok(())
    }

    #[command]
    fn fill_district(cx: &mut Context<Self>, warehouse: u64, district: u64) -> Result<()> {
        let house = Warehouse { name: filler(8), address: address(), tax: 10, paid: 0 };
        WAREHOUSES.insert(cx, &warehouse, &house)?;
        let next_order = CUSTOMER_COUNT + 1;
        let place = District { name: filler(8), address: address(), tax: 10, paid: 0, next_order };
        DISTRICTS.insert(cx, &(warehouse, district), &place)?;
        let entered = cx.time();
        for customer in 1..=CUSTOMER_COUNT {
            let key = (warehouse, district, customer);
            CUSTOMERS.insert(cx, &key, &new_customer(key, entered))?;
            let carrier = if customer <= DELIVERED_ORDERS { Some(1) } else { None };
            ORDERS.insert(
                cx,
                &key,
                &Order { warehouse, district, customer, entered, carrier, lines: 10 },
            )?;
            if carrier.is_none() {
                UNDELIVERED.insert(cx, &((warehouse, district), customer))?;
            }
            for number in 1..=10 {
                let item = 10 * customer + number;
                let line = Line {
                    item,
                    supplier: warehouse,
                    delivered: None,
                    quantity: 5,
                    amount: 100,
                    label: filler(24),
                };
                LINES.insert(cx, &(key, number), &line)?;
            }
        }
        Ok(())
    }

    /// Returns the total of the order.
    #[command]
    fn new_order(
        cx: &mut Context<Self>,
        warehouse: u64,
        district: u64,
        customer: u64,
        wanted: Vec<Wanted>,
    ) -> Result<u64> {
        let tax = found(WAREHOUSES.get(cx, &warehouse)?)?.tax;
        let discount = found(CUSTOMERS.get(cx, &(warehouse, district, customer))?)?.discount;
        let place = DISTRICTS.patch(cx, &(warehouse, district), |place| place.next_order += 1)?;
        let order = place.next_order - 1;
        let key = (warehouse, district, order);
        let lines = wanted.len() as u64;
        let entered = cx.time();
        ORDERS.insert(
            cx,
            &key,
            &Order { warehouse, district, customer, entered, carrier: None, lines },
        )?;
        UNDELIVERED.insert(cx, &((warehouse, district), order))?;

        let mut total = 0;
        for (Wanted { item, quantity }, number) in wanted.into_iter().zip(1..) {
            let price = ITEMS.get(cx, &item)?.ok_or(WholesaleError::NoSuchItem)?.price;
            let stock = STOCK.patch(cx, &(warehouse, item), |stock| {
                if stock.quantity < quantity + 10 {
                    stock.quantity += 91;
                }
                stock.quantity -= quantity;
                stock.sold += quantity;
                stock.orders += 1;
            })?;
            let amount = quantity * price;
            let label = found(stock.labels.get(district as usize - 1))?.clone();
            let line = Line { item, supplier: warehouse, delivered: None, quantity, amount, label };
            LINES.insert(cx, &(key, number), &line)?;
            total += amount;
        }
        Ok(total * (100 + tax + place.tax - discount) / 100)
    }

    /// Returns the new balance of the customer.
    #[command]
    fn payment(
        cx: &mut Context<Self>,
        warehouse: u64,
        district: u64,
        customer: u64,
        last: Option<String>,
        amount: u64,
    ) -> Result<i64> {
        let house = WAREHOUSES.patch(cx, &warehouse, |house| house.paid += amount)?;
        let place = DISTRICTS.patch(cx, &(warehouse, district), |place| place.paid += amount)?;

        let key = find_customer(cx, (warehouse, district, customer), last)?;
        let debit = i64::try_from(amount)?;
        let payer = CUSTOMERS.patch(cx, &key, |payer| {
            payer.balance -= debit;
            payer.paid += amount;
            payer.payments += 1;
            if payer.credit == "BC" {
                payer.notes = format!("{amount} {}", payer.notes);
                payer.notes.truncate(500);
            }
        })?;
        let (_, _, customer) = key;
        let notes = format!("{} {}", house.name, place.name);
        let payment = Payment { warehouse, district, customer, at: cx.time(), amount, notes };
        HISTORY.insert_next(cx, &HISTORY_IDS, &payment)?;
        Ok(payer.balance)
    }

    /// Delivers the oldest order of each district, and returns their amount.
    #[command]
    fn delivery(cx: &mut Context<Self>, warehouse: u64, carrier: u64) -> Result<u64> {
        let mut total = 0;
        for district in 1..=DISTRICT_COUNT {
            let oldest = UNDELIVERED.prefix(cx, &(warehouse, district)).next().transpose()?;
            let Some((place, number)) = oldest else { continue };
            UNDELIVERED.remove(cx, &(place, number))?;
            let order = (warehouse, district, number);
            let customer =
                ORDERS.patch(cx, &order, |order| order.carrier = Some(carrier))?.customer;
            let mut amount = 0;
            for (key, line) in LINES.prefix(cx, &order).collect::<Result<Vec<_>>>()? {
                amount += line.amount;
                let delivered = Some(cx.time());
                LINES.insert(cx, &key, &Line { delivered, ..line })?;
            }
            let credit = i64::try_from(amount)?;
            CUSTOMERS.patch(cx, &(warehouse, district, customer), |customer| {
                customer.balance += credit;
                customer.deliveries += 1;
            })?;
            total += amount;
        }
        Ok(total)
    }

    /// Returns the lines of the customer's last order.
    #[query]
    fn order_status(
        cx: &ReadContext,
        warehouse: u64,
        district: u64,
        customer: u64,
        last: Option<String>,
    ) -> Result<Vec<Line>> {
        let customer = find_customer(cx, (warehouse, district, customer), last)?;
        let newest = ORDERS.rows_by(cx, &BY_CUSTOMER, &customer).descending().next();
        let (order, _) = found(newest.transpose()?)?;
        LINES.prefix(cx, &order).map(|entry| entry.map(|(_, line)| line)).collect()
    }

    /// Counts the items of recent orders whose stock is below the threshold.
    #[query]
    fn stock_level(cx: &ReadContext, warehouse: u64, district: u64, threshold: u64) -> Result<u64> {
        let next_order = found(DISTRICTS.get(cx, &(warehouse, district))?)?.next_order;
        let start_of = |order| ((warehouse, district, order), 0);
        let mut sold = BTreeSet::new();
        for entry in LINES.range(cx, start_of(next_order - RECENT_ORDERS)..start_of(next_order)) {
            let (_, line) = entry?;
            sold.insert(line.item);
        }
        let mut count = 0;
        for item in sold {
            if found(STOCK.get(cx, &(warehouse, item))?)?.quantity < threshold {
                count += 1;
            }
        }
        Ok(count)
    }

    /// Adds up the payments and the orders of all districts.
    #[query]
    fn sums(cx: &ReadContext) -> Result<Sums> {
        let mut sums = Sums::default();
        for entry in DISTRICTS.iter(cx) {
            let (_, district) = entry?;
            sums.paid += district.paid;
            sums.orders += district.next_order - 1;
        }
        Ok(sums)
    }
}
