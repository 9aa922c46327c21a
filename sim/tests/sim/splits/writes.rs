//! Writes that are right on one cluster, and would be lost or repeat a number on several partitions.
//! `guest-sdk/typescript/tests/writes.test.ts` does the same in TypeScript.

use quorate_guest::prelude::*;
use quorate_guest::{Owner, partition_of};
use quorate_sim::{Failure, Services, Sim};

const BALANCES: Map<String, u64> =
    Map::new("balances").owned_by_key().adds_to("total", |_, balance: &u64| (*balance).into());
const TOTAL: Item<u64> = Item::new("total").summed();
const BLOCKED: Set<String> = Set::new("blocked").owned_by_key();
const REMINDERS: Timers<String> = Timers::new("reminders").owned_by_key();
const IDS: Sequence = Sequence::new("ids");
/// The customer of each order and invoice.
const ORDERS: Table<u64, String> = Table::new("orders", &[])
    .numbered()
    .owned_by(|_: &u64, customer: &String| Owner::key(customer));
const INVOICES: Map<u64, String> =
    Map::new("invoices").owned_by(|_: &u64, customer: &String| Owner::key(customer));
const PAYMENTS: Map<u64, u64> =
    Map::new("payments").owned_by(|id: &u64, _: &u64| Owner::row(&ORDERS, id));

const WRITES: [&str; 9] =
    ["set", "remove", "block", "unblock", "remind", "cancel", "order", "give", "pay"];

macro_rules! bank {
    ($name:ident $(, $confirmed:literal)?) => {
        struct $name;

        #[module(
            name = "bank",
            collections(BALANCES, TOTAL, BLOCKED, IDS, ORDERS, INVOICES, PAYMENTS),
            $(per_partition($confirmed),)?
            __strict_keys
        )]
        impl $name {
            /// Changes the data of `to`, in the partition of `from`.
            #[command(key = from)]
            fn write(cx: &mut Context<Self>, from: String, to: String, how: String) -> Result<()> {
                write(cx, &from, &to, &how)
            }

            #[command(key = customer)]
            fn bill(cx: &mut Context<Self>, customer: String) -> Result<()> {
                let last = INVOICES.iter(cx).descending().next().transpose()?;
                INVOICES.insert(cx, &last.map_or(1, |(number, _)| number + 1), &customer)
            }

            #[query]
            fn total(cx: &ReadContext) -> Result<u64> {
                Ok(TOTAL.get(cx)?.unwrap_or(0))
            }

            #[timer(REMINDERS)]
            fn remind(_cx: &mut Context<Self>, _account: String) -> Result<()> {
                Ok(())
            }
        }
    };
}
bank!(Bank);

fn write<M: quorate_guest::Module>(
    cx: &mut Context<M>,
    from: &String,
    to: &String,
    how: &str,
) -> Result<()> {
    match how {
        "set" => BALANCES.insert(cx, to, &0)?,
        "remove" => BALANCES.remove(cx, to)?,
        "block" => drop(BLOCKED.insert(cx, to)?),
        "unblock" => drop(BLOCKED.remove(cx, to)?),
        "remind" => REMINDERS.set(cx, to, cx.time()),
        "cancel" => REMINDERS.cancel(cx, to),
        "order" => drop(ORDERS.insert_next(cx, &IDS, to)?),
        "give" => {
            let id = ORDERS.insert_next(cx, &IDS, from)?;
            ORDERS.patch(cx, &id, |customer| customer.clone_from(to))?;
        }
        // An order that does not exist belongs where its id leads.
        _ => PAYMENTS.insert(cx, &number_beside(to), &1)?,
    }
    Ok(())
}

mod confirmed {
    use super::*;
    bank!(Confirmed, "numbers invoices");

