//! Slow queries do not delay commands.

use quorate_core::module::Trap;

use super::commands::trap_of_query;
use super::{call, client, command, hostile_cluster, terms};

/// More commands than can be answered between sending a query and its start. If more are answered
/// before the query ends, it did not block them.
const COMMANDS_DURING_QUERY_MIN: u64 = 12;
/// On a busy computer, few commands may be answered during one query.
const ATTEMPTS: usize = 8;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn commands_are_answered_while_a_query_runs_to_its_deadline() {
    let cluster = hostile_cluster(1_000_000).await;
    let before = terms(&cluster).await;
    let slow = client(&cluster).connect().await.unwrap();
    let fast = client(&cluster).connect().await.unwrap();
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
