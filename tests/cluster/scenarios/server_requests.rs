//! Scenario 4 of zio-raft's quickstart: the module work-queue sends a job to a client, as a *request*. It chooses the
//! client by a *capability*, which is a name and a value that the client gives its session. The client acknowledges the
//! request at once, and does the job afterwards.
//!
//! zio-raft is the Scala library whose client protocol Quorate continues.

use quorate_client::{Client, RequestHandlers, ServerRequest};
use quorate_module_work_queue::{Answer, Command, Job, JobStatus, Query, Response, WorkQueue};
use quorate_tests::wait_until;
use tokio::sync::mpsc;

use crate::clients::client;
use crate::module_tests::start;

/// Returns the capability that the job in a request needs, which selects its handler.
fn capability(request: &ServerRequest) -> Option<String> {
    let job = request.decode::<WorkQueue>().ok()?;
    Some(job.capability)
}

/// Acknowledges each request, and passes it to `jobs`.
async fn serve(worker: Client, jobs: mpsc::UnboundedSender<Job<String>>) {
    let handlers = RequestHandlers::new(capability).on("data-processor=v1.0", move |request| {
        let job = request.decode::<WorkQueue>().unwrap();
        request.ack();
        let jobs = jobs.clone();
        async move { jobs.send(job).unwrap() }
    });
    handlers.serve(worker.requests().unwrap()).await.unwrap();
}

#[tokio::test]
async fn server_initiates_request_and_client_responds() {
    let mut cluster = start("work-queue").await;
    let worker =
        client(cluster.endpoints()).capability("data-processor", "v1.0").connect().await.unwrap();
    let other = client(cluster.endpoints()).connect().await.unwrap();
    let (sender, mut jobs) = mpsc::unbounded_channel();
    let serving = tokio::spawn(serve(worker.clone(), sender));

    let submit = Command::Submit {
        capability: "data-processor=v1.0".to_owned(),
        payload: "test data".to_owned(),
        attempts: 1,
        lease_seconds: 600,
    };
    let submitted = other.call::<WorkQueue>(&submit).await.unwrap();
    let Response::Submitted { job } = submitted.response else {
        panic!("the job was refused: {submitted:?}");
    };

    // The acknowledgement reaches the cluster before the job is done.
    let received = jobs.recv().await.unwrap();
    assert_eq!((received.id, received.attempt, &*received.payload), (job, 1, "test data"));
    let leader = cluster.wait_for_leader().await.unwrap();
    wait_until("the request is acknowledged", async || {
        let metrics = cluster.metrics(leader).await.unwrap();
        metrics.get("quorate_server_requests_acked_total") == 1
    })
    .await;
    let asked = other.query::<WorkQueue>(&Query::Job { job }).await.unwrap();
    assert!(
        matches!(&asked.answer, Answer::Job(JobStatus::Open(job)) if job.worker.is_some()),
        "{asked:?}"
    );

    let result = received.payload.to_uppercase();
    let done = Command::Done { job, result };
    let recorded = worker.call::<WorkQueue>(&done).await.unwrap();
    assert_eq!(recorded.response, Response::Recorded);
    let asked = other.query::<WorkQueue>(&Query::Job { job }).await.unwrap();
    let Answer::Job(JobStatus::Done(done)) = asked.answer else {
        panic!("the job is not done: {asked:?}");
    };
    assert_eq!(done.result, "TEST DATA");

    worker.close().await.unwrap();
    serving.await.unwrap();
    other.close().await.unwrap();
    cluster.hash().await.unwrap();
}
