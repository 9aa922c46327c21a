//! Tests messages that are still waiting when their receiver is split. The sender must redirect them to the new
//! partitions. Here, the service `phone` sends numbered remarks to the tickets of the service `desk`.
//!
//! A remark is addressed by the id of its ticket, but a split moves the ticket to the partition of its *owner*, the
//! customer. With `id_of = TICKETS`, the split records where such a ticket went, so that calls and messages follow it.

use quorate_guest::Owner;
use quorate_guest::prelude::*;
use quorate_sim::{Services, Sim};

const TICKETS_MAX: u64 = 12;
const CUSTOMERS: [&str; 4] = ["alice", "carol", "dave", "erin"];

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Remark {
    ticket: u64,
    number: u32,
}

const REMARKS: Outbox<Remark> = Outbox::new("desk/remark").key("ticket");

struct Phone;

#[module(name = "phone")]
impl Phone {
    /// Sends a remark with this number to each ticket.
    #[command]
    fn call_all(cx: &mut Context<Self>, number: u32) -> Result<()> {
        (1..=TICKETS_MAX).try_for_each(|ticket| REMARKS.send(cx, &Remark { ticket, number }))
    }

    // Runs if the desk refuses a remark, which must not happen in this test.
    #[refused(REMARKS)]
    fn refused(_cx: &mut Context<Self>, _remark: Remark, error: Error) -> Result<()> {
        Err(error)
    }
}

#[derive(Serialize, Deserialize)]
struct Ticket {
    customer: String,
    remarks: Vec<u32>,
}

const TICKETS: Map<u64, Ticket> =
    Map::new("tickets").owned_by(|_: &u64, ticket: &Ticket| Owner::key(&ticket.customer));

struct Desk;

// `__strict_keys` turns on the feature `strict-keys` for this module alone. A split requires it.
#[module(name = "desk", __strict_keys, collections(TICKETS))]
impl Desk {
    /// Stores a ticket under any id, so most ids and their customers part at some split.
    #[command]
    fn open(cx: &mut Context<Self>, id: u64, customer: String) -> Result<()> {
        TICKETS.insert(cx, &id, &Ticket { customer, remarks: Vec::new() })
    }

    #[query(key = id, id_of = TICKETS)]
    fn remarks(cx: &ReadContext, id: u64) -> Result<Option<Vec<u32>>> {
        Ok(TICKETS.get(cx, &id)?.map(|ticket| ticket.remarks))
    }

    #[message(from = "phone", key = ticket, id_of = TICKETS)]
    fn remark(cx: &mut Context<Self>, remark: Remark) -> Result<()> {
        TICKETS.patch(cx, &remark.ticket, |ticket| ticket.remarks.push(remark.number)).map(drop)
    }
}

/// Each split doubles the partitions of the desk, while remarks are still waiting. The simulated relays, which carry
/// the remarks, also lose, repeat and delay requests.
#[test]
fn messages_of_a_key_arrive_once_and_in_order_over_three_doublings() {
    for seed in 0..8 {
        let mut services = Services::new(seed);
        let phone = services.add("phone", 1, Sim::native::<Phone>);
        let mut desk = services.add("desk", 1, Sim::native::<Desk>);
        // An id and its customer are hashed independently. So after the splits, most tickets are in a different
        // partition from the one that their id selects.
        for id in 1..=TICKETS_MAX {
            let customer = CUSTOMERS[(id + seed) as usize % CUSTOMERS.len()];
            services.of(&desk).open(id, customer).unwrap();
        }
        services.of(&phone).call_all(0).unwrap();
        services.deliver().unwrap();

        for number in 1..=9_u32 {
            // The desk grows from one partition to eight.
            if matches!(number, 2 | 5 | 8) {
                services.split(&mut desk, Sim::native::<Desk>).unwrap();
            }
            services.of(&phone).call_all(number).unwrap();
            // Four requests of the relays are too few to carry all remarks.
            services.run(4);
        }
        assert_eq!(services.deliver(), Ok(()), "seed {seed}");
        assert_eq!(services.waiting(), 0, "seed {seed}");
        let all: Vec<u32> = (0..=9).collect();
        for id in 1..=TICKETS_MAX {
            let remarks = services.of(&desk).remarks(id).unwrap();
            assert_eq!(remarks.as_ref(), Some(&all), "seed {seed}, ticket {id}");
        }
    }
}
