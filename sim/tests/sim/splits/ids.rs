//! Ids that a split has separated from their rows: what commands, operators and later deployments may do with them.

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_guest::{Owner, Sender, partition_of};
use quorate_sim::{Failure, Service, Services, Sim, SplitError};

/// The customer of each order.
const ORDERS: Table<u64, String> =
    Table::new("orders", &[]).owned_by(|_: &u64, customer: &String| Owner::key(customer));
const NOTES: Map<u64, String> = Map::new("notes").stays();
const IDS: Sequence = Sequence::new("ids");
const WALLETS: Map<String, u64> = Map::new("wallets").owned_by_key();
const PAYMENTS: Map<u64, u64> =
    Map::new("payments").owned_by(|id: &u64, _: &u64| Owner::row(&ORDERS, id));

struct Orders;

#[module(name = "orders", collections(ORDERS, NOTES, IDS, WALLETS, PAYMENTS), __strict_keys)]
impl Orders {
    #[command(key = customer)]
    fn import(cx: &mut Context<Self>, customer: String, first: u64, last: u64) -> Result<()> {
        (first..=last).try_for_each(|id| ORDERS.insert(cx, &id, &customer))
    }

    #[command(key = customer)]
    fn skip_to(cx: &mut Context<Self>, customer: String, last: u64) -> Result<()> {
        let _ = customer;
        IDS.continue_after(cx, last)
    }

    #[command(key = customer)]
    fn buy(cx: &mut Context<Self>, customer: String) -> Result<u64> {
        ORDERS.insert_next(cx, &IDS, &customer)
    }

    #[command(key = customer)]
    fn import_notes(cx: &mut Context<Self>, customer: String, last: u64) -> Result<()> {
        (1..=last).try_for_each(|id| NOTES.insert(cx, &id, &customer))
    }

    #[command(key = customer)]
    fn note(cx: &mut Context<Self>, customer: String) -> Result<u64> {
        let mut id = IDS.next(cx)?;
        while NOTES.contains(cx, &id)? {
            id = IDS.next(cx)?;
        }
        NOTES.insert(cx, &id, &customer).map(|()| id)
    }

    #[query(key = id, id_of = ORDERS)]
    fn customer(cx: &ReadContext, id: u64) -> Result<Option<String>> {
        ORDERS.get(cx, &id)
    }
}

const REFUNDS: Map<u64, u64> = Map::new("refunds").owned_by_key();
const REMINDERS: Timers<u64> = Timers::new("reminders").owned_by_key();

/// Has a function, a collection and timers that take an order's id for an ordinary partition key.
struct Careless;

#[module(
    name = "orders",
    collections(ORDERS, NOTES, IDS, WALLETS, PAYMENTS, REFUNDS),
    __strict_keys
)]
impl Careless {
    #[command(key = id)]
    fn refund(cx: &mut Context<Self>, id: u64) -> Result<()> {
        REFUNDS.insert(cx, &id, &1)
    }

    #[timer(REMINDERS)]
    fn remind(_cx: &mut Context<Self>, _id: u64) -> Result<()> {
        Ok(())
    }
}

/// Returns a customer in this partition of two.
fn customer_in(partition: u32) -> String {
    let mut names = (0..).map(|number| format!("customer-{number}"));
    names.find(|name| partition_of(name, 2) == partition).unwrap()
}

/// Imports the orders from `first` to `last` for a customer of partition 2, and splits the service.
fn split_after_import(first: u64, last: u64) -> (Services, Service<Orders>) {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Orders>);
    services.of(&shop).import(customer_in(2), first, last).unwrap();
    services.split(&mut shop, Sim::native::<Orders>).unwrap();
    (services, shop)
}

/// Returns the first id from `start` on whose own hash selects this partition of two.
fn id_in(partition: u32, start: u64) -> u64 {
    (start..).find(|id| partition_of(&id.to_string(), 2) == partition).unwrap()
}

#[track_caller]
fn assert_wrong_partition(result: Result<(), Failure>, cause: &str) {
    let failure = result.unwrap_err();
    assert_eq!(failure.code(), Some(Error::WRONG_PARTITION), "{failure}");
    assert!(failure.to_string().contains(cause), "{failure}");
}

