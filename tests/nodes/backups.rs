//! Tests continuous backups: copying a cluster to an archive, and reading that archive again.
//!
//! The three nodes and the archive are in memory, and time is virtual. Most tests use the module *tally*, which counts
//! names. The command `b` increments the counter in the key `ab`, where the prefix `a` stands for version 1 of the data
//! format (the *state version*). `Tally::new(1, 3)` is version 1 of the module, with state version 3. `Tally::second()`
//! has the number 2 for both, and migrates the counters to a different prefix.
//!
//! An archive consists of *objects*: snapshots, *segments* with log entries, and a *record* of what the archive should
//! have. A snapshot is stored as one or more *parts*, and an object that completes them. A *span* is a range of entries
//! that can all be restored. A *timeline* is one history of the log. An archive begins a new one if the cluster's log
//! no longer matches, as after a restore.
//!
//! Each test works on the archive through the fixture `backup`:
//!
//! - `copy(&cluster, 3)` starts a *copier*, the process of `quorate backup run`, and kills it after three seconds.
//! - `policy` has the options of the next copier: `keep` is the retention, which is an hour at first, and `recipients`
//!   are the public keys to encrypt to.
//! - `newest()` returns the newest span.
//! - `extract(index)` restores the state after a log entry. `check` also compares that state with the nodes' state.
//! - `verify(true)` replays the log from each snapshot, and `verify(false)` only from the newest one.

mod fixture;
mod histories;
mod month;
mod restores;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use quorate_backup::compare::{Candidate, Difference, Summary, compare};
use quorate_backup::history::{Change, history};
use quorate_backup::recent_changes::{ChangeSelection, recent_changes};
use quorate_backup::{Cause, Copier, Delay, Error, Keys, Point, Policy, Replay, Scope, verify};
use quorate_core::apply::{Skip, SkipScope};
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::{query, stored_modules};
use quorate_gateway::client_socket::Caller;
use quorate_gateway::genesis::Genesis;
use quorate_protocol::v2::KeyLifetime;
use quorate_storage::segment::Segment;
use quorate_tests::tally::Tally;
use quorate_tests::till::till;
use tokio::time::sleep;

use self::fixture::{Backup, key_pair};
use crate::memory::steps::{StepModule, step_module};
use crate::memory::{Cluster, Host, limits, wait_until};

const HOUR_US: i64 = 3_600_000_000;
/// With this value for `log_keep_bytes`, the nodes purge nothing during a test.
const WHOLE_LOG: u64 = 1 << 30;
/// The position of the byte that tests damage in an object.
const DAMAGED_BYTE: usize = 70;
/// With this value for `since_us`, a search covers the whole archive.
const SINCE_START: u64 = 0;

/// Starts a cluster with `module`, and takes the first snapshot of its backup.
async fn start_with(module: Vec<u8>, log_keep_bytes: u64) -> (Cluster, Backup) {
    let cluster = Cluster::start_with(move |_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(limits(), module.clone()));
        setup.settings.log_keep_bytes = log_keep_bytes;
        setup.settings.tuning.log_entries_kept_min = 8;
    })
    .await;
    cluster.wait_until_equal().await;
    let backup = Backup::new(&cluster);
    backup.copy(&cluster, 3).await;
    (cluster, backup)
}

async fn start() -> (Cluster, Backup) {
    start_with(Tally::new(1, 1).wasm(), WHOLE_LOG).await
}

/// Proposes an operation at the leader. Returns the index of its entry, once that is applied.
async fn propose(cluster: &Cluster, operation: Operation) -> u64 {
    propose_at(&cluster.hosts[&cluster.leader().await], operation).await
}

async fn propose_at(host: &Host, operation: Operation) -> u64 {
    let applied = host.group.consensus().propose_operations(host.driver.wall_us(), vec![operation]);
    applied.await.unwrap().index
}

/// Sends a command of the client `shop`, and returns the index of its entry.
pub(crate) async fn call(cluster: &Cluster, payload: &[u8]) -> u64 {
    call_at(&cluster.hosts[&cluster.leader().await], payload).await
}

async fn call_at(host: &Host, payload: &[u8]) -> u64 {
    let module = query::active_module(&*host.group.state().view()).unwrap().unwrap().hash;
    let header = KeyedCommandHeader {
        key: host.driver.random(),
        lifetime: KeyLifetime::Minutes,
        fingerprint: [0; 16],
        module,
        session: None,
        client: "shop".to_owned(),
        position: None,
        link: None,
    };
    propose_at(host, Operation::KeyedCommand { header, payload: payload.to_vec() }).await
}

/// Stores and activates a module. Returns the index of the activation, after the migration has ended.
pub(crate) async fn deploy(cluster: &Cluster, code: &[u8]) -> u64 {
    let state = cluster.hosts[&cluster.leader().await].group.state();
    let expected = query::active_module(&*state.view()).unwrap().map(|active| active.hash);
    let hash = stored_modules::hash_of(code);
    propose(cluster, stored_modules::store_chunk(hash, code, 0).unwrap()).await;
    let index = propose(cluster, Operation::Activate { expected, hash, argument: vec![] }).await;
    wait_until("the migration ends", || query::migration(&*state.view()).unwrap().is_none()).await;
    assert_eq!(query::active_module(&*state.view()).unwrap().unwrap().hash, hash);
    index
}

/// Archives a command in a segment of its own, and returns its index.
async fn call_and_copy(cluster: &Cluster, backup: &Backup) -> u64 {
    let index = call(cluster, b"a").await;
    backup.copy(cluster, 3).await;
    index
}

/// Returns all changes of a key, as `quorate backup history` finds them.
async fn changes(backup: &Backup, key: &[u8]) -> Vec<Change> {
    let mut changes = Vec::new();
    let show = |change| {
        changes.push(change);
        Ok::<(), Error>(())
    };
    history(
        &backup.reader().await.current().unwrap(),
        backup,
        |written| written == key,
        SINCE_START,
        show,
    )
    .await
    .unwrap();
    changes
}

