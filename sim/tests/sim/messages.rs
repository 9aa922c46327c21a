//! Tests messages between services: their order, errors, restores, and partitions.
//!
//! A shop sends charges to billing, and each keeps a journal of the amounts that it has handled. A charge waits in the
//! shop's *outbox* until a *relay* carries it, which `deliver` simulates. The amount decides what happens then:
//!
//! - Billing accepts a charge of 1.
//! - Billing answers `DECLINED` with an error. This *refusal* goes back to the shop, which records a refund.
//! - Billing traps at `TRAPS`. This *stops* the *pair*, which is the sending and the receiving partition: later charges
//!   wait, and `deliver` fails. An operator can then *skip* the message, or *return* it to the shop as a refusal.
//!
//! A pair numbers its messages from 1. It also stops if its two sides disagree about what was delivered, as after the
//! restore of a backup, until an operator *resumes* it (docs/run/pairs.md).
//!
//! If billing has four partitions, the account alice belongs to partition 3, and carol to partition 2.

use quorate_guest::prelude::*;
use quorate_guest::{Peer, Sender, partition_of};
use quorate_sim::{Failure, Service, Services, Sim, StoppedPair};
use serde_json::{Value, json};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Charge {
    account: String,
    cents: u64,
}

/// Billing refuses the multiples of this amount.
const DECLINED: u64 = 5;
/// The first version of billing traps at this amount.
const TRAPS: u64 = 666;
/// Billing refuses this amount, and the shop's handler of that refusal fails, which stops the pair.
const NO_REFUND: u64 = 1000;
/// When billing refuses this amount, the shop charges one cent instead.
const RETRIED: u64 = 10_000;

const CHARGES: Outbox<Charge> = Outbox::new("billing/charge").key("account").capacity(3000);
const NOTES: Outbox<String> = Outbox::new("billing/note");
const IDS: Sequence = Sequence::new("ids");
/// The amounts that a module has handled, in order, each with a remark.
const JOURNAL: Map<u64, (u64, String)> = Map::new("journal");

fn record<M: Module>(cx: &mut Context<M>, cents: u64, remark: String) -> Result<()> {
    let id = IDS.next(cx)?;
    JOURNAL.insert(cx, &id, &(cents, remark))
}

fn journal(cx: &ReadContext) -> Result<Vec<(u64, String)>> {
    JOURNAL.range::<u64>(cx, ..).map(|row| Ok(row?.1)).collect()
}

struct Shop;

#[module(name = "shop", collections(IDS, JOURNAL))]
impl Shop {
    #[command]
    fn buy(cx: &mut Context<Self>, account: String, amounts: Vec<u64>) -> Result<()> {
        let charge = |cents| Charge { account: account.clone(), cents };
        amounts.into_iter().try_for_each(|cents| CHARGES.send(cx, &charge(cents)))
    }

    #[command(users)]
    fn note(cx: &mut Context<Self>, _sender: Sender, text: String) -> Result<()> {
        NOTES.send(cx, &text)
    }

    #[query(public)]
    fn refunds(cx: &ReadContext) -> Result<Vec<(u64, String)>> {
        journal(cx)
    }

    #[refused(CHARGES)]
    fn declined(cx: &mut Context<Self>, charge: Charge, error: Error) -> Result<()> {
        let remark = error.name().map_or_else(|| error.message().to_owned(), str::to_owned);
        record(cx, charge.cents, remark)?;
        match charge.cents {
            NO_REFUND => Err(Error::new(9, "no refund")),
            RETRIED => CHARGES.send(cx, &Charge { cents: 1, ..charge }),
            _ => Ok(()),
        }
    }

    #[refused(NOTES)]
    fn note_refused(cx: &mut Context<Self>, text: String) -> Result<()> {
        record(cx, 0, text)
    }
}

#[derive(Debug, ModuleError)]
enum BillingError {
    #[error(code = 1, "{cents} are declined")]
    Declined { cents: u64 },
}

/// Records a charge in the journal, or refuses it. Both versions of billing use this. A refusal rolls the record back.
fn take_charge<M: Module>(cx: &mut Context<M>, from: &Peer, cents: u64) -> Result<()> {
    record(cx, cents, from.service.clone())?;
    if cents.is_multiple_of(DECLINED) {
        Err(BillingError::Declined { cents }.into())
    } else {
        Ok(())
    }
}