/// `guest-sdk/typescript/tests/splits.test.ts` expects the same ids.
#[test]
fn insert_passes_the_ids_of_rows_in_the_other_partition() {
    let (mut services, shop) = split_after_import(1, 2000);
    let ids = [1, 2].map(|partition| services.of(&shop).buy(customer_in(partition)).unwrap());
    assert_eq!(ids, [2910, 2004]);
    for (partition, id) in (1..).zip(ids) {
        assert_eq!(services.of(&shop).customer(id), Ok(Some(customer_in(partition))));
    }
}

#[test]
fn sequence_passes_the_ids_of_rows_that_have_stayed() {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Orders>);
    services.of(&shop).import_notes("ann", 2000).unwrap();
    for _ in 0..2 {
        services.split(&mut shop, Sim::native::<Orders>).unwrap();
    }
    for number in 0..20 {
        assert!(services.of(&shop).note(format!("customer-{number}")).unwrap() > 2000);
    }
}

#[test]
fn large_id_matters_only_to_a_sequence_that_reaches_it() {
    let first = u64::MAX - 500;
    let (mut services, shop) = split_after_import(first, u64::MAX);
    for partition in [1, 2] {
        let customer = customer_in(partition);
        assert!(services.of(&shop).buy(&customer).unwrap() < 1000);
        services.of(&shop).skip_to(&customer, first).unwrap();
        let failure = services.of(&shop).buy(&customer).unwrap_err();
        assert_eq!(failure.code(), Some(Error::SEQUENCE_EXHAUSTED), "{failure}");
    }
}

#[test]
fn new_row_cannot_take_an_id_that_leads_to_another_partition() {
    let (mut services, shop) = split_after_import(1, 20);
    let mut import = |partition, id| services.of(&shop).import(customer_in(partition), id, id);
    let moved = id_in(1, 1);
    assert_wrong_partition(import(1, moved), "go to partition 2 of 2");
    assert_wrong_partition(import(1, id_in(2, 100)), "go to partition 2 of 2");
    assert_eq!(import(2, moved), Ok(()));
    assert_eq!(import(1, id_in(1, 100)), Ok(()));
}

#[test]
fn correction_creates_a_row_only_in_the_partition_of_its_owner() {
    let (mut services, shop) = split_after_import(1, 20);
    let stranger = format!("{:?}", customer_in(2));
    let moved = id_in(1, 1);

    let first = services.partition(&shop, 1);
    let before = first.state();
    let with_other_key = first.as_operator().partition_key(&customer_in(1));
    assert_wrong_partition(with_other_key.set("wallets", &customer_in(2), "5"), "partition 2 of 2");
    assert_wrong_partition(first.as_operator().set("payments", &moved, "5"), "follows a row");
    let local = format!("{:?}", customer_in(1));
    assert_wrong_partition(first.as_operator().set("orders", &moved, &local), "would miss");
    assert_eq!(first.state(), before);
    let id = id_in(1, 100);
    first.as_operator().set("orders", &id, &local).unwrap();
    assert_wrong_partition(first.as_operator().set("orders", &id, &stranger), "partition 2 of 2");

    let second = services.partition(&shop, 2);
    second.as_operator().set("wallets", &customer_in(2), "5").unwrap();
    second.as_operator().set("payments", &moved, "5").unwrap();
    second.as_operator().set("orders", &moved, &stranger).unwrap();
}

#[track_caller]
fn assert_names_all_ambiguous_keys(error: &str) {
    for part in [r#"command "refund""#, r#"collection "refunds""#, r#"timers "reminders""#] {
        assert!(error.contains(&format!("the key of {part} may be an id of")), "{error}");
    }
}

#[test]
fn key_that_may_be_an_id_prevents_a_split() {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Careless>);
    let refusal = services.split(&mut shop, Sim::native::<Careless>).unwrap_err();
    assert_names_all_ambiguous_keys(&refusal.to_string());
    services.of(&shop).refund(1).unwrap();
}

#[test]
fn key_that_may_be_an_id_cannot_be_deployed_to_several_partitions() {
    Sim::native::<Orders>().upgrade_to::<Careless>(b"").unwrap();
    let (mut services, split) = split_after_import(1, 20);
    let never_split = services.add("store", 2, Sim::native::<Orders>);
    for service in [split, never_split] {
        services.upgrade(service, |sim| {
            let refused = sim.upgrade_to::<Careless>(b"").unwrap_err();
            assert_names_all_ambiguous_keys(&refused.why.to_string());
            refused.sim
        });
    }
}

