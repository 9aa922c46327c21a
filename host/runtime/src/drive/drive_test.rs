//! Simulated nodes: tasks that end or pause with their node, and disks that take time.

use tokio::sync::mpsc;

use super::*;

fn simulate(future: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime")
        .block_on(future);
}

/// Keeps the sender until the task is ended from outside.
async fn run_forever(sender: mpsc::Sender<()>) {
    std::future::pending::<()>().await;
    drop(sender);
}

#[test]
fn switch_off_ends_all_tasks_of_that_node_only() {
    simulate(async {
        let (off, on) = (Driver::simulation(1, 0), Driver::simulation(2, 0));
        let (sender, mut ended) = mpsc::channel(1);
        let (other, mut running) = mpsc::channel(1);
        on.task(run_forever(other));
        let inner = sender.clone();
        off.task(async move {
            // openraft starts its tasks like this.
            spawn(run_forever(inner.clone()));
            run_forever(inner).await;
        });
        off.task(run_forever(sender.clone()));
        off.sleep(Duration::from_millis(1)).await;
        off.switch_off().await;
        off.task(run_forever(sender)).ended().await;
        assert_eq!(ended.recv().await, None);
        assert_eq!(running.try_recv(), Err(mpsc::error::TryRecvError::Empty));
    });
}

#[test]
fn only_a_simulated_disk_waits_before_a_sync() {
    simulate(async {
        let (simulated, real) = (Driver::simulation(1, 0), Driver::node().expect("random bytes"));
        let start = simulated.now();
        real.before_sync().await;
        assert_eq!(simulated.now(), start);
        for _ in 0..20 {
            simulated.before_sync().await;
        }
        assert!(simulated.now() > start);
    });
}

#[test]
fn paused_node_does_nothing_until_it_is_resumed() {
    simulate(async {
        let paused = Driver::simulation(1, 0);
        let (ticks, mut ticked) = mpsc::channel(100);
        let driver = paused.clone();
        paused.task(async move {
            loop {
                driver.sleep(Duration::from_millis(10)).await;
                if ticks.send(driver.now()).await.is_err() {
                    return;
                }
            }
        });
        ticked.recv().await.expect("the task runs");
        let start = paused.now();
        paused.pause();
        paused.sleep(Duration::from_secs(5)).await;
        assert_eq!(ticked.try_recv(), Err(mpsc::error::TryRecvError::Empty));
        paused.resume();
        let next = ticked.recv().await.expect("the task continues");
        assert!(next >= start + Duration::from_secs(5));
    });
}

#[test]
fn applying_takes_time_only_after_slow_apply() {
    simulate(async {
        let driver = Driver::simulation(1, 0);
        let start = driver.now();
        driver.before_apply().await;
        assert_eq!(driver.now(), start);
        driver.slow_apply(Duration::from_secs(1));
        for _ in 0..20 {
            driver.before_apply().await;
        }
        assert!(driver.now() > start);
    });
}
