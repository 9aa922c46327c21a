//! Tests of a new cluster that begins with the files of a stopped node, or with a snapshot. Disks are in memory.
//!
//! A `Survivor` is a stopped node of a cluster that has lost its majority. `Survivor::inspect` reads its files, and
//! `begin_cluster` is the repair that turns them into those of a new cluster. `inspect` fails with `OnlyVoter` if the
//! node is already the only voter, because it then needs no repair. The arguments of `Driver::simulation` are a seed
//! and the wall clock.

use quorate_core::keys;
use quorate_raft::encoding::{encode_stored_membership, membership_entry, to_log_id};
use quorate_raft::machine;
use quorate_raft::types::{Membership, StoredMembership};
use quorate_storage::memory_disk::{Fault, MemoryDisk};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

use super::*;

const OLD_CLUSTER: [u8; 16] = [9; 16];
const TERM: u64 = 7;
/// Index of the last entry.
const LAST: u64 = 5;
/// Index of the last entry that the state has applied.
const APPLIED: u64 = 3;

fn position(index: u64) -> LogPosition {
    LogPosition { term: TERM, index }
}

async fn open_disk(disk: &MemoryDisk, node: NodeId) -> (LogStore, StateStore) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let expected = ExpectedIdentity::Node { node, new_incarnation: [3; 16] };
    open(&Driver::simulation(1, 0), &disk, &expected).await.unwrap()
}

/// Returns the disk of node 2 in a cluster of three. The state lacks the last entries of the log.
async fn old_disk() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let (log, state) = open_disk(&disk, 2).await;
    log.set_cluster(OLD_CLUSTER).await.unwrap();
    state.adopt_cluster(OLD_CLUSTER);
    let blank = |index| LogEntry {
        position: position(index),
        kind: EntryKind::Blank,
        content: Vec::new().into(),
    };
    log.append((0..=LAST).map(blank).collect(), drop).await.unwrap();

    let position = position(APPLIED);
    let members: BTreeMap<NodeId, Member> = (1..4).map(|node| (node, Member::default())).collect();
    let membership = Membership::new(vec![members.keys().copied().collect()], members).unwrap();
    let stored = StoredMembership::new(Some(to_log_id(position)), membership);
    let encoded = encode_stored_membership(&stored).into();
    let plan =
        MembershipPlan { version: 1, cluster: OLD_CLUSTER, next_node: 4, members: BTreeMap::new() };
    let writes = BTreeMap::from([(keys::MEMBERSHIP_PLAN.to_vec(), Some(plan.to_bytes().into()))]);
    state.commit(position, writes, Some(state::Membership { position, encoded }));
    state.flush_memtable().await.unwrap();
    close(log, state).await;
    disk
}

#[tokio::test(start_paused = true)]
async fn interrupted_node_belongs_to_the_old_or_the_new_cluster() {
    let old = old_disk().await;
    let mut random = ChaCha12Rng::seed_from_u64(1);
    // These count the rounds that leave the node in the old cluster, and in the new one.
    let (mut in_old, mut in_new) = (0, 0);
    // Each round lets the disk fail one change later, until the repair completes.
    for changes in 0.. {
        let disk = old.copy();
        let driver = Driver::simulation(2, 0);
        let survivor = Survivor::inspect(Arc::new(disk.clone()), driver.clone()).await.unwrap();
        assert_eq!((survivor.last, survivor.committed), (position(LAST), APPLIED));
        disk.arm(Some(Fault::Change(changes)));
        let is_complete = survivor.begin_cluster().await.is_ok();
        driver.switch_off().await;
        // Chance decides which of the writes that were not synced survive.
        disk.lose_power(&mut |options| random.next_u64() as usize % options);

        let (log, state) = open_disk(&disk, 2).await;
        let last = log.bounds().last.unwrap();
        if log.identity().cluster == OLD_CLUSTER {
            assert_eq!((last, log.vote()), (position(LAST), None));
            assert!(!is_complete);
            in_old += 1;
        } else {
            // The repair has appended the new membership, and has saved a vote so that no term is used twice.
            assert_eq!(last, position(LAST + 1));
            assert!(log.vote().unwrap().term >= TERM);
            in_new += 1;
        }
        close(log, state).await;
        if is_complete {
            break;
        }
    }
    // The failures must have hit both before and after the change of the cluster.
    assert!(in_old > 1 && in_new > 1, "{in_old} {in_new}");
}

