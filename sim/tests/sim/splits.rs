//! Splits a ledger from one partition to eight, under traffic and faults, and compares it with a plain model.
//! `guest-sdk/typescript/tests/splits.test.ts` does the same in TypeScript.
//!
//! The test runs two services, whose modules are in `splits/ledger.rs`:
//!
//! - The *ledger* has each kind of data that a split moves: rows (accounts, orders and their lines), timers (a reminder
//!   for each order), jobs (mails) and messages (transfers between accounts). It refuses a transfer to `NOBODY`.
//! - The *shop* is never split. It sends payments to the ledger as messages, and gets account statements from it.
//!
//! The ledger has a past. It begins as the bank of release 0.1.3, which has numbered its *events* without regard to
//! partitions, and then imports more events with ids that its sequence has not reached. After each split, a deployment
//! renames the events, new ones are inserted, and a rollback follows.
//!
//! Near its end, a split has a *pause*, in which commands are refused.

mod ids;
mod ledger;
mod writes;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use quorate_guest::{Error, JobError, partition_of};
use quorate_layout::names::WORKER_CAPABILITY;
use quorate_sim::{Failure, Refusal, Service, Services, Sim};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

use self::ledger::{
    Contents, Ledger, LedgerCalls as _, MAILS, NOBODY, Order, Renamed, RenamedCalls as _, Shop,
    ShopCalls as _, account_of,
};
use crate::released_modules::read;

const ACCOUNTS: u64 = 12;
/// Each account begins with more money than it can ever send.
const FIRST_DEPOSIT: u64 = 1_000_000;
/// The imported events have the ids from the bank's last one up to this one.
const LAST_IMPORTED_ID: u64 = 160;
/// Longer than the pause of a split may be.
const LONG_WAIT: Duration = Duration::from_secs(30);
/// Longer than any reminder, lease or backoff.
const VERY_LONG_WAIT: Duration = Duration::from_secs(600);
/// A split must end within this many rounds. Each round has a command, an event, and some operations of the split.
const ROUNDS_MAX: u64 = 10_000;

/// The data that the ledger and the shop must have, once all messages, timers and jobs are done.
#[derive(Default)]
struct Model {
    balances: BTreeMap<String, u64>,
    orders: BTreeMap<u64, Order>,
    /// The numbers of the lines of each order.
    lines: BTreeMap<u64, Vec<u64>>,
    /// The number of times that each mail must be done, by its account and number. The value is always 1.
    mails: BTreeMap<(String, u64), u32>,
    /// The messages that the ledger has received, by receiving account and sender. Each is known by the `number` of
    /// the command that sent it.
    received: BTreeMap<(String, String), Vec<u64>>,
    /// The same for the messages from the ledger to the shop.
    statements: BTreeMap<(String, String), Vec<u64>>,
    events: BTreeMap<u64, String>,
}

impl Model {
    fn note(&mut self, id: u64, account: &str) {
        let earlier = self.events.insert(id, format!("noted {account}"));
        assert_eq!(earlier, None, "two events have the id {id}");
    }

    fn credit(&mut self, from: String, to: String, amount: u64, number: u64) {
        *self.balances.get_mut(&to).unwrap() += amount;
        self.received.entry((to, from)).or_default().push(number);
    }
}

/// Returns the response of a command, or `None` if a split has refused it. A command in a session gets the error
/// `FROZEN`, and any other the refusal `Migrating`.
#[track_caller]
fn unless_paused<T>(result: Result<T, Failure>) -> Option<T> {
    match result {
        Ok(response) => Some(response),
        Err(Failure::Refused(Refusal::Migrating)) => None,
        Err(failure) if failure.code() == Some(Error::FROZEN) => None,
        Err(failure) => panic!("{failure}"),
    }
}

/// Asserts that all partitions together have each expected row once, and no other.
#[track_caller]
fn assert_rows<T: Clone + Debug + Ord>(
    partitions: &[Contents],
    rows_of: impl Fn(&Contents) -> &Vec<T>,
    expected: impl IntoIterator<Item = T>,
) {
    let mut found: Vec<T> = partitions.iter().flat_map(rows_of).cloned().collect();
    found.sort();
    assert_eq!(found, expected.into_iter().collect::<Vec<T>>());
}

