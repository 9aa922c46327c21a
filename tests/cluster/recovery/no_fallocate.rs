//! Tests a node on a file system without `fallocate`, such as ext2, ext3, NFS before 4.2, and many in user space.
//!
//! The node must still create its *reserve*: a file of 64 MiB, which it deletes when the disk is almost full.

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Settings, kv, skipped};

use super::load::client;
use super::read_only::Disk;

#[tokio::test]
#[ignore = "soak"]
async fn node_serves_on_a_file_system_without_fallocate() {
    let folder = tempfile::tempdir().unwrap();
    let mount_point = folder.path().join("disk");
    let Some(_disk) = Disk::mount(folder.path().join("image"), mount_point.clone(), "ext2") else {
        skipped("a disk without fallocate: this process may not mount a file system");
        return;
    };
    let settings = Settings { nodes: 1, data: Some(mount_point.clone()), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let client = client(&cluster, DEADLINE).await;
    client.call_bytes(kv::set("a", "1")).await.unwrap();
    let reserve = mount_point.join("node-1/reserve").metadata().unwrap();
    assert_eq!(reserve.len(), 64 << 20);
    client.close().await.unwrap();
    cluster.kill_node(NodeId(1)).unwrap();
}
