//! A test of the compiled module, on three real nodes.
//!
//! It needs the program `quorate` in `PATH`, or its path in the variable `QUORATE_BINARY`.

use quorate_cluster::Cluster;
use quorate_module_ledger::LedgerCalls;

#[tokio::test]
async fn money_survives_a_crash_of_the_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::new().await?;
    let client = cluster.session(&[]).await?;
    client.open("ann").await?;
    client.open("bob").await?;
    client.deposit("ann", 100).await?;

    let node = cluster.kill_leader().await?;
    assert_eq!(client.transfer("ann", "bob", 30).await?.response, 70);
    assert_eq!(client.balance("bob").await?.answer.available, 30);

    cluster.start(node).await?;
    cluster.hash().await?; // fails if the nodes differ
    Ok(())
}