#[tokio::test(start_paused = true)]
async fn voters_come_from_the_log_if_the_state_lacks_their_change() {
    let driver = Driver::simulation(4, 0);
    let disk = old_disk().await;
    let append_voters = async |index, voters: &[NodeId]| {
        let members: BTreeMap<NodeId, Member> =
            voters.iter().map(|node| (*node, Member::default())).collect();
        let membership = Membership::new(vec![members.keys().copied().collect()], members).unwrap();
        let entry = membership_entry(position(index), membership);
        let (log, state) = open_disk(&disk, 2).await;
        log.append(vec![entry], drop).await.unwrap();
        close(log, state).await;
    };

    append_voters(LAST + 1, &[2]).await;
    let inspected = Survivor::inspect(Arc::new(disk.clone()), driver.clone()).await;
    assert!(matches!(inspected, Err(ForkError::OnlyVoter { node: 2 })));

    append_voters(LAST + 2, &[2, 4, 5]).await;
    let survivor = Survivor::inspect(Arc::new(disk.clone()), driver).await.unwrap();
    assert_eq!(survivor.voters, BTreeSet::from([2, 4, 5]));
}

/// Returns a snapshot of the state on a disk.
async fn snapshot(disk: &MemoryDisk) -> Vec<u8> {
    let (log, state) = open_disk(disk, 2).await;
    let snapshot = state.build_export_snapshot().await.unwrap().unwrap();
    let reader = snapshot.open().await.unwrap();
    let mut bytes = Vec::new();
    for number in 0..reader.chunks() {
        bytes.extend_from_slice(&reader.chunk(number).await.unwrap().unwrap());
    }
    reader.finish();
    drop(snapshot);
    close(log, state).await;
    bytes
}

#[tokio::test(start_paused = true)]
async fn restored_node_is_the_only_member_and_has_a_vote() {
    let snapshot = snapshot(&old_disk().await).await;
    let disk = MemoryDisk::new();
    let driver = Driver::simulation(3, 0);
    let try_restore =
        async |snapshot: &[u8]| restore(Arc::new(disk.clone()), &driver, 8, snapshot).await;
    // Restore as node 8. A truncated snapshot fails, the next attempt succeeds, and a third finds the directory in use.
    let error = try_restore(&snapshot[..snapshot.len() - 1]).await.unwrap_err();
    assert!(matches!(error, ForkError::Snapshot(_)), "{error}");
    let restored = try_restore(&snapshot).await.unwrap();
    assert_eq!((restored.cluster, restored.index), (OLD_CLUSTER, APPLIED));
    let error = try_restore(&snapshot).await.unwrap_err();
    assert!(matches!(error, ForkError::NotEmpty), "{error}");

    let (log, state) = open_disk(&disk, 8).await;
    assert!(![OLD_CLUSTER, [0; 16]].contains(&log.identity().cluster));
    // The only entry after the snapshot is the new membership.
    let membership = Some(position(APPLIED + 1));
    assert_eq!((log.bounds().last, state.applied()), (membership, membership));
    assert!(log.vote().unwrap().term >= TERM);
    let voters: Vec<NodeId> = machine::membership(&state).unwrap().voter_ids().collect();
    assert_eq!(voters, [8]);
    close(log, state).await;
    let inspected = Survivor::inspect(Arc::new(disk), driver).await;
    assert!(matches!(inspected, Err(ForkError::OnlyVoter { node: 8 })));
}