/// Replays the archive with `module`, as `quorate backup compare` does. Returns the summary and each different answer.
async fn differences(backup: &Backup, module: &Tally) -> Result<(Summary, Vec<Difference>), Error> {
    let code = module.wasm();
    let mut found = Vec::new();
    let show = |difference| {
        found.push(difference);
        Ok::<(), Error>(())
    };
    let candidate = Candidate { code: &code, argument: &[] };
    let summary =
        compare(&backup.reader().await.current().unwrap(), backup, candidate, SINCE_START, show)
            .await?;
    Ok((summary, found))
}

#[tokio::test(start_paused = true)]
async fn every_entry_can_be_extracted_after_leader_changes_and_a_deployment() {
    let (mut cluster, backup) = start().await;
    call_and_copy(&cluster, &backup).await;

    // Archive commands under a new leader, after a deployment, and under the first leader again.
    let old = cluster.leader().await;
    let disk = cluster.kill_node(old).await;
    call_and_copy(&cluster, &backup).await;
    deploy(&cluster, &Tally::second().wasm()).await;
    cluster.start_node(old, disk).await;
    cluster.make_leader(old).await;
    let last = call_and_copy(&cluster, &backup).await;

    let span = backup.newest().await;
    assert!(span.last >= last && span.snapshots == 1, "{span:?}");
    for index in span.first..=span.last {
        backup.check(&cluster, index).await;
    }
    assert!(matches!(backup.extract(span.last + 1).await, Err(Error::Incomplete(_))));
}

#[tokio::test(start_paused = true)]
async fn recent_changes_come_in_pages_and_say_how_far_back_they_go() {
    let (cluster, backup) = start().await;
    let mut indexes = Vec::new();
    for _ in 0..3 {
        indexes.push(call_and_copy(&cluster, &backup).await);
    }
    let reader = backup.reader().await;
    let archive = reader.current().unwrap();
    let all = ChangeSelection { key: b"aa".to_vec(), since_us: 0, before: None, limit: 2 };

    let first = recent_changes(&archive, &backup, &all).await.unwrap();
    let [newest, middle] = &first.changes[..] else { panic!("{first:?}") };
    assert_eq!([newest.origin.index, middle.origin.index], [indexes[2], indexes[1]]);
    assert_eq!(newest.previous, middle.value);
    // The time 0 was asked for, but the searched range begins only where the archive does.
    assert_eq!(*first.searched_us[0].start(), archive.newest().unwrap().from_us);
    assert!(!first.has_earlier && !first.has_gap);

    let older = ChangeSelection { before: first.next, ..all.clone() };
    let second = recent_changes(&archive, &backup, &older).await.unwrap();
    assert_eq!(second.changes[0].origin.index, indexes[0]);
    assert_eq!(second.next, None);

    let late = ChangeSelection { since_us: newest.origin.time_us, ..all };
    let since_newest = recent_changes(&archive, &backup, &late).await.unwrap();
    assert_eq!(since_newest.changes.len(), 1);
    assert!(since_newest.has_earlier);
}

