//! Disks that become full. A node refuses commands before its disk is full. If another program
//! fills the disk, the node continues or fails, and keeps all acknowledged commands.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Settings, kv, skipped, wait_for, wait_until};

use super::load::{Load, client};

/// The size of the disk, which must leave room for the node's *reserve*. That is a file of 64 MiB, which a node deletes
/// when its disk is almost full. A node creates it only if three times as much is free.
const DISK_MEBIBYTES: u64 = 448;
/// Size of a file that is on the disk from the start. The test deletes it to make room for the restart.
const BALLAST_MEBIBYTES: u64 = 176;

/// A file system in memory with a fixed size.
pub(crate) struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Returns `None` if this process may not mount.
    pub(crate) fn mount() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={DISK_MEBIBYTES}m"), "tmpfs"]);
        let mounted = mount.arg(folder.path()).output();
        let is_mounted = mounted.is_ok_and(|mounted| mounted.status.success());
        is_mounted.then_some(Self(folder))
    }

    fn write_ballast(&self) {
        let mut ballast = File::create(self.path().join("ballast")).unwrap();
        for _ in 0..BALLAST_MEBIBYTES {
            ballast.write_all(&[1; 1 << 20]).unwrap();
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(self.path()).unwrap();
        stat.f_bavail * stat.f_frsize
    }

    /// Appends to a file until the disk is full. After a failed write, tries half as much, down to a single byte.
    fn fill(&self, name: &str) {
        let mut options = OpenOptions::new();
        let mut file = options.create(true).append(true).open(self.path().join(name)).unwrap();
        let chunk = [1; 64 << 10];
        let mut length = chunk.len();
        while length > 0 {
            if file.write_all(&chunk[..length]).is_err() {
                length /= 2;
            }
        }
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.path().join(name)).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // With `-l`, because a killed node may still have open files.
        let mut umount = Command::new("umount");
        let _ = umount.arg("-l").arg(self.path()).status();
    }
}

/// Returns the number of refused commands. Returns 0 if the node does not answer.
async fn refused(cluster: &Cluster, node: NodeId) -> u64 {
    let series = "quorate_client_requests_total{kind=\"command\",outcome=\"overloaded\"}";
    cluster.metrics(node).await.map_or(0, |metrics| metrics.get(series))
}

/// The moment at which another program fills the disk.
enum Filling {
    /// After the node has begun to refuse commands.
    AfterRefusals,
    /// Before the node notices.
    AtOnce,
}

#[tokio::test]
#[ignore = "soak"]
async fn commands_are_refused_before_the_disk_is_full() {
    fill_disk(Filling::AfterRefusals).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn full_disk_loses_no_acknowledged_command() {
    fill_disk(Filling::AtOnce).await;
}

async fn fill_disk(filling: Filling) {
    let Some(disk) = SmallDisk::mount() else {
        skipped("a full disk: this process may not mount a file system");
        return;
    };
    disk.write_ballast();
    let settings = Settings { nodes: 1, data: Some(disk.path().to_owned()), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    assert!(disk.path().join("node-1/reserve").exists());
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(client(&cluster, Duration::from_secs(5)).await);
    }
    // The clients write keys until the load is stopped. Their data fills the disk.
    let load = Load::start(clients);
    match filling {
        Filling::AfterRefusals => {
            until_refused(&mut cluster, node, &disk).await;
            until_disk_is_named(&cluster, node).await;
        }
        Filling::AtOnce => load.until_acknowledged(50).await,
    }

    fill_and_end_node(&mut cluster, node, &disk).await;
    let acknowledged = load.stop().await;

    // With room on the disk, the node starts again, and has all acknowledged commands.
    disk.remove("filler");
    disk.remove("ballast");
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    let client = client(&cluster, DEADLINE).await;
    acknowledged.check(&client).await;
    // The node serves again, and has a reserve.
    client.call_bytes(kv::set("after", "1")).await.unwrap();
    assert!(disk.path().join("node-1/reserve").exists());
    client.close().await.unwrap();
    cluster.kill_node(node).unwrap();
}

/// Fills the disk until the node refuses commands or ends by itself. Kills the node if it still runs then.
async fn fill_and_end_node(cluster: &mut Cluster, node: NodeId, disk: &SmallDisk) {
    disk.fill("filler");
    let before = refused(cluster, node).await;
    let mut ended = None;
    wait_until("the node refuses commands or ends", async || {
        // The node may have freed space meanwhile, as by deleting its reserve.
        disk.fill("filler");
        ended = cluster.ended(node).unwrap();
        ended.is_some() || refused(cluster, node).await > before
    })
    .await;
    match ended {
        Some(status) => assert_eq!(status.code(), Some(1)),
        None => cluster.kill_node(node).unwrap(),
    }
}

/// Waits until the node refuses commands. At that moment the disk must still have free space.
async fn until_refused(cluster: &mut Cluster, node: NodeId, disk: &SmallDisk) {
    wait_until("commands are refused", async || refused(cluster, node).await > 0).await;
    let free = disk.free_bytes();
    // More than 8 MiB are free.
    assert!(free > 8 << 20, "{free} bytes are free");
    // The node has deleted its reserve, and still runs.
    assert!(!disk.path().join("node-1/reserve").exists());
    assert!(cluster.ended(node).unwrap().is_none());
}

/// Waits until the status and the readiness of the node name the disk. The node stays ready, so that clients can delete data.
async fn until_disk_is_named(cluster: &Cluster, node: NodeId) {
    wait_for("the status and /readyz name the disk", async || {
        let (_, status) = cluster.get(node, "/v1/status").await.ok()?;
        let (code, checks) = cluster.get(node, "/readyz?verbose").await.ok()?;
        let is_in_status = status.contains(r#""disk":"the disk is "#);
        let is_in_checks = checks.contains("[!]the disk is ");
        (is_in_status && is_in_checks && code == 200).then_some(())
    })
    .await
    .unwrap();
}
