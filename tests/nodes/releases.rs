//! Tests nodes and clients of older releases. Test names give the commit: `ed451dc` is 0.1.0, and `386b63d` is 0.1.1.
//!
//! A *level* is a version of the behaviour that all nodes share. A cluster raises it once all its nodes support the
//! next one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::records::FeatureLevels;
use quorate_protocol::v2::{ClientMessage, ServerMessage};
use quorate_raft::ProposeError;
use quorate_runtime::drive::Driver;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::memory_disk::MemoryDisk;
use quorate_storage::state::{self, StateStore};
use quorate_storage::{NoLog, log};
use quorate_tests::release;

use crate::memory::{Cluster, ModuleFaults, nonce, wait_until};

#[tokio::test(start_paused = true)]
async fn operation_above_the_level_of_the_cluster_is_not_proposed() {
    // A node whose two peers never start has applied nothing, so it is at the first level.
    let mut cluster = Cluster::new(|_, _| ());
    cluster.start_node(1, MemoryDisk::new()).await;
    let consensus = cluster.hosts[&1].group.consensus();
    // `RefuseGrowth` serves only as an example of an operation that needs level 2.
    let refused = consensus.propose_operation(Operation::RefuseGrowth).await.unwrap_err();
    assert_eq!(refused, ProposeError::Level { needed: 2, current: 1 });

    let cluster = Cluster::start().await;
    let consensus = cluster.hosts[&cluster.leader().await].group.consensus();
    consensus.propose_operation(Operation::RefuseGrowth).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn new_node_of_an_older_release_gets_no_vote() {
    let next = quorate_engine::LEVEL + 1;
    // An injected fault makes all nodes claim to support the next level. Node 4 has its own switch for that, so that it
    // can later play a node of an older release.
    let other_faults = Arc::<ModuleFaults>::default();
    let node_4_faults = Arc::<ModuleFaults>::default();
    other_faults.level_max.store(next, Ordering::Relaxed);
    node_4_faults.level_max.store(next, Ordering::Relaxed);
    let node_4_clone = Arc::clone(&node_4_faults);
    let mut cluster = Cluster::start_with(move |node, setup| {
        setup.inject(if node == 4 { &node_4_clone } else { &other_faults });
    })
    .await;
    wait_until("the level is raised", || {
        let levels = query::levels(&*cluster.hosts[&1].group.state().view());
        matches!(levels, Ok(FeatureLevels { engine, .. }) if engine == next)
    })
    .await;
    // Node 4 joins and gets the whole log. It has no vote yet, because the number of voters must stay odd.
    cluster.join(4).await;
    cluster.wait_until_equal().await;
    // Node 4 now claims only its real level (0 turns the fault off). Then node 5 joins. Normally both would get a vote.
    node_4_faults.level_max.store(0, Ordering::Relaxed);
    cluster.join(5).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let membership = cluster.hosts[&1].group.consensus().membership();
    assert_eq!(membership.voters.newest(), [1, 2, 3].into());

    node_4_faults.level_max.store(next, Ordering::Relaxed);
    cluster.wait_for_members(&[1, 2, 3, 4, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn client_of_ed451dc_continues_its_session() {
    let cluster = Cluster::start().await;
    let (_, credentials) = cluster.create_session().await;
    let (session, secret) = (credentials.session, credentials.secret);
    let message =
        ClientMessage::ContinueSession { session, secret, nonce: nonce(7), received: None };
    let mut frame = message.encode().unwrap();
    // That release did not send the last field, `received`, which has 16 bytes.
    frame.truncate(frame.len() - 16);
    let mut client = cluster.connect().await;
    client.send_frame(frame).await;
    let answer = client.next().await;
    assert!(matches!(answer, ServerMessage::SessionContinued { .. }), "{answer:?}");
}

fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path())
}

/// Validates the state in each data directory of an archive. Returns the number of these directories.
async fn validate_data_directories(archive: &Path) -> usize {
    let unpacked = tempfile::tempdir().unwrap();
    release::unpack(archive, unpacked.path()).unwrap();
    let mut count = 0;
    for directory in files_in(unpacked.path()).filter(|path| path.join(state::FILE).exists()) {
        let disk = Arc::new(FileDisk::open(&directory).unwrap());
        let identity = log::identity(&*disk).unwrap().unwrap();
        let driver = Driver::simulation(1, 0);
        let options = state::Options::default();
        let state = StateStore::open(disk, driver, Arc::new(NoLog), identity, options).unwrap();
        assert_eq!(quorate_core::validate(&*state.view()), Ok(()), "{archive:?}, {directory:?}");
        state.close().await;
        count += 1;
    }
    count
}

#[tokio::test(start_paused = true)]
#[ignore = "tools"]
async fn records_of_every_release_fit_together() {
    for version in release::versions() {
        let mut directories = 0;
        for file in files_in(&release::directory(&version)) {
            if file.extension().is_some_and(|extension| extension == "xz") {
                directories += validate_data_directories(&file).await;
            }
        }
        assert!(directories > 0, "{version} has no data directory");
    }
}
