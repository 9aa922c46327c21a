//! Tests what nodes and their clients do during a split. The tests of `core` and of the simulator check how the data
//! is divided.
//!
//! A *place* is a position in a service, such as `1 of 2`. A request can name the place that it expects. The split
//! turns the running cluster, the *source*, into `1 of 2`, and an empty cluster, the *target*, into `2 of 2`. The data
//! is one counter, which moves to the target.
//!
//! The source first copies its data. Then it is *frozen*, so that commands wait, then *sealed*, which ends its
//! sessions, and then *ready*. At the *switch*, both clusters take their new places. A *thaw* returns to copying.
//!
//! The HTTP status 412 means that a request has the wrong place, and 503 that it should be sent again later.
//!
//! [`Bank`] has both clusters, and drives the split. [`Api`] calls the HTTP API of a follower.

pub(crate) mod fixture;
mod restored;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin_api::LimitChanges;
use quorate_client::{PartitionedClient, TypedCallError};
use quorate_core::split::{Phase, Role, SplitAction, SplitPlan};
use quorate_deployment::Error;
use quorate_guest::partition_of;
use quorate_layout::names::PLACE_CAPABILITY;
use quorate_layout::place::WRONG_PLACE;
use quorate_protocol::v2::{RejectReason, ServerMessage, SessionCloseReason};
use quorate_tests::till::till;
use serde_json::json;
use tokio::time::sleep;

use self::fixture::{Api, Bank, TARGET_URL, client_builder, phase_of, plan};
use crate::memory::{Cluster, creation, rejection, wait_until};
use crate::modules::{at_leader, leader, request};

// The HTTP headers that name a place: none, the source before the split, the source after it, and the target.
const NO_PLACE: &str = "";
const WHOLE: &str = "Quorate-Place: 1 of 1\r\n";
const STAYING: &str = "Quorate-Place: 1 of 2\r\n";
const MOVING: &str = "Quorate-Place: 2 of 2\r\n";

/// Asks the leader for a session. `None` names no place.
async fn ask_for_session(cluster: &Cluster, place: Option<&str>) -> ServerMessage {
    let capabilities: Vec<_> = place.map(|place| (PLACE_CAPABILITY, place)).into_iter().collect();
    let creation_key = leader(cluster).await.driver.random();
    cluster.connect().await.ask(creation(creation_key, 0, &capabilities)).await
}

#[tokio::test(start_paused = true)]
async fn queries_get_the_whole_answer_until_the_switch_and_then_the_new_partition() {
    let bank = Bank::begin_split().await;
    let api = Api::of(&bank.source).await;
    assert_eq!(api.json("/v1/call/add", NO_PLACE).await, 1);
    let mut live = api.open("/v1/live/get", WHOLE).await;
    assert_eq!(live.next().await.unwrap().data, 1);

    bank.advance_to(Role::Target, Phase::Ready).await;
    assert_eq!(api.json("/v1/query/get", NO_PLACE).await, 1);
    // The source has not switched yet, so a query for its future place must try again later.
    assert_eq!(api.json("/v1/query/get", STAYING).await["status"], 503);

    // Slow the follower down, so that the query arrives when only the leader has applied the switch. The follower must
    // still refuse the old place, and name the new partition.
    api.host.driver.slow_apply(Duration::from_millis(200));
    bank.finish().await;
    let splits = json!([{ "partition": 2, "count": 2, "http": [TARGET_URL] }]);
    assert_eq!(api.json("/v1/query/get", WHOLE).await["splits"], splits);
    let end = live.next().await.unwrap();
    assert_eq!(end.kind, "end");
    assert_eq!(end.data["splits"], splits);

    for path in ["/v1/call/add", "/v1/query/get?stale", "/v1/live/get", "/v1/stream"] {
        assert_eq!(api.json(path, NO_PLACE).await["status"], 412, "{path}");
    }
    // The counter has moved to the target.
    assert_eq!(api.json("/v1/query/get", STAYING).await, 0);
}