struct Billing;

#[module(name = "billing", collections(IDS, JOURNAL), error = BillingError)]
impl Billing {
    #[message(from = "shop", key = account)]
    fn charge(cx: &mut Context<Self>, from: &Peer, message: Charge) -> Result<()> {
        assert_ne!(message.cents, TRAPS, "a bug");
        take_charge(cx, from, message.cents)
    }

    // Returns the next id of this partition. `order` is only there to give the command a partition key.
    #[command(key = order.account)]
    fn new_id(cx: &mut Context<Self>, order: Charge) -> Result<u64> {
        drop(order);
        IDS.next(cx)
    }

    #[query]
    fn charges(cx: &ReadContext) -> Result<Vec<(u64, String)>> {
        journal(cx)
    }
}

/// The next version of billing. It has no bug, takes notes, and accepts a second sender. Its relay is the client
/// `courier`.
struct Corrected;

#[module(name = "billing", collections(IDS, JOURNAL), error = BillingError, relay = "courier")]
impl Corrected {
    #[message(from = "shop", from = "outlet", key = account)]
    fn charge(cx: &mut Context<Self>, from: &Peer, message: Charge) -> Result<()> {
        take_charge(cx, from, message.cents)
    }

    #[message(from = "shop")]
    fn note(cx: &mut Context<Self>, text: String) -> Result<()> {
        record(cx, 0, text)
    }

    #[query]
    fn taken(cx: &ReadContext) -> Result<Vec<(u64, String)>> {
        journal(cx)
    }
}

/// A shop and billing, in one simulation.
struct World {
    services: Services,
    shop: Service<Shop>,
    billing: Service<Billing>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self::with_partitions(seed, 1)
    }

    fn with_partitions(seed: u64, count: u32) -> Self {
        let mut services = Services::new(seed);
        let shop = services.add("shop", 1, Sim::native::<Shop>);
        let billing = services.add("billing", count, Sim::native::<Billing>);
        Self { services, shop, billing }
    }

    /// Sends a charge for each amount, and leaves them waiting.
    fn buy(&mut self, amounts: &[u64]) {
        self.services.of(&self.shop).buy("alice", amounts.to_vec()).unwrap();
    }

    /// Sends a charge for each amount, and delivers all waiting messages. Without amounts, it only delivers.
    fn buy_and_deliver(&mut self, amounts: &[u64]) {
        self.buy(amounts);
        self.services.deliver().unwrap();
    }

    /// Delivers all messages, and expects that a pair stops with this reason.
    #[track_caller]
    fn deliver_until_stop(&mut self, reason: &str) -> StoppedPair {
        let pair = *self.services.deliver().unwrap_err();
        assert!(pair.reason.contains(reason), "{pair}");
        pair
    }

    /// Sends the messages up to number `up_to` back to the shop, as an operator does if billing is gone.
    fn return_without_receiver(&mut self, up_to: u64) {
        let give_up = json!({ "service": "billing", "partition": 1, "up-to": up_to, "without-receiver": true });
        let shop = self.services.partition(&self.shop, 1);
        command(shop, &json!({ "quorate.return": give_up })).unwrap();
    }

    /// Returns the amounts that a partition of billing has accepted.
    fn charged(&mut self, partition: u32) -> Vec<u64> {
        amounts(self.services.partition(&self.billing, partition).charges())
    }

    /// Returns the amounts that have come back to the shop.
    fn refunded(&mut self) -> Vec<u64> {
        amounts(self.services.of(&self.shop).refunds())
    }

    /// Deploys [`Corrected`], delivers all messages, and returns the amounts that a partition has accepted.
    fn correct_billing(mut self, partition: u32) -> Vec<u64> {
        let upgrade = |sim: Sim<Billing>| sim.upgrade_to::<Corrected>(b"").unwrap();
        let billing = self.services.upgrade(self.billing, upgrade);
        assert_eq!(self.services.deliver(), Ok(()));
        assert_eq!(self.services.waiting(), 0);
        amounts(self.services.partition(&billing, partition).taken())
    }
}

