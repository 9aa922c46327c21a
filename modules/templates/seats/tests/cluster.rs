//! A test of the compiled module, on three real nodes.
//!
//! It needs the program `quorate` in `PATH`, or its path in the variable `QUORATE_BINARY`.

use quorate_cluster::Cluster;
use quorate_module_seats::{Seat, SeatsCalls};

#[tokio::test]
async fn hold_survives_a_crash_of_the_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::new().await?;
    let ann = cluster.session(&[]).await?;
    let bob = cluster.session(&[]).await?;
    ann.hold("A1").await?;
    bob.hold("A2").await?;

    let node = cluster.kill_leader().await?;
    ann.book("A1", "ann").await?;
    cluster.expire(&bob).await?;
    assert_eq!(ann.seat("A2").await?.answer, Seat::Free);

    cluster.start(node).await?;
    cluster.hash().await?; // fails if the nodes differ
    Ok(())
}