#[tokio::test(start_paused = true)]
async fn time_selects_the_last_entry_before_it() {
    let (cluster, backup) = start().await;
    for _ in 0..3 {
        call(&cluster, b"a").await;
        sleep(Duration::from_secs(1)).await;
    }
    backup.copy(&cluster, 3).await;

    // Look up times around the second command, and at both ends of the archive.
    let reader = backup.reader().await;
    let second = changes(&backup, b"aa").await.remove(1).origin;
    let archive = reader.current().unwrap();
    let entry_at = async |time_us| archive.entry_at(&(time_us..=time_us)).await;
    assert_eq!(entry_at(second.time_us).await.unwrap(), second.index);
    assert_eq!(entry_at(second.time_us - 1).await.unwrap(), second.index - 1);
    let span = archive.newest().unwrap();
    assert_eq!(entry_at(span.from_us).await.unwrap(), span.first);
    assert_eq!(entry_at(span.to_us + 1).await.unwrap(), span.last, "the cluster was idle then");
    for outside in [span.from_us - 1, backup.driver.wall_us() + 1] {
        assert!(matches!(entry_at(outside).await, Err(Error::Incomplete(_))));
    }

    // The history since the time of a command includes that command.
    let mut found = Vec::new();
    let show = |change: Change| {
        found.push(change.origin.index);
        Ok::<(), Error>(())
    };
    history(&archive, &backup, |key| key == b"aa", second.time_us, show).await.unwrap();
    assert_eq!((found.len(), found[0]), (2, second.index));
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn copier_can_be_killed_before_and_after_each_write_and_deletion() {
    let (cluster, mut backup) = start().await;
    let keep = Duration::from_secs(20);
    backup.policy.keep = Some(keep);
    let mut previous = call_and_copy(&cluster, &backup).await;
    for moment in 0.. {
        // Each round has a segment, a snapshot, and objects to delete.
        sleep(keep).await;
        let index = call(&cluster, b"a").await;

        // A *moment* is a point just before or just after a write or deletion. The store hangs at the given moment,
        // which acts like a kill of the copier. Each round moves that one moment later. The archive must stay sound.
        backup.store.moments_left.set(Some(moment));
        backup.copy(&cluster, 5).await;
        let was_killed = backup.store.moments_left.take() == Some(0);
        backup.verify(true).await.unwrap();

        // The next copier completes the work, and keeps just what the retention needs.
        backup.copy(&cluster, 5).await;
        let span = backup.newest().await;
        assert!(span.to_us - span.from_us >= keep.as_micros() as u64, "{moment}: {span:?}");
        assert!(span.snapshots <= 3, "{moment}: {span:?}");
        backup.check(&cluster, span.first.max(previous)).await;
        backup.check(&cluster, index).await;
        previous = index;

        // The test ends when a round has fewer moments than were allowed.
        if !was_killed {
            assert!(moment > 10, "nothing was deleted");
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn clock_that_jumps_ahead_deletes_nothing() {
    let (cluster, mut backup) = start().await;
    backup.policy.log_bytes_max = 0;
    // With `log_bytes_max` at 0, a snapshot is due as soon as the log is larger than the last snapshot.
    // So a large command causes a second one. Its bytes are random, so that they do not compress.
    call(&cluster, &backup.driver.random::<20_000>()).await;
    backup.copy(&cluster, 5).await;
    let before = backup.newest().await;
    assert_eq!(before.snapshots, 2);

    // The backup's clock says that everything is older than the retention.
    backup.driver.shift_wall_clock(1000 * HOUR_US);
    backup.copy(&cluster, 5).await;
    assert_eq!(backup.newest().await.first, before.first);

    // The limit on the number of snapshots still applies. One snapshot consists of two objects.
    backup.policy.snapshots_max = 1;
    backup.copy(&cluster, 5).await;
    backup.verify(true).await.unwrap();
    assert_eq!(backup.store.paths("/snapshots/").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn age_grows_only_while_commands_may_be_missing() {
    const STEP: Duration = Duration::from_secs(10);
    let (cluster, backup) = start().await;
    // The time since the copier last knew that the archive lacked no command.
    let age = || backup.status.borrow().newest.unwrap().age(&backup.driver);
    let outage = async {
        sleep(3 * STEP).await;
        assert!(age() < STEP, "an idle cluster is no alarm");

        // The store is down while a command arrives.
        backup.store.is_unreachable.set(true);
        call(&cluster, b"a").await;
        sleep(3 * STEP).await;
        assert!(age() > 2 * STEP && backup.status.borrow().failures > 0);
        backup.store.is_unreachable.set(false);
        sleep(STEP).await;
        assert!(age() < STEP);

        // Isolated, no node knows whether the others have committed more.
        cluster.hosts.keys().for_each(|node| cluster.network.isolate(*node));
        sleep(3 * STEP).await;
        assert!(age() > 2 * STEP);
        // No request fails, so the copier must explain the age by itself.
        sleep(3 * STEP).await;
        assert_eq!(backup.status.borrow().delay, Some(Delay::NoLeader));
    };
    // The outage takes 13 steps, so one copier runs through all of it.
    join(backup.copy(&cluster, 14 * STEP.as_secs()), outage).await;
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn emptied_archive_gets_a_new_snapshot_and_shows_the_loss_until_it_is_accepted() {
    let (cluster, backup) = start().await;
    let lost = call_and_copy(&cluster, &backup).await;

    // Somebody deletes all objects while the copier runs.
    let mistake = async {
        sleep(Duration::from_secs(2)).await;
        let index = call(&cluster, b"a").await;
        backup.store.objects.borrow_mut().clear();
        index
    };
    let ((), index) = join(backup.copy(&cluster, 10), mistake).await;
    backup.check(&cluster, index).await;

    // A new copier knows the loss from the record.
    backup.copy(&cluster, 3).await;
    let losses = backup.status.borrow().losses.clone();
    assert!(matches!(&*losses, [loss] if (loss.first..=loss.last).contains(&lost)), "{losses:?}");
    assert!(matches!(backup.verify(false).await, Err(Error::Lost(_))));

    // The operator accepts the loss.
    backup.reader().await.accept_losses().await.unwrap();
    backup.copy(&cluster, 3).await;
    assert_eq!(backup.status.borrow().losses, []);
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn accepted_loss_does_not_cover_the_snapshot_at_its_end() {
    let (cluster, backup) = start().await;
    let keep_only_lists = || {
        let mut objects = backup.store.objects.borrow_mut();
        objects.retain(|path, _| path == "record" || path == "accepted");
    };
    call_and_copy(&cluster, &backup).await;
    keep_only_lists();
    // The copier takes a new snapshot, and no entry follows it.
    backup.copy(&cluster, 10).await;
    backup.reader().await.accept_losses().await.unwrap();
    backup.verify(true).await.unwrap();
    let accepted = backup.reader().await.losses()[0];

    // The archive lacks the same entries as before, but now also the state after them.
    keep_only_lists();
    let loss = backup.reader().await.losses()[0];
    assert_eq!((loss.first, loss.last), (accepted.first, accepted.last));
    assert!(!loss.is_accepted);

    backup.reader().await.accept_losses().await.unwrap();
    assert!(backup.reader().await.losses()[0].is_accepted);
}

/// Moves the wall clocks of the nodes and of the backup ahead, and gives the nodes time to follow the jump.
async fn pass_hours(cluster: &Cluster, backup: &Backup, hours: i64) {
    for driver in cluster.hosts.values().map(|host| &host.driver).chain([&backup.driver]) {
        driver.shift_wall_clock(hours * HOUR_US);
    }
    // Replicated time follows a jump of more than a day only after a minute.
    let seconds = if hours < 24 { 2 } else { 70 };
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn copier_without_options_keeps_the_retention_and_the_key_of_the_archive() {
    let (cluster, mut backup) = start().await;
    let (recipient, keys) = key_pair();
    backup.policy.keep = Some(Duration::from_secs(365 * 24 * 3600));
    backup.policy.recipients = vec![recipient.clone()];
    let old = call_and_copy(&cluster, &backup).await;

    // Later copiers have no options. After 120 days, the old entry is still there, and new objects are encrypted.
    backup.policy.keep = None;
    backup.policy.recipients = Vec::new();
    for _ in 0..3 {
        pass_hours(&cluster, &backup, 40 * 24).await;
        call_and_copy(&cluster, &backup).await;
    }
    assert!(matches!(backup.restore(Point::Newest).await, Err(Error::Locked(_))));
    backup.keys = keys;
    backup.check(&cluster, old).await;

    // A shorter retention by mistake deletes nothing.
    backup.policy.keep = Some(Duration::from_secs(3600));
    backup.copy(&cluster, 30).await;
    backup.check(&cluster, old).await;
    backup.policy.keep = None;

    // Without the record, the copier knows neither the key nor the retention. It asks for the key, and deletes nothing.
    backup.store.objects.borrow_mut().remove("record");
    assert!(matches!(backup.verify(false).await, Err(Error::Damaged { .. })));
    backup.copy(&cluster, 10).await;
    assert!(backup.status.borrow().last_failure.as_ref().unwrap().1.contains("--encrypt-to"));
    backup.policy.recipients = vec![recipient];
    backup.copy(&cluster, 10).await;
    backup.check(&cluster, old).await;

    // With a retention in the options again, the old entry is deleted.
    backup.policy.keep = Some(Duration::from_secs(3600));
    backup.copy(&cluster, 10).await;
    assert!(matches!(backup.extract(old).await, Err(Error::Incomplete(_))));
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn shorter_retention_applies_once_its_process_has_run_for_long() {
    let (cluster, mut backup) = start().await;
    call_and_copy(&cluster, &backup).await;
    backup.policy.keep = Some(Duration::from_secs(60));
    backup.policy.review_interval = Duration::from_millis(100);
    // A copier tidies the archive once in each review interval, and shortens the retention only after 144 of them,
    // here 14.4 s. So a copier that runs for 10 s leaves it at an hour, and one that runs for 20 s sets it to a minute.
    for (seconds, keep) in [(10, 3600), (20, 60)] {
        backup.copy(&cluster, seconds).await;
        assert_eq!(backup.reader().await.current().unwrap().keep().unwrap().as_secs(), keep);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_gets_a_daily_snapshot_and_stays_fresh() {
    let (cluster, mut backup) = start().await;
    backup.policy.keep = Some(Duration::from_secs(30 * 24 * 3600));
    // A snapshot is due 24 hours after the last one, so in every second round.
    for snapshots in [1, 2, 2, 3] {
        pass_hours(&cluster, &backup, 13).await;
        backup.copy(&cluster, 3).await;
        assert_eq!(backup.newest().await.snapshots, snapshots);
    }
    let verified = backup.verify(true).await.unwrap();
    // The archive is known to lack no command up to a time in the last ten seconds.
    assert!(backup.driver.wall_us() - verified.complete_us < 10_000_000, "{verified:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_keeps_no_entry_beyond_the_retention() {
    let (cluster, backup) = start().await;
    let old = call_and_copy(&cluster, &backup).await;
    let last = call_and_copy(&cluster, &backup).await;

    // No command arrives for 36 hours, which is much longer than the retention of an hour. A copier
    // runs briefly every 18 hours, and the second one finds the daily snapshot due.
    for _ in 0..2 {
        pass_hours(&cluster, &backup, 18).await;
        backup.copy(&cluster, 3).await;
    }
    assert!(matches!(backup.extract(old).await, Err(Error::Incomplete(_))));
    // The name of a segment is `FIRST-LAST-TIME`, with the indexes of its first and last entry.
    let last_index = |path: &String| path.split('-').nth(1).unwrap().parse::<u64>().unwrap();
    assert!(backup.store.paths("/log/").iter().all(|path| last_index(path) > last));

    // The segment with the last command is deleted, but the next copier still continues the same
    // timeline.
    let next = call_and_copy(&cluster, &backup).await;
    backup.check(&cluster, next).await;
    assert_eq!(backup.reader().await.timelines().len(), 1);
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn snapshot_that_expires_during_its_upload_is_not_damage() {
    let (cluster, backup) = start().await;
    call_and_copy(&cluster, &backup).await;
    let marker = backup.store.paths("-complete-").remove(0);
    for _ in 0..2 {
        pass_hours(&cluster, &backup, 2).await;
        call_and_copy(&cluster, &backup).await;
    }
    assert!(!backup.store.objects.borrow().contains_key(&marker));

    // The retention has deleted the parts. A second copier, which was still uploading, now marks them as complete.
    backup.store.objects.borrow_mut().insert(marker, Bytes::new());
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_new_key_restores_the_newest_state_at_once() {
    let (cluster, mut backup) = start().await;
    let first = key_pair();
    let second = key_pair();
    // Encrypt to the first key, to the second, and to the first again. Each change needs a new snapshot, because a key
    // cannot decrypt what was written for the other one.
    for (recipient, keys) in [first.clone(), second, first] {
        let snapshots_before = backup.newest().await.snapshots;
        backup.policy.recipients = vec![recipient];
        backup.keys = keys;
        call_and_copy(&cluster, &backup).await;
        let last = call_and_copy(&cluster, &backup).await;
        backup.check(&cluster, last).await;
        assert_eq!(backup.newest().await.snapshots, snapshots_before + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn loss_of_the_last_segment_is_noticed_after_the_copier_has_stopped() {
    let (cluster, mut backup) = start().await;
    backup.policy.review_interval = Duration::from_secs(600);
    let Backup { store, policy, status, driver, .. } = &backup;
    let copier = Copier { source: &cluster, store, policy: policy.clone(), driver, status };
    let call_and_stop = async {
        sleep(Duration::from_secs(3)).await;
        call(&cluster, b"a").await;
        sleep(Duration::from_secs(3)).await;
    };
    Box::pin(copier.run_until(call_and_stop)).await;
    backup.verify(false).await.unwrap();

    let last_segment = store.paths("/log/").pop().unwrap();
    store.objects.borrow_mut().remove(&last_segment);
    assert!(matches!(backup.verify(false).await, Err(Error::Damaged { .. })));
}

#[tokio::test(start_paused = true)]
async fn running_copier_encrypts_as_soon_as_another_one_has_recorded_a_key() {
    let (cluster, mut backup) = start().await;
    backup.policy.review_interval = Duration::from_secs(600);
    let secret: [u8; 16] = backup.driver.random();
    let (recipient, keys) = key_pair();
    backup.keys = keys;
    let add_key_and_call = async {
        sleep(Duration::from_secs(5)).await;
        let policy = Policy { recipients: vec![recipient], ..backup.policy.clone() };
        backup.copy_with(policy, &cluster, 5).await;
        call(&cluster, &secret).await
    };
    let ((), index) = join(backup.copy(&cluster, 20), add_key_and_call).await;
    backup.check(&cluster, index).await;
    let objects = backup.store.objects.borrow();
    assert!(!objects.values().any(|object| object.windows(16).any(|bytes| bytes == secret)));
}

#[tokio::test(start_paused = true)]
async fn encrypted_segments_are_checked_and_merged_without_the_key() {
    let (cluster, mut backup) = start().await;
    let (recipient, keys) = key_pair();
    backup.policy.keep = Some(Duration::from_secs(24 * 3600));
    backup.policy.recipients = vec![recipient];
    let secret: [u8; 16] = backup.driver.random();
    let mut indexes = vec![call(&cluster, &secret).await];
    for _ in 0..5 {
        indexes.push(call_and_copy(&cluster, &backup).await);
    }

    // Replace the small segment that has the secret with an unencrypted one, as release 0.1.2 wrote them.
    let small = backup.store.paths("/log/");
    let replaced = &small[1];
    let plain = Backup::plain_segment(&cluster, replaced).await.encode();
    backup.store.objects.borrow_mut().insert(replaced.clone(), plain.into());
    let has_secret = |backup: &Backup| {
        let objects = backup.store.objects.borrow();
        objects.values().any(|object| object.windows(16).any(|bytes| bytes == secret))
    };
    assert!(has_secret(&backup));

    // An hour later, the copier merges the small segments into an encrypted one, without the private key.
    pass_hours(&cluster, &backup, 1).await;
    indexes.push(call(&cluster, b"a").await);
    let earlier_reader =
        quorate_backup::Reader::open(&backup.store, keys.clone(), "").await.unwrap();
    backup.copy(&cluster, 20).await;
    assert!(backup.store.paths("/log/").iter().all(|path| !small.contains(path)));
    assert!(!has_secret(&backup));
    // Without a replay, a verification checks only the checksums, which needs no private key.
    let checksums = Scope { is_all: true, replays: false };
    verify(&backup.reader().await, &backup, checksums).await.unwrap();
    // This reader has listed the objects before the merge. The small segments are gone, so it must find the large one.
    verify(&earlier_reader, &backup, Scope { is_all: true, replays: true }).await.unwrap();
    drop(earlier_reader);

    // A replay needs the right key.
    for wrong in [Keys::default(), key_pair().1] {
        backup.keys = wrong;
        assert!(matches!(backup.verify(false).await, Err(Error::Locked(_))));
    }
    backup.keys = keys;
    for index in indexes {
        backup.check(&cluster, index).await;
    }

    // The checksums alone show damage.
    flip_bit(&backup, &backup.store.paths("/log/")[0]);
    let verified = verify(&backup.reader().await, &backup, checksums).await;
    assert!(matches!(verified, Err(Error::Damaged { .. })), "{verified:?}");
}

/// Damages an object of the archive.
fn flip_bit(backup: &Backup, path: &str) {
    let mut objects = backup.store.objects.borrow_mut();
    let mut bytes = objects[path].to_vec();
    bytes[DAMAGED_BYTE] ^= 1;
    objects.insert(path.to_owned(), bytes.into());
}

#[tokio::test(start_paused = true)]
async fn damaged_objects_are_passed_over_if_others_have_their_data() {
    let (cluster, mut backup) = start().await;
    backup.policy.keep = Some(Duration::from_secs(48 * 3600));
    call_and_copy(&cluster, &backup).await;
    pass_hours(&cluster, &backup, 25).await;
    let last = call_and_copy(&cluster, &backup).await;

    // The archive has two snapshots. The name of a snapshot's first part ends with the number 0. The names of segments
    // have such zeros too, but in the middle.
    let mut first_parts = backup.store.paths("-000000");
    first_parts.retain(|path| path.ends_with("-000000"));
    assert_eq!(first_parts.len(), 2);
    let part_of_newer_snapshot = &first_parts[1];

    // The copier has merged small segments, and has not deleted them yet. So two names begin with the same index.
    let segments = backup.store.paths("/log/");
    let small_segment = &segments[0];
    let merged_segment = &segments[1];
    assert_eq!(small_segment.split('-').next(), merged_segment.split('-').next());

    // Damage the newer snapshot, and then the merged segment. A restore still works, but `verify` reports the damage.
    for path in [part_of_newer_snapshot, merged_segment] {
        flip_bit(&backup, path);
        backup.check(&cluster, last).await;
        assert!(matches!(backup.verify(true).await, Err(Error::Damaged { .. })));
    }

    // The copier keeps the small segments, because the merged one is damaged.
    backup.copy(&cluster, 10).await;
    backup.check(&cluster, last).await;
}

#[tokio::test(start_paused = true)]
async fn damaged_segment_is_named_if_another_has_only_its_first_entries() {
    let (cluster, backup) = start().await;
    call_and_copy(&cluster, &backup).await;
    let earlier_objects = backup.store.objects.borrow().clone();
    let first = call_and_copy(&cluster, &backup).await;
    let short_segment = backup.store.paths("/log/").pop().unwrap();
    // A second copier has not seen that segment, and writes a longer one from the same entry on.
    let mut objects = backup.store.objects.replace(earlier_objects);
    call(&cluster, b"a").await;
    let last = call_and_copy(&cluster, &backup).await;
    let long_segment = backup.store.paths("/log/").pop().unwrap();
    backup.store.objects.borrow_mut().extend(objects.remove_entry(&short_segment));
    flip_bit(&backup, &long_segment);

    // The time of the last command must not select the last state that can be read.
    let time_us = backup.newest().await.to_us;
    let restored = Box::pin(backup.restore(Point::Time(time_us..=time_us))).await;
    assert!(matches!(restored, Err(Error::Damaged { .. })), "{restored:?}");
    check_damage_is_named(&backup, last, &long_segment, "checksum").await;
    backup.check(&cluster, first).await;
}

#[tokio::test(start_paused = true)]
async fn two_copiers_do_no_harm() {
    let (cluster, backup) = start().await;
    let second = async {
        sleep(Duration::from_millis(500)).await;
        backup.copy(&cluster, 8).await;
    };
    let load = async {
        for _ in 0..20 {
            call(&cluster, b"a").await;
            sleep(Duration::from_millis(300)).await;
        }
    };
    join(join(backup.copy(&cluster, 9), second), load).await;
    backup.verify(true).await.unwrap();
    assert_eq!(changes(&backup, b"aa").await.len(), 20);
}

/// Makes a replay leave out a command, so that it arrives at other data than the nodes did.
fn skip_command(segment: &mut Segment) {
    let skips = &mut segment.entries.last_mut().unwrap().skips;
    skips.push(Skip { position: 0, scope: SkipScope::Operation });
}

fn shift_indexes(segment: &mut Segment) {
    for committed in &mut segment.entries {
        committed.entry.position.index += 9;
    }
}

/// Checks that a verification and the extraction of the entry `index` both fail. Their errors must begin with the
/// `name` of the damaged object, and contain `problem`.
async fn check_damage_is_named(backup: &Backup, index: u64, name: &str, problem: &str) {
    let verified = backup.verify(false).await;
    for error in [verified.unwrap_err(), backup.extract(index).await.unwrap_err()] {
        let text = error.to_string();
        assert!(matches!(error, Error::Damaged { .. }), "{text}");
        assert!(text.starts_with(name) && text.contains(problem), "{name}, {problem}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_missing_and_foreign_objects_are_named() {
    let (cluster, backup) = start().await;
    let mut last = 0;
    for _ in 0..3 {
        last = call_and_copy(&cluster, &backup).await;
    }

    // Keep a copy of the sound archive. Each case below spoils one segment, or one part of a snapshot.
    let sound = backup.store.objects.borrow().clone();
    let segments = backup.store.paths("/log/");
    let segment = &segments[segments.len() - 2];
    let part = &backup.store.paths("/snapshots/")[0];
    let flipped = |path: &String| {
        let mut bytes = sound[path].to_vec();
        bytes[DAMAGED_BYTE] ^= 1;
        Some(Bytes::from(bytes))
    };
    let plain = Backup::plain_segment(&cluster, segment).await;
    let changed = |change: fn(&mut Segment)| {
        let mut changed = plain.clone();
        change(&mut changed);
        Some(Bytes::from(changed.encode()))
    };

    // Each case is an object, its new content or `None` to delete it, and words that the error must have.
    for (path, content, problem) in [
        (segment, flipped(segment), "checksum"),
        (segment, Some(sound[segment].slice(..50)), "checksum"),
        (segment, None, "missing"),
        (segment, Some(sound[&segments[0]].clone()), "was written as"),
        (segment, changed(shift_indexes), "has the entries"),
        (segment, changed(skip_command), "different data"),
        (segment, changed(|segment| segment.cluster = [7; 16]), "belongs to cluster 0707"),
        (part, flipped(part), "checksum"),
        (part, None, "missing"),
    ] {
        // The error names a missing object only by its first index, which is the part of its name before the `-`.
        let name = if content.is_none() { path.split('-').next().unwrap() } else { path };
        let mut objects = sound.clone();
        objects.remove(path);
        if let Some(content) = content {
            objects.insert(path.clone(), content);
        }
        backup.store.objects.replace(objects);
        check_damage_is_named(&backup, last, name, problem).await;
    }

    // A copier that starts fills a hole from the log of the nodes.
    backup.store.objects.replace(sound.clone());
    backup.store.objects.borrow_mut().remove(segment);
    backup.copy(&cluster, 3).await;
    backup.verify(true).await.unwrap();

    // A snapshot without its part does not count, and is replaced.
    backup.store.objects.borrow_mut().remove(part);
    assert_eq!(backup.reader().await.current().unwrap().catalog.spans(), []);
    backup.copy(&cluster, 3).await;
    assert!(backup.status.borrow().failures > 0);
    backup.check(&cluster, last).await;
}

#[tokio::test(start_paused = true)]
async fn entries_of_a_leader_that_is_cut_off_are_not_archived() {
    let (cluster, backup) = start().await;
    cluster.make_leader(1).await;
    let (client, _) = cluster.create_session().await;

    // The isolated leader appends a command that is never committed, while the copier runs.
    let end = cluster.hosts[&1].last_entry();
    cluster.network.isolate(1);
    client.command(1, b"lost".to_vec()).await;
    wait_until("the leader has the entry", || cluster.hosts[&1].last_entry() > end).await;
    backup.copy(&cluster, 10).await;

    // A new leader replaces that entry.
    cluster.network.heal();
    cluster.new_leader(1).await;
    wait_until("the old leader stops serving", || !cluster.hosts[&1].is_serving()).await;
    let last = call_and_copy(&cluster, &backup).await;

    backup.check(&cluster, last).await;
    assert!(changes(&backup, b"alost").await.is_empty());
    backup.verify(true).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn quiet_cluster_purges_its_last_command_after_a_week_and_leaves_no_gap() {
    let (cluster, backup) = start().await;
    let last = call_and_copy(&cluster, &backup).await;
    let pass_hours = async |hours: i64| {
        cluster.hosts.values().for_each(|host| host.driver.shift_wall_clock(hours * HOUR_US));
        backup.copy(&cluster, 12).await;
    };
    let first_entries = || cluster.hosts.values().map(Host::first_entry);
    pass_hours(6 * 24).await;
    assert!(first_entries().all(|first| first <= 1));
    pass_hours(25).await;
    assert!(first_entries().all(|first| first <= last), "the backup may still need the entry");
    pass_hours(2).await;
    wait_until("the command is purged", || first_entries().all(|first| first > last)).await;

    let next = call_and_copy(&cluster, &backup).await;
    assert_eq!(backup.reader().await.losses(), []);
    backup.check(&cluster, next).await;
}

#[tokio::test(start_paused = true)]
async fn purged_log_leaves_a_gap_and_later_entries_can_be_extracted() {
    let log_keep_bytes = 1;
    let (cluster, backup) = start_with(Tally::new(1, 1).wasm(), log_keep_bytes).await;
    let early = call_and_copy(&cluster, &backup).await;

    // The nodes purge these entries while no copier runs.
    let lost = call(&cluster, b"a").await;
    for _ in 0..20 {
        call(&cluster, b"a").await;
    }
    let is_purged = || cluster.hosts.values().all(|host| host.first_entry() > lost + 1);
    wait_until("the log is purged", is_purged).await;
    backup.copy(&cluster, 5).await;
    let late = call_and_copy(&cluster, &backup).await;

    // The gap is reported, and the entries on both sides of it can be extracted.
    let reader = backup.reader().await;
    let archive = reader.current().unwrap();
    let gaps = reader.losses();
    let spans = archive.catalog.spans();
    assert!(gaps.len() == 1 && (gaps[0].first..=gaps[0].last).contains(&lost), "{gaps:?}");
    assert_eq!(backup.status.borrow().losses, gaps);
    backup.check(&cluster, early).await;
    backup.check(&cluster, late).await;

    // Anything that needs the gap fails, or names it.
    assert!(matches!(backup.extract(lost).await, Err(Error::Incomplete(_))));
    let in_gap = spans[0].to_us + 1;
    assert!(matches!(archive.entry_at(&(in_gap..=in_gap)).await, Err(Error::Incomplete(_))));
    assert!(matches!(backup.verify(false).await, Err(Error::Lost(_))));
    for since in [SINCE_START, in_gap] {
        let searched = history(&archive, &backup, |_| false, since, |_| Ok::<(), Error>(())).await;
        // `history` returns the ranges that it has searched: here, one on each side of the gap.
        assert_eq!(searched.unwrap().len(), 2, "the caller must learn of the gap");
    }
}

#[tokio::test(start_paused = true)]
async fn history_separates_the_commands_of_an_entry_and_leaves_out_failed_ones() {
    // This module fails at the third command for a name, after it has written garbage to the counter. `step` is the
    // WebAssembly for the number that a command adds. The old count is at address 2048, and the counter's key at 65597.
    let step = "(block (result i64)
        (if (i64.eq (i64.load (i32.const 2048)) (i64.const 2))
          (then (call $put (i32.const 65597) (i32.const 2) (i32.const 256) (i32.const 8)) unreachable))
        (i64.const 1))";
    let (cluster, backup) = start_with(Tally { step, ..Tally::new(1, 1) }.wasm(), WHOLE_LOG).await;

    // The commands arrive together, so several share an entry. Command 5 traps, and command 9 is out of order.
    let caller = Caller { name: "billing".to_owned(), ..Caller::node() };
    let mut client = cluster.connect_as(caller).await;
    client.create().await;
    // The first call of a function is alone in its entry.
    client.call(1, b"b".to_vec()).await;
    for (request, name) in [(2, b"a"), (3, b"b"), (4, b"a"), (5, b"a"), (9, b"a")] {
        client.command(request, name.to_vec()).await;
    }
    sleep(Duration::from_secs(1)).await;
    let activation = deploy(&cluster, &Tally::second().wasm()).await;
    backup.copy(&cluster, 3).await;

    // Two commands have changed the count. Then the migration has moved it to a new key.
    let changes = changes(&backup, b"aa").await;
    let counts: Vec<_> =
        changes.iter().map(|change| change.value.as_ref().map(|value| value[0])).collect();
    assert_eq!(counts, [Some(1), Some(2), None]);
    let [first, second, moved] = [0, 1, 2].map(|number| &changes[number].origin);
    // The commands 2 and 4 are in one entry. Their positions differ by 2, because command 3 is
    // between them.
    assert_eq!((first.index, first.position + 2), (second.index, second.position));
    // A command that is not JSON is shown in hex: 61 is `a`.
    assert_eq!((first.caller.as_deref(), &*first.command), (Some("billing"), "61"));
    assert_eq!((moved.index, moved.cause), (activation, Cause::Deployment));
}

#[tokio::test(start_paused = true)]
async fn history_and_comparison_name_the_user() {
    // `till` builds a test module. With `true`, the module has the exported functions that take commands from users.
    let (cluster, backup) = start_with(till(true), WHOLE_LOG).await;
    let mut node = cluster.connect_as(Caller::node()).await;
    crate::users::send(&mut node, crate::users::command("ann", 1, "c")).await;
    backup.copy(&cluster, 3).await;
    let [change] = &changes(&backup, b"c").await[..] else { panic!("not one change") };
    let origin = &change.origin;
    assert_eq!(
        (origin.user.as_deref(), &origin.caller, &*origin.command),
        (Some("ann"), &None, "\"c\"")
    );

    // A module without exports for users would refuse this user's command.
    let without_users = till(false);
    let mut found = Vec::new();
    let show = |difference| {
        found.push(difference);
        Ok::<(), Error>(())
    };
    let candidate = Candidate { code: &without_users, argument: &[] };
    compare(&backup.reader().await.current().unwrap(), &backup, candidate, SINCE_START, show)
        .await
        .unwrap();
    let [difference] = &found[..] else { panic!("{found:?}") };
    assert!(
        difference.origin == *origin && difference.would.contains("no-such-export"),
        "{found:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn state_in_a_migration_names_its_activation() {
    // A module whose migration takes this many steps.
    let module = |version, steps| {
        step_module(StepModule { version, steps, traps_at: None, sets_timer: false })
    };
    let (cluster, backup) = start_with(module(1, 0), WHOLE_LOG).await;
    let activation = deploy(&cluster, &module(2, 5)).await;
    backup.copy(&cluster, 3).await;

    // Extract the states before, during and after the migration.
    let reader = backup.reader().await;
    let archive = reader.current().unwrap();
    let last = archive.newest().unwrap().last;
    for (index, began) in [(activation - 1, None), (activation + 2, Some(activation)), (last, None)]
    {
        let export = Replay::up_to(&archive, &backup, index).await.unwrap().export().await.unwrap();
        assert_eq!((export.migration_began, export.is_hash_checked), (began, true), "{index}");
    }
}

#[tokio::test(start_paused = true)]
async fn state_without_a_later_hash_is_not_called_checked() {
    let (cluster, backup) = start().await;
    let index = call_and_copy(&cluster, &backup).await;

    // Remove the nodes' hashes from all segments.
    for path in backup.store.paths("/log/") {
        let segment = Segment { hash: None, ..Backup::plain_segment(&cluster, &path).await };
        backup.store.objects.borrow_mut().insert(path, segment.encode().into());
    }

    let reader = backup.reader().await;
    let archive = reader.current().unwrap();
    let export = Replay::up_to(&archive, &backup, index).await.unwrap().export().await.unwrap();
    assert!(!export.is_hash_checked);
    assert!(backup.verify(false).await.unwrap().hash_checked < index);
}

#[tokio::test(start_paused = true)]
async fn comparison_shows_each_different_answer() {
    let (cluster, backup) = start().await;
    let (mut client, _) = cluster.create_session().await;
    client.call(1, b"a".to_vec()).await;
    let second = call(&cluster, b"a").await;
    call(&cluster, b"b").await;
    backup.copy(&cluster, 3).await;

    // This candidate answers like the active module. Its keys are different, so it needs its migration.
    let same = Tally { version: 1, ..Tally::second() };
    let (summary, found) = differences(&backup, &same).await.unwrap();
    // The three commands are compared, and so is the creation of the session.
    assert_eq!((summary.compared, summary.differing, found), (4, 0, vec![]));

    // This candidate adds the old count (at address 2048) plus one. The first command of each name
    // finds 0 there, so only the second command `a` gets a different answer.
    let step = "(i64.add (i64.load (i32.const 2048)) (i64.const 1))";
    let (summary, found) = differences(&backup, &Tally { step, ..same.clone() }).await.unwrap();
    let [Difference { origin, was, would }] = &*found else { panic!("{found:?}") };
    assert_eq!(
        (summary.differing, origin.index, origin.caller.as_deref()),
        (1, second, Some("shop"))
    );
    // An answer is the version, and then the count in 8 bytes, here in hex.
    assert_eq!((&**was, &**would), ("010200000000000000", "010300000000000000"));

    // A candidate whose migration traps cannot be compared.
    let refused = differences(&backup, &Tally { migrate: "unreachable", ..same.clone() }).await;
    assert!(matches!(refused, Err(Error::NotActivated(_))), "{refused:?}");

    // The candidate `third` can migrate only from state version 2, which the data has from this deployment on. So the
    // comparison skips the four requests before the deployment.
    deploy(&cluster, &same.wasm()).await;
    call_and_copy(&cluster, &backup).await;
    let third = Tally { migrates_from: vec![2], ..Tally::new(1, 3) };
    let (summary, _) = differences(&backup, &third).await.unwrap();
    assert_eq!((summary.skipped, summary.compared, summary.differing), (4, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn comparison_shows_a_fixed_trap_as_one_difference() {
    use quorate_tests::tally::{ONE_COUNT, ONE_COUNT_BUT_X_TRAPS};
    let (cluster, backup) = start().await;
    deploy(&cluster, &Tally { decode: ONE_COUNT_BUT_X_TRAPS, ..Tally::new(1, 1) }.wasm()).await;
    for name in [b"x", b"a", b"b"] {
        call(&cluster, name).await;
    }
    backup.copy(&cluster, 3).await;
    let candidate = Tally { decode: ONE_COUNT, ..Tally::new(1, 1) };
    let (summary, found) = differences(&backup, &candidate).await.unwrap();
    assert_eq!((summary.compared, summary.differing, summary.fixed), (3, 1, 1), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn comparison_shows_a_hook_that_would_fail() {
    let (cluster, backup) = start().await;
    let (mut client, _) = cluster.create_session().await;
    client.ask(quorate_protocol::v2::ClientMessage::CloseSession).await;
    call_and_copy(&cluster, &backup).await;
    let candidate = Tally { hook: quorate_tests::tally::TRAPS_AT_SESSION_END, ..Tally::new(1, 1) };
    let (summary, found) = differences(&backup, &candidate).await.unwrap();
    let [Difference { was, would, .. }] = &*found else { panic!("{found:?}") };
    assert_eq!((summary.events, &**was), (1, "succeeded"));
    assert!(would.starts_with("hook failed, trapped"), "{would}");
}