fn amounts(journal: Result<Vec<(u64, String)>, Failure>) -> Vec<u64> {
    journal.unwrap().into_iter().map(|(cents, _)| cents).collect()
}

/// Sends a command that the module's library handles, such as `quorate.place`, as a client without a name.
fn command<M>(sim: &mut Sim<M>, json: &Value) -> Result<Value, Failure> {
    let response = sim.machine().command_without_session(json.to_string().as_bytes()).unwrap();
    response.map(|json| serde_json::from_slice(&json).unwrap())
}

fn query<M>(sim: &mut Sim<M>, json: &Value) -> Value {
    serde_json::from_slice(&sim.query_bytes(json.to_string().as_bytes()).unwrap()).unwrap()
}

/// Returns the error code of a call, which must have failed.
fn error_code<T: std::fmt::Debug>(result: Result<T, Failure>) -> u32 {
    result.unwrap_err().code().unwrap()
}

/// Returns the command that tells a cluster its *place*, such as `billing 3 of 4`.
fn place_command(partition: u32, count: u32) -> Value {
    json!({ "quorate.place": { "service": "billing", "partition": partition, "count": count } })
}

#[test]
fn messages_and_refusals_arrive_once_and_in_order() {
    for seed in 0..20 {
        let mut world = World::with_partitions(seed, 4);
        for cents in 1..=30 {
            world.buy(&[cents]);
            // Let the relays send only 12 requests, with random faults.
            world.services.run(12);
        }
        world.services.deliver().unwrap();
        let (refused, taken): (Vec<_>, Vec<_>) = (1..=30).partition(|cents| cents % DECLINED == 0);
        assert_eq!(world.charged(partition_of("alice", 4)), taken, "seed {seed}");
        assert_eq!(world.refunded(), refused, "seed {seed}");
    }
}

#[test]
fn handlers_get_the_sender_and_the_error_and_can_send_again() {
    let mut world = World::new(0);
    world.buy_and_deliver(&[RETRIED, 2]);
    let World { services, shop, billing } = &mut world;
    assert_eq!(services.of(shop).refunds().unwrap(), [(RETRIED, "declined".to_owned())]);
    let charges = services.of(billing).charges().unwrap();
    // The charge of one cent, which replaces `RETRIED`, was sent last.
    assert_eq!(charges, [(2, "shop".to_owned()), (1, "shop".to_owned())]);
    // The shop keeps nothing of the delivered messages.
    let stored = services.partition(shop, 1).state();
    let is_message =
        |key: &Vec<u8>| key.starts_with(b"billing/") || key.starts_with(b"quorate.queue");
    assert!(!stored.keys().any(is_message));
}

#[test]
fn batches_shrink_to_the_limits_of_both_sides() {
    let mut world = World::new(0);
    let sent: Vec<_> = (1..=1300).filter(|cents| ![TRAPS, NO_REFUND].contains(cents)).collect();
    world.buy(&sent);
    let World { services, shop, billing } = &mut world;
    // Both sides may now write only 64 KiB in one operation, so the relay must carry smaller batches.
    services.partition(billing, 1).set_limits(|limits| limits.module.write_bytes_max = 64 << 10);
    services.partition(shop, 1).set_limits(|limits| limits.module.write_bytes_max = 64 << 10);
    world.services.deliver().unwrap();
    let (refused, taken): (Vec<u64>, Vec<u64>) =
        sent.iter().partition(|cents| *cents % DECLINED == 0);
    assert_eq!(world.charged(1), taken);
    assert_eq!(world.refunded(), refused);
}

#[test]
fn full_outbox_fails_the_whole_command() {
    let mut world = World::new(0);
    // `CHARGES` has room for 3000 messages, so only one of the next two would fit.
    world.buy(&[1; 2999]);
    assert_eq!(
        error_code(world.services.of(&world.shop).buy("alice", vec![1, 1])),
        Error::OUTBOX_FULL
    );
    assert_eq!(world.services.waiting(), 2999);
    // A single message that is too large fails its command too.
    let large = world.services.of(&world.shop).note("x".repeat(128 << 10));
    assert_eq!(error_code(large), Error::VALUE_TOO_LARGE);
}

