//! File systems that become read-only while a node runs, as ext4 does after a disk error.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Settings, kv, skipped};

use super::load::{Load, client};

/// The image file is sparse, so it takes much less space.
const DISK_BYTES: u64 = 1 << 30;
const NODES: u16 = 3;

/// A mounted file system in an image file.
pub(super) struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

impl Disk {
    /// Creates and mounts a file system of the type `kind`, such as `ext4`. Returns `None` if this process may not.
    pub(super) fn mount(image: PathBuf, mount_point: PathBuf, kind: &str) -> Option<Self> {
        File::create(&image).unwrap().set_len(DISK_BYTES).unwrap();
        std::fs::create_dir_all(&mount_point).unwrap();
        let disk = Self { image, mount_point };
        let is_formatted = succeeds(Command::new("mkfs").args(["-t", kind, "-q"]).arg(&disk.image));
        (is_formatted && disk.try_mount()).then_some(disk)
    }

    fn try_mount(&self) -> bool {
        let mut mount = Command::new("mount");
        succeeds(mount.args(["-o", "loop"]).arg(&self.image).arg(&self.mount_point))
    }

    /// Makes the file system read-only, as ext4 does after a disk error. The kernel refuses an
    /// ordinary remount while files are open for writing.
    fn fail(&self) {
        let mut mount = Command::new("mount");
        assert!(succeeds(mount.args(["-o", "remount,abort"]).arg(&self.mount_point)));
        let probe = self.mount_point.join("probe");
        assert!(File::create(&probe).is_err(), "{}", probe.display());
    }

    /// Makes the file system writable again, by mounting it anew.
    fn repair(&self) {
        assert!(succeeds(Command::new("umount").arg(&self.mount_point)));
        assert!(self.try_mount());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // With `-l`, because a killed node may still have open files.
        let _ = succeeds(Command::new("umount").arg("-l").arg(&self.mount_point));
    }
}

/// Mounts a disk for each node in `folder`.
fn mount_disks(folder: &Path) -> Option<Vec<Disk>> {
    let disk = |node| {
        let image = folder.join(format!("image-{node}"));
        Disk::mount(image, folder.join(format!("node-{node}")), "ext4")
    };
    (1..=NODES).map(disk).collect()
}

/// Makes the disk of a node read-only. The node must end with an error that names the file, and the
/// other nodes must continue. After the repair, the node must take part again.
async fn fail_disk(cluster: &mut Cluster, node: NodeId, disk: &Disk, load: &Load) {
    // Pause the node first, so that no sync is running. Linux 6.18 may report success for a sync
    // during which the file system fails, although nothing was written.
    cluster.pause_node(node).await.unwrap();
    disk.fail();
    cluster.resume_node(node).unwrap();
    let status = cluster.wait_until_ended(node).await.unwrap();
    let output = cluster.output(node);
    assert_eq!(status.code(), Some(1), "{output}");
    let last = output.lines().rfind(|line| line.starts_with("error["));
    let last = last.unwrap_or_else(|| panic!("no error: {output}"));
    assert!(last.starts_with("error[node-stopped]: "), "{last}");
    assert!(
        last.contains("raft.redb") || last.contains("state.redb"),
        "the file is not named: {last}"
    );
    let errors = ["Read-only file system", "Input/output error"];
    assert!(errors.iter().any(|error| last.contains(error)), "{last}");
    assert!(!output.contains("panicked at"), "{output}");
    // The other nodes keep serving.
    load.until_acknowledged(load.acknowledged() + 20).await;

    // The node cannot start while its disk is read-only.
    cluster.restart_node(node).unwrap();
    let status = cluster.wait_until_ended(node).await.unwrap();
    let output = cluster.output(node);
    assert_eq!(status.code(), Some(1), "{output}");
    let mount_point = disk.mount_point.display().to_string();
    let names = |line: &str| line.starts_with("error[") && line.contains(&mount_point);
    assert!(output.lines().any(names), "the file is not named: {output}");
    assert!(output.contains("Read-only file system"), "{output}");

    disk.repair();
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    load.until_acknowledged(load.acknowledged() + 20).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_with_a_read_only_disk_ends_and_loses_no_acknowledged_command() {
    let folder = tempfile::tempdir().unwrap();
    let Some(disks) = mount_disks(folder.path()) else {
        skipped("a read-only disk: this process may not create and mount a file system");
        return;
    };
    let settings =
        Settings { nodes: NODES, data: Some(folder.path().to_owned()), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(client(&cluster, Duration::from_secs(30)).await);
    }
    let load = Load::start(clients);
    load.until_acknowledged(50).await;
    let disk_of = |node: NodeId| &disks[usize::try_from(node.0).unwrap() - 1];

    let follower = cluster.follower().await.unwrap();
    fail_disk(&mut cluster, follower, disk_of(follower), &load).await;
    let leader = cluster.wait_for_leader().await.unwrap();
    fail_disk(&mut cluster, leader, disk_of(leader), &load).await;

    let acknowledged = load.stop().await;
    let client = client(&cluster, DEADLINE).await;
    acknowledged.check(&client).await;
    client.call_bytes(kv::set("after", "1")).await.unwrap();
    cluster.equal_hash().await.unwrap();
    client.close().await.unwrap();
}