/// Lets the bank of release 0.1.3 open the accounts, and upgrades it to the ledger.
fn upgraded_bank() -> Sim<Ledger> {
    let mut bank = Sim::code(&read("tests/releases/0.1.3/modules/bank.wasm")).unwrap();
    let session = bank.session(&[]);
    for number in 0..ACCOUNTS {
        let open = format!(r#"{{"open":{{"account":"account-{number}","balance":1}}}}"#);
        bank.call_bytes(session, open.as_bytes()).unwrap();
    }
    bank.close(session);
    bank.upgrade_to(b"").unwrap()
}

/// A run of the test: the simulated services, and the model that they must match.
///
/// The methods for single commands return `None` if they have had no effect, for example during the pause of a split.
struct Trial {
    seed: u64,
    random: ChaCha8Rng,
    services: Services,
    ledger: Service<Ledger>,
    shop: Service<Shop>,
    model: Model,
    /// The number of the current command. Orders, lines, mails and messages carry it, which makes them distinct.
    number: u64,
}

impl Drop for Trial {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the failed seed is {}", self.seed);
        }
    }
}

impl Trial {
    fn new(seed: u64) -> Self {
        let mut services = Services::new(seed);
        let ledger = services.add("ledger", 1, upgraded_bank);
        let shop = services.add("shop", 1, Sim::native::<Shop>);
        let mut model = Model::default();
        for number in 0..ACCOUNTS {
            let account = format!("account-{number}");
            services.of(&ledger).deposit(&account, FIRST_DEPOSIT).unwrap();
            model.events.insert(number + 1, format!("opened {account}"));
            model.balances.insert(account, FIRST_DEPOSIT);
        }
        let random = ChaCha8Rng::seed_from_u64(seed);
        let mut trial = Self { seed, random, services, ledger, shop, model, number: 0 };
        trial.import_events();
        // Give the first split some data to move.
        for _ in 0..30 {
            trial.run_command();
        }
        trial
    }

