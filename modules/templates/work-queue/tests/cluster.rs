//! A test of the compiled module, on three real nodes.
//!
//! It needs the program `quorate` in `PATH`, or its path in the variable `QUORATE_BINARY`.

use quorate_cluster::Cluster;
use quorate_module_work_queue_template::{JobStatus, WorkQueueCalls};

#[tokio::test]
async fn job_survives_a_crash_of_the_leader() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = Cluster::new().await?;
    let worker = cluster.session(&[("resize", "v1")]).await?;
    let attempts = 1;
    let job = worker.submit("resize=v1", "cat.png", attempts).await?.response;

    let node = cluster.kill_leader().await?;
    worker.done(job, "small-cat.png").await?;
    assert_eq!(worker.job(job).await?.answer, JobStatus::Done("small-cat.png".to_owned()));

    cluster.start(node).await?;
    cluster.hash().await?; // fails if the nodes differ
    Ok(())
}
