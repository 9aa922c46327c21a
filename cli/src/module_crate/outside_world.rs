//! Names the crates of a module that read a clock or need a forbidden import, with the line to write instead.

use std::collections::BTreeMap;

use quorate_engine::Callers;

/// On `wasm32-unknown-unknown`, the clocks of the standard library have no import. They panic with the first message.
/// jiff does not call them, but panics with the second.
const CLOCK_PANICS: [&[u8]; 2] =
    [b"time not implemented on this platform", b"getting the current time in wasm32"];
const CLOCKS: [&str; 2] = ["Instant", "SystemTime"];
const STANDARD_CRATES: [&str; 3] = ["std", "core", "alloc"];
/// These crates only call a browser on behalf of others.
const BROWSER_CRATES: [&str; 3] = ["js_sys", "wasm_bindgen", "web_sys"];

/// Returns true if the module contains the code of a clock. That code may never run.
pub(super) fn may_read_clock(code: &[u8]) -> bool {
    CLOCK_PANICS.iter().any(|panic| code.windows(panic.len()).any(|window| window == *panic))
}

pub(super) fn clock_warning(uses: Option<&OutsideUses>) -> String {
    let mut warning =
        "warning: the module can read a clock; that works in a test, but traps on a node"
            .to_owned();
    let causes = uses.map(|uses| uses.causes(is_clock)).unwrap_or_default();
    for cause in &causes {
        warning +=
            &format!("\n  {}\n    hint: {}", cause.describe("reads it"), cause.clock_advice());
    }
    if causes.is_empty() {
        warning += "\n  hint: take the time from `cx.time()`";
    }
    warning
}

fn is_clock(function: &str) -> bool {
    let of_clock = |clock| function.contains(&format!("std::time::{clock}"));
    let reads = function.ends_with("::now") || function.ends_with("::elapsed");
    CLOCKS.iter().any(of_clock) && reads || function.starts_with("jiff::now::")
}

/// The calls of a module that was built without inlining.
pub(super) struct OutsideUses {
    callers: Callers,
    /// The crates that the author has written.
    own_crates: Vec<String>,
}

impl OutsideUses {
    pub(super) fn new(callers: Callers, own_crates: Vec<String>) -> Self {
        Self { callers, own_crates }
    }

    /// Says which crates need those of `imports` that nodes do not have. `None` if no crate is found.
    pub(super) fn describe_imports(&self, imports: &[String]) -> Option<String> {
        let is_forbidden = |name: &str| {
            !name.starts_with("quorate.") && imports.iter().any(|import| import == name)
        };
        let describe = |cause: &Cause<'_>| {
            format!("{}:\n  {}", cause.describe("needs such an import"), cause.import_advice())
        };
        let lines: Vec<_> = self.causes(is_forbidden).iter().map(describe).collect();
        if lines.is_empty() { None } else { Some(lines.join("\n")) }
    }

    /// Returns one cause for each crate through which the author's code reaches a target.
    fn causes(&self, is_target: impl Fn(&str) -> bool) -> Vec<Cause<'_>> {
        let is_own = |function: &str| {
            crate_of(function).is_some_and(|name| self.own_crates.iter().any(|own| own == name))
        };
        let mut causes = BTreeMap::new();
        for chain in self.callers.chains(is_own, &is_target) {
            let cause = Cause { chain, begins_in_own_code: true };
            causes.entry(cause.culprit()).or_insert(cause);
        }
        // A call through a trait object breaks the chain. The crate that makes the last call is still known.
        for chain in self.callers.chains(|function| crate_of(function).is_some(), &is_target) {
            let is_explained = causes.values().any(|cause| cause.passes(crate_of(chain[0])));
            if !is_explained {
                let cause = Cause { chain, begins_in_own_code: false };
                causes.insert(cause.culprit(), cause);
            }
        }
        causes.into_values().collect()
    }
}

/// A chain of calls that ends with a clock or an import.
struct Cause<'a> {
    chain: Vec<&'a str>,
    begins_in_own_code: bool,
}