/// The customer of each ticket.
const TICKETS: Map<u64, String> =
    Map::new("tickets").owned_by(|_: &u64, customer: &String| Owner::key(customer));
/// Its owner lacks `Owner::row`.
const CLAIMS: Map<u64, u64> = Map::new("claims").owned_by(|_: &u64, owner: &u64| Owner::key(owner));
const FEES: Map<u64, u64> = Map::new("fees").owned_by(|id: &u64, _: &u64| Owner::row(&TICKETS, id));
const INVOICES: Map<u64, u64> =
    Map::new("invoices").owned_by(|_: &u64, ticket: &u64| Owner::row(&TICKETS, ticket));

struct Desk;

#[module(
    name = "desk",
    collections(TICKETS, CLAIMS, FEES, INVOICES, IDS),
    per_partition("numbers tickets", "numbers claims"),
    __strict_keys
)]
impl Desk {
    #[command(key = customer)]
    fn import(cx: &mut Context<Self>, customer: String, last: u64) -> Result<()> {
        (1..=last).try_for_each(|id| TICKETS.insert(cx, &id, &customer))
    }

    #[command(key = customer)]
    fn open(cx: &mut Context<Self>, customer: String) -> Result<u64> {
        let mut id = IDS.next(cx)?;
        while TICKETS.contains(cx, &id)? {
            id = IDS.next(cx)?;
        }
        TICKETS.insert(cx, &id, &customer).map(|()| id)
    }

    #[query(key = id, id_of = FEES)]
    fn fee(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        FEES.get(cx, &id)
    }

    #[query(key = id, id_of = INVOICES)]
    fn invoice(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        INVOICES.get(cx, &id)
    }
}

/// Its owner is the id of another row in the same collection.
const PARENTS: Map<u64, u64> =
    Map::new("parents").owned_by(|_: &u64, parent: &u64| Owner::key(parent));
/// Its owner is the id of a ticket, as a string.
const LABELS: Map<u64, u64> =
    Map::new("labels").owned_by(|_: &u64, ticket: &u64| Owner::key(ticket.to_string()));
const CREDITS: Map<u64, u64> =
    Map::new("credits").owned_by(|_: &u64, customer: &u64| Owner::plain_key(customer));

/// Has customer numbers and users as partition keys.
struct Numbered;

#[module(
    name = "desk",
    collections(TICKETS, CLAIMS, PARENTS, LABELS, CREDITS),
    per_partition("numbers claims", "numbers parents"),
    __strict_keys
)]
impl Numbered {
    #[query(key = customer, id_of = none)]
    fn credit(cx: &ReadContext, customer: u64) -> Result<Option<u64>> {
        CREDITS.get(cx, &customer)
    }

    #[command(key = customer)]
    fn store_ticket(cx: &mut Context<Self>, id: u64, customer: String) -> Result<()> {
        TICKETS.insert(cx, &id, &customer)
    }

    /// Replaces a ticket with a claim.
    #[command(key = id, id_of = TICKETS)]
    fn claim_ticket(cx: &mut Context<Self>, id: u64) -> Result<()> {
        TICKETS.remove(cx, &id)?;
        CLAIMS.insert(cx, &id, &id)
    }

    #[query(key = id, id_of = TICKETS)]
    fn claim(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        CLAIMS.get(cx, &id)
    }

    #[command(users, key = sender)]
    fn greet(_cx: &mut Context<Self>, sender: Sender) -> Result<()> {
        sender.require_user().map(drop)
    }
}

/// Stores a ticket that a split separates from its id, and in `collection` a row with that id as its key and value.
fn desk_with<M: ExportedModule>(collection: &str) -> (Services, Service<M>, u64) {
    let mut services = Services::new(0);
    let desk = services.add("desk", 1, Sim::native::<M>);
    let id = id_in(1, 1);
    let partition = services.partition(&desk, 1);
    partition.as_operator().set("tickets", &id, &format!("{:?}", customer_in(2))).unwrap();
    partition.as_operator().set(collection, &id, &id.to_string()).unwrap();
    (services, desk, id)
}

