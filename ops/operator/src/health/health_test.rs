//! Tests of the verdict on a cluster. They judge invented statuses, and start no node.
//!
//! A report has *problems*, which make the cluster unhealthy, and *notes*, which are only remarks.
//!
//! A *seat* is a stable position in a cluster: seat 4 has the node ids 4, 1004, 2004 and so on. A *spare* is a learner
//! that has caught up. A single spare stays without a vote if the number of voters is already odd.

use quorate_admin_api::{Health, LAG_MAX, MemberInfo, MemberState, Role, Status};
use quorate_client::Topology;
use quorate_protocol::NodeId;
use quorate_protocol::v2::Member;
use serde_json::{Value, json};

use super::members::member_problem;
use super::*;
use crate::discovery::{EndpointAnswer, EndpointError};
use crate::survey::SurveyedNode;

const NO_PROBLEMS: [&str; 0] = [];

fn member_info(id: u64) -> MemberInfo {
    let [client, raft, admin] = [7400, 7401, 7402].map(|port| format!("10.0.0.{id}:{port}"));
    let client = format!("tcp://{client}");
    MemberInfo { id, incarnation: String::new(), raft, client, admin, voter: true }
}

/// Returns the status of a healthy node. Node 1 leads nodes 2 and 3.
fn status(id: u64) -> Status {
    let status = json!({
        "node-id": id.to_string(), "name": format!("node-{id}"), "cluster-name": "dev", "cluster-id": "ab",
        "role": if id == 1 { "leader" } else { "follower" }, "leader": "1", "term": "3",
        "last-log-index": "1200", "committed-index": "1200", "applied-index": "1199",
        "module": { "name": "kv", "version": "0.1.0", "hash": "0123456789abcdef", "state-version": 1 },
        "sessions": 2, "members": ([1, 2, 3].map(member_info)), "hash": "cd",
        "uptime-seconds": 61.7, "version": "0.1.0",
    });
    serde_json::from_value(status).expect("a valid status")
}

/// Judges a cluster from the statuses of the nodes that have `answered`, and the ids of the `silent` ones. `members` is
/// the leader's list of its members, or the reason why the leader has sent none.
fn judge(
    answered: impl IntoIterator<Item = Status>,
    silent: &[u64],
    members: Result<Vec<MemberStatus>, String>,
) -> ClusterReport {
    let node = |id, status| {
        let MemberInfo { client, admin, .. } = member_info(id);
        SurveyedNode { member: Member { node: NodeId(id), client, admin }, status }
    };
    let answered = answered.into_iter().map(|status| node(status.node_id, Ok(status)));
    let silent =
        silent.iter().map(|id| node(*id, Err(RequestError::NotSent("refused".to_owned()))));
    let report = ClusterReport::new(Survey::new(answered.chain(silent).collect()), members);
    assert_eq!(report.healthy, report.problems.is_empty());
    report
}

/// Judges three healthy nodes, after `change` has edited their statuses.
fn judge_after(change: impl FnOnce(&mut [Status; 3])) -> ClusterReport {
    let mut statuses = [1, 2, 3].map(status);
    change(&mut statuses);
    judge(statuses, &[], Ok(Vec::new()))
}

#[test]
fn watch_asks_the_named_endpoint_and_the_last_known_members() {
    let endpoints =
        |ids: &[u64]| -> Vec<String> { ids.iter().map(|id| member_info(*id).client).collect() };
    // A watch repeats the check for the console. The user has named only node 1, which therefore always stays.
    let watch = ClusterWatch::new(Cluster::new(endpoints(&[1]), Duration::ZERO));

    watch.remember_members(&judge([status(2)], &[1, 3], Ok(Vec::new())));
    assert_eq!(watch.cluster().endpoints(), endpoints(&[1, 2, 3]));

    // All nodes are silent.
    watch.remember_members(&judge([], &[1, 2, 3], Ok(Vec::new())));
    assert_eq!(watch.cluster().endpoints(), endpoints(&[1, 2, 3]));

    // Nodes 4 and 5 have replaced nodes 1 and 3. Node 3 still answers, with its old list.
    let members = Vec::from([2, 4, 5].map(member_info));
    let newest = Status { members, applied_index: 1300, committed_index: 1300, ..status(2) };
    watch.remember_members(&judge([newest, status(3)], &[4, 5], Ok(Vec::new())));
    assert_eq!(watch.cluster().endpoints(), endpoints(&[1, 2, 4, 5]));
}