impl<'a> Cause<'a> {
    /// Returns the first function of a dependency. `None` if the author's code makes the call itself.
    fn entry(&self) -> Option<&'a str> {
        let functions = &self.chain[usize::from(self.begins_in_own_code)..self.chain.len() - 1];
        functions.iter().copied().find(|function| crate_of(function).is_some())
    }

    fn culprit(&self) -> Option<&'a str> {
        crate_of(self.entry()?)
    }

    fn passes(&self, name: Option<&str>) -> bool {
        self.chain.iter().any(|function| crate_of(function) == name)
    }

    fn describe(&self, does: &str) -> String {
        let caller = self.chain[0];
        match self.entry().zip(self.culprit()) {
            Some((entry, name)) if self.begins_in_own_code => {
                format!("the crate {name} {does}, when `{caller}` calls `{entry}`")
            }
            Some((entry, name)) => format!("the crate {name} {does}, in `{entry}`"),
            None => format!("`{caller}` {does}, with `{}`", self.chain[self.chain.len() - 1]),
        }
    }

    fn clock_advice(&self) -> &'static str {
        match self.culprit() {
            None => "write `cx.time()`",
            Some("chrono") => {
                "write `chrono::DateTime::from_timestamp_micros(cx.time().as_micros() as i64)`"
            }
            Some("time") => {
                "write `time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(cx.time().as_micros()) * 1000)`"
            }
            Some("jiff") => {
                "write `jiff::Timestamp::from_microsecond(cx.time().as_micros() as i64)`"
            }
            Some("uuid") => "write `cx.uuid_v7()`",
            Some(_) => {
                "if that code runs, use a function of the crate that takes the time, and give it `cx.time()`"
            }
        }
    }

    fn import_advice(&self) -> String {
        let import = self.chain[self.chain.len() - 1];
        // `uuid` and `web-time` import a browser's `now` themselves.
        let reads_clock = import.contains(".__wbg_now_")
            || self.chain.iter().any(|function| function.contains("js_sys::Date"));
        if import.starts_with("env.__getrandom") {
            "run `quorate module update-sdk`, which brings replicated random numbers".to_owned()
        } else if self.passes(Some("getrandom")) {
            "turn off the feature `js` of getrandom; `cargo tree -e features -i getrandom@0.2 --target \
             wasm32-unknown-unknown` shows which crate turns it on"
                .to_owned()
        } else if reads_clock {
            format!("it reads the clock or the time zone of a browser; {}", self.clock_advice())
        } else if let Some(name) = self.culprit() {
            format!("avoid that call, or try `cargo add {name} --no-default-features`")
        } else {
            "remove that call".to_owned()
        }
    }
}

/// Returns the crate of a function, from a name such as `chrono::Utc::now` or `<u8 as rand::Fill>::fill`.
/// `None` for an import, and for the crates that only act on behalf of their callers.
fn crate_of(function: &str) -> Option<&str> {
    let paths = function.split(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':'));
    let crates =
        paths.filter_map(|path| Some(path.split_once("::")?.0)).filter(|name| !name.is_empty());
    // Later paths of a plain function are its generic arguments.
    let candidates = if function.starts_with('<') { 2 } else { 1 };
    crates
        .take(candidates)
        .find(|name| !STANDARD_CRATES.contains(name) && !BROWSER_CRATES.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_names_its_crate() {
        for (function, expected) in [
            ("chrono::offset::utc::Utc::now", Some("chrono")),
            ("<governor::Clock as core::default::Default>::default", Some("governor")),
            ("<alloc::string::String as rand::Fill>::fill", Some("rand")),
            ("<std::time::Instant>::now", None),
            ("core::ptr::drop_in_place::<mine::Order>", None),
            ("js_sys::Date::new_0", None),
            ("env.now", None),
        ] {
            assert_eq!(crate_of(function), expected, "{function}");
        }
    }
}
