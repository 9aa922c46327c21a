use quorate_admin_api::Health;
use quorate_protocol::NodeId;
use serde_json::json;

use super::*;

const NONE: [&str; 0] = [];

fn info(id: u64) -> MemberInfo {
    let [client, raft, admin] = [7400, 7401, 7402].map(|port| format!("10.0.0.{id}:{port}"));
    let client = format!("tcp://{client}");
    MemberInfo { id, incarnation: String::new(), raft, client, admin, voter: true }
}

/// Returns the status of a node of 0.1.1, which has no verdict. Node 1 leads nodes 2 and 3.
fn status(id: u64) -> Status {
    let status = json!({
        "node-id": id.to_string(), "name": format!("node-{id}"), "cluster-name": "dev", "cluster-id": "ab",
        "role": if id == 1 { "leader" } else { "follower" }, "leader": "1", "term": "3",
        "last-log-index": "1200", "committed-index": "1200", "applied-index": "1199",
        "module": { "name": "kv", "version": "0.1.0", "hash": "0123456789abcdef", "state-version": 1 },
        "sessions": 2, "members": ([1, 2, 3].map(info)), "hash": "cd", "uptime-seconds": 61.7, "version": "0.1.0",
    });
    serde_json::from_value(status).expect("a valid status")
}

/// Judges the nodes that answer and the `silent` ones.
fn report(
    answered: impl IntoIterator<Item = Status>,
    silent: &[u64],
    members: Result<Vec<MemberStatus>, String>,
) -> ClusterReport {
    let node = |id, status| {
        let MemberInfo { client, admin, .. } = info(id);
        SurveyedNode { member: Member { node: NodeId(id), client, admin }, status }
    };
    let answered = answered.into_iter().map(|status| node(status.node_id, Ok(status)));
    let silent =
        silent.iter().map(|id| node(*id, Err(RequestError::NotSent("refused".to_owned()))));
    let report = ClusterReport::new(Survey::new(answered.chain(silent).collect()), members);
    assert_eq!(report.healthy, report.problems.is_empty());
    report
}

/// Judges three nodes that answer, after a change of their statuses.
fn changed(change: impl FnOnce(&mut [Status; 3])) -> ClusterReport {
    let mut statuses = [1, 2, 3].map(status);
    change(&mut statuses);
    report(statuses, &[], Ok(Vec::new()))
}

#[test]
fn node_in_a_closed_seat_is_named() {
    let leader = Status { closed_seats: vec![4], ..status(1) };
    let report = report([leader, status(2), status(3)], &[], Ok(Vec::new()));
    assert_eq!(report.notes, ["seat 4: a node waits for `quorate cluster seat open 4`"]);
}

#[test]
fn table_has_a_row_for_each_node() {
    let drained = Status { drained: true, commit: Some("0a1b2c3".to_owned()), ..status(2) };
    let report = report([status(1), drained], &[3], Ok(Vec::new()));
    assert_eq!(report.problems, ["node 3 does not answer: refused"]);
    let expected = "\
NODE  NAME    ROLE         TERM  LAST LOG  COMMITTED  APPLIED  SESSIONS  MODULE               UPTIME  VERSION          CLIENT,RAFT,ADMIN
1     node-1  leader       3     1200      1200       1199     2         kv 0.1.0 (01234567)  62s     0.1.0            10.0.0.1:7400,7401,7402
2     node-2  follower     3     1200      1200       1199     2         kv 0.1.0 (01234567)  62s     0.1.0 (0a1b2c3)  10.0.0.2:7400,7401,7402
3             unreachable                                                                                              10.0.0.3:7400,7401,7402
node 2: drained, until `quorate cluster drain --off` or a restart
backup: unknown; the nodes have no report of `quorate backup run` since they started";
    assert_eq!(report.text(), expected);
}

#[test]
fn problems_of_a_node_are_problems_of_the_cluster() {
    assert_eq!(changed(|_| ()).problems, NONE);
    assert_eq!(
        changed(|it| it[1].role = Role::Stopped).problems,
        ["node 2 is starting or stopping"]
    );
    let why = || Some("why".to_owned());
    assert_eq!(changed(|it| it[1].other_cluster = why()).problems, ["node 2: why"]);
    assert_eq!(changed(|it| it[1].users = why()).problems, ["node 2: why"]);
    assert_eq!(changed(|it| it[1].identity = why()).problems, ["node 2: why"]);
    let health = Health { problem: why(), ..Health::default() };
    assert_eq!(changed(|it| it[1].health = Some(health)).problems, ["node 2: why"]);
    assert_eq!(changed(|it| it[1].certificate = why()).problems, NONE);
}

#[test]
fn leader_without_a_majority_does_not_lead() {
    let cut_off = Status { leader: None, ..status(1) };
    let unlisted = || Err("no answer".to_owned());
    for (alone, members) in [(cut_off, Ok(Vec::new())), (status(1), unlisted())] {
        let report = report([alone], &[2, 3], members);
        assert_eq!(report.problems[..2], ["no node leads", "no majority: 1 of 3 voters answer"]);
        assert_eq!(report.leader, None);
    }
    let problems = report([1, 2, 3].map(status), &[], unlisted()).problems;
    assert_eq!(problems, ["the leader does not list the members: no answer"]);
}

#[test]
fn leader_has_the_newer_term() {
    let report = changed(|it| (it[1].role, it[1].leader, it[1].term) = (Role::Leader, Some(2), 4));
    assert_eq!(report.leader.as_deref(), Some("2"));
}

