//! Tests that a slow query does not delay commands.
//!
//! In the module `hostile.wat`, the query `l` loops forever, and the command `a` increments a counter.

use quorate_core::module::Trap;

use super::commands::trap_of_query;
use super::{call, client, command, hostile_cluster, terms};

/// A few commands can be answered before a query has even started. If more than this many are answered
/// before the query ends, the query did not block them.
const COMMANDS_DURING_QUERY_MIN: u64 = 12;
/// The test tries up to this many queries, because a busy machine may answer only a few commands during one of them.
const ATTEMPTS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn commands_are_answered_while_a_query_runs_to_its_deadline() {
    let fuel_per_command = 1_000_000;
    let cluster = hostile_cluster(fuel_per_command).await;
    let before = terms(&cluster).await;
    let slow = client(&cluster).connect().await.unwrap();
    let fast = client(&cluster).connect().await.unwrap();
    // `count` is the value of the counter, and `most` the largest number of commands during one query.
    let mut count = 0;
    let mut most = 0;
    for _ in 0..ATTEMPTS {
        let query = slow.clone();
        let query = tokio::spawn(async move { trap_of_query(&query, command(b'l', b"")).await });
        let begin = count;
        while !query.is_finished() {
            count += 1;
            let response = call(&fast, command(b'a', b"key")).await;
            assert_eq!(response, Ok(u64::to_le_bytes(count).to_vec()));
        }
        assert_eq!(query.await.unwrap(), Trap::Deadline);
        most = most.max(count - begin);
        if most > COMMANDS_DURING_QUERY_MIN {
            break;
        }
    }
    assert!(most > COMMANDS_DURING_QUERY_MIN, "at most {most} commands during a query");
    assert_eq!(terms(&cluster).await, before, "there was an election");
    cluster.equal_hash().await.unwrap();
}