#[test]
fn refusal_is_sent_again_while_the_outbox_is_full() {
    let mut world = World::new(0);
    // These 3000 charges fill the outbox. The handler of the refusal must still be able to send its charge of one cent.
    world.buy(&[RETRIED]);
    world.buy_and_deliver(&[2; 2999]);
    assert_eq!(world.refunded(), [RETRIED]);
    assert_eq!(world.charged(1).last(), Some(&1));
}

#[test]
fn sender_learns_the_count_of_a_receiver_that_was_replaced() {
    // Billing has 4 partitions. Message 1 reaches alice's partition 3, and message 2 waits for that partition. A backup
    // of this shop is then restored beside a new billing with only 2 partitions.
    let mut world = World::with_partitions(0, 4);
    world.buy_and_deliver(&[1]);
    world.buy(&[2]);
    let backup = world.services.back_up(&world.shop, 1);
    let mut world = World::with_partitions(0, 2);
    world.services.restore(&backup);
    world.deliver_until_stop("billing now has 2 partitions");

    // Partition 3 no longer exists, so the operator returns message 2. The later charges then go to the new billing.
    world.buy(&[3]);
    let give_up =
        json!({ "service": "billing", "partition": 3, "up-to": 2, "without-receiver": true });
    command(world.services.partition(&world.shop, 1), &json!({ "quorate.return": give_up }))
        .unwrap();
    world.buy_and_deliver(&[4]);
    assert_eq!(world.refunded(), [2]);
    // With two partitions, alice belongs to partition 1.
    assert_eq!(world.charged(1), [3, 4]);

    // Second case: the operator must be able to end this stop even while billing cannot be reached. Restore the shop
    // again, which stops it in the same way. Then move it to a simulation without billing, and skip message 2 there.
    world.services.restore(&backup);
    world.deliver_until_stop("billing now has 2 partitions");
    let stopped = world.services.back_up(&world.shop, 1);
    let mut services = Services::new(0);
    let shop = services.add("shop", 1, Sim::native::<Shop>);
    services.restore(&stopped);
    command(services.partition(&shop, 1), &json!({ "quorate.skip": give_up })).unwrap();
    // One more stop is left from before the move. Partition 1 of billing has taken the charges 3 and 4, which the
    // restored shop does not know. So these two sides disagree, and their pair must be resumed.
    let pair = services.deliver().unwrap_err();
    services.resume(&pair).unwrap();
    assert_eq!(services.deliver(), Ok(()));
}

#[test]
fn receiver_that_has_taken_a_returned_message_takes_none_twice() {
    // The messages 2 to 4 have the amounts 2, 3 and `DECLINED`. The operator returns the first of them, or all three.
    for (up_to, refunded) in [(2, &[2, DECLINED][..]), (4, &[2, 3, DECLINED])] {
        let mut world = World::new(0);
        world.buy_and_deliver(&[1]);
        world.buy(&[2, 3, DECLINED]);
        // Billing takes the messages, but the restore makes the shop forget that, as if the acknowledgement was lost.
        let unacknowledged = world.services.back_up(&world.shop, 1);
        world.buy_and_deliver(&[]);
        world.services.restore(&unacknowledged);
        world.return_without_receiver(up_to);
        let pair = world.deliver_until_stop(&format!(
            "messages 2 to {up_to} were given up without the receiver"
        ));
        assert!(!pair.reason.contains("restored"), "{pair}");
        world.services.resume(&pair).unwrap();
        world.buy_and_deliver(&[6]);
        // Billing has each accepted amount once. The returned ones are refunded nevertheless.
        assert_eq!(world.charged(1), [1, 2, 3, 6]);
        assert_eq!(world.refunded(), refunded);
    }
}