#[test]
fn node_in_a_closed_seat_is_named() {
    // A seat is closed until an operator lets an additional node take it.
    let leader = Status { closed_seats: vec![4], ..status(1) };
    let report = judge([leader, status(2), status(3)], &[], Ok(Vec::new()));
    assert_eq!(report.notes, ["seat 4: a node waits for `quorate cluster seat open 4`"]);
}

#[test]
fn named_node_without_a_cluster_is_a_problem() {
    let MemberInfo { client, admin, .. } = member_info(1);
    let member = Member { node: NodeId(1), client, admin };
    let alone = Status { members: vec![member_info(1)], ..status(1) };
    let mut survey = Survey::new(vec![SurveyedNode { member, status: Ok(alone) }]);
    let answer = |endpoint: &str, result| EndpointAnswer { endpoint: endpoint.to_owned(), result };
    survey.stray_endpoints = vec![
        answer("two", Ok(Topology { leader: None, members: Vec::new() })),
        answer("three", Err(EndpointError::Other("refused".to_owned()))),
    ];
    let report = ClusterReport::new(survey, Ok(Vec::new()));
    assert_eq!(report.problems, ["the node at two belongs to no cluster"]);
    assert_eq!(report.notes, ["the endpoint three does not answer: refused"]);
}

#[test]
fn silent_node_is_a_problem_and_drained_node_is_a_note() {
    let drained = Status { drained: true, ..status(2) };
    let report = judge([status(1), drained], &[3], Ok(Vec::new()));
    assert_eq!(report.problems, ["node 3 does not answer: refused"]);
    assert_eq!(report.notes, ["node 2: drained, until `quorate cluster drain --off` or a restart"]);
    assert!(
        matches!(&report.nodes[2].status, NodeStatus::Silent { node_id, .. } if node_id == "3")
    );
}

#[test]
fn problems_of_a_node_are_problems_of_the_cluster() {
    assert_eq!(judge_after(|_| ()).problems, NO_PROBLEMS);
    assert_eq!(
        judge_after(|[_, second, _]| second.role = Role::Stopped).problems,
        ["node 2 is starting or stopping"]
    );
    // Each of these fields holds a warning of the node.
    let why = || Some("why".to_owned());
    assert_eq!(
        judge_after(|[_, second, _]| second.other_cluster = why()).problems,
        ["node 2: why"]
    );
    assert_eq!(judge_after(|[_, second, _]| second.users = why()).problems, ["node 2: why"]);
    assert_eq!(judge_after(|[_, second, _]| second.identity = why()).problems, ["node 2: why"]);
    let health = Health { problem: why(), ..Health::default() };
    assert_eq!(
        judge_after(|[_, second, _]| second.health = Some(health)).problems,
        ["node 2: why"]
    );
    // A certificate that expires soon is only a note.
    assert_eq!(judge_after(|[_, second, _]| second.certificate = why()).problems, NO_PROBLEMS);
}

#[test]
fn stall_is_named_once_beside_any_other_problem() {
    let problems_with = |problem: &str| {
        let report = judge_after(|[_, second, _]| {
            second.health = Some(Health { problem: Some(problem.to_owned()), ..Health::default() });
            second.stall = Some("stuck".to_owned());
        });
        report.problems
    };
    assert_eq!(problems_with("stuck"), ["node 2: stuck"]);
    assert_eq!(problems_with("no majority"), ["node 2: no majority", "node 2: stuck"]);
}