    #[test]
    fn confirmed_numbers_pass_a_split_and_later_writes() {
        let mut services = Services::new(0);
        let mut bank = services.add("bank", 1, Sim::native::<Confirmed>);
        ConfirmedCalls::bill(services.of(&bank), account_in(1)).unwrap();
        services.split(&mut bank, Sim::native::<Confirmed>).unwrap();
        for _ in 0..8 {
            ConfirmedCalls::bill(services.of(&bank), account_in(1)).unwrap();
        }
        let mut refusals = Vec::new();
        services.upgrade(bank, |sim| match sim.upgrade_to::<Bank>(b"") {
            Ok(sim) => sim.upgrade_to::<Confirmed>(b"").unwrap(),
            Err(refused) => {
                refusals.push(refused.why.to_string());
                refused.sim
            }
        });
        let [refusal] = &refusals[..] else { panic!("{refusals:?}") };
        assert!(refusal.contains("numbers invoices"), "{refusal}");
    }
}

fn account_in(partition: u32) -> String {
    let mut names = (0..).map(|number| format!("account-{number}"));
    names.find(|name| partition_of(name, 2) == partition).unwrap()
}

fn number_beside(account: &str) -> u64 {
    let is_beside = |number: &u64| partition_of(&number.to_string(), 2) == partition_of(account, 2);
    (1_000_000..).find(is_beside).unwrap()
}

#[track_caller]
fn assert_refused(result: Result<(), Failure>, code: u32, cause: &str) {
    let failure = result.expect_err(cause);
    assert_eq!(failure.code(), Some(code), "{failure}");
    assert!(failure.to_string().contains(cause), "{failure}");
}

#[test]
fn write_for_an_owner_in_another_partition_is_refused() {
    let mut services = Services::new(0);
    let mut bank = services.add("bank", 1, Sim::native::<Bank>);
    for how in WRITES {
        services.of(&bank).write(account_in(1), account_in(2), how).unwrap();
    }
    services.split(&mut bank, Sim::native::<Bank>).unwrap();
    for how in WRITES {
        let written = services.of(&bank).write(account_in(1), account_in(2), how);
        assert_refused(written, Error::WRONG_PARTITION, "owner belongs to partition 2 of 2");
        services.of(&bank).write(account_in(1), account_in(1), how).unwrap();
    }
}

#[test]
fn chosen_numbers_refuse_a_split() {
    let mut services = Services::new(0);
    let mut bank = services.add("bank", 1, Sim::native::<Bank>);
    services.of(&bank).bill(account_in(1)).unwrap();
    let refusal = services.split(&mut bank, Sim::native::<Bank>).unwrap_err().to_string();
    assert!(refusal.contains("`per_partition`: numbers invoices"), "{refusal}");
}

#[test]
fn only_one_partition_can_choose_a_number() {
    let mut services = Services::new(0);
    let bank = services.add("bank", 2, Sim::native::<Bank>);
    let owner = partition_of("1", 2);
    services.of(&bank).bill(account_in(owner)).unwrap();
    let billed = services.of(&bank).bill(account_in(3 - owner));
    assert_refused(billed, Error::WRONG_PARTITION, r#"name "numbers invoices" in `per_partition`"#);
}

#[test]
fn sum_follows_the_corrections_of_its_rows() {
    let mut sim = Sim::native::<Bank>();
    let ann = "ann".to_owned();
    sim.as_operator().set("balances", &ann, "100").unwrap();
    sim.as_operator().set("balances", &"bob".to_owned(), "5").unwrap();
    sim.as_operator().set("balances", &ann, "70").unwrap();
    assert_eq!(sim.total(), Ok(75));
    sim.as_operator().delete("balances", &ann).unwrap();
    assert_eq!(sim.total(), Ok(5));

    assert_refused(sim.as_operator().set("total", &(), "6"), Error::FORBIDDEN, "which is 5");
    assert_refused(sim.as_operator().delete("total", &()), Error::FORBIDDEN, "which is 5");
    // A command that forgets the sum leaves it wrong, and the operator can repair it.
    sim.write("bob", "bob", "set").unwrap();
    sim.as_operator().set("total", &(), "0").unwrap();
    assert_eq!(sim.total(), Ok(0));
}
