//! Somebody runs a copy of the cluster beside the original, and the backups of both write to one archive.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join;
use quorate_backup::{Error, Point};
use quorate_core::query;
use quorate_storage::memory_disk::MemoryDisk;
use tokio::time::sleep;

use super::{Address, FROM_EACH_SNAPSHOT, SETTLE_TIME, Step, World};
use crate::backups::call_at;
use crate::backups::fixture::Backup;

#[tokio::test(start_paused = true)]
async fn archive_of_two_running_copies_of_a_cluster_has_no_newest_state() {
    let mut world = World::new(0);
    let backup = Rc::clone(&world.backup);
    let copy_seconds = SETTLE_TIME.as_secs();
    world.start_node(MemoryDisk::new()).await;
    Box::pin(world.take(Step::CopyDisk)).await;
    world.send_commands(3).await;
    backup.copy(&*world.address, copy_seconds).await;
    let original = std::mem::take(&mut world.address);
    let disk = world.disk_copy.take().unwrap();
    world.start_node(disk).await;
    world.send_commands(1).await;

    // The operator may keep either of the two.
    let archive_before = backup.store.objects.borrow().clone();
    for kept in [&original, &world.address] {
        backup.store.objects.replace(archive_before.clone());
        let seconds = 10 * backup.policy.review_interval.as_secs();
        let copy_both =
            join(backup.copy(&*original, seconds), backup.copy(&*world.address, seconds));
        let call_both = async {
            sleep(SETTLE_TIME).await;
            call_at(&original.host().unwrap(), b"a").await;
            call_at(&world.host(), b"b").await;
            sleep(SETTLE_TIME).await;
            backup.driver.wall_us()
        };
        let (_, both_ran_us) = join(copy_both, call_both).await;
        assert_has_no_newest_state(&backup).await;
        assert_eq!(backup.reader().await.timelines().len(), 2);
        assert_restart_keeps(&backup, kept, both_ran_us).await;
        backup.verify(FROM_EACH_SNAPSHOT).await.unwrap();
    }

    original.host().unwrap().driver.switch_off().await;
    world.kill_node().await;
}

/// The copy continues the archive's log without a conflict, because the original has written nothing since.
#[tokio::test(start_paused = true)]
async fn copy_of_an_idle_cluster_gets_a_timeline_of_its_own() {
    for original_is_busy in [false, true] {
        let mut world = world_with_a_backup().await;
        let backup = Rc::clone(&world.backup);
        let disk = world.host().disk.copy();
        let original = std::mem::take(&mut world.address);
        world.start_node(disk).await;

        let copy_of_original = backup.copy(&*original, 4 * SETTLE_TIME.as_secs());
        let copy_of_copy = async {
            sleep(SETTLE_TIME).await;
            backup.copy(&*world.address, 3 * SETTLE_TIME.as_secs()).await;
        };
        let calls = async {
            sleep(SETTLE_TIME).await;
            for _ in 0..20 {
                sleep(backup.policy.interval / 4).await;
                call_at(&world.host(), b"b").await;
                if original_is_busy {
                    call_at(&original.host().unwrap(), b"a").await;
                }
            }
            sleep(SETTLE_TIME).await;
            backup.driver.wall_us()
        };
        let (_, both_ran_us) = join(join(copy_of_original, copy_of_copy), calls).await;
        assert_has_no_newest_state(&backup).await;
        assert_eq!(backup.reader().await.timelines().len(), 2);
        assert_restart_keeps(&backup, &original, both_ran_us).await;

        original.host().unwrap().driver.switch_off().await;
        world.kill_node().await;
    }
}

/// A restored cluster has a new id, but the name and the key of the original.
#[tokio::test(start_paused = true)]
async fn restart_of_the_backup_ends_the_doubt_after_a_drill_with_a_restored_cluster() {
    let mut world = world_with_a_backup().await;
    let backup = Rc::clone(&world.backup);
    world.promised.push(world.state());
    let disk = Box::pin(world.restored_disk()).await.unwrap();
    let original = std::mem::take(&mut world.address);
    world.start_node(disk).await;
    world.send_commands(1).await;

    let copy_of_original = backup.copy(&*original, 3 * SETTLE_TIME.as_secs());
    let drill = async {
        sleep(SETTLE_TIME).await;
        backup.copy(&*world.address, SETTLE_TIME.as_secs()).await;
        backup.driver.wall_us() - SETTLE_TIME.as_micros() as u64 / 2
    };
    let (_, both_ran_us) = join(copy_of_original, drill).await;
    assert_has_no_newest_state(&backup).await;
    assert_restart_keeps(&backup, &original, both_ran_us).await;

    original.host().unwrap().driver.switch_off().await;
    world.kill_node().await;
}