#[test]
fn activity_is_named_once_beside_any_other_problem() {
    let problems_with = |role, problem: &str| {
        let report = judge_after(|[_, second, _]| {
            second.role = role;
            second.health = Some(Health { problem: Some(problem.to_owned()), ..Health::default() });
            second.activity = Some("compiling".to_owned());
        });
        report.problems
    };
    assert_eq!(problems_with(Role::Follower, "compiling"), ["node 2: compiling"]);
    assert_eq!(
        problems_with(Role::Stopped, "starting"),
        ["node 2 is starting or stopping", "node 2: compiling"]
    );
}

#[test]
fn node_with_a_lost_file_is_not_called_stopping() {
    let lost = || Some("do not stop the node".to_owned());
    let report = judge_after(|[_, second, _]| {
        second.role = Role::Stopped;
        second.health = Some(Health { problem: lost(), ..Health::default() });
        second.disk = lost();
    });
    assert_eq!(report.problems, ["node 2: do not stop the node"]);
}

#[test]
fn failed_check_of_readiness_is_a_problem_and_so_is_silence() {
    let report = judge_after(|[_, second, _]| second.disk = Some("the disk is full".to_owned()));
    let problems = |readiness| readiness::new_problems(&report.nodes[1], readiness);
    let failed = json!({ "failed": [
        { "name": "disk_space", "reason": "the disk is full" },
        { "name": "linearizable_read", "reason": "why" },
    ]});
    assert_eq!(problems(Ok(serde_json::from_value(failed).unwrap())), ["node 2 is not ready: why"]);
    assert_eq!(
        problems(Err(RequestError::NotSent("refused".to_owned()))),
        ["it is unknown whether node 2 is ready: refused"]
    );
    let no_path = json!({ "code": "not-found", "message": "no such path" });
    let refusal = RequestError::Refused(
        hyper::StatusCode::NOT_FOUND,
        serde_json::from_value(no_path).unwrap(),
    );
    assert_eq!(problems(Err(refusal)), ["node 2 is too old for this CLI: upgrade it"]);
}

#[test]
fn leader_without_a_majority_does_not_lead() {
    let cut_off = Status { leader: None, ..status(1) };
    let no_member_list = || Err("no answer".to_owned());
    // Node 1 is alone. In the first case it knows that, and in the second it still calls itself the leader.
    for (alone, members) in [(cut_off, Ok(Vec::new())), (status(1), no_member_list())] {
        let report = judge([alone], &[2, 3], members);
        assert_eq!(report.problems[..2], ["no node leads", "no majority: 1 of 3 voters answer"]);
        assert_eq!(report.leader, None);
    }
    let problems = judge([1, 2, 3].map(status), &[], no_member_list()).problems;
    assert_eq!(problems, ["the leader does not list the members: no answer"]);
}

#[test]
fn leader_has_the_newer_term() {
    let report = judge_after(|[_, second, _]| {
        second.role = Role::Leader;
        second.leader = Some(2);
        second.term = 4;
    });
    assert_eq!(report.leader.as_deref(), Some("2"));
}

#[test]
fn nodes_must_have_the_same_cluster_and_the_same_clients() {
    let groups =
        "ab on node 1 (10.0.0.1:7402), node 2 (10.0.0.2:7402); cd on node 3 (10.0.0.3:7402)";
    let problems = judge_after(|[_, _, third]| third.cluster_id = Some("cd".to_owned())).problems;
    assert_eq!(problems, [format!("these nodes belong to different clusters: {groups}")]);
    let with_hashes = |hashes: [Option<&str>; 3]| {
        let report = judge_after(|statuses| {
            for (status, hash) in statuses.iter_mut().zip(hashes) {
                status.clients_hash = hash.map(str::to_owned);
            }
        });
        report.problems
    };
    let problems = with_hashes(["ab", "ab", "cd"].map(Some));
    assert_eq!(problems, [format!("the nodes have different lists of clients: {groups}")]);
    assert_eq!(with_hashes([Some("ab"), Some("ab"), None]), NO_PROBLEMS);
    let problems = judge_after(|[_, second, _]| second.file_only = true).problems;
    assert_eq!(problems, ["node 2 ignores the list of clients: it has security.file-only"]);
}