#[test]
fn resume_waits_for_a_new_comparison_after_more_messages_are_returned() {
    let mut world = World::new(0);
    world.buy_and_deliver(&[1]);
    world.buy(&[2, 3, 4]);
    // Billing takes the messages, but the restore makes the shop forget that.
    let unacknowledged = world.services.back_up(&world.shop, 1);
    world.buy_and_deliver(&[]);
    world.services.restore(&unacknowledged);
    world.return_without_receiver(2);
    let pair = world.deliver_until_stop("the receiver is back");
    // A resume relies on the last comparison of the two sides by the relay. Returning another message makes that
    // comparison outdated, so the resume fails until the relay has run again.
    world.return_without_receiver(3);
    assert_eq!(error_code(world.services.resume(&pair)), Error::WRONG_PAIR_STATE);
    world.deliver_until_stop("the messages 2 to 3 were given up");
    world.services.resume(&pair).unwrap();
    world.buy_and_deliver(&[]);
    assert_eq!(world.charged(1), [1, 2, 3, 4]);
    assert_eq!(world.refunded(), [2, 3]);
}

#[test]
fn relay_that_lacks_the_receiver_keeps_the_stop_after_a_restore() {
    let mut world = World::new(0);
    // Stop the pair by restoring billing. Then move the shop to a simulation without billing.
    let empty = world.services.back_up(&world.billing, 1);
    world.buy_and_deliver(&[1]);
    world.services.restore(&empty);
    world.deliver_until_stop("the receiver was restored");
    let stopped = world.services.back_up(&world.shop, 1);
    let mut services = Services::new(0);
    services.add("shop", 1, Sim::native::<Shop>);
    services.restore(&stopped);
    // The pair must stay stopped because of the restore, and not because billing is missing. `resume` proves that,
    // since it succeeds only for a pair that a restore has stopped.
    let pair = services.deliver().unwrap_err();
    services.resume(&pair).unwrap();
    assert_eq!(services.deliver(), Ok(()));
}

#[test]
fn trap_stops_only_its_pair_until_a_deployment() {
    let mut world = World::with_partitions(0, 4);
    world.buy(&[1, 2, TRAPS, 3]);
    world.services.of(&world.shop).buy("carol", vec![7]).unwrap();
    let pair =
        world.deliver_until_stop("billing 3 of 4 traps at message 3 (charge): trap panicked");
    assert_eq!(pair.to.partition, 3);
    assert_eq!(pair.next, 3);
    assert_eq!(pair.waiting, 2);
    assert_eq!(world.charged(3), [1, 2]);
    assert_eq!(world.charged(2), [7]);
    assert_eq!(world.correct_billing(3), [1, 2, TRAPS, 3]);
}

#[test]
fn unknown_message_and_unknown_sender_stop_until_a_deployment() {
    let mut world = World::new(0);
    world.buy(&[1]);
    world.services.of(&world.shop).note("hello").unwrap();
    world.buy(&[2]);
    world.deliver_until_stop("cannot take message 2 (note): the module has no handler");
    // The journal has the note as the amount 0.
    assert_eq!(world.correct_billing(1), [1, 0, 2]);

    let mut world = World::new(0);
    let outlet = world.services.add("outlet", 1, Sim::native::<Shop>);
    world.services.of(&outlet).buy("alice", vec![1]).unwrap();
    world.buy(&[2]);
    world.deliver_until_stop("does not accept the sender outlet");
    // The shop has its own pair, so its charge was taken while that of the outlet waited.
    assert_eq!(world.correct_billing(1), [2, 1]);
}

#[test]
fn unreadable_and_misplaced_messages_are_not_taken() {
    let mut world = World::with_partitions(0, 4);
    let billing = world.services.partition(&world.billing, 1);
    // Delivers the first message of the shop as a relay would, addressed to the place in `to`. A `mark` is the random
    // id of a message, and `after` names the preceding message, of which there is none.
    let mut deliver = |to: Value, body: Value| {
        let delivery = json!({
            "from": { "service": "shop", "partition": 1 }, "to": to["quorate.place"],
            "after": { "number": 0, "mark": "", "refused": 0 }, "skip": 0, "return": 0,
            "messages": [{ "name": "charge", "mark": "a", "time": 1, "body": body }],
        });
        command(billing, &json!({ "quorate.deliver": delivery }))
    };
    let charge = json!({ "account": "alice", "cents": 1 });
    assert_eq!(error_code(deliver(place_command(3, 4), charge.clone())), Error::WRONG_PLACE);
    // Each of these bodies stops the pair, and the receipt shows that billing has taken no message.
    let newer = json!({ "account": "alice", "cents": 1, "currency": "EUR" });
    for (body, reason) in [
        (json!(7), "it is unreadable"),
        (newer, "does not know the field `currency`"),
        (charge, "belongs to partition 3 of 4"),
    ] {
        let response = deliver(place_command(1, 4), body).unwrap();
        assert!(response["stopped"].as_str().unwrap().contains(reason), "{response}");
        assert_eq!(response["receipt"]["last"]["number"], 0);
    }
}