    /// With an even seed, one account gets all ids, so the other partitions see none of them. Otherwise the accounts get
    /// runs of ids.
    fn import_events(&mut self) {
        let mut account = self.any_account();
        for id in ACCOUNTS + 1..=LAST_IMPORTED_ID {
            if !self.seed.is_multiple_of(2) && self.below(30) == 0 {
                account = self.any_account();
            }
            self.services.of(&self.ledger).import_event(&account, id).unwrap();
            self.model.events.insert(id, format!("imported {account}"));
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn any_account(&mut self) -> String {
        format!("account-{}", self.below(ACCOUNTS))
    }

    fn any_order(&mut self) -> Option<u64> {
        let position = self.below(self.model.orders.len().max(1) as u64);
        self.model.orders.keys().nth(position as usize).copied()
    }

    fn any_partition(&mut self) -> &mut Sim<Ledger> {
        let partition = 1 + self.below(self.ledger.count().into());
        self.services.partition(&self.ledger, partition as u32)
    }

    /// Sends a random command. If it takes effect, changes the model too.
    fn run_command(&mut self) {
        self.number += 1;
        match self.below(10) {
            0 | 1 => self.transfer(),
            2 | 3 => self.order(),
            4 => self.add_line(),
            5 => self.cancel_order(),
            6 => self.mail(),
            7 => self.send_statement(),
            _ => self.pay(),
        };
    }

    fn transfer(&mut self) -> Option<()> {
        let from = self.any_account();
        let to = if self.below(5) == 0 { NOBODY.to_owned() } else { self.any_account() };
        let amount = self.below(100);
        unless_paused(self.services.of(&self.ledger).transfer(&from, &to, amount, self.number))?;
        // The money for `NOBODY` comes back, so the model does not change.
        if to != NOBODY {
            *self.model.balances.get_mut(&from).unwrap() -= amount;
            self.model.credit(from, to, amount, self.number);
        }
        Some(())
    }

    fn order(&mut self) -> Option<()> {
        let customer = self.any_account();
        let cents = 1 + self.below(100);
        let number = self.number;
        // Before the first split, three of four orders get an id that is unrelated to their customer's partition. A
        // split moves the order with its customer, so calls with such an id may then have to be forwarded.
        let unrelated_id = self.ledger.count() == 1 && self.below(4) > 0;
        let ordered = self.services.of(&self.ledger).order(&customer, cents, number, unrelated_id);
        let id = unless_paused(ordered)?;
        let earlier = self.model.orders.insert(id, Order { customer, cents, number });
        assert_eq!(earlier, None, "two orders have the id {id}");
        Some(())
    }

    fn add_line(&mut self) -> Option<()> {
        let id = self.any_order()?;
        // Queries never wait for a split.
        let found = self.services.of(&self.ledger).find_order(id).unwrap();
        assert_eq!(found.as_ref(), self.model.orders.get(&id));
        unless_paused(self.services.of(&self.ledger).add_line(id, self.number))?;
        self.model.lines.entry(id).or_default().push(self.number);
        Some(())
    }

    fn cancel_order(&mut self) -> Option<()> {
        let id = self.any_order()?;
        let lines = self.model.lines.get(&id).cloned().unwrap_or_default();
        unless_paused(self.services.of(&self.ledger).cancel_order(id, lines))?;
        self.model.orders.remove(&id);
        self.model.lines.remove(&id);
        Some(())
    }

    fn mail(&mut self) -> Option<()> {
        let to = self.any_account();
        unless_paused(self.services.of(&self.ledger).mail(&to, self.number))?;
        self.model.mails.insert((to, self.number), 1);
        Some(())
    }

    fn send_statement(&mut self) -> Option<()> {
        let from = self.any_account();
        unless_paused(self.services.of(&self.ledger).send_statement(&from, self.number))?;
        self.model.statements.entry(("shop".to_owned(), from)).or_default().push(self.number);
        Some(())
    }

    fn pay(&mut self) -> Option<()> {
        let to = self.any_account();
        let amount = self.below(100);
        unless_paused(self.services.of(&self.shop).pay(&to, amount, self.number))?;
        self.model.credit("shop".to_owned(), to, amount, self.number);
        Some(())
    }

    /// Advances the time, works on jobs, or carries messages. The ranges of the `match` are chances in percent.
    fn run_event(&mut self) {
        match self.below(100) {
            0 => self.services.advance(LONG_WAIT),
            1..=20 => self.services.advance(Duration::from_millis(700)),
            21..=25 => {
                unless_paused(do_jobs(self.any_partition()));
            }
            // Connect a worker for the mails, which takes a job and never reports. It keeps the job until the job's
            // time limit (its *lease*) expires, or the split ends the worker's session.
            26..=28 => {
                unless_paused(self.any_partition().try_session(&[(WORKER_CAPABILITY, "mails")]));
            }
            // During the ledger's pause, the shop's messages cannot be delivered. So the error is ignored.
            29..=35 => drop(self.services.deliver()),
            // The relays send 6 requests, with random faults. A batch of messages takes three requests, so this
            // carries at most two batches.
            _ => self.services.run(6),
        }
    }

    /// Doubles the ledger under traffic. Half of the splits are undone at a random moment, and begun again.
    fn split(&mut self) {
        let count = self.ledger.count();
        let undo_round = self.below(80);
        let is_undone = self.below(2) == 0;
        self.services.begin_split(&self.ledger, Sim::native::<Ledger>).unwrap();
        for round in 0..ROUNDS_MAX {
            let has_switched = self.ledger.count() != count;
            if is_undone && round == undo_round && !has_switched {
                self.services.undo_split(&self.ledger).unwrap();
                self.services.begin_split(&self.ledger, Sim::native::<Ledger>).unwrap();
            }
            self.run_command();
            self.run_event();
            // A *move* is one operation of the split. More partitions need more moves, to keep up with the commands.
            let moves = 1 + self.below(u64::from(12 + 4 * count)) as u32;
            let is_done = self.services.continue_split(&mut self.ledger, moves).unwrap();
            if is_done {
                assert_eq!(self.ledger.count(), 2 * count);
                return;
            }
        }
        panic!("the split does not end");
    }

    /// Renames the events with a deployment, inserts `count` new ones, and rolls back.
    fn deploy_and_insert(&mut self, count: u64) {
        let accounts: Vec<String> = (0..count).map(|_| self.any_account()).collect();
        let deploy = |sim: Sim<Ledger>| sim.upgrade_to::<Renamed>(b"").unwrap();
        // `upgrade` consumes the handle of the service, so the field needs another one meanwhile.
        let unused = Services::new(0).add("unused", 1, Sim::native::<Ledger>);
        let renamed = self.services.upgrade(std::mem::replace(&mut self.ledger, unused), deploy);
        for account in accounts {
            let id = self.services.of(&renamed).journalize(&account).unwrap();
            self.model.note(id, &account);
        }
        for (id, event) in &self.model.events {
            assert_eq!(
                self.services.of(&renamed).find_in_journal(*id).unwrap().as_ref(),
                Some(event)
            );
        }
        self.ledger = self.services.upgrade(renamed, |sim| sim.upgrade_to(b"").unwrap());
    }

    fn insert_events(&mut self, count: u64) {
        for _ in 0..count {
            let account = self.any_account();
            let id = self.services.of(&self.ledger).note(&account).unwrap();
            self.model.note(id, &account);
        }
    }

    /// Delivers all messages, fires all timers, and does all jobs.
    fn finish_work(&mut self) {
        self.services.deliver().unwrap();
        for partition in 1..=self.ledger.count() {
            let partition = self.services.partition(&self.ledger, partition);
            for idle_worker in partition.sessions() {
                partition.close(idle_worker);
            }
        }
        // `do_jobs` fails some jobs at their first attempt. The second pass does them, after their backoff.
        for _ in 0..2 {
            self.services.advance(VERY_LONG_WAIT);
            for partition in 1..=self.ledger.count() {
                do_jobs(self.services.partition(&self.ledger, partition)).unwrap();
            }
        }
    }

    fn compare_with_model(&mut self) {
        self.finish_work();
        let count = self.ledger.count();
        let mut partitions = Vec::new();
        for number in 1..=count {
            let partition = self.services.partition(&self.ledger, number);
            assert!(partition.failed_hooks().is_empty(), "{:?}", partition.failed_hooks());
            let contents = partition.contents().unwrap();
            check_partition(&contents, number, count);
            partitions.push(contents);
        }
        let model = &self.model;
        let lines =
            model.lines.iter().flat_map(|(id, lines)| lines.iter().map(|line| (*id, *line)));
        assert_rows(&partitions, |contents| &contents.balances, model.balances.clone());
        assert_rows(&partitions, |contents| &contents.orders, model.orders.clone());
        assert_rows(&partitions, |contents| &contents.lines, lines);
        let one_reminder_per_order = model.orders.keys().map(|id| (*id, 1));
        assert_rows(&partitions, |contents| &contents.reminders, one_reminder_per_order);
        assert_rows(&partitions, |contents| &contents.mails, model.mails.clone());
        assert_rows(&partitions, |contents| &contents.received, model.received.clone());
        assert_rows(&partitions, |contents| &contents.events, model.events.clone());
        for (id, event) in &model.events {
            assert_eq!(
                self.services.of(&self.ledger).find_event(*id).unwrap().as_ref(),
                Some(event)
            );
        }
        let statements = self.services.of(&self.shop).statements().unwrap();
        assert_eq!(statements, Vec::from_iter(model.statements.clone()));
        for (id, order) in &model.orders {
            assert_eq!(
                self.services.of(&self.ledger).find_order(*id).unwrap().as_ref(),
                Some(order)
            );
        }
    }
}

/// Does the waiting jobs of a partition. A third of them fail at their first attempt.
fn do_jobs(partition: &mut Sim<Ledger>) -> Result<usize, Failure> {
    partition.work_on(&MAILS, |mail, job| {
        let fails = job.attempt == 1 && mail.number.is_multiple_of(3);
        if fails { Err(JobError::from("try again")) } else { Ok(()) }
    })
}

/// Checks that a partition has only its own rows, and that its sums and indexes fit them.
fn check_partition(contents: &Contents, number: u32, count: u32) {
    let accounts = contents.balances.iter().map(|(account, _)| account);
    let customers = contents.orders.iter().map(|(_, order)| &order.customer);
    let addressees = contents.mails.iter().map(|((to, _), _)| to);
    for owner in accounts.chain(customers).chain(addressees) {
        assert_eq!(partition_of(owner, count), number, "{owner}");
    }
    for (_, event) in &contents.events {
        assert_eq!(partition_of(account_of(event), count), number, "{event}");
    }
    let ids_of_lines = contents.lines.iter().map(|(id, _)| id);
    for id in ids_of_lines.chain(contents.reminders.iter().map(|(id, _)| id)) {
        assert!(
            contents.orders.iter().any(|(order, _)| order == id),
            "the order {id} is elsewhere"
        );
    }
    let total: u64 = contents.balances.iter().map(|(_, balance)| balance).sum();
    assert_eq!(contents.total, total);
    let ordered_cents: u64 = contents.orders.iter().map(|(_, order)| order.cents).sum();
    assert_eq!(contents.ordered_cents, ordered_cents);
    assert_eq!(contents.indexed_orders, contents.orders.len() as u64);
}

fn split_from_one_to_eight(seed: u64) {
    let mut trial = Trial::new(seed);
    for _ in 0..3 {
        trial.split();
        // With few inserts, the sequences of some partitions are still behind the imported ids at the next split.
        let inserts = if seed.is_multiple_of(2) { ACCOUNTS } else { trial.ledger.count().into() };
        let before_deployment = trial.below(inserts);
        trial.insert_events(before_deployment);
        trial.deploy_and_insert(inserts - before_deployment);
        // A comparison finishes all messages, timers and jobs. Skip some, so that a split also begins with such work.
        if trial.ledger.count() == 8 || trial.below(2) == 0 {
            trial.compare_with_model();
        }
    }
}

#[test]
fn ledger_has_everything_once_after_three_splits() {
    (0..2).for_each(split_from_one_to_eight);
}

#[test]
#[ignore = "soak"]
fn ledger_has_everything_once_through_500_seeds() {
    (0..500).for_each(split_from_one_to_eight);
}

#[test]
fn split_delivers_the_waiting_messages_itself() {
    let mut trial = Trial::new(0);
    // This leaves a message waiting, whose refusal brings the money back.
    trial.services.of(&trial.ledger).transfer("account-0", NOBODY, 5, 0).unwrap();
    trial.services.split(&mut trial.ledger, Sim::native::<Ledger>).unwrap();
    assert_eq!(trial.ledger.count(), 2);
    trial.compare_with_model();
}

#[test]
fn module_without_owners_is_not_split() {
    let mut services = Services::new(0);
    let mut shop = services.add("shop", 1, Sim::native::<Shop>);
    // The shop has no partition keys, which a split needs to divide the data.
    let before = services.partition(&shop, 1).state();
    assert!(services.split(&mut shop, Sim::native::<Shop>).is_err());
    assert_eq!(shop.count(), 1);
    assert_eq!(services.partition(&shop, 1).state(), before);
    services.of(&shop).pay("account-0", 1, 0).unwrap();
}

#[test]
fn snapshot_from_any_moment_of_a_split_starts_without_that_split() {
    let mut services = Services::new(0);
    let mut ledger = services.add("ledger", 1, Sim::native::<Ledger>);
    let mut accounts = (0..).map(|number| format!("account-{number}"));
    let staying = accounts.find(|account| partition_of(account, 2) == 1).unwrap();
    services.of(&ledger).deposit(&staying, 1).unwrap();
    services.begin_split(&ledger, Sim::native::<Ledger>).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    while !services.continue_split(&mut ledger, 1).unwrap() {
        let snapshot = services.partition(&ledger, 1).machine().snapshot().unwrap();
        std::fs::write(&file, snapshot).unwrap();
        let mut restored = Sim::builder().native_from_snapshot::<Ledger>(&file).unwrap();
        // A split refuses commands in its pause, and deployments at any time.
        restored.deposit(&staying, 1).unwrap();
        restored.upgrade_to::<Renamed>(b"").unwrap();
    }
}
