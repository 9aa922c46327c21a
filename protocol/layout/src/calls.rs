//! Recognises the *reserved* commands and queries, which have the form `{"quorate.NAME":...}`. The library or the node
//! handles them, and the module's author never sees them. [`messages`](crate::messages) has the JSON of most.

/// Begins a reserved call that Quorate's own programs send.
pub const RESERVED_CALL: &[u8] = br#"{"quorate."#;
/// Begins each attempt at a typed job, and each report of its worker. The name of the jobs follows.
pub const JOB_CALL: &[u8] = br#"{"quorate.jobs."#;
/// Begins the name of the function that takes these reports, such as `quorate.jobs.mails`. A report is JSON,
/// whatever codec the module has.
pub const JOB_FUNCTION: &str = "quorate.jobs.";
/// The query in which a cluster describes itself. A node answers it.
pub const DESCRIBE_QUERY: &[u8] = br#"{"quorate.describe":null}"#;
/// Begins the queries that list and run a module's invariants (host/upgrade/src/invariants.rs).
pub const INVARIANTS_QUERY: &str = r#"{"quorate.invariants":"#;

const RELAY_COMMANDS: [&str; 3] = ["quorate.deliver", "quorate.acknowledge", "quorate.route"];
const RELAY_QUERY: &str = "quorate.batch";
const AFTER_QUERY: &str = r#"{"quorate.after":"#;

pub fn is_reserved(payload: &[u8]) -> bool {
    payload.starts_with(RESERVED_CALL)
}

pub fn is_relay_command(payload: &[u8]) -> bool {
    RELAY_COMMANDS.iter().any(|name| calls(payload, name))
}

/// Returns an upper bound for the number of the author's handlers that a command runs for messages and their refusals.
/// The library gives each of them a later microsecond, which the host must leave free.
pub fn handlers_max(payload: &[u8]) -> u64 {
    /// The JSON of a message, or of a refusal, is at least this long.
    const ITEM_BYTES_MIN: u64 = 32;
    let batch_max = u64::from(crate::messages::BATCH_MESSAGES_MAX);
    if !is_reserved(payload) {
        0
    } else if calls(payload, "quorate.deliver") || calls(payload, "quorate.acknowledge") {
        batch_max.min(payload.len() as u64 / ITEM_BYTES_MIN)
    } else if calls(payload, "quorate.return") {
        batch_max
    } else {
        0
    }
}

/// Returns the name of the command or query that a relay calls with this payload.
pub fn relay_function(payload: &[u8]) -> Option<&'static str> {
    RELAY_COMMANDS.into_iter().chain([RELAY_QUERY]).find(|name| calls(payload, name))
}

fn calls(payload: &[u8], name: &str) -> bool {
    let rest = payload.strip_prefix(b"{\"").and_then(|rest| rest.strip_prefix(name.as_bytes()));
    rest.is_some_and(|rest| rest.starts_with(b"\""))
}

/// Returns the query that a node answers once it has applied a log entry after `index`.
pub fn after_query(index: u64) -> Vec<u8> {
    format!("{AFTER_QUERY}{index}}}").into_bytes()
}

/// The reverse of [`after_query`]. Returns `None` for any other payload.
pub fn index_in_after_query(payload: &[u8]) -> Option<u64> {
    let digits = payload.strip_prefix(AFTER_QUERY.as_bytes())?.strip_suffix(b"}")?;
    str::from_utf8(digits).ok()?.parse().ok()
}
