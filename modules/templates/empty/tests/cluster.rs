//! A test of the compiled module, on three real nodes.
//!
//! It needs the program `quorate` in `PATH`, or its path in the variable `QUORATE_BINARY`.

use quorate_cluster::Cluster;

#[tokio::test]
async fn session_survives_a_crash_of_the_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::new().await?;
    let client = cluster.session(&[]).await?;

    let node = cluster.kill_leader().await?;
    assert_eq!(cluster.sessions().await?, [client.session_id().ok_or("no session")?]);

    cluster.start(node).await?;
    cluster.hash().await?; // fails if the nodes differ
    Ok(())
}