#[test]
fn owner_that_equals_an_id_stops_a_split_unless_it_is_a_plain_key() {
    for collection in ["claims", "labels"] {
        let (mut services, mut desk, id) = desk_with::<Numbered>(collection);
        let error = services.split(&mut desk, Sim::native::<Numbered>).unwrap_err().to_string();
        assert!(error.contains(&format!("its owner {id} is also an id of tickets")), "{error}");
    }

    let (mut services, mut desk, id) = desk_with::<Numbered>("credits");
    services.split(&mut desk, Sim::native::<Numbered>).unwrap();
    assert_eq!(services.of(&desk).credit(id), Ok(Some(id)));
}

/// Begins a split, runs `change` after this many moves, and finishes the split. Returns `None` if commands had to wait.
fn split_around(
    (services, desk): (&mut Services, &mut Service<Numbered>),
    moves: u32,
    change: impl FnOnce(&mut Sim<Numbered>) -> Result<(), Failure>,
) -> Option<Result<(), SplitError>> {
    services.begin_split(desk, Sim::native::<Numbered>).unwrap();
    match services.continue_split(desk, moves) {
        Err(error) => return Some(Err(error)),
        Ok(_) if desk.count() > 1 => return None,
        Ok(_) => change(services.partition(desk, 1)).ok()?,
    }
    Some(services.continue_split(desk, 10_000).map(|is_done| assert!(is_done)))
}

#[test]
fn owner_that_equals_an_id_stops_a_split_whenever_that_row_is_stored() {
    let id = id_in(1, 1);
    let mut errors = Vec::new();
    for moves in 0.. {
        let mut services = Services::new(0);
        let mut desk = services.add("desk", 1, Sim::native::<Numbered>);
        let first = services.partition(&desk, 1);
        first.as_operator().set("claims", &1000_u64, &id.to_string()).unwrap();
        let store = |sim: &mut Sim<Numbered>| sim.store_ticket(id, customer_in(2));
        let Some(split) = split_around((&mut services, &mut desk), moves, store) else { break };
        errors.push(split.unwrap_err().to_string());
    }
    assert!(errors.iter().any(|error| error.contains("had already gone")), "{errors:?}");
}

#[test]
fn owner_that_equals_an_id_stops_a_split_that_has_copied_that_row_before_its_deletion() {
    let id = id_in(1, 1);
    let mut errors = Vec::new();
    for moves in 0.. {
        let mut services = Services::new(0);
        let mut desk = services.add("desk", 1, Sim::native::<Numbered>);
        services.of(&desk).store_ticket(id, customer_in(2)).unwrap();
        let replace = |sim: &mut Sim<Numbered>| sim.claim_ticket(id);
        match split_around((&mut services, &mut desk), moves, replace) {
            None => break,
            Some(Ok(())) => assert_eq!(services.of(&desk).claim(id), Ok(Some(id))),
            Some(Err(error)) => errors.push(error.to_string()),
        }
    }
    assert!(!errors.is_empty());
    assert!(errors.iter().all(|error| error.contains("is also an id of tickets")), "{errors:?}");
}

#[test]
fn owner_that_equals_an_id_of_its_own_collection_stops_a_split() {
    let mut services = Services::new(0);
    let mut desk = services.add("desk", 1, Sim::native::<Numbered>);
    let parent = id_in(1, 1);
    let partition = services.partition(&desk, 1);
    partition.as_operator().set("parents", &parent, &id_in(2, 1).to_string()).unwrap();
    partition.as_operator().set("parents", &1000_u64, &parent.to_string()).unwrap();
    let error = services.split(&mut desk, Sim::native::<Numbered>).unwrap_err().to_string();
    assert!(error.contains("is also an id of parents"), "{error}");
}

#[test]
fn correction_cannot_create_a_row_whose_owner_equals_a_moved_id() {
    let (mut services, mut desk, id) = desk_with::<Numbered>("credits");
    services.split(&mut desk, Sim::native::<Numbered>).unwrap();
    let first = services.partition(&desk, 1);
    let failure = first.as_operator().set("claims", &1000_u64, &id.to_string()).unwrap_err();
    assert!(failure.to_string().contains("is also an id of tickets"), "{failure}");
    first.as_operator().set("credits", &1000_u64, &id.to_string()).unwrap();
}