#[test]
fn operator_skips_or_returns_a_message() {
    let mut world = World::new(0);
    world.buy(&[TRAPS, 1, TRAPS, NO_REFUND, 2]);
    let pair = world.deliver_until_stop("traps at message 1");
    // Resuming helps only if the two sides disagree.
    assert_eq!(error_code(world.services.resume(&pair)), Error::WRONG_PAIR_STATE);
    world.services.skip_first(&pair).unwrap();
    let second = world.deliver_until_stop("traps at message 3");
    // `pair` still names message 1, so repeating the skip does not drop another message.
    world.services.skip_first(&pair).unwrap();
    world.services.return_first(&second).unwrap();
    let third =
        world.deliver_until_stop("cannot handle the refusal of message 4 (charge): no refund");
    assert_eq!(world.refunded(), [TRAPS]);
    world.services.skip_first(&third).unwrap();
    world.services.deliver().unwrap();
    let refunds = world.services.of(&world.shop).refunds().unwrap();
    assert_eq!(refunds, [(TRAPS, "an operator has returned the message".to_owned())]);
    assert_eq!(world.charged(1), [1, 2]);
}

#[test]
fn messages_wait_for_a_service_that_does_not_exist_yet() {
    let mut services = Services::new(0);
    let shop = services.add("shop", 1, Sim::native::<Shop>);
    services.of(&shop).buy("alice", vec![1, 2]).unwrap();
    let pair = services.deliver().unwrap_err();
    assert_eq!(pair.reason, "the relay knows no service billing");
    services.return_first(&pair).unwrap();
    assert_eq!(amounts(services.of(&shop).refunds()), [1]);
    let billing = services.add("billing", 2, Sim::native::<Billing>);
    services.deliver().unwrap();
    // With two partitions, alice belongs to partition 1.
    assert_eq!(amounts(services.partition(&billing, 1).charges()), [2]);
}

#[test]
fn restored_receiver_stops_the_pair() {
    for waiting in [&[][..], &[3, 4]] {
        let mut world = World::new(0);
        world.buy_and_deliver(&[1]);
        let backup = world.services.back_up(&world.billing, 1);
        world.buy_and_deliver(&[2]);
        world.services.restore(&backup);
        world.buy(waiting);
        let pair = world.deliver_until_stop("the receiver was restored");
        assert_eq!(world.charged(1), [1]);
        world.services.resume(&pair).unwrap();
        world.buy_and_deliver(&[DECLINED, 6]);
        assert_eq!(world.charged(1), [&[1], waiting, &[6]].concat());
        assert_eq!(world.refunded(), [DECLINED]);
        // A second restore of the same backup is noticed too.
        world.services.restore(&backup);
        world.deliver_until_stop("the receiver was restored");
    }
}

#[test]
fn restored_sender_stops_the_pair() {
    // `before` is charged before the backup, and `waiting` after the restore. The restore must be noticed even if the
    // new charges have the same count and amounts as the forgotten ones.
    for before in [&[][..], &[1]] {
        for waiting in [&[][..], &[2], &[2, 3], &[7, 8], &[2, 3, 4]] {
            let mut world = World::new(0);
            world.buy_and_deliver(before);
            let backup = world.services.back_up(&world.shop, 1);
            world.buy_and_deliver(&[2, 3]);
            world.services.restore(&backup);
            world.buy(waiting);
            let pair = world.deliver_until_stop("was restored from an older backup");
            assert_eq!(world.charged(1), [before, &[2, 3]].concat());
            world.services.resume(&pair).unwrap();
            world.buy_and_deliver(&[9]);
            assert_eq!(world.charged(1), [before, &[2, 3], waiting, &[9]].concat());
        }
    }
}

