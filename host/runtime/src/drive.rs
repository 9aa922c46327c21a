//! Time, random numbers, tasks and threads of a node.
//!
//! In `host`, only this file and the engine read a clock, or start a task or thread; a lint checks that.
//! So a test can simulate a cluster on one thread, with tokio's paused clock. Each simulated node has
//! its own random seed and its own wall clock.

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::io;
use std::ops::RangeInclusive;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinHandle};

/// A time of the monotonic clock.
pub type Instant = tokio::time::Instant;

/// The name by which [`Driver::hang`] knows the threads of [`Driver::blocking`].
pub const BLOCKING_THREADS: &str = "blocking";

/// Longest sync of a simulated disk, unless [`Driver::slow_disk`] sets another time.
const SYNC_MS_MAX: u64 = 4;

/// The clocks, random numbers, tasks and threads of one node, real or simulated. Cheap to clone.
#[derive(Clone)]
pub struct Driver(Arc<DriverInner>);

struct DriverInner {
    mode: Mode,
    random: Mutex<ChaCha12Rng>,
}

enum Mode {
    Node,
    Simulation(Simulation),
}

struct Simulation {
    start: Instant,
    wall_start_us: u64,
    wall_offset_us: AtomicI64,
    /// Shortest and longest sync of the disk.
    sync_ms: [AtomicU64; 2],
    /// Shortest and longest time to apply an entry.
    apply_ms: [AtomicU64; 2],
    tasks: SimulatedTasks,
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_simulation() { "Driver(simulation)" } else { "Driver(node)" })
    }
}

