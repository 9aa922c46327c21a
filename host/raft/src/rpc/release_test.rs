//! The messages between nodes, as release 386b63d sends and expects them.

use openraft::entry::EntryPayload;
use quorate_core::module::ModuleHash;
use quorate_core::records::FeatureLevels;

use super::*;
use crate::machine::consistency_checks::Digest;
use crate::types::{Entry, EntryBytes, Member};

/// Decodes a message, and encodes it again.
type RoundTrip = fn(&Bytes) -> Bytes;

/// Name, encoding and decoder of each message.
#[derive(Default)]
struct Messages(Vec<(String, Bytes, RoundTrip)>);

impl Messages {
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
}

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
    let append = |at: Option<u64>, entries| AppendEntriesRequest {
        vote: vote(),
        prev_log_id: at.map(log_id),
        leader_commit: at.map(|at| log_id(at - 1)),
        entries,
    };
    let appends = [append(Some(9), entries.collect()), append(None, Vec::new())];
    all.add("append", appends.iter().map(encode_append), |body| {
        encode_append(&decode_append(body).unwrap())
    });
    let report = |has_room, is_drained| PeerReport { wall_us: 0x0102_0304, has_room, is_drained };
    let answers = [
        encode_appended(&AppendEntriesResponse::Success, report(true, false)),
        encode_appended(
            &AppendEntriesResponse::PartialSuccess(Some(log_id(9))),
            report(true, true),
        ),
        encode_appended(&AppendEntriesResponse::Conflict, report(false, true)),
        encode_appended(&AppendEntriesResponse::HigherVote(vote()), report(false, false)),
    ];
    all.add("appended", answers, |body| {
        let (answer, report) = decode_appended(body).unwrap();
        encode_appended(&answer, report)
    });
    let results = [
        Ok(Some(log_id(9))),
        Ok(None),
        Err(StreamAppendError::Conflict(log_id(9))),
        Err(StreamAppendError::HigherVote(vote())),
    ];
    all.add("stream-result", results.iter().map(encode_stream_result), |body| {
        encode_stream_result(&decode_stream_result(body).unwrap())
    });
    let requests = [false, true].map(|is_transfer| {
        let mut request = VoteRequest::new(Vote::new(8, 3), Some(log_id(9)));
        request.leadership_transfer = is_transfer;
        encode_vote_request(&request)
    });
    all.add("vote", requests, |body| encode_vote_request(&decode_vote_request(body).unwrap()));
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
    all.add("join", [JoinRequest::new(4, member(), &[5; 32]).encode()], |body| {
        JoinRequest::decode(4, body).unwrap().encode().into()
    });
    let answers = [
        JoinAnswer::joined([9; 16], &[5; 32]),
        JoinAnswer::NotLeader { leader: None },
        JoinAnswer::NotLeader { leader: Some("leader".to_owned()) },
        JoinAnswer::Refused { reason: "reason".to_owned() },
    ];
    all.add("joined", answers.iter().map(JoinAnswer::encode), |body| {
        JoinAnswer::decode(body).unwrap().encode()
    });
}

fn add_questions(all: &mut Messages) {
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

fn messages() -> Messages {
    use Kind::*;
    let mut all = Messages::default();
    let kinds = [Append, AppendStream, Vote, PreVote, Transfer, SnapshotBegin, SnapshotChunk];
    let more = [SnapshotInstall, Introduce, Announce, Join, Digest, ModuleReady, Levels];
    let envelope = |kind| Envelope { cluster: [9; 16], from: name(1), to: name(2), kind };
    let envelopes = kinds.into_iter().chain(more).map(|kind| envelope(kind).encode(b"body"));
    all.add("envelope", envelopes, |frame| {
        let (envelope, body) = Envelope::decode(frame).unwrap();
        envelope.encode(body)
    });
    add_raft_messages(&mut all);
    add_snapshot_messages(&mut all);
    add_member_messages(&mut all);
    add_questions(&mut all);
    all
}

#[test]
fn messages_have_the_bytes_of_release_386b63d() {
    let mut lines = String::new();
    for (name, bytes, round_trip) in messages().0 {
        assert_eq!(round_trip(&bytes), bytes, "{name}");
        lines += &format!("{name} {bytes:x}\n");
    }
    let released = include_str!("../../tests/releases/386b63d-messages.hex");
    assert!(lines == released, "older nodes expect other bytes than these:\n{lines}");
}
