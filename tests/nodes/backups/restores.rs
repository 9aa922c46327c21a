//! Tests what an archive knows beyond the data: which cluster owns it, whether that cluster went back, and which
//! clients have lost their access.
//!
//! An archive recognises its *owner* by the cluster's public key and name. A cluster *went back* if its log has become
//! shorter, as after a return to an old disk. Each history of the log is a *timeline* in the archive.
//!
//! A *copier* is the process of `quorate backup run`. `backup.copy(&cluster, 3)` starts a new one, and kills it after
//! three seconds. `start` returns a cluster in memory, named `prod`, and an archive with its first snapshot.
//! `call_and_copy` archives one command, and returns its index.

use std::time::Duration;

use async_trait::async_trait;
use futures::future::join;
use quorate_backup::{
    AcceptedCluster, ClusterId, Contact, LaterAccess, Result, Source, SourceSnapshot,
};
use quorate_core::access::{AccessChange, AccessList, ClientKey, RevokedKey, Rights};
use quorate_core::entry::Operation;
use quorate_storage::segment::LogPart;
use tokio::time::sleep;

use super::fixture::Backup;
use super::{call_and_copy, flip_bit, propose, start};
use crate::memory::Cluster;

/// A cluster that poses as another one: `change` edits what it tells the backup about itself. If `change` lowers the
/// last index, the later entries are hidden too.
struct Altered<'a> {
    cluster: &'a Cluster,
    change: fn(&mut Contact),
}

#[async_trait(?Send)]
impl Source for Altered<'_> {
    async fn connect(&self) -> Result<Contact> {
        let mut contact = Source::connect(self.cluster).await?;
        (self.change)(&mut contact);
        Ok(contact)
    }

    async fn log(&self, cluster: ClusterId, from: u64) -> Result<LogPart> {
        let last_index = self.connect().await?.last_index;
        if last_index.is_none_or(|last| from > last) {
            return Ok(LogPart::NotApplied);
        }
        Source::log(self.cluster, cluster, from).await
    }

    async fn begin_snapshot(&self) -> Result<Box<dyn SourceSnapshot>> {
        Source::begin_snapshot(self.cluster).await
    }
}

/// Poses as a restored cluster, which has a new id but the same key.
fn restored(contact: &mut Contact) {
    contact.cluster = ClusterId([1; 16]);
}

/// Poses as a staging copy, which has a new id and a new key, but the same name.
fn staging(contact: &mut Contact) {
    contact.cluster = ClusterId([2; 16]);
    contact.owner.key = Some("key of staging".to_owned());
}