#[tokio::test(start_paused = true)]
async fn waiting_command_has_no_effect_and_a_repeat_is_answered_by_the_new_partition() {
    let bank = Bank::begin_split().await;
    let source = Api::of(&bank.source).await;
    let with_key = |place: &str| format!("{place}Idempotency-Key: first\r\n");
    assert_eq!(source.json("/v1/call/add", &with_key(WHOLE)).await, 1);

    bank.advance_to(Role::Source, Phase::Sealed).await;
    let finish_later = async {
        sleep(Duration::from_millis(500)).await;
        bank.finish().await;
    };
    let (refusal, ()) = tokio::join!(source.json("/v1/call/add", WHOLE), finish_later);
    assert_eq!(refusal["status"], 412);
    assert_eq!(refusal["applied"], "no");

    let target = Api::of(&bank.target).await;
    // The repeat gets the response that the source has stored. Only the new command increments the counter.
    assert_eq!(target.json("/v1/call/add", &with_key(MOVING)).await, 1);
    assert_eq!(target.json("/v1/call/add", MOVING).await, 2);
}

#[tokio::test(start_paused = true)]
async fn new_partition_answers_no_query_before_its_switch() {
    let bank = Bank::begin_split().await;
    let source = Api::of(&bank.source).await;
    assert_eq!(source.json("/v1/call/add", WHOLE).await, 1);

    // The source thaws and changes the counter again. The target is still ready, but its data is now out of date.
    bank.advance_to(Role::Target, Phase::Ready).await;
    // `attempt` is the number of the freeze that this thaw ends.
    assert!(bank.propose(Role::Source, SplitAction::Thaw { attempt: 1 }).await);
    assert_eq!(source.json("/v1/call/add", WHOLE).await, 2);
    bank.target.wait_until_equal().await;
    let target = Api::of(&bank.target).await;
    for path in ["/v1/query/get", "/v1/query/get?stale", "/v1/live/get"] {
        assert_eq!(target.json(path, MOVING).await["status"], 503, "{path}");
    }

    bank.finish().await;
    assert_eq!(target.json("/v1/query/get", MOVING).await, 2);
    assert_eq!(target.json("/v1/query/get", NO_PLACE).await["status"], 412);
}

