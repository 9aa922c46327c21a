//! Names that a release has offered, and that this build need not have.
//!
//! The frozen files never change, so the tests skip these names when they read them. The changelog lists each name that
//! is gone, and the page of the upgrade has its step.

use self::Name::{ConfigKey, Field, Metric, TypeScript, Usage};

#[derive(PartialEq, Eq)]
enum Name<'a> {
    /// The path of a field in an answer, without the positions in arrays. The whole path counts, because the same word
    /// can be a field of another type, or of a stored value.
    Field(&'a str),
    /// A family of metrics.
    Metric(&'a str),
    /// The table and the name of a configuration key.
    ConfigKey(&'a str, &'a str),
    /// A command or one of its flags, as a line of `command-line.txt` begins.
    Usage(&'a str),
    /// A line of `tests/names.ts` in the frozen project, without its comma. A type includes its members.
    TypeScript(&'a str),
}

const WITHDRAWN: &[Name<'static>] = &[
    // Second names from 0.1.0, which the recordings of releases up to 0.1.6 have.
    Field("/in-force"),
    Field("/history/manner"),
    Usage("quorate module search --steps default 10000"),
    // A test of 0.2.0 could state rules.
    TypeScript("testing.Call<any>"),
    TypeScript("testing.State"),
    TypeScript("testing.Step<any>"),
    TypeScript(r#"testing.Simulation<any, any>["rule"]"#),
    TypeScript(r#"testing.Simulation<any, any>["model"]"#),
];

/// Returns true if an answer may lack the field at this path, such as `/history/manner`. In the answer to `GET /metrics`,
/// each family is a field.
#[must_use]
pub fn is_field(path: &str) -> bool {
    WITHDRAWN.contains(&Field(path)) || WITHDRAWN.contains(&Metric(path.trim_start_matches('/')))
}

/// Returns true if a node may refuse this configuration key.
#[must_use]
pub fn is_config_key(table: &str, key: &str) -> bool {
    WITHDRAWN.contains(&ConfigKey(table, key))
}

/// Returns true if a line of `tests/names.ts` has a name that the library for TypeScript may lack.
#[must_use]
pub fn is_typescript_name(line: &str) -> bool {
    let name = line.trim().trim_end_matches(',');
    let owner = name.split_once('[').map_or(name, |(owner, _)| owner);
    WITHDRAWN.contains(&TypeScript(name)) || WITHDRAWN.contains(&TypeScript(owner))
}

/// Returns true if a line of `command-line.txt`, or the words of an example, use a withdrawn command or flag.
#[must_use]
pub fn is_usage(line: &str) -> bool {
    WITHDRAWN.iter().any(|name| {
        let Usage(usage) = name else { return false };
        let mut words = line.split([' ', '=']);
        // An example can have other words between those of the usage.
        usage.split(' ').all(|wanted| words.any(|word| word == wanted))
    })
}
