//! Reads all rows of one partition for a load. The module runs on several threads, while the target writes earlier pages.

use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

use quorate_core::state::{Fault, StateView};
use quorate_engine::{Engine, THREAD_STACK_BYTES};
use quorate_rows::RowReader;
use quorate_runtime::drive::{Driver, TaskHandle};
use tokio::sync::{mpsc, oneshot};

use crate::tables::{KeyRange, Page, Row, StoredPage, StoredRows, Table, TableReader};

/// Each thread has an instance of the module. More threads would only wait for the target, which has one connection.
const THREADS_MAX: usize = 4;

type ReadRows = Result<Vec<Row>, Fault>;

/// The pages of all tables, in order. It reads ahead by one page for each thread, which limits its memory.
pub(crate) struct LoadPages<'a> {
    reader: &'a TableReader<'a>,
    state: Arc<dyn StateView>,
    /// The tables that have further pages.
    tables: &'a [Table],
    /// The key at which the next page of the first of `tables` begins.
    start: Vec<u8>,
    ahead: VecDeque<PendingPage<'a>>,
    /// The first thread gets the next page.
    threads: VecDeque<RowThread>,
}

struct PendingPage<'a> {
    table: &'a Table,
    range: KeyRange,
    rows: oneshot::Receiver<ReadRows>,
}

struct RowThread {
    jobs: mpsc::UnboundedSender<Job>,
    handle: TaskHandle,
}

struct Job {
    rows: StoredRows,
    answer: oneshot::Sender<ReadRows>,
}

impl<'a> LoadPages<'a> {
    /// `state` must have the module of `reader`.
    pub(crate) fn start(
        reader: &'a TableReader<'a>,
        state: Arc<dyn StateView>,
        engine: &Arc<Engine>,
        driver: &Driver,
    ) -> Result<Self, Fault> {
        let count = available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
        let threads = (0..count).map(|_| RowThread::start(&state, engine, driver));
        let threads = threads.collect::<Result<_, _>>()?;
        let tables = &reader.tables;
        Ok(Self { reader, state, tables, start: Vec::new(), ahead: VecDeque::new(), threads })
    }

    /// Returns `None` after the last page. After an error, only [`Self::close`] may follow.
    pub(crate) async fn next(&mut self) -> Result<Option<Page<'a>>, Fault> {
        while self.ahead.len() <= self.threads.len()
            && let Some(table) = self.tables.first()
        {
            self.begin_page(table)?;
        }
        let Some(PendingPage { table, range, rows }) = self.ahead.pop_front() else {
            return Ok(None);
        };
        let rows =
            rows.await.map_err(|_| Fault::new("a thread that reads rows has panicked"))??;
        Ok(Some(Page { table, rows, deleted: Vec::new(), range: Some(range) }))
    }

    /// Drops the pages that are left, and waits until the threads have released the state and their instances.
    pub(crate) async fn close(self) {
        drop(self.ahead);
        for RowThread { jobs, handle } in self.threads {
            drop(jobs);
            handle.ended().await;
        }
    }

    fn begin_page(&mut self, table: &'a Table) -> Result<(), Fault> {
        let start = std::mem::take(&mut self.start);
        let StoredPage { rows, range } = self.reader.page(&*self.state, table, start)?;
        match &range.end {
            Some(end) => self.start.clone_from(end),
            None => self.tables = &self.tables[1..],
        }
        let (answer, answered) = oneshot::channel();
        // If the thread has panicked, `next` gets no answer, and reports that.
        let _ = self.threads[0].jobs.send(Job { rows, answer });
        self.threads.rotate_left(1);
        self.ahead.push_back(PendingPage { table, range, rows: answered });
        Ok(())
    }
}

impl RowThread {
    fn start(
        state: &Arc<dyn StateView>,
        engine: &Arc<Engine>,
        driver: &Driver,
    ) -> Result<Self, Fault> {
        let (jobs, queue) = mpsc::unbounded_channel();
        let work = read_rows(Arc::clone(state), Arc::clone(engine), queue);
        match driver.thread("quorate-rows", THREAD_STACK_BYTES, work) {
            Ok(handle) => Ok(Self { jobs, handle }),
            Err(error) => Err(Fault::new(format!("cannot start a thread: {error}"))),
        }
    }
}

async fn read_rows(
    state: Arc<dyn StateView>,
    engine: Arc<Engine>,
    mut queue: mpsc::UnboundedReceiver<Job>,
) {
    let mut module = RowReader::new(&*state, &*engine);
    while let Some(Job { rows, answer }) = queue.recv().await
        && !answer.is_closed()
    {
        let module = module.as_mut().map_err(|fault| fault.clone());
        // The load may have been given up meanwhile.
        let _ = answer.send(module.and_then(|module| rows.read(module)));
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::keys;
    use quorate_core::memory::InMemoryState;

    use super::*;
    use crate::tables::PAGE_KEYS_MAX;

    const PAGES: usize = 2 * THREADS_MAX;

    /// Rows without a module, whose values are their keys.
    struct Fixture {
        keys: Vec<Vec<u8>>,
        state: InMemoryState,
        engine: Arc<Engine>,
    }

    impl Fixture {
        fn new() -> Self {
            let numbers = 0..PAGES * PAGE_KEYS_MAX - 1;
            let keys: Vec<_> = numbers.map(|number| format!("{number:06}").into_bytes()).collect();
            let entries = keys.iter().map(|key| (keys::module_entry(key), key[..].into()));
            let state = InMemoryState(entries.collect());
            let engine = Arc::new(Engine::new(quorate_engine::Config::default()).unwrap());
            Self { keys, state, engine }
        }

        fn reader(&self) -> TableReader<'_> {
            TableReader::new(&InMemoryState::default(), &self.engine, &[]).unwrap()
        }

        fn pages<'a>(&self, reader: &'a TableReader<'a>) -> LoadPages<'a> {
            let state = Arc::new(self.state.clone());
            LoadPages::start(reader, state, &self.engine, &Driver::node().unwrap()).unwrap()
        }
    }

    #[tokio::test]
    async fn pages_arrive_in_order_and_without_gaps() {
        let fixture = Fixture::new();
        let reader = fixture.reader();
        let mut pages = fixture.pages(&reader);
        let mut values = Vec::new();
        let mut next_start = Some(Vec::new());
        while let Some(page) = pages.next().await.unwrap() {
            let range = page.range.unwrap();
            assert_eq!(Some(range.start), next_start);
            next_start = range.end;
            values.extend(page.rows.into_iter().map(|row| row.value));
        }
        assert_eq!(next_start, None);
        assert!(values == fixture.keys);
    }

    #[tokio::test]
    async fn slow_target_stops_the_reading_and_closing_ends_the_threads() {
        let fixture = Fixture::new();
        let reader = fixture.reader();
        let mut pages = fixture.pages(&reader);
        pages.next().await.unwrap();
        assert!((1..=THREADS_MAX).contains(&pages.ahead.len()));
        pages.close().await;
        assert_eq!(Arc::strong_count(&fixture.engine), 1);
    }

    #[tokio::test]
    async fn fault_on_a_thread_fails_the_load() {
        let mut fixture = Fixture::new();
        fixture.state.0.insert(keys::ACTIVE_MODULE.to_vec(), b"damaged"[..].into());
        let expected = RowReader::new(&fixture.state, &*fixture.engine).unwrap_err();
        let reader = fixture.reader();
        assert_eq!(fixture.pages(&reader).next().await.unwrap_err(), expected);
    }
}
