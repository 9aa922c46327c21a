//! The messages between nodes, as the releases send and expect them.
//!
//! Each test encodes sample messages, and compares them with a file of bytes that a release has written. The values in
//! the samples are arbitrary, but must not change. The tests are named after the commits of those releases.

use openraft::entry::EntryPayload;
use quorate_core::module::ModuleHash;
use quorate_core::records::FeatureLevels;

use super::*;
use crate::machine::consistency_checks::Digest;
use crate::types::{Entry, EntryBytes, Member};

/// Decodes a message, and encodes it again.
type RoundTrip = fn(&Bytes) -> Bytes;

/// The name, the bytes and the [`RoundTrip`] of each sample.
#[derive(Default)]
struct Messages(Vec<(String, Bytes, RoundTrip)>);

impl Messages {
    /// Adds samples of one kind of message. They get the names `NAME-0`, `NAME-1` and so on.
    fn add<B: Into<Bytes>>(
        &mut self,
        name: &str,
        encoded: impl IntoIterator<Item = B>,
        round_trip: RoundTrip,
    ) {
        for (number, bytes) in encoded.into_iter().enumerate() {
            self.0.push((format!("{name}-{number}"), bytes.into(), round_trip));
        }
    }

    /// Checks that each sample survives its round trip, and has the `released` bytes. There is a line `NAME HEX` for each
    /// sample, in the order in which they were added.
    fn assert_bytes<'a>(&self, mut released: impl Iterator<Item = &'a str>) {
        for (name, bytes, round_trip) in &self.0 {
            assert_eq!(round_trip(bytes), bytes, "{name}");
            let expected = released.next().and_then(|line| line.split(' ').nth(1));
            let hex = format!("{bytes:x}");
            assert_eq!(Some(hex.as_str()), expected, "older nodes expect other bytes for {name}");
        }
        assert_eq!(released.next(), None, "a released message has no sample");
    }
}

/// Node 2 leads in term 7.
fn vote() -> Vote {
    Vote::new_committed(7, 2)
}

fn log_id(index: u64) -> LogId {
    LogId::new_term_index(7, index)
}

fn name(node: u8) -> NodeName {
    NodeName { node: node.into(), incarnation: [node; 16] }
}

fn member() -> Member {
    let [raft, client, admin, name] = ["raft", "client", "admin", "name"].map(str::to_owned);
    Member { incarnation: [4; 16], raft, client, admin, name }
}

fn add_raft_messages(all: &mut Messages) {
    let payloads = [EntryPayload::Blank, EntryPayload::Normal(EntryBytes("entry".into()))];
    let entries = (10..).zip(payloads).map(|(n, payload)| Entry { log_id: log_id(n), payload });
    // An append whose entries follow the index `previous`.
    let append = |previous: Option<u64>, entries| AppendEntriesRequest {
        vote: vote(),
        prev_log_id: previous.map(log_id),
        leader_commit: previous.map(|index| log_id(index - 1)),
        entries,
    };
    let appends = [append(Some(9), entries.collect()), append(None, Vec::new())];
    all.add("append", appends.iter().map(encode_append), |body| {
        encode_append(&decode_append(body).unwrap())
    });
    let report = |has_room, is_drained| PeerReport { wall_us: 0x0102_0304, has_room, is_drained };
    let answers = [
        encode_appended(&Appended::All, report(true, false)),
        encode_appended(&Appended::UpTo(Some(log_id(9))), report(true, true)),
        encode_appended(&Appended::Conflict, report(false, true)),
        encode_appended(&Appended::HigherVote(vote()), report(false, false)),
    ];
    all.add("appended", answers, |body| {
        let (answer, report) = decode_appended(body).unwrap();
        encode_appended(&answer, report)
    });
    let results = [
        Ok(Some(log_id(9))),
        Ok(None),
        Err(AppendError::Conflict { log_id: log_id(9), hint: None }),
        Err(AppendError::HigherVote(vote())),
    ];
    all.add("stream-result", results.iter().map(encode_stream_result), |body| {
        encode_stream_result(&decode_stream_result(body).unwrap())
    });
    let requests = [None, Some(vote())].map(|transfer_from| {
        let mut request = VoteRequest::new(Vote::new(8, 3), Some(log_id(9)));
        request.leadership_transfer_from = transfer_from;
        encode_vote_request(&request)
    });
    all.add("vote", requests, |body| {
        encode_vote_request(&decode_vote_request(body, vote()).unwrap())
    });
    let votes = [false, true].map(|granted| VoteResponse::new(vote(), Some(log_id(9)), granted));
    all.add("voted", votes.iter().map(encode_vote_response), |body| {
        encode_vote_response(&decode_vote_response(body).unwrap())
    });
    all.add("transfer", [encode_transfer(&vote(), 3, Some(&log_id(9)))], |body| {
        let (from, to, last) = decode_transfer(body).unwrap();
        encode_transfer(&from, to, last.as_ref())
    });
}