#[test]
fn id_of_rows_that_borrow_their_ids_stops_a_split_unless_the_ids_are_equal_by_chance() {
    let (mut services, mut desk, _) = desk_with::<Desk>("fees");
    let error = services.split(&mut desk, Sim::native::<Desk>).unwrap_err().to_string();
    assert!(error.contains("name tickets instead of fees"), "{error}");

    let (mut services, mut desk, id) = desk_with::<Desk>("invoices");
    services.split(&mut desk, Sim::native::<Desk>).unwrap();
    assert_eq!(services.of(&desk).invoice(id), Ok(Some(id)));
}

#[test]
fn sequence_passes_the_ids_of_a_map_in_the_other_partition() {
    let mut services = Services::new(0);
    let mut desk = services.add("desk", 1, Sim::native::<Desk>);
    services.of(&desk).import(customer_in(2), 2000).unwrap();
    services.split(&mut desk, Sim::native::<Desk>).unwrap();
    let ids = [1, 2].map(|partition| services.of(&desk).open(customer_in(partition)).unwrap());
    assert_eq!(ids, [2910, 2004]);
}

const OLD_PAYMENTS: Map<u64, u64> = Map::new("payments");
const RECEIPTS: Map<u64, u64> =
    Map::new("receipts").owned_by(|id: &u64, _: &u64| Owner::row(&ORDERS, id));

/// Renames a map in pieces of its own.
struct Receipts;

#[module(
    name = "orders",
    state_version = 2,
    collections(ORDERS, NOTES, IDS, WALLETS, RECEIPTS),
    __strict_keys
)]
impl Receipts {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        while RECEIPTS.move_from(cx, &OLD_PAYMENTS, 3)? > 0 {}
        Ok(())
    }

    #[query(key = id, id_of = RECEIPTS)]
    fn receipt(cx: &ReadContext, id: u64) -> Result<Option<u64>> {
        RECEIPTS.get(cx, &id)
    }
}

#[test]
fn ids_follow_a_map_that_is_moved_in_pieces() {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Orders>);
    services.of(&shop).import(customer_in(2), 1, 20).unwrap();
    for id in 1..=20_u64 {
        services.partition(&shop, 1).as_operator().set("payments", &id, "5").unwrap();
    }
    services.split(&mut shop, Sim::native::<Orders>).unwrap();
    let shop = services.upgrade(shop, |sim| sim.upgrade_to::<Receipts>(b"").unwrap());
    for id in 1..=20 {
        assert_eq!(services.of(&shop).receipt(id), Ok(Some(5)));
    }
}

/// The customer of each bill.
const BILLS: Table<u64, String> =
    Table::new("bills", &[]).numbered().owned_by(|_: &u64, customer: &String| Owner::key(customer));
const COPIES: Outbox<Bill> = Outbox::new("self/copy").key("customer");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Bill {
    customer: String,
    id: u64,
}

/// No function finds a row by its id.
struct Bills;

#[module(name = "bills", collections(BILLS, IDS), __strict_keys)]
impl Bills {
    #[command(key = customer)]
    fn store(cx: &mut Context<Self>, customer: String, id: u64) -> Result<()> {
        BILLS.insert(cx, &id, &customer)
    }

    #[command(key = customer)]
    fn discard(cx: &mut Context<Self>, customer: String, id: u64) -> Result<()> {
        let _ = customer;
        BILLS.remove(cx, &id)
    }

    #[command(key = from)]
    fn share(cx: &mut Context<Self>, from: String, to: String) -> Result<u64> {
        let id = BILLS.insert_next(cx, &IDS, &from)?;
        COPIES.send(cx, &Bill { customer: to, id }).map(|()| id)
    }

    #[message(from = "self", key = customer)]
    fn copy(cx: &mut Context<Self>, bill: Bill) -> Result<()> {
        BILLS.insert(cx, &bill.id, &bill.customer)
    }

    #[refused(COPIES)]
    fn give_up(_cx: &mut Context<Self>, _bill: Bill, _error: Error) -> Result<()> {
        Ok(())
    }

    #[query(key = customer)]
    fn has(cx: &ReadContext, customer: String, id: u64) -> Result<bool> {
        Ok(BILLS.get(cx, &id)? == Some(customer))
    }
}

