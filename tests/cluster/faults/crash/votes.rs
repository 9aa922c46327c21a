//! Reads the Raft vote and the commit index from the disks of killed nodes, for the tests in `kill.rs` and
//! `syscalls.rs`.

use std::collections::BTreeMap;
use std::fs;

use quorate_protocol::NodeId;
use quorate_runtime::drive::Driver;
use quorate_storage::log::{self, Config, ExpectedIdentity, LogStore, Vote};
use quorate_storage::memory_disk::MemoryDisk;
use quorate_tests::Cluster;

/// Opens a copy of a killed node's log, because opening the original would repair it. Returns
/// `None` if the node was killed before it created its log.
fn open_log(cluster: &Cluster, id: NodeId) -> Option<LogStore> {
    let bytes = fs::read(cluster.data_dir(id).join(log::FILE)).ok()?;
    let disk = MemoryDisk::new();
    disk.place(log::FILE, bytes);
    // `new_incarnation`, the random id for a new data directory, is not used, because the log exists. The driver
    // provides the clock and the threads. Its seed (1) and start time (0) do not matter.
    let expected = ExpectedIdentity::Node { node: id.0, new_incarnation: [0; 16] };
    let driver = Driver::simulation(1, 0);
    Some(LogStore::open(&driver, &disk, &expected, Config::default(), None).unwrap())
}

/// The newest vote and commit index of each node. Neither may go back.
#[derive(Debug, Default)]
pub(crate) struct Votes(BTreeMap<NodeId, StoredVote>);

#[derive(Debug, Clone, Copy, Default)]
struct StoredVote {
    vote: Option<Vote>,
    committed: Option<u64>,
}

/// Returns true if a node may replace `before` by `vote`. A vote may always move to a higher term. Within a term, it
/// changes only when the node learns that a candidate has won, which `is_committed` records.
fn may_follow(before: Option<Vote>, vote: Option<Vote>) -> bool {
    let rank = |vote: Option<Vote>| vote.map(|vote| (vote.term, vote.is_committed));
    before == vote || rank(before) < rank(vote)
}

impl Votes {
    /// Checks the log of a killed node, and returns the term of its vote, or 0 if it has none.
    pub(crate) async fn check(&mut self, cluster: &Cluster, id: NodeId) -> u64 {
        let Some(log) = open_log(cluster, id) else {
            // A node may lack its log only if it has never voted.
            let before = self.0.get(&id).and_then(|stored| stored.vote);
            assert_eq!(before, None, "node {id} lost its log");
            return 0;
        };
        let before = self.0.entry(id).or_default();
        let vote = log.vote();
        assert!(may_follow(before.vote, vote), "node {id}: {vote:?} after {:?}", before.vote);
        let committed = log.committed().map(|committed| committed.index);
        assert!(before.committed <= committed, "the commit index of node {id} went back");
        assert!(
            committed.is_none_or(|committed| committed < log.bounds().end),
            "node {id} lacks committed entries: {committed:?} of {log:?}"
        );
        *before = StoredVote { vote, committed };
        log.close().await.unwrap();
        vote.map_or(0, |vote| vote.term)
    }
}