fn add_snapshot_messages(all: &mut Messages) {
    let begin = SnapshotBegin { vote: vote(), id: "7-9".to_owned() };
    all.add("snapshot-begin", [begin.encode()], |body| {
        SnapshotBegin::decode(body).unwrap().encode()
    });
    let chunk = SnapshotChunk { id: "7-9".to_owned(), number: 5, bytes: "chunk".into() };
    all.add("snapshot-chunk", [chunk.encode()], |body| {
        SnapshotChunk::decode(body).unwrap().encode()
    });
    let answers = [SnapshotAnswer::Next(6), SnapshotAnswer::Vote(vote())];
    all.add("snapshot-answer", answers.iter().map(SnapshotAnswer::encode), |body| {
        SnapshotAnswer::decode(body).unwrap().encode()
    });
}

fn add_member_messages(all: &mut Messages) {
    let introduction = Introduction {
        name: name(1),
        cluster: [9; 16],
        genesis: [8; 32],
        client: "client".to_owned(),
        admin: "admin".to_owned(),
        cluster_name: "cluster".to_owned(),
        node_name: "node".to_owned(),
        peers: BTreeMap::from([(1, "one".to_owned()), (2, "two".to_owned())]),
        held: DurableLogEnd { term: 7, entries: 10 },
        is_removed: true,
    };
    all.add("introduction", [introduction.encode()], |body| {
        Introduction::decode(body).unwrap().encode()
    });
    all.add("announcement", [encode_announcement(&member())], |body| {
        encode_announcement(&decode_announcement(body).unwrap()).into()
    });
}

/// Adds the calls that ask a member about its data, its feature levels and a module, with their answers.
fn add_status_messages(all: &mut Messages) {
    all.add("digest-index", [encode_digest_index(9)], |body| {
        encode_digest_index(decode_digest_index(body).unwrap()).into()
    });
    let digests = [Digest::Unknown, Digest::Lost, Digest::Of([6; 32])];
    all.add("digest", digests.map(encode_digest), |body| {
        encode_digest(decode_digest(body).unwrap())
    });
    all.add("levels", [encode_levels(FeatureLevels { core: 3, engine: 1 })], |body| {
        encode_levels(decode_levels(body).unwrap())
    });
    all.add("module", [ask_ready(ModuleHash([6; 32]))], |body| {
        ask_ready(asked_ready(body).unwrap())
    });
    let answers = [
        Readiness::Ready,
        Readiness::Loading,
        Readiness::Absent,
        Readiness::Rejected { code: "code".to_owned(), detail: "detail".to_owned() },
        Readiness::Failed("reason".to_owned()),
    ];
    all.add("readiness", answers.iter().map(Readiness::encode), |body| {
        Readiness::decode(body).unwrap().encode()
    });
}

fn add_envelopes(all: &mut Messages, kinds: impl IntoIterator<Item = Kind>) {
    let envelope = |kind| Envelope { cluster: [9; 16], from: name(1), to: name(2), kind };
    let envelopes = kinds.into_iter().map(|kind| envelope(kind).encode(b"body"));
    all.add("envelope", envelopes, |frame| {
        let (envelope, body) = Envelope::decode(frame).unwrap();
        envelope.encode(body)
    });
}