#[test]
fn nodes_must_have_the_same_cluster_and_the_same_clients() {
    let groups =
        "ab on node 1 (10.0.0.1:7402), node 2 (10.0.0.2:7402); cd on node 3 (10.0.0.3:7402)";
    let problems = changed(|it| it[2].cluster_id = Some("cd".to_owned())).problems;
    assert_eq!(problems, [format!("these nodes belong to different clusters: {groups}")]);
    let with_hashes = |hashes: [Option<&str>; 3]| {
        let set = |(status, hash): (&mut Status, Option<&str>)| {
            status.clients_hash = hash.map(Into::into)
        };
        changed(|it| it.iter_mut().zip(hashes).for_each(set)).problems
    };
    let problems = with_hashes(["ab", "ab", "cd"].map(Some));
    assert_eq!(problems, [format!("the nodes have different lists of clients: {groups}")]);
    assert_eq!(with_hashes([Some("ab"), Some("ab"), None]), NONE);
    let problems = changed(|it| it[1].file_only = true).problems;
    assert_eq!(problems, ["node 2 ignores the list of clients: it has security.file-only"]);
}

#[test]
fn only_the_newest_list_of_members_counts() {
    let behind = Status { committed_index: 7, members: [1, 3, 9].map(info).into(), ..status(3) };
    assert_eq!(report([status(1), status(2), behind], &[9], Ok(Vec::new())).problems, NONE);
}

#[test]
fn leader_tells_which_members_do_not_help() {
    let with = |voters: u64, voter, answers, behind, note: &str| {
        let member =
            |id| MemberStatus { id, voter: true, answers: true, behind: Some(0), note: None };
        let mut members: Vec<_> = (1..=voters).map(member).collect();
        members.push(MemberStatus {
            id: 9,
            voter,
            answers,
            behind: Some(behind),
            note: Some(note.into()),
        });
        member_problem(9, &members).unwrap_or_default()
    };
    assert_eq!(with(2, true, true, LAG_MAX, ""), "");
    assert_eq!(with(2, true, true, 5000, ""), "node 9 lacks 5000 log entries");
    assert_eq!(with(2, true, false, 0, ""), "node 9 does not answer the leader");
    let joining = "node 9 is still joining or leaving";
    assert_eq!(with(3, false, true, 5, "copies the data, 5 entries behind"), joining);
    assert_eq!(with(2, false, true, 0, "spare"), joining);
    assert_eq!(with(3, false, true, 0, "spare"), "");
}

#[test]
fn open_seat_and_member_without_its_own_address_are_problems() {
    let problems = |id, behind, note: &str| {
        let member =
            MemberStatus { id, voter: false, answers: false, behind, note: Some(note.into()) };
        report([1, 2, 3].map(status), &[], Ok(vec![member])).problems
    };
    assert_eq!(problems(1002, Some(9), "seat 2: ..."), ["node 1002 does not answer the leader"]);
    assert_eq!(problems(1004, None, "seat 4: ..."), ["seat 4 is open, and has no node yet"]);
    assert_eq!(problems(4, None, "invited"), NONE);
}

/// Returns the JSON of the backup's verdict, if each node has these reports: `kind`, age, and changed fields.
fn backup(nodes: &[&[(&str, u64, serde_json::Value)]]) -> serde_json::Value {
    let received = |(kind, age, changes): &(&str, u64, serde_json::Value)| {
        let mut report = json!({
            "kind": kind, "archive": "/a", "cluster-id": "ab", "age-seconds": age,
            "restorable": { "from": "monday", "to": "friday" },
        });
        report.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        serde_json::from_value(report).unwrap()
    };
    let report = changed(|statuses| {
        for (status, reports) in statuses.iter_mut().zip(nodes) {
            status.backup = reports.iter().map(received).collect();
        }
    });
    assert!(report.healthy);
    json!(report)["backup"].take()
}

#[test]
fn backup_is_ok_with_a_recent_copy_and_a_recent_verification() {
    let verdict = backup(&[&[("copy", 5, json!({}))], &[("verification", 9000, json!({}))]]);
    let lines = ["backup /a: can be restored from monday to friday", "backup /a: verified 2 h ago"];
    assert_eq!((&verdict["ok"], &verdict["lines"]), (&json!(true), &json!(lines)));
    for alone in ["copy", "verification"] {
        let verdict = backup(&[&[(alone, 5, json!({}))]]);
        assert_eq!(verdict["ok"], false);
        assert!(verdict["lines"].to_string().contains("no report"), "{verdict}");
    }
    assert_eq!(backup(&[])["ok"], false);
}

#[test]
fn doubtful_report_of_the_backup_shows_as_what_it_is() {
    for (kind, other) in [("copy", "verification"), ("verification", "copy")] {
        for (age, changes, state, text) in [
            (200_000, json!({}), "old", "OLD"),
            (5, json!({ "cluster-id": "cd" }), "other-cluster", "OTHER CLUSTER"),
            (5, json!({ "problem": "a\ngap" }), "problem", r"a\\ngap"),
            (5, json!({ "restorable": null }), "problem", "nothing of this cluster"),
        ] {
            // The second node has missed the report.
            let missed = (kind, age + 30, json!({}));
            let verdict = backup(&[&[(kind, age, changes), (other, 5, json!({}))], &[missed]]);
            assert_eq!(verdict["ok"], false);
            assert_eq!(verdict["archives"][0][kind]["state"], state);
            assert!(verdict["lines"].to_string().contains(text), "{verdict}");
        }
    }
}
