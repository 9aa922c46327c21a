//! `quorate version`.

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Examples:
  quorate version
  quorate version -o json";

pub(crate) fn run(options: &GlobalArgs) -> Result {
    let version = env!("CARGO_PKG_VERSION");
    let json = serde_json::json!({ "version": version });
    print_result(&json, |_| format!("quorate {version}"), options)
}
