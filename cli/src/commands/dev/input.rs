//! Standard input of `quorate dev`: orders for the nodes, and answers to questions.

use std::future::pending;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::process::getpgrp;
use rustix::termios::{QueueSelector, tcflush, tcgetpgrp};
use tokio::sync::{Mutex, Notify, mpsc, oneshot};

use crate::error::Result;
use crate::options::{Format, GlobalArgs};
use crate::terminal::confirm::is_yes;
use crate::terminal::output::print;

const POLL_PAUSE: Duration = Duration::from_millis(50);
/// A terminal has no longer lines.
const LINE_BYTES_MAX: u64 = 4096;
const ORDERS_QUEUED_MAX: usize = 64;

/// An open question, which takes the next line that is no order.
type Question = oneshot::Sender<bool>;

pub(super) struct Input {
    orders: Mutex<mpsc::Receiver<String>>,
    questions: Sender<Question>,
    /// Held while a question is open, so that an answer belongs to the last one on the screen.
    asking: Mutex<()>,
    ready: Notify,
    has_services: bool,
}

impl Input {
    pub(super) fn open(has_services: bool) -> Self {
        let (sender, orders) = mpsc::channel(ORDERS_QUEUED_MAX);
        let (questions, asked) = channel();
        // Not a task: the end of the runtime would wait for the read.
        thread::spawn(move || pass_lines(&sender, &asked));
        Self {
            orders: Mutex::new(orders),
            questions,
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
        print("ready")?;
        if io::stdin().is_terminal() && options.output == Format::Text {
            eprintln!("type {} to stop or start a node", self.examples());
        }
        self.ready.notify_one();
        Ok(())
    }

    /// Waits for [`Self::announce_ready`]. An earlier order could keep the cluster from forming.
    pub(super) async fn ready(&self) {
        self.ready.notified().await;
    }

    /// Never returns after the end of the input. Cancel-safe.
    pub(super) async fn next_order(&self) -> String {
        let order = self.orders.lock().await.recv().await;
        match order {
            Some(order) => order,
            None => pending().await,
        }
    }

    /// Returns false without a terminal, and for a job in the background.
    pub(super) fn can_ask(&self) -> bool {
        tcgetpgrp(io::stdin()) == Ok(getpgrp())
    }

    /// Returns true if the user answers yes. Dropping the future takes the question back.
    pub(super) async fn ask(&self, question: &str) -> bool {
        let _asking = self.asking.lock().await;
        // Earlier input is no answer.
        let _ = tcflush(io::stdin(), QueueSelector::IFlush);
        let (sender, answer) = oneshot::channel();
        let is_open = self.questions.send(sender).is_ok();
        eprintln!("{question} [y/N]");
        is_open && answer.await == Ok(true)
    }
}

fn pass_lines(orders: &mpsc::Sender<String>, questions: &Receiver<Question>) {
    while let Some(line) = read_line() {
        let is_order = matches!(line.split_whitespace().next(), Some("stop" | "start"));
        let is_answer = !is_order
            && questions.try_iter().any(|question| question.send(is_yes(line.as_bytes())).is_ok());
        if !is_answer && !line.trim().is_empty() && orders.blocking_send(line).is_err() {
            return;
        }
    }
}

/// Returns `None` at the end of the input. Ctrl-D does not end a terminal.
fn read_line() -> Option<String> {
    let stdin = io::stdin();
    // SIGTTIN stops a job that reads in the background. A job can also be moved there while it reads, so
    // read only once a line has arrived.
    let is_background = || tcgetpgrp(&stdin).is_ok_and(|group| group != getpgrp());
    while stdin.is_terminal() && (is_background() || rustix::io::ioctl_fionread(&stdin) == Ok(0)) {
        thread::sleep(POLL_PAUSE);
    }
    let mut line = Vec::new();
    stdin.lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).ok()?;
    (!line.is_empty() || stdin.is_terminal()).then(|| String::from_utf8_lossy(&line).into_owned())
}
