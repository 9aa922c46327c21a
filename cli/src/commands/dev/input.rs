//! Reads the standard input of `quorate dev`, which has both orders for the nodes (`stop 1`) and answers to questions.
//!
//! A single thread reads all lines. A line that begins with `stop`, `start` or `split` is an order. Any other line
//! answers the open question. If no question is open, that line is passed on as an order too, and `orders.rs` reports
//! it as invalid. Questions come from `--watch`, which asks before it deletes data.

use std::future::pending;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::sync::mpsc as std_mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::getpgrp;
use rustix::termios::{QueueSelector, tcflush, tcgetpgrp};
use serde_json::json;
use tokio::sync::{Mutex, Notify, mpsc, oneshot};

use crate::error::Result;
use crate::options::{Format, GlobalArgs};
use crate::terminal::confirm::is_yes;
use crate::terminal::output::{print_event, show_health_warnings};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest line that a terminal delivers.
const LINE_BYTES_MAX: u64 = 4096;
const ORDERS_QUEUED_MAX: usize = 64;

/// An open question. The reading thread sends true for yes. A question whose receiver is gone has been withdrawn.
type Question = oneshot::Sender<bool>;

pub(super) struct Input {
    orders: Mutex<mpsc::Receiver<String>>,
    questions: std_mpsc::Sender<Question>,
    /// Held while a question is open, so that an answer belongs to the last question on the screen.
    asking: Mutex<()>,
    /// Notified once `ready` has been printed.
    ready: Notify,
    /// True if orders name a service, and not just a node.
    has_services: bool,
}

impl Input {
    pub(super) fn open(has_services: bool) -> Self {
        let (order_sender, order_receiver) = mpsc::channel(ORDERS_QUEUED_MAX);
        let (question_sender, question_receiver) = std_mpsc::channel();
        // This is a thread and not a blocking task, because the runtime would wait for the read when it shuts down.
        thread::spawn(move || dispatch_lines(&order_sender, &question_receiver));
        Self {
            orders: Mutex::new(order_receiver),
            questions: question_sender,
            asking: Mutex::new(()),
            ready: Notify::new(),
            has_services,
        }
    }

    /// Returns examples of orders.
    pub(super) fn examples(&self) -> &'static str {
        if self.has_services {
            "`stop NAME`, `stop NAME/PARTITION` or `start NAME`"
        } else {
            "`stop 1`, `stop leader` or `start 1`"
        }
    }

    /// Prints `ready`, and tells a person which orders exist.
    pub(super) fn announce_ready(&self, options: &GlobalArgs) -> Result<()> {
        print_event(&json!({ "event": "ready" }), "ready", options)?;
        show_health_warnings();
        if io::stdin().is_terminal() && options.output == Format::Text {
            eprintln!("type {} to stop or start a node", self.examples());
            if self.has_services {
                eprintln!("type `split NAME` to double the partitions of a service");
            }
        }
        self.ready.notify_one();
        Ok(())
    }

    /// Waits for [`Self::announce_ready`]. An earlier order could keep the cluster from forming.
    pub(super) async fn wait_until_ready(&self) {
        self.ready.notified().await;
    }

    /// Waits for the next order. After the end of the input, waits forever. Cancel-safe.
    pub(super) async fn next_order(&self) -> String {
        let order = self.orders.lock().await.recv().await;
        match order {
            Some(order) => order,
            None => pending().await,
        }
    }

    /// Returns true if this process is in the foreground of a terminal.
    pub(super) fn can_ask(&self) -> bool {
        tcgetpgrp(io::stdin()) == Ok(getpgrp())
    }

    /// Returns true if the user answers yes. Dropping the future withdraws the question.
    pub(super) async fn ask(&self, question: &str) -> bool {
        let _asking = self.asking.lock().await;
        // Discards what the user typed before the question appeared.
        let _ = tcflush(io::stdin(), QueueSelector::IFlush);
        let (sender, answer) = oneshot::channel();
        let is_open = self.questions.send(sender).is_ok();
        eprintln!("{question} [y/N]");
        is_open && answer.await == Ok(true)
    }
}

/// The loop of the reading thread.
fn dispatch_lines(orders: &mpsc::Sender<String>, questions: &std_mpsc::Receiver<Question>) {
    while let Some(line) = read_line() {
        let is_order = matches!(line.split_whitespace().next(), Some("stop" | "start" | "split"));
        if !is_order && answer_open_question(&line, questions) {
            continue;
        }
        if line.trim().is_empty() {
            continue;
        }
        if orders.blocking_send(line).is_err() {
            return;
        }
    }
}

/// Returns false if no question is open. Skips questions that have been withdrawn.
fn answer_open_question(line: &str, questions: &std_mpsc::Receiver<Question>) -> bool {
    let answer = is_yes(line.as_bytes());
    for question in questions.try_iter() {
        if question.send(answer).is_ok() {
            return true;
        }
    }
    false
}

/// Returns `None` at the end of the input. A terminal has no end, even after Ctrl-D.
fn read_line() -> Option<String> {
    let stdin = io::stdin();
    while stdin.is_terminal() && !can_read_at_once(&stdin) {
        thread::sleep(POLL_INTERVAL);
    }
    let mut line = Vec::new();
    stdin.lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).ok()?;
    if line.is_empty() && !stdin.is_terminal() {
        return None;
    }
    Some(String::from_utf8_lossy(&line).into_owned())
}

/// A background job that reads from its terminal is stopped by SIGTTIN, and all nodes with it. The shell can also
/// move the job to the background during a read. So a read begins only in the foreground, once a line has arrived.
fn can_read_at_once(terminal: &io::Stdin) -> bool {
    let is_background = tcgetpgrp(terminal).is_ok_and(|group| group != getpgrp());
    // `ioctl_fionread` returns the number of bytes that wait to be read.
    !is_background && rustix::io::ioctl_fionread(terminal) != Ok(0)
}
