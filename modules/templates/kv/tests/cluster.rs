//! A test of the compiled module, on three real nodes.
//!
//! It needs the program `quorate` in `PATH`, or its path in the variable `QUORATE_BINARY`.

use quorate_cluster::Cluster;
use quorate_module_kv_template::KvCalls;

#[tokio::test]
async fn value_survives_a_crash_of_the_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::new().await?;
    let client = cluster.session(&[]).await?;
    client.set("a", "1").await?;

    let node = cluster.kill_leader().await?;
    assert_eq!(client.get("a").await?.answer.as_deref(), Some("1"));

    cluster.start(node).await?;
    cluster.hash().await?; // fails if the nodes differ
    Ok(())
}
