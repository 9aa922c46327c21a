//! Edits the text of the file `clients`, which has a line `NAME PUBLIC-KEY RIGHTS` for each client and operator. All
//! other lines, such as comments, stay as they are. `cluster_folder.rs` reads and writes the file.

/// The text of a file without clients.
pub(super) const EMPTY: &str =
    "# A client for each line: name, public key, and what it may send.\n";

/// Returns the names in the order of their lines.
pub(super) fn names(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(name_in_line)
}

/// Appends the line of a client. `rights` is a list such as `command,query`.
pub(super) fn with_client(text: &str, name: &str, public_key: &str, rights: &str) -> String {
    let line_end = if text.ends_with('\n') { "" } else { "\n" };
    format!("{text}{line_end}{name} {public_key} {rights}\n")
}

pub(super) fn without_client(text: &str, name: &str) -> String {
    text.split_inclusive('\n').filter(|line| name_in_line(line) != Some(name)).collect()
}

/// Returns `None` for a comment or an empty line.
fn name_in_line(line: &str) -> Option<&str> {
    line.split_whitespace().next().filter(|name| !name.starts_with('#'))
}