#[tokio::test(start_paused = true)]
async fn restart_after_a_drill_notices_disks_that_were_put_back() {
    let mut world = world_with_a_backup().await;
    let backup = Rc::clone(&world.backup);
    world.promised.push(world.state());
    let restored_disk = Box::pin(world.restored_disk()).await.unwrap();
    let old_disk = world.host().disk.copy();
    world.send_commands(3).await;
    let original = std::mem::take(&mut world.address);
    world.start_node(restored_disk).await;
    world.send_commands(1).await;
    let drill = async {
        sleep(SETTLE_TIME).await;
        backup.copy(&*world.address, SETTLE_TIME.as_secs()).await;
    };
    join(backup.copy(&*original, 3 * SETTLE_TIME.as_secs()), drill).await;
    world.kill_node().await;

    let archive_after_drill = backup.store.objects.borrow().clone();
    backup.copy(&*original, SETTLE_TIME.as_secs()).await;
    assert_eq!(backup.status.borrow().went_back_us, None);
    original.host().unwrap().driver.switch_off().await;

    backup.store.objects.replace(archive_after_drill);
    world.start_node(old_disk).await;
    backup.copy(&*world.address, SETTLE_TIME.as_secs()).await;
    assert!(backup.status.borrow().went_back_us.is_some());
    world.kill_node().await;
}

/// The original's copier saves the record only now and then, so its period seems to end before the drill begins.
#[tokio::test(start_paused = true)]
async fn command_of_the_original_during_a_drill_causes_doubt_at_once() {
    let mut world = world_with_a_backup().await;
    Rc::get_mut(&mut world.backup).unwrap().policy.review_interval = Duration::from_secs(600);
    let backup = Rc::clone(&world.backup);
    world.promised.push(world.state());
    let disk = Box::pin(world.restored_disk()).await.unwrap();
    let original = std::mem::take(&mut world.address);
    world.start_node(disk).await;
    world.send_commands(1).await;

    let copy_of_original = backup.copy(&*original, 3 * SETTLE_TIME.as_secs());
    let drill = async {
        sleep(SETTLE_TIME).await;
        backup.copy(&*world.address, SETTLE_TIME.as_secs()).await;
        call_at(&original.host().unwrap(), b"a").await;
    };
    join(copy_of_original, drill).await;
    assert_has_no_newest_state(&backup).await;

    original.host().unwrap().driver.switch_off().await;
    world.kill_node().await;
}

/// Starts a node, and copies a few commands to the archive.
async fn world_with_a_backup() -> World {
    let mut world = World::new(0);
    world.start_node(MemoryDisk::new()).await;
    world.send_commands(3).await;
    world.backup.copy(&*world.address, SETTLE_TIME.as_secs()).await;
    world
}

async fn assert_has_no_newest_state(backup: &Backup) {
    let verified = backup.verify(FROM_EACH_SNAPSHOT).await;
    assert!(matches!(verified, Err(Error::Ambiguous(_))), "{verified:?}");
    let restored = Box::pin(backup.restore(Point::Newest)).await;
    assert!(matches!(restored, Err(Error::Ambiguous(_))), "{restored:?}");
}

/// Restarts only the backup of `kept`. That cluster then has the newest state, but `both_ran_us` stays ambiguous.
async fn assert_restart_keeps(backup: &Backup, kept: &Address, both_ran_us: u64) {
    let host = kept.host().unwrap();
    let index = call_at(&host, b"kept").await;
    backup.copy(kept, SETTLE_TIME.as_secs()).await;
    assert!(backup.verify(!FROM_EACH_SNAPSHOT).await.unwrap().last >= index);
    let hash = query::meta(&*host.group.state().view()).unwrap().hash;
    assert_eq!(Box::pin(backup.restore(Point::Newest)).await.unwrap(), hash);
    let restored = Box::pin(backup.restore(Point::Time(both_ran_us..=both_ran_us))).await;
    assert!(matches!(restored, Err(Error::Ambiguous(_))), "{restored:?}");
}
