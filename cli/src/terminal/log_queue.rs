//! Passes the log of a server to standard error through a queue, so that a reader who stops holds up no thread.
//!
//! A full queue drops its oldest lines, because the last lines before an exit say why the process ends. The crate
//! tracing-appender drops the newest ones instead, and limits only their number.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{mem, panic, thread};

use quorate_runtime::metrics::DROPPED_LOG_LINES;

use super::journal::LogStream;

/// Room for several thousand lines.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// A flush gives up if standard error takes no line for this long.
const FLUSH_PATIENCE: Duration = Duration::from_secs(3);

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Sends the log and the messages of panics through the queue from now on. Call [`flush`] before the process exits.
///
/// # Errors
/// If no thread can be started.
pub(crate) fn start() -> io::Result<()> {
    let queue = LogQueue::start(io::stderr())?;
    QUEUE.get_or_init(|| queue);
    panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// Writes a line to standard error. Never waits after [`start`].
pub(super) fn write(line: Vec<u8>) -> io::Result<()> {
    let Some(queue) = QUEUE.get() else { return io::stderr().write_all(&line) };
    queue.push(line);
    Ok(())
}

/// Waits until the queued lines are written, unless nobody reads them.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_PATIENCE);
    }
}

fn report_panic(info: &panic::PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {info}\n", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("stack backtrace:\n{backtrace}");
    }
    let _ = LogStream::detect().writer(tracing::Level::ERROR).write_all(text.as_bytes());
    // The panic may end the process.
    flush();
}

#[derive(Default)]
struct LogQueue {
    lines: Mutex<Lines>,
    /// Notified when a line is queued, and when one is written.
    changed: Condvar,
}

#[derive(Default)]
struct Lines {
    queued: VecDeque<Vec<u8>>,
    queued_bytes: usize,
    /// The number of lines that were ever queued.
    pushed: u64,
    /// The number of the last line that was written, counted like `pushed`.
    written: u64,
    /// Dropped lines that the log has not mentioned yet.
    dropped: u64,
}

impl Lines {
    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.queued.pop_front()?;
        self.queued_bytes -= line.len();
        Some(line)
    }
}

impl LogQueue {
    fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let for_thread = Arc::clone(&queue);
        thread::Builder::new()
            .name("quorate-stderr".to_owned())
            .spawn(move || for_thread.run(output))?;
        Ok(queue)
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: Vec<u8>) {
        let mut lines = self.lines();
        while lines.queued_bytes + line.len() > QUEUED_BYTES_MAX && lines.pop().is_some() {
            lines.dropped += 1;
            DROPPED_LOG_LINES.inc();
        }
        lines.pushed += 1;
        lines.queued_bytes += line.len();
        lines.queued.push_back(line);
        self.changed.notify_all();
    }

    /// Writes the lines to `output`, for as long as the process runs.
    fn run(&self, mut output: impl Write) {
        let mut lines = self.lines();
        loop {
            if let Some(line) = lines.pop() {
                let number = lines.pushed - lines.queued.len() as u64;
                drop(lines);
                // There is nobody to tell if this fails.
                let _ = output.write_all(&line);
                lines = self.lines();
                lines.written = number;
                self.changed.notify_all();
            } else if lines.dropped > 0 {
                let dropped = mem::take(&mut lines.dropped);
                drop(lines);
                tracing::warn!(
                    dropped,
                    "dropped log lines, because standard error was read too slowly"
                );
                lines = self.lines();
            } else {
                lines = self.changed.wait(lines).unwrap_or_else(PoisonError::into_inner);
            }
        }
    }

    /// Waits for the lines that are queued now. Gives up once none has been written for `patience`.
    fn flush(&self, patience: Duration) {
        let mut lines = self.lines();
        let last = lines.pushed;
        while lines.written < last {
            let before = lines.written;
            let waited =
                self.changed.wait_timeout_while(lines, patience, |lines| lines.written == before);
            match waited {
                Ok((later, wait)) if !wait.timed_out() => lines = later,
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn unread_queue_drops_its_oldest_lines_and_counts_them() {
        const LINES: usize = 10_000;
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(writer).unwrap();
        for number in 1..=LINES {
            queue.push(format!("{number:0999}\n").into_bytes());
        }
        // This returns although nobody reads.
        queue.flush(Duration::from_millis(10));

        let reading = thread::spawn(|| {
            let numbers = BufReader::new(reader).lines().map(|line| line.unwrap().parse().unwrap());
            numbers.take_while(|number| *number < LINES).collect::<Vec<usize>>()
        });
        queue.flush(Duration::from_secs(600));
        assert_eq!(queue.lines().written, LINES as u64);
        let before_last = reading.join().unwrap();
        assert!(before_last.is_sorted() && before_last.len() < LINES / 2);
        assert_eq!(before_last.len() + 1 + DROPPED_LOG_LINES.get() as usize, LINES);
    }
}
