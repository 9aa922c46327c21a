//! Progress bar on standard error.

use std::cell::RefCell;
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use indicatif::{ProgressStyle, WeakProgressBar};
use quorate_operator::Progress;
use quorate_operator::escape::one_line;

use crate::options::{Format, GlobalArgs};

/// The interval at which the spinner is redrawn.
const TICK: Duration = Duration::from_millis(200);

thread_local! {
    /// The bar that has begun a task most recently.
    static CURRENT_BAR: RefCell<WeakProgressBar> = RefCell::default();
}

/// Writes a line to standard error, without garbling a progress bar of this thread.
pub(crate) fn print_above_bar(line: &str) {
    // Standard error may be closed, as after `2>&1 | head`.
    let print = || drop(writeln!(std::io::stderr(), "{}", one_line(line)));
    match CURRENT_BAR.with_borrow(WeakProgressBar::upgrade) {
        Some(bar) => bar.suspend(print),
        None => print(),
    }
}

/// Shows nothing if standard error is not a terminal, or if the output is JSON.
#[derive(Debug)]
pub(crate) struct ProgressBar {
    bar: indicatif::ProgressBar,
}

impl ProgressBar {
    pub(crate) fn new(options: &GlobalArgs) -> Self {
        let is_shown = std::io::stderr().is_terminal() && options.output == Format::Text;
        if !is_shown {
            return Self { bar: indicatif::ProgressBar::hidden() };
        }
        Self { bar: indicatif::ProgressBar::no_length() }
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }
}

impl Progress for ProgressBar {
    fn is_shown(&self) -> bool {
        !self.bar.is_hidden()
    }

    /// A `length` of 0 means that it is unknown. Then only a spinner and the message are shown.
    fn begin(&self, length: u64, task: &'static str) {
        let template = match length {
            0 => "{spinner} {wide_msg}",
            _ => "{spinner} {msg} [{bar:30}] {pos}/{len}",
        };
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        self.bar.reset();
        self.bar.set_style(style);
        self.bar.set_length(length);
        self.bar.set_message(task);
        if self.is_shown() {
            CURRENT_BAR.set(self.bar.downgrade());
            self.bar.enable_steady_tick(TICK);
        }
    }

    fn set_position(&self, position: u64) {
        self.bar.set_position(position);
    }

    fn set_message(&self, message: String) {
        self.bar.set_message(message);
    }

    /// Removes the bar from the terminal.
    fn end(&self) {
        self.bar.finish_and_clear();
    }
}