#[test]
fn side_that_knows_no_message_may_have_been_replaced() {
    for side in ["sender", "receiver"] {
        let mut world = World::new(0);
        let empty = if side == "sender" {
            world.services.back_up(&world.shop, 1)
        } else {
            world.services.back_up(&world.billing, 1)
        };
        world.buy_and_deliver(&[1]);
        world.services.restore(&empty);
        world.buy(&[2, 3]);
        world.deliver_until_stop(&format!(
            "the {side} was restored from an older backup, or replaced"
        ));
    }
}

#[test]
fn restored_sender_gets_its_refusals_again_or_stops() {
    let mut world = World::new(0);
    world.buy(&[1, DECLINED]);
    let backup = world.services.back_up(&world.shop, 1);
    world.buy_and_deliver(&[]);
    // The restored shop sends both charges again. Billing recognises them, and repeats its refusal.
    world.services.restore(&backup);
    world.buy_and_deliver(&[]);
    assert_eq!(world.charged(1), [1]);
    assert_eq!(world.refunded(), [DECLINED]);
    // With the next batch, billing forgets the refusal. It then cannot repeat it, so the same restore stops the pair.
    world.buy_and_deliver(&[2]);
    world.services.restore(&backup);
    world.deliver_until_stop("the sender was restored");
}

#[test]
fn status_shows_the_number_and_age_of_waiting_messages() {
    let mut world = World::new(0);
    world.buy_and_deliver(&[1]);
    world.buy(&[2]);
    let sent = world.services.partition(&world.shop, 1).time().as_micros();
    world.buy(&[3]);
    let shop = world.services.partition(&world.shop, 1);
    // The list begins with an entry for messages whose partition is not known yet. The pair to billing comes second.
    let pair = &query(shop, &json!({ "quorate.outbox": null }))["pairs"][1];
    assert_eq!(pair["service"], json!("billing"));
    assert_eq!(pair["partition"], json!(1));
    assert_eq!(pair["waiting"], json!(2));
    assert_eq!(pair["since"], json!(sent));
}

#[test]
fn only_the_relay_carries_messages() {
    // Only a relay may send `route` and `batch`. The capability `quorate.client` gives a session the name of a client.
    let route = br#"{"quorate.route":{"service":"billing","count":1,"limit":1}}"#;
    let batch = br#" { "quorate.batch":{"service":"billing","partition":1,"limit":1}}"#;
    let mut shop = Sim::native::<Shop>();
    let [relay, other] = ["relay", "other"].map(|name| shop.session(&[("quorate.client", name)]));
    assert!(shop.call_bytes(relay, route).is_ok());
    assert!(shop.call_bytes(other, route).unwrap_err().is_forbidden());
    let machine = shop.machine();
    assert!(machine.query(Some(relay), batch).unwrap().is_ok());
    assert!(machine.query(Some(other), batch).unwrap().unwrap_err().is_forbidden());
    // Any client may read the status, but users and visitors may use none of these calls.
    let ann = &"ann".into();
    let status = br#"{"quorate.outbox":null}"#;
    assert!(machine.query(Some(other), status).unwrap().is_ok());
    assert!(machine.command_as(ann, route).unwrap().unwrap_err().is_forbidden());
    assert!(machine.query_as(ann, status).unwrap().unwrap_err().is_forbidden());
    assert!(machine.query_as_visitor(status).unwrap().is_err());

    // This module names `courier` as its relay, in place of the default `relay`.
    let mut billing = Sim::native::<Corrected>();
    let [relay, courier] =
        ["relay", "courier"].map(|name| billing.session(&[("quorate.client", name)]));
    assert!(billing.call_bytes(relay, route).unwrap_err().is_forbidden());
    assert!(billing.call_bytes(courier, route).is_ok());
}