#[test]
fn only_the_newest_list_of_members_counts() {
    // Node 3 lags, and still lists node 9, which was removed. So the silence of node 9 is no problem.
    let behind =
        Status { committed_index: 7, members: [1, 3, 9].map(member_info).into(), ..status(3) };
    assert_eq!(judge([status(1), status(2), behind], &[9], Ok(Vec::new())).problems, NO_PROBLEMS);
}

/// Returns a voter that answers and has all entries.
fn voter(id: u64) -> MemberStatus {
    MemberStatus { id, voter: true, answers: true, behind: Some(0), state: None, note: None }
}

fn learner(id: u64, state: MemberState) -> MemberStatus {
    MemberStatus {
        voter: false,
        state: Some(state),
        note: Some("any words".to_owned()),
        ..voter(id)
    }
}

/// Returns an id that is reserved for a node which has not joined yet.
fn reserved(id: u64, state: MemberState) -> MemberStatus {
    MemberStatus { answers: false, behind: None, ..learner(id, state) }
}

/// Judges `member` in a cluster that also has `voters` healthy voters. Returns "" if there is no problem.
fn problem_beside(voters: u64, member: MemberStatus) -> String {
    let id = member.id;
    let mut members: Vec<MemberStatus> = (1..=voters).map(voter).collect();
    members.push(member);
    member_problem(id, &members).unwrap_or_default()
}

/// Judges three healthy nodes whose leader lists `member`.
fn judge_with_member(member: MemberStatus) -> ClusterReport {
    judge([1, 2, 3].map(status), &[], Ok(vec![member]))
}

#[test]
fn leader_tells_which_members_do_not_help() {
    // A member may lack up to `LAG_MAX` entries.
    let behind_by = |entries| MemberStatus { behind: Some(entries), ..voter(9) };
    assert_eq!(problem_beside(2, behind_by(LAG_MAX)), "");
    assert_eq!(problem_beside(2, behind_by(5000)), "node 9 lacks 5000 log entries");
    let silent = MemberStatus { answers: false, ..voter(9) };
    assert_eq!(problem_beside(2, silent), "node 9 does not answer the leader");

    let joining = "node 9 is still joining or leaving";
    let copying = MemberStatus { behind: Some(5), ..learner(9, MemberState::Joining) };
    assert_eq!(problem_beside(3, copying), joining);
    // Beside two voters, a spare should get a vote. Beside three, it is meant to have none.
    assert_eq!(problem_beside(2, learner(9, MemberState::Spare)), joining);
    assert_eq!(problem_beside(3, learner(9, MemberState::Spare)), "");
}

#[test]
fn open_seat_and_member_without_its_own_address_are_problems() {
    // None of these members is asked for its status, so the verdict depends only on what the leader says about it.
    // Node 1002 has joined: the leader knows how far it is behind.
    let silent =
        MemberStatus { answers: false, behind: Some(9), ..learner(1002, MemberState::TakingSeat) };
    assert_eq!(judge_with_member(silent).problems, ["node 1002 does not answer the leader"]);
    // The id 1004 is reserved for the next node that takes seat 4.
    let open_seat = reserved(1004, MemberState::SeatOpen);
    assert_eq!(judge_with_member(open_seat).problems, ["seat 4 is open, and has no node yet"]);
    // The id 4 is reserved for a join token that no node has used yet.
    assert_eq!(judge_with_member(reserved(4, MemberState::Invited)).problems, NO_PROBLEMS);
}