async fn count_timelines(backup: &Backup) -> usize {
    backup.reader().await.timelines().len()
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_continues_an_archive_without_being_named() {
    let (cluster, mut backup) = start().await;
    assert_eq!(backup.reader().await.current().unwrap().owner().unwrap().name, "prod");

    // The staging copy is refused, and changes nothing. The message names the owner's key, which is `key of prod` in
    // these tests, and suggests `--cluster` with the copy's id in hexadecimal.
    let before = backup.store.objects.borrow().clone();
    backup.copy(&Altered { cluster: &cluster, change: staging }, 3).await;
    let (_, failure) = backup.status.borrow().last_failure.clone().unwrap();
    assert!(failure.contains("key of prod") && failure.contains("--cluster 0202"), "{failure}");
    assert_eq!(*backup.store.objects.borrow(), before);

    // A restored cluster is still the owner.
    backup.copy(&Altered { cluster: &cluster, change: restored }, 3).await;
    assert_eq!(count_timelines(&backup).await, 2);

    // The staging copy is accepted if the operator names the start of its id, as with `--cluster`.
    backup.policy.cluster = AcceptedCluster::Named("0202".to_owned());
    backup.copy(&Altered { cluster: &cluster, change: staging }, 3).await;
    assert_eq!(count_timelines(&backup).await, 3);
}

#[tokio::test(start_paused = true)]
async fn archive_remembers_that_its_cluster_went_back() {
    let (cluster, backup) = start().await;
    call_and_copy(&cluster, &backup).await;
    assert_eq!(backup.status.borrow().went_back_us, None);

    let change = |contact: &mut Contact| contact.last_index = Some(1);
    backup.copy(&Altered { cluster: &cluster, change }, 3).await;
    assert!(backup.status.borrow().went_back_us.is_some());

    // The next copier knows it too, although the cluster shows its whole log again.
    backup.copy(&cluster, 3).await;
    assert!(backup.status.borrow().went_back_us.is_some());
}

/// A copier that starts in an emptied archive chooses the first timeline. Another one may still know a later timeline.
#[tokio::test(start_paused = true)]
async fn running_copier_moves_to_a_later_timeline_of_its_cluster() {
    let (cluster, backup) = start().await;
    // The cluster seems to go back, so that the archive gets a later timeline.
    let change = |contact: &mut Contact| contact.last_index = Some(1);
    backup.copy(&Altered { cluster: &cluster, change }, 3).await;
    backup.copy(&cluster, 3).await;
    let copied_timeline = || backup.status.borrow().newest.unwrap().timeline.number;
    let later_timeline = copied_timeline();
    assert!(later_timeline > 1);

    let all_timelines = backup.store.objects.take();
    let bring_them_back = async {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(copied_timeline(), 1);
        backup.store.objects.borrow_mut().extend(all_timelines);
    };
    join(backup.copy(&cluster, 20), bring_them_back).await;
    assert_eq!(copied_timeline(), later_timeline);
    assert_eq!(backup.reader().await.current().unwrap().timeline.number, later_timeline);
}

fn operator(name: &str, key: u8) -> ClientKey {
    let added_by = "admin".to_owned();
    ClientKey { name: name.to_owned(), key: [key; 32], rights: Rights::Operator, added_by }
}

fn revoked(name: &str, key: u8) -> RevokedKey {
    RevokedKey { name: name.to_owned(), key: [key; 32] }
}

/// Reads how the cluster's list of clients has changed after the entry `index`. A restore to that entry needs this, so
/// that it does not admit a client whose key was revoked later.
async fn access_after(backup: &Backup, index: u64) -> LaterAccess {
    let reader = backup.reader().await;
    let timeline = reader.current().unwrap().timeline;
    // These keys matter only if another cluster has continued the archive.
    let cluster_keys = &[];
    LaterAccess::read(&reader, backup, timeline, index, cluster_keys).await
}

#[tokio::test(start_paused = true)]
async fn older_state_gets_the_newest_list_of_clients() {
    let (cluster, backup) = start().await;
    let index = call_and_copy(&cluster, &backup).await;
    let add = vec![operator("successor", 2)];
    let revoke = vec![revoked("leaver", 1)];
    let change = AccessChange { replaces: 0, cluster_key: [9; 32], add, revoke };
    let expected = AccessList::default().after(&change).unwrap();
    propose(&cluster, Operation::ChangeAccess(change)).await;
    backup.copy(&cluster, 3).await;

    let later = access_after(&backup, index).await;
    // The archive was read to its end. At `index`, the list was still empty, but a restore gets the newest one.
    assert!(later.is_complete);
    let restored_list = AccessList::default();
    assert_eq!(later.newest(&restored_list), expected);

    // Damage at the end of the log is reported, and loses no revocation before it.
    call_and_copy(&cluster, &backup).await;
    flip_bit(&backup, backup.store.paths("/log/").last().unwrap());
    let later = access_after(&backup, index).await;
    assert!(!later.is_complete);
    // An obstacle is a cause that an operator can remove, such as a missing private key. Damage is not one.
    assert!(later.obstacle.is_none());
    assert_eq!(later.newest(&restored_list), expected);
}

/// A key is revoked, and then the cluster goes back to a state that still admits it. A restore of that state must keep
/// the key revoked.
#[test]
fn revocation_holds_although_a_later_timeline_has_lost_it() {
    let keys = vec![operator("leaver", 1)];
    let before = AccessList { version: 1, keys, ..AccessList::default() };
    let after =
        AccessList { version: 2, revoked: vec![revoked("leaver", 1)], ..AccessList::default() };
    // `lists` has the last list of each timeline, oldest first.
    let later =
        LaterAccess { lists: vec![after.clone(), before.clone()], ..LaterAccess::default() };
    assert_eq!(later.newest(&before), after);
}