#[test]
fn place_is_set_once_and_only_before_the_first_command() {
    let order = |account: &str| Charge { account: account.to_owned(), cents: 1 };
    let mut sim = Sim::native::<Billing>();
    assert_eq!(query(&mut sim, &json!({ "quorate.place": null })), Value::Null);
    for (partition, count) in [(0, 4), (5, 4), (1, 65)] {
        assert_eq!(
            error_code(command(&mut sim, &place_command(partition, count))),
            Error::WRONG_PLACE
        );
    }
    for _ in 0..2 {
        assert_eq!(command(&mut sim, &place_command(2, 4)), Ok(Value::Null));
    }
    assert_eq!(error_code(command(&mut sim, &place_command(3, 4))), Error::WRONG_PLACE);
    assert_eq!(
        query(&mut sim, &json!({ "quorate.place": null })),
        place_command(2, 4)["quorate.place"]
    );
    let Err(Failure::Error(error)) = sim.new_id(order("alice")) else { panic!("no error") };
    assert_eq!(error.message(), "the key belongs to partition 3 of 4, and this is billing 2 of 4");
    // A partition only hands out ids that belong to it.
    for _ in 0..10 {
        assert_eq!(partition_of(&sim.new_id(order("carol")).unwrap().to_string(), 4), 2);
    }

    // After the first command, a cluster can only become the single partition of its service.
    let mut used = Sim::native::<Billing>();
    assert_eq!(used.new_id(order("alice")), Ok(1));
    assert_eq!(error_code(command(&mut used, &place_command(2, 4))), Error::WRONG_PLACE);
    assert_eq!(command(&mut used, &place_command(1, 1)), Ok(Value::Null));

    // The same holds for a module without partition keys.
    let mut without_keys = Sim::native::<Shop>();
    without_keys.buy("alice", vec![1]).unwrap();
    assert_eq!(error_code(command(&mut without_keys, &place_command(2, 4))), Error::WRONG_PLACE);
}

const RETYPED: Outbox<u64> = Outbox::new("billing/charge");

/// A shop whose charges have a different type.
struct Retyped;

#[module(name = "shop", collections(IDS, JOURNAL))]
impl Retyped {
    #[refused(RETYPED)]
    fn declined(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}

#[test]
#[should_panic(expected = "cannot read the data: malformed state in \"billing/charge\"")]
fn deployment_checks_the_types_of_waiting_messages() {
    let mut shop = Sim::native::<Shop>();
    shop.buy("alice", vec![1]).unwrap();
    drop(shop.upgrade_to::<Retyped>(b""));
}

#[test]
fn message_can_change_its_type_once_none_waits() {
    let mut world = World::new(0);
    world.buy_and_deliver(&[1]);
    let World { mut services, shop, .. } = world;
    services.upgrade(shop, |sim| sim.upgrade_to::<Retyped>(b"").unwrap());
    assert_eq!(services.deliver(), Ok(()));
}

const PINGS: Outbox<bool> = Outbox::new("self/ping");
const HANDLED: Set<Timestamp> = Set::new("handled");

/// Notes the time of each handler. A ping says whether it is accepted.
struct Pinger;

#[module(name = "pinger", collections(HANDLED))]
impl Pinger {
    #[command]
    fn send(cx: &mut Context<Self>, pings: Vec<bool>) -> Result<()> {
        HANDLED.insert(cx, &cx.time())?;
        pings.iter().try_for_each(|ping| PINGS.send(cx, ping))
    }

    #[message(from = "self")]
    fn ping(cx: &mut Context<Self>, is_accepted: bool) -> Result<()> {
        HANDLED.insert(cx, &cx.time())?;
        if is_accepted { Ok(()) } else { Err(Error::new(1, "refused")) }
    }

    #[refused(PINGS)]
    fn ping_refused(cx: &mut Context<Self>, _ping: bool) -> Result<()> {
        HANDLED.insert(cx, &cx.time()).map(drop)
    }

    #[query]
    fn times(cx: &ReadContext) -> Result<usize> {
        Ok(HANDLED.range::<Timestamp>(cx, ..).count())
    }
}

#[test]
fn each_handler_of_a_batch_has_a_time_of_its_own() {
    let mut services = Services::new(1);
    let pinger = services.add("pinger", 1, Sim::native::<Pinger>);
    for _ in 0..2 {
        services.partition(&pinger, 1).send([true, false].repeat(20)).unwrap();
        services.deliver().unwrap();
    }
    assert_eq!(services.partition(&pinger, 1).times().unwrap(), 2 * 41);
}