impl Driver {
    /// Creates the driver of a real node, with the clocks and threads of the operating system.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn node() -> io::Result<Self> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(io::Error::from)?;
        Ok(Self::with_mode(Mode::Node, seed))
    }

    /// Creates the driver of a simulated node. All simulated nodes must run on the same
    /// current-thread runtime, and its clock must be paused. `wall_start_us` is the wall clock now,
    /// in microseconds since the Unix epoch.
    pub fn simulation(seed: u64, wall_start_us: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_be_bytes());
        let simulation = Simulation {
            start: monotonic_now(),
            wall_start_us,
            wall_offset_us: AtomicI64::new(0),
            sync_ms: [AtomicU64::new(0), AtomicU64::new(SYNC_MS_MAX)],
            apply_ms: Default::default(),
            tasks: SimulatedTasks::default(),
        };
        Self::with_mode(Mode::Simulation(simulation), bytes)
    }

    fn with_mode(mode: Mode, seed: [u8; 32]) -> Self {
        let random = Mutex::new(ChaCha12Rng::from_seed(seed));
        Self(Arc::new(DriverInner { mode, random }))
    }

    fn simulated(&self) -> Option<&Simulation> {
        match &self.0.mode {
            Mode::Node => None,
            Mode::Simulation(simulation) => Some(simulation),
        }
    }

    pub fn is_simulation(&self) -> bool {
        self.simulated().is_some()
    }

    /// Reads the monotonic clock.
    pub fn now(&self) -> Instant {
        monotonic_now()
    }

    /// Reads the wall clock, in microseconds since the Unix epoch. It can jump in both directions.
    #[allow(clippy::disallowed_methods, reason = "only this file reads a clock")]
    pub fn wall_us(&self) -> u64 {
        let Some(simulation) = self.simulated() else {
            let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
            return since_epoch.map_or(0, |elapsed| elapsed.as_micros() as u64);
        };
        let elapsed = self.now().duration_since(simulation.start).as_micros() as u64;
        let offset = simulation.wall_offset_us.load(Ordering::Relaxed);
        (simulation.wall_start_us + elapsed).saturating_add_signed(offset)
    }

    /// Waits for `duration`. Cancel-safe.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// Fills `bytes` with random bytes. On a real node they are good enough for secrets.
    pub fn fill_random(&self, bytes: &mut [u8]) {
        self.0.random.lock().fill_bytes(bytes);
    }

    /// Returns random bytes, like [`Driver::fill_random`].
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill_random(&mut bytes);
        bytes
    }

    /// Runs `future` as a task of the current runtime.
    pub fn task(&self, future: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        TaskHandle(HandleKind::Task(match self.simulated() {
            Some(simulation) => simulation.tasks.spawn(Box::pin(future)),
            None => spawn(future),
        }))
    }

    /// Like [`Driver::task`], but [`Driver::hang`] can stop the task by its `name`.
    pub fn named_task(
        &self,
        name: &str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> TaskHandle {
        match self.simulated() {
            Some(simulation) => {
                self.task(simulation.tasks.clone().run_unless_hung(name.to_owned(), future))
            }
            None => self.task(future),
        }
    }

    /// Runs a loop that blocks on a thread of its own. In a simulation, the loop is a task.
    ///
    /// # Errors
    /// If the operating system starts no thread.
    pub fn thread(
        &self,
        name: &str,
        stack_bytes: usize,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<TaskHandle> {
        if self.is_simulation() {
            return Ok(self.named_task(name, future));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let (done, ended) = oneshot::channel();
        let future: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(future);
        std::thread::Builder::new().name(name.to_owned()).stack_size(stack_bytes).spawn(
            move || {
                runtime.block_on(future);
                // The handle may have been dropped.
                let _ = done.send(());
            },
        )?;
        Ok(TaskHandle(HandleKind::Thread(ended)))
    }

    /// Runs `work` on up to `count` threads at once, of which the calling thread is one. Blocks until all have ended.
    pub fn in_parallel(
        &self,
        name: &str,
        stack_bytes: usize,
        count: usize,
        work: &(dyn Fn() + Sync),
    ) {
        let further_threads = if self.is_simulation() { 0 } else { count.saturating_sub(1) };
        std::thread::scope(|scope| {
            for _ in 0..further_threads {
                let thread =
                    std::thread::Builder::new().name(name.to_owned()).stack_size(stack_bytes);
                // With fewer threads, the work only takes longer.
                let _ = thread.spawn_scoped(scope, work);
            }
            work();
        });
    }

    /// Runs `work`, which blocks, on a thread for such work. A simulation runs it at once.
    #[allow(clippy::disallowed_methods, reason = "only this file starts tasks and threads")]
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if let Some(simulation) = self.simulated() {
            if simulation.tasks.is_hung(BLOCKING_THREADS) {
                return std::future::pending().await;
            }
            return work();
        }
        match tokio::task::spawn_blocking(work).await {
            Ok(value) => value,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                // The runtime is shutting down, and drops the caller as well.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

/// Control of a simulated node. These methods do nothing on a real node.
impl Driver {
    /// Moves the wall clock.
    pub fn shift_wall_clock(&self, by_us: i64) {
        if let Some(simulation) = self.simulated() {
            simulation.wall_offset_us.fetch_add(by_us, Ordering::Relaxed);
        }
    }

    /// Ends all tasks of the node at their next await, and waits for that. Tasks that the node
    /// starts later end at once. No task of the node may call this.
    pub async fn switch_off(&self) {
        let Some(simulation) = self.simulated() else {
            return;
        };
        for task in simulation.tasks.switch_off() {
            while !task.is_finished() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Pauses all tasks of the node, as `SIGSTOP` does. Time continues.
    pub fn pause(&self) {
        if let Some(simulation) = self.simulated() {
            simulation.tasks.list().is_paused = true;
        }
    }

    /// Continues the tasks after [`Driver::pause`].
    pub fn resume(&self) {
        if let Some(simulation) = self.simulated() {
            let paused = {
                let mut list = simulation.tasks.list();
                list.is_paused = false;
                std::mem::take(&mut list.paused)
            };
            for task in paused {
                task.wake();
            }
        }
    }

    /// Stops the thread or task with this `name` for good, at its next await. The rest of the node goes on.
    pub fn hang(&self, name: &str) {
        if let Some(simulation) = self.simulated() {
            simulation.tasks.list().hung.insert(name.to_owned());
        }
    }

    /// Sets the time of a disk sync. The default is up to 4 ms.
    pub fn slow_disk(&self, sync: RangeInclusive<Duration>) {
        if let Some(Simulation { sync_ms: [min, max], .. }) = self.simulated() {
            min.store(sync.start().as_millis() as u64, Ordering::Relaxed);
            max.store(sync.end().as_millis() as u64, Ordering::Relaxed);
        }
    }

    /// Sets the longest time to apply an entry. The default is 0.
    pub fn slow_apply(&self, apply_max: Duration) {
        self.slow_apply_between(Duration::ZERO..=apply_max);
    }

    /// Like [`Driver::slow_apply`], with a shortest time too.
    pub fn slow_apply_between(&self, apply: RangeInclusive<Duration>) {
        if let Some(Simulation { apply_ms: [min, max], .. }) = self.simulated() {
            min.store(apply.start().as_millis() as u64, Ordering::Relaxed);
            max.store(apply.end().as_millis() as u64, Ordering::Relaxed);
        }
    }

    /// Waits for the time that a disk sync takes. Call this before each sync, so that a simulated
    /// node can lose power while data is not durable yet. Cancel-safe.
    pub async fn before_sync(&self) {
        if let Some(Simulation { sync_ms: [min, max], .. }) = self.simulated() {
            self.sleep_between(min.load(Ordering::Relaxed), max.load(Ordering::Relaxed)).await;
        }
    }

    /// Waits for the time that it takes to apply an entry. Call this before each entry.
    /// Cancel-safe.
    pub async fn before_apply(&self) {
        if let Some(Simulation { apply_ms: [min, max], .. }) = self.simulated() {
            match max.load(Ordering::Relaxed) {
                0 => {}
                ms_max => self.sleep_between(min.load(Ordering::Relaxed), ms_max).await,
            }
        }
    }

    async fn sleep_between(&self, ms_min: u64, ms_max: u64) {
        let random = u64::from(u32::from_be_bytes(self.random()));
        self.sleep(Duration::from_millis(ms_min + random % (ms_max - ms_min + 1))).await;
    }
}

#[allow(clippy::disallowed_methods, reason = "only this file reads a clock")]
fn monotonic_now() -> Instant {
    Instant::now()
}

/// A running task or thread. It continues if the handle is dropped.
#[derive(Debug)]
pub struct TaskHandle(HandleKind);

#[derive(Debug)]
enum HandleKind {
    Task(JoinHandle<()>),
    Thread(oneshot::Receiver<()>),
}

impl TaskHandle {
    /// Waits until the task or thread has ended or panicked. The panic hook reports panics.
    pub async fn ended(self) {
        match self.0 {
            HandleKind::Task(task) => drop(task.await),
            HandleKind::Thread(ended) => drop(ended.await),
        }
    }

    /// Ends a task at its next await. Does not stop a thread.
    pub fn abort(&self) {
        if let HandleKind::Task(task) = &self.0 {
            task.abort();
        }
    }
}

tokio::task_local! {
    /// The tasks of the simulated node that runs the current task.
    static TASKS: SimulatedTasks;
}

/// Starts a task for openraft. If the current task belongs to a simulated node, so does the new
/// one.
#[allow(clippy::disallowed_methods, reason = "only this file starts tasks and threads")]
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    match TASKS.try_with(Clone::clone) {
        Ok(tasks) => tasks.spawn(Box::pin(future)),
        Err(_) => tokio::spawn(future),
    }
}

/// All tasks of a simulated node, including those that its tasks started.
#[derive(Clone, Default)]
struct SimulatedTasks(Arc<Mutex<TaskList>>);

#[derive(Default)]
struct TaskList {
    is_off: bool,
    is_paused: bool,
    /// Tasks that were ready to continue during the pause.
    paused: Vec<Waker>,
    /// The names that were passed to [`Driver::hang`].
    hung: BTreeSet<String>,
    handles: Vec<AbortHandle>,
    /// The handles of ended tasks are removed at this length.
    cleanup_at: usize,
}

impl SimulatedTasks {
    /// The future is boxed, or each type of future would compile a second copy of tokio's code for tasks.
    #[allow(clippy::disallowed_methods, reason = "only this file starts tasks and threads")]
    fn spawn<T: Send + 'static>(
        &self,
        future: Pin<Box<dyn Future<Output = T> + Send>>,
    ) -> JoinHandle<T> {
        let task = tokio::spawn(TASKS.scope(self.clone(), self.clone().run_unless_paused(future)));
        let mut list = self.list();
        if list.is_off {
            task.abort();
        }
        if list.handles.len() >= list.cleanup_at {
            list.handles.retain(|task| !task.is_finished());
            list.cleanup_at = 64 + 2 * list.handles.len();
        }
        list.handles.push(task.abort_handle());
        task
    }

    /// Polls `future` only while the node is not paused.
    async fn run_unless_paused<F: Future>(self, future: F) -> F::Output {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            {
                let mut list = self.list();
                if list.is_paused {
                    list.paused.push(context.waker().clone());
                    return Poll::Pending;
                }
            }
            future.as_mut().poll(context)
        })
        .await
    }

    /// Polls `future` only until the task with this `name` hangs.
    async fn run_unless_hung(self, name: String, future: impl Future<Output = ()>) {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            if self.is_hung(&name) { Poll::Pending } else { future.as_mut().poll(context) }
        })
        .await;
    }

    fn is_hung(&self, name: &str) -> bool {
        self.list().hung.contains(name)
    }

    fn switch_off(&self) -> Vec<AbortHandle> {
        let mut list = self.list();
        list.is_off = true;
        list.paused.clear();
        for task in &list.handles {
            task.abort();
        }
        std::mem::take(&mut list.handles)
    }

    fn list(&self) -> MutexGuard<'_, TaskList> {
        self.0.lock()
    }
}

#[cfg(test)]
mod drive_test;
