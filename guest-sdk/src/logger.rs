//! Passes the lines of the crate `log` to the node, and with them those of `tracing`.

use std::fmt::Write as _;
use std::sync::{Mutex, MutexGuard, OnceLock};

use log::kv::{self, VisitSource};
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

fn crate_of(path: &str) -> &str {
    // For such short texts, a search by bytes needs less fuel than `split`.
    path.bytes().position(|byte| byte == b':').map_or(path, |end| &path[..end])
}

/// Returns the dependencies whose lines below `info` this call has dropped.
fn quiet_crates() -> MutexGuard<'static, Vec<String>> {
    static QUIET: Mutex<Vec<String>> = Mutex::new(Vec::new());
    QUIET.lock().expect("a panic ends the instance")
}

/// Appends the key-values of a line to its text, as `tracing` does with its fields.
struct Fields<'a>(&'a mut String);

impl<'kv> VisitSource<'kv> for Fields<'_> {
    fn visit_pair(&mut self, key: kv::Key<'kv>, value: kv::Value<'kv>) -> Result<(), kv::Error> {
        Ok(write!(self.0, " {key}={value:?}")?)
    }
}

impl Log for Logger {
    /// Some dependencies describe each token that they parse at the level `debug`, which costs fuel. A target does not
    /// tell them from the module's crate, so the answer is yes until a line has shown whose target it is.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        if metadata.level() <= log::Level::Info {
            return true;
        }
        let name = crate_of(metadata.target());
        // `tracing` reports each entry into a span under its own name.
        name != "tracing" && !quiet_crates().iter().any(|quiet| quiet == name)
    }

    fn log(&self, record: &Record<'_>) {
        // A line can have any target, but its path names the crate that wrote it.
        let target = record.target();
        let path = record.module_path().unwrap_or(target);
        let name = crate_of(path);
        let mut text = String::new();
        if name != crate_of(self.own_path) {
            if record.level() > log::Level::Info {
                let mut quiet = quiet_crates();
                if !quiet.iter().any(|quiet| quiet == name) {
                    quiet.push(name.to_owned());
                }
                return;
            }
            text.extend([name, ": "]);
        }
        if target != path {
            text.extend([target, ": "]);
        }
        // A value that cannot be formatted only cuts the line short.
        let _ = text.write_fmt(*record.args());
        let _ = record.key_values().visit(&mut Fields(&mut text));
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
