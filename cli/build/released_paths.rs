//! Keeps the paths in a project's `sdk/` fixed, wherever their sources are in this workspace. The manifests of
//! users name these paths, so only the source of a path may change here.

/// The directory with the library and the templates for TypeScript. Its `sdk/` becomes that of a project.
pub(crate) const TYPESCRIPT: &str = "guest-sdk/typescript";

/// The directory of each crate in this workspace, and its released directory in `sdk/`.
pub(crate) const CRATES: [(&str, &str); 12] = [
    ("client", "client"),
    ("guest-sdk", "guest-sdk"),
    ("guest-sdk/macros", "guest-sdk/macros"),
    ("host/core", "host/core"),
    ("host/engine", "host/engine"),
    ("host/schema", "host/schema"),
    ("host/upgrade", "host/upgrade"),
    ("protocol", "protocol"),
    ("protocol/layout", "layout"),
    ("protocol/zmtp", "zmtp"),
    ("sim", "sim"),
    ("sim/cluster", "cluster"),
];

/// Returns the directory in `sdk/` for a crate of this workspace. A crate that no release has keeps its own.
pub(crate) fn of_crate(source: &str) -> &str {
    let row = CRATES.iter().find(|(listed, _)| *listed == source);
    row.map_or(source, |(_, released)| released)
}