#[tokio::test(start_paused = true)]
async fn sessions_expire_at_the_seal_and_need_the_new_place_after_the_switch() {
    let bank = Bank::begin_split().await;
    let (mut client, _) = bank.source.create_session().await;
    bank.advance_to(Role::Source, Phase::Ready).await;
    client.expect_close(SessionCloseReason::Expired).await;
    for place in [None, Some("1 of 1"), Some("1 of 2")] {
        assert_eq!(rejection(ask_for_session(&bank.source, place).await), RejectReason::Overloaded);
    }

    bank.finish().await;
    for place in [None, Some("1 of 1")] {
        let answer = ask_for_session(&bank.source, place).await;
        let ServerMessage::SessionRejected { message, .. } = answer else { panic!("{answer:?}") };
        assert!(message.starts_with(WRONG_PLACE), "{message}");
    }
    let answer = ask_for_session(&bank.source, Some("1 of 2")).await;
    assert!(matches!(answer, ServerMessage::SessionCreated { .. }), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn freeze_ends_by_itself_also_under_a_new_leader() {
    let mut bank = Bank::begin_split().await;
    bank.advance_to(Role::Source, Phase::Sealed).await;
    let old_leader = bank.source.leader().await;
    bank.source.kill_node(old_leader).await;
    let host = leader(&bank.source).await;
    wait_until("the freeze ends", || phase_of(host) == Some(Phase::Copying)).await;
}

#[tokio::test(start_paused = true)]
async fn ready_source_keeps_waiting_and_says_so_in_its_metrics() {
    let bank = Bank::begin_split().await;
    bank.advance_to(Role::Source, Phase::Ready).await;
    let host = leader(&bank.source).await;
    // The metric counts the seconds since the freeze, whose deadline is after 20 s.
    wait_until("the metric passes the deadline", || host.metrics.split_frozen.get() > 25).await;
    assert_eq!(phase_of(host), Some(Phase::Ready));

    bank.finish().await;
    wait_until("the leader has tidied", || phase_of(host).is_none()).await;
    wait_until("the metric falls", || host.metrics.split_frozen.get() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn module_and_limits_can_change_again_once_a_split_is_undone() {
    let bank = Bank::begin_split().await;
    let host = leader(&bank.source).await;
    let manager = at_leader(&bank.source).await;
    // `till` is a test module. Here it only has to differ from the active one.
    let other_module = manager.upload(till(true)).await.unwrap().hash;
    let new_limits = || LimitChanges { set: BTreeMap::from([("sessions-max".to_owned(), 50)]) };
    assert_eq!(manager.activate(&request(other_module)).await, Err(Error::Splitting));
    assert_eq!(host.group.set_limits(new_limits()).await.unwrap_err().code(), "splitting");
    let second_split = host.group.check_split(SplitPlan { id: [8; 16], ..plan() }).await;
    assert_eq!(second_split.unwrap_err().code(), "split-refused");

    // `propose` returns whether the action had an effect, which only the first cancellation has.
    assert!(bank.propose(Role::Source, SplitAction::Cancel).await);
    assert!(!bank.propose(Role::Source, SplitAction::Cancel).await);
    wait_until("the leader has tidied", || phase_of(host).is_none()).await;
    host.group.set_limits(new_limits()).await.unwrap();
    manager.activate(&request(other_module)).await.unwrap();
}

/// Returns a partition key that partition 2 of 2 owns, as it does the counter.
fn moving_key() -> String {
    (0..100).map(|number| number.to_string()).find(|key| partition_of(key, 2) == 2).unwrap()
}

/// Increments the counter, and returns its new value.
async fn add(client: &PartitionedClient) -> Result<String, TypedCallError> {
    let applied = client.call_bytes(&moving_key(), br#""add""#.to_vec()).await?;
    Ok(String::from_utf8(applied.response).unwrap())
}

#[tokio::test(start_paused = true)]
async fn growing_client_carries_its_commands_across_a_split_in_order() {
    let bank = Bank::begin_split().await;
    let builders = || [&bank.source, &bank.target].map(client_builder);
    // A growing client also knows the cluster of a future partition, and follows the split. A fixed client does not.
    let client = PartitionedClient::growing(builders()).unwrap();
    let fixed = PartitionedClient::new([client_builder(&bank.source)]).unwrap();
    fixed.connect().await.unwrap();
    assert_eq!(add(&client).await.unwrap(), "1");
    assert_eq!(client.partitions().len(), 1);

    bank.advance_to(Role::Source, Phase::Frozen).await;
    let finish_later = async {
        sleep(Duration::from_secs(1)).await;
        bank.finish().await;
    };
    let (second, third, ()) = tokio::join!(biased; add(&client), add(&client), finish_later);
    assert_eq!([second.unwrap(), third.unwrap()], ["2", "3"]);
    assert_eq!(client.partitions().len(), 2);
    // The fixed client still expects the place `1 of 1`, which no longer exists.
    add(&fixed).await.unwrap_err();

    // A client that starts after the split finds both partitions too.
    let later = PartitionedClient::growing(builders()).unwrap();
    later.connect().await.unwrap();
    let answered = later.for_key(&moving_key()).query_bytes(br#""get""#.to_vec()).await.unwrap();
    assert_eq!(answered.answer, b"3");
    later.close().await.unwrap();
    add(&later).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn growing_client_goes_on_in_its_session_after_a_thaw() {
    let bank = Bank::begin_split().await;
    let client = PartitionedClient::growing([&bank.source, &bank.target].map(client_builder));
    let client = client.unwrap();
    client.connect().await.unwrap();
    let session = client.partitions()[0].session_id();

    bank.advance_to(Role::Source, Phase::Frozen).await;
    let thaw_later = async {
        sleep(Duration::from_secs(1)).await;
        bank.propose(Role::Source, SplitAction::Thaw { attempt: 1 }).await
    };
    let (first, has_thawed) = tokio::join!(add(&client), thaw_later);
    assert!(has_thawed);
    assert_eq!(first.unwrap(), "1");
    assert_eq!(client.partitions()[0].session_id(), session);
}