#[test]
fn numbered_table_refuses_a_number_that_another_partition_can_give_out() {
    let customer = &customer_in(1);
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Bills>);
    let imported = id_in(2, 1);
    services.of(&shop).store(customer, imported).unwrap();
    services.split(&mut shop, Sim::native::<Bills>).unwrap();

    let id = id_in(2, 1000);
    let cause = "partition 2 of 2 can give the id";
    assert_wrong_partition(services.of(&shop).store(customer, id), cause);
    let first = services.partition(&shop, 1);
    let corrected = first.as_operator().set("bills", &id, &format!("{customer:?}"));
    assert_wrong_partition(corrected.map(drop), cause);
    services.of(&shop).store(customer, id_in(1, 1000)).unwrap();
    services.of(&shop).discard(customer, imported).unwrap();
    services.of(&shop).store(customer, imported).unwrap();

    let copied = services.of(&shop).share(customer_in(2), customer).unwrap();
    services.deliver().unwrap();
    assert_eq!(services.of(&shop).has(customer, copied), Ok(true));
    services.of(&shop).store(customer, copied).unwrap();
}

/// The customer of each voucher or debt. Their ids have other types than those of the orders.
const VOUCHERS: Map<String, String> =
    Map::new("vouchers").owned_by(|_: &String, customer: &String| Owner::key(customer));
const DEBTS: Map<i16, String> =
    Map::new("debts").owned_by(|_: &i16, customer: &String| Owner::key(customer));

/// No function finds a row by its id, so a new row can have any id.
struct Unnamed;

#[module(
    name = "orders",
    collections(ORDERS, VOUCHERS, DEBTS),
    per_partition("numbers orders", "numbers debts"),
    __strict_keys
)]
impl Unnamed {
    #[command(key = customer, id_of = none)]
    fn store(cx: &mut Context<Self>, customer: String, id: i16) -> Result<()> {
        ORDERS.insert(cx, &id.unsigned_abs().into(), &customer)?;
        VOUCHERS.insert(cx, &id.to_string(), &customer)?;
        DEBTS.insert(cx, &id, &customer)
    }
}

struct Named;

#[module(name = "orders", collections(ORDERS, VOUCHERS, DEBTS), __strict_keys)]
impl Named {
    #[query(key = id, id_of = ORDERS)]
    fn order(cx: &ReadContext, id: u64) -> Result<Option<String>> {
        ORDERS.get(cx, &id)
    }

    #[query(key = id, id_of = VOUCHERS)]
    fn voucher(cx: &ReadContext, id: String) -> Result<Option<String>> {
        VOUCHERS.get(cx, &id)
    }

    #[query(key = id, id_of = DEBTS)]
    fn debt(cx: &ReadContext, id: i16) -> Result<Option<String>> {
        DEBTS.get(cx, &id)
    }
}

#[test]
fn id_of_can_be_added_only_while_each_id_leads_to_its_row() {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Unnamed>);
    for id in -20..0 {
        services.of(&shop).store(customer_in(2), id).unwrap();
    }
    services.split(&mut shop, Sim::native::<Unnamed>).unwrap();
    let repeated = id_in(2, 100);
    for partition in [1, 2] {
        services.of(&shop).store(customer_in(partition), repeated as i16).unwrap();
    }

    let mut refusals = Vec::new();
    let shop = services.upgrade(shop, |sim| match sim.upgrade_to::<Named>(b"") {
        Ok(sim) => sim.upgrade_to::<Unnamed>(b"").unwrap(),
        Err(refused) => {
            refusals.push(refused.why.to_string());
            refused.sim
        }
    });
    let [refusal] = &refusals[..] else { panic!("{refusals:?}") };
    for name in ["orders", "vouchers", "debts"] {
        let cause = format!("{name}: calls with the id {repeated} would go to partition 2 of 2");
        assert!(refusal.contains(&cause), "{refusal}");
    }

    let first = services.partition(&shop, 1);
    first.as_operator().delete("orders", &repeated).unwrap();
    first.as_operator().delete("vouchers", &repeated.to_string()).unwrap();
    first.as_operator().delete("debts", &(repeated as i16)).unwrap();
    let shop = services.upgrade(shop, |sim| sim.upgrade_to::<Named>(b"").unwrap());
    assert_eq!(services.of(&shop).order(repeated), Ok(Some(customer_in(2))));
    for id in -20..0 {
        assert_eq!(services.of(&shop).debt(id), Ok(Some(customer_in(2))));
    }
}