/// Returns a good report of a backup process, as a node shows it, except for the fields in `changes`. `kind` is "copy"
/// for `quorate backup run`, and "verification" for `quorate backup verify`.
fn backup_report(kind: &str, age_seconds: u64, changes: &Value) -> Value {
    let mut report = json!({
        "kind": kind, "archive": "/a", "cluster-id": "ab", "age-seconds": age_seconds,
        "restorable": { "from": "monday", "to": "friday" },
    });
    report.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    report
}

fn good_backup_report(kind: &str, age_seconds: u64) -> Value {
    backup_report(kind, age_seconds, &json!({}))
}

/// Returns the JSON of the verdict on the backup. The argument has the reports of node 1, of node 2, and so on.
fn backup_verdict(reports_by_node: &[&[Value]]) -> Value {
    let report = judge_after(|statuses| {
        for (status, reports) in statuses.iter_mut().zip(reports_by_node) {
            status.backup = serde_json::from_value(json!(reports)).unwrap();
        }
    });
    // Even a bad backup does not make the cluster unhealthy.
    assert!(report.healthy);
    json!(report)["backup"].take()
}

#[test]
fn backup_is_ok_with_a_recent_copy_and_a_recent_verification() {
    let verdict = backup_verdict(&[
        &[good_backup_report("copy", 5)],
        &[good_backup_report("verification", 9000)],
    ]);
    let lines = ["backup /a: can be restored from monday to friday", "backup /a: verified 2 h ago"];
    assert_eq!(verdict["ok"], true);
    assert_eq!(verdict["lines"], json!(lines));
    for alone in ["copy", "verification"] {
        let verdict = backup_verdict(&[&[good_backup_report(alone, 5)]]);
        assert_eq!(verdict["ok"], false);
        assert!(verdict["lines"].to_string().contains("no report"), "{verdict}");
    }
    assert_eq!(backup_verdict(&[])["ok"], false);
}

#[test]
fn doubtful_report_of_the_backup_shows_as_what_it_is() {
    for (kind, other) in [("copy", "verification"), ("verification", "copy")] {
        // Each case has the age of the report in seconds, its changed fields, the expected state, and a part of the
        // expected lines.
        for (age, changes, state, text) in [
            // A copy is old after 2 minutes and a verification after 48 hours, so this is too old for both.
            (200_000, json!({}), "old", "OLD"),
            (5, json!({ "cluster-id": "cd" }), "other-cluster", "OTHER CLUSTER"),
            // The verdict shows a line break as `\n`. The test searches its JSON, where the backslash is doubled.
            (5, json!({ "problem": "a\ngap" }), "problem", r"a\\ngap"),
            (5, json!({ "restorable": null }), "problem", "nothing of this cluster"),
        ] {
            let of_first_node = [backup_report(kind, age, &changes), good_backup_report(other, 5)];
            // The second node has missed the doubtful report, and still has an older one.
            let of_second_node = [good_backup_report(kind, age + 30)];
            let verdict = backup_verdict(&[&of_first_node, &of_second_node]);
            assert_eq!(verdict["ok"], false);
            assert_eq!(verdict["archives"][0][kind]["state"], state);
            assert!(verdict["lines"].to_string().contains(text), "{verdict}");
        }
    }
}

#[test]
fn node_without_a_cluster_does_not_judge_the_backup() {
    // Node 2 has the newer report, but no cluster id to compare it with. That must not make the report count as one of
    // another cluster.
    let reports = |age| serde_json::from_value(json!([good_backup_report("copy", age)])).unwrap();
    let member = Status { backup: reports(5), ..status(1) };
    let empty = Status { backup: reports(4), cluster_id: None, ..status(2) };
    let verdict = crate::health::BackupVerdict::new([member, empty].iter());
    assert_eq!(json!(verdict)["archives"][0]["copy"]["state"], "ok");
}
