//! Passes the lines of the crate `log` to the node, and with them those of `tracing`.

use std::sync::OnceLock;

use log::{LevelFilter, Log, Metadata, Record};

use crate::export::wasm::Imports;
use crate::host::{Host as _, Level};

/// `own_path` is a path in the module's crate, such as `shop::orders`.
pub(crate) fn install(own_path: &'static str) {
    static LOGGER: OnceLock<Logger> = OnceLock::new();
    // This fails only if a dependency has set a logger while the module was built.
    if log::set_logger(LOGGER.get_or_init(|| Logger { own_path })).is_ok() {
        log::set_max_level(LevelFilter::Trace);
    }
}

struct Logger {
    own_path: &'static str,
}

impl Logger {
    fn is_own(&self, path: &str) -> bool {
        crate_of(path) == crate_of(self.own_path)
    }
}

fn crate_of(path: &str) -> &str {
    path.split(':').next().unwrap_or(path)
}

impl Log for Logger {
    /// Some dependencies log each token that they parse at the level `debug`, and each line costs fuel.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::Level::Info || self.is_own(metadata.target())
    }

    fn log(&self, record: &Record<'_>) {
        // A line can have any target, but its path names the crate that wrote it.
        let path = record.module_path().unwrap_or_else(|| record.target());
        let text = if self.is_own(path) {
            record.args().to_string()
        } else if self.enabled(record.metadata()) {
            format!("{}: {}", crate_of(path), record.args())
        } else {
            return;
        };
        let level = match record.level() {
            log::Level::Error => Level::Error,
            log::Level::Warn => Level::Warn,
            log::Level::Info => Level::Info,
            log::Level::Debug => Level::Debug,
            log::Level::Trace => Level::Trace,
        };
        Imports.log(level, &text);
    }

    fn flush(&self) {}
}