fn add_seat_messages(all: &mut Messages) {
    let request = SeatRequest { seat: 4, member: member(), cluster_name: "cluster".to_owned() };
    all.add("seat", [request.encode()], |body| {
        SeatRequest::decode(4, body).unwrap().encode().into()
    });
    let answers = [
        SeatAnswer::Seated { cluster: [9; 16], node: 1004 },
        SeatAnswer::NoCluster,
        SeatAnswer::NoLeader { reason: "reason".to_owned() },
        SeatAnswer::NotLeader { leader: "leader".to_owned() },
        SeatAnswer::Refused { reason: "reason".to_owned() },
    ];
    all.add("seated", answers.iter().map(SeatAnswer::encode), |body| {
        SeatAnswer::decode(body).unwrap().encode()
    });
}

#[test]
fn messages_have_the_bytes_of_release_386b63d() {
    use Kind::*;
    let mut all = Messages::default();
    let kinds = [Append, AppendStream, Vote, PreVote, Transfer, SnapshotBegin, SnapshotChunk];
    let more = [SnapshotInstall, Introduce, Announce, Digest, ModuleReady, Levels];
    add_envelopes(&mut all, kinds.into_iter().chain(more));
    add_raft_messages(&mut all);
    add_snapshot_messages(&mut all);
    add_member_messages(&mut all);
    add_status_messages(&mut all);
    let released = include_str!("../../../../tests/releases/0.1.1/raft-messages.hex");
    // That release also had a call to join with a token.
    let is_for_token = |line: &&str| line.starts_with("join") || line.starts_with("envelope-10 ");
    all.assert_bytes(released.lines().filter(|line| !is_for_token(line)));
}

#[test]
fn later_messages_have_the_bytes_of_release_c2d24d7b() {
    use Kind::{Form, IntroduceToForm, ReadIndex, TakeSeat};
    let mut all = Messages::default();
    add_envelopes(&mut all, [TakeSeat, IntroduceToForm, Form, ReadIndex, Kind::LeaderLoss]);
    add_seat_messages(&mut all);
    let losses = [(true, false), (false, true)].map(|(is_gone, is_fit)| LeaderLoss {
        vote: vote(),
        last_log_id: Some(log_id(9)),
        is_gone,
        is_fit,
    });
    all.add("leader-loss", losses.iter().map(LeaderLoss::encode), |body| {
        LeaderLoss::decode(body).unwrap().encode()
    });
    all.assert_bytes(include_str!("../../../../tests/releases/0.1.3/raft-messages.hex").lines());
}

/// A voter rejects candidates for a while after it has heard from its leader. This time is the leader's *lease*. It
/// ends early if that leader transfers its leadership to the candidate.
#[test]
fn transfer_ends_only_the_lease_of_the_leader_in_the_term_before() {
    // Node 3 campaigns in term 8: once by itself, and once as the successor of the leader of term 7.
    let mut request = VoteRequest::new(Vote::new(8, 3), Some(log_id(9)));
    let ordinary = encode_vote_request(&request);
    request.leadership_transfer_from = Some(vote());
    let transfer = encode_vote_request(&request);
    // Decodes a request at a voter, and returns the vote of the leader whose lease ends. The message does not name that
    // leader, so the decoder takes it from the voter's `own` vote.
    let ended_lease = |body, own| decode_vote_request(body, own).unwrap().leadership_transfer_from;

    assert_eq!(ended_lease(&transfer, vote()), Some(vote()));
    assert_eq!(ended_lease(&ordinary, vote()), None);
    // The voter follows a leader of term 6, a leader of term 8, or a candidate of term 7 that has not won.
    for other in [Vote::new_committed(6, 2), Vote::new_committed(8, 1), Vote::new(7, 1)] {
        assert_eq!(ended_lease(&transfer, other), None, "{other}");
    }
}
