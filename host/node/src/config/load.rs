//! Reads a configuration from a file, environment variables and flags. Later ones override earlier
//! ones.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::Deserialize as _;
use toml::de::{DeTable, DeValue, Deserializer};
use toml::{Table, Value};

use super::diagnose::{excerpt, lines_around, misleading_character};
use super::validate::violations;
use super::{Config, Error, Problem};

/// Maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 256 << 10;
/// Prefix of the variables that set a key.
const VARIABLE_PREFIX: &str = "QUORATE_";

/// The sources of a configuration.
#[derive(Debug, Clone, Default)]
pub struct Layers {
    pub file: Option<PathBuf>,
    /// Later ones override earlier ones: first those of [`environment`], then the flags.
    pub overrides: Vec<Override>,
}

/// A key that a variable or a flag sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Override {
    /// The key with its table, such as `raft.heartbeat-interval`.
    pub key: String,
    /// The value as text. Numbers and booleans are converted.
    pub value: String,
    pub origin: Origin,
}

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Default,
    File(PathBuf),
    /// The name of an environment variable.
    Variable(String),
    Flag(String),
}

/// The effective value of one key, and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The key with its table.
    pub key: String,
    /// The value in TOML syntax.
    pub value: String,
    pub origin: Origin,
}

/// A valid configuration.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub config: Config,
    settings: Vec<Setting>,
}

impl Loaded {
    /// Returns all keys that have a value, sorted.
    pub fn settings(&self) -> &[Setting] {
        &self.settings
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => path.display().fmt(f),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag(flag) => write!(f, "flag {flag}"),
        }
    }
}

/// Finds the settings in `variables`, which are usually those of [`std::env::vars_os`].
///
/// The name of such a variable has the table and the key, with two underscores between them:
/// `QUORATE_RAFT__HEARTBEAT_INTERVAL`.
///
/// # Errors
/// If the value is not UTF-8, or if a name has only one underscore after the table.
pub fn environment(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<Override>, Error> {
    let default_tables = defaults();
    let mut overrides = Vec::new();
    for (name, value) in variables {
        let Some(name) = name.to_str().filter(|name| name.starts_with(VARIABLE_PREFIX)) else {
            continue;
        };
        let without_prefix = name[VARIABLE_PREFIX.len()..].to_ascii_lowercase();
        if !without_prefix.contains("__") {
            refuse_missing_underscore(name, &without_prefix, &default_tables)?;
            // The variable is not a setting. For example, QUORATE_ENDPOINTS is for the CLI.
            continue;
        }
        let parts: Vec<_> = without_prefix.split("__").map(|part| part.replace('_', "-")).collect();
        let Some(value) = value.to_str() else {
            let message = format!("the value of {name} is not UTF-8");
            return Err(Problem { message, place: None, hint: None }.into());
        };
        overrides.push(Override {
            key: parts.join("."),
            value: value.to_owned(),
            origin: Origin::Variable(name.to_owned()),
        });
    }
    overrides.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(overrides)
}

/// Fails for a variable such as `QUORATE_RAFT_LOG_KEEP`, which was meant to be `QUORATE_RAFT__LOG_KEEP`.
/// `without_prefix` is the rest of its name in lower case, here `raft_log_keep`.
///
/// The name is refused only if it matches a key in `tables`, the default configuration. Other names must pass, because
/// Kubernetes sets variables such as `QUORATE_RAFT_PORT` for a service `quorate-raft`.
fn refuse_missing_underscore(
    name: &str,
    without_prefix: &str,
    tables: &Table,
) -> Result<(), Error> {
    if let Some((table, key)) = without_prefix.split_once('_')
        && has_key(tables, table, &key.replace('_', "-"))
    {
        let table = table.to_ascii_uppercase();
        let key = key.to_ascii_uppercase();
        let message = format!("{name} is not a setting");
        let hint = format!("use two underscores after the table: QUORATE_{table}__{key}");
        return Err(Problem { message, place: None, hint: Some(hint) }.into());
    }
    Ok(())
}

/// Returns a warning for each variable that is ignored because an underscore is missing. For example,
/// `QUORATE_NODE_ID` was meant to be `QUORATE_NODE__ID`.
///
/// [`environment`] refuses this mistake only for keys that have a default, and `node.id` has none. An earlier release
/// started with such a variable, so an error instead of the warning would stop a node after its upgrade.
pub fn ignored_variables(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Vec<String> {
    let warning = |(name, value): (OsString, OsString)| {
        let name = name.to_str().filter(|name| !name.contains("__"))?;
        let (table, key) = name.strip_prefix(VARIABLE_PREFIX)?.split_once('_')?;
        let meant = Override {
            key: format!("{table}.{key}").to_ascii_lowercase().replace('_', "-"),
            value: value.into_string().ok()?,
            origin: Origin::Variable(name.to_owned()),
        };
        // Try the setting on an empty table. If it is refused, the variable probably belongs to something else.
        add_override(&meant, &mut Table::new()).ok()?;
        Some(format!("{name} is ignored; the setting has two underscores: QUORATE_{table}__{key}"))
    };
    variables.into_iter().filter_map(warning).collect()
}

/// Returns true if `key` is a key of `table` in `tables`, or starts with one, as `peers-3` starts with `peers`.
fn has_key(tables: &Table, table: &str, key: &str) -> bool {
    let Some(settings) = tables.get(table).and_then(Value::as_table) else { return false };
    let is_prefix = |known: &String| {
        key.strip_prefix(known.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    settings.keys().any(is_prefix)
}

/// Reads and checks a configuration. Reads no file but the one in `layers`, and writes none.
///
/// # Errors
/// All violated rules at once, with their locations. If the file, a variable or a flag cannot be parsed, only the first
/// such problem is reported.
pub fn load(layers: &Layers) -> Result<Loaded, Error> {
    let file = match &layers.file {
        Some(path) => Some((path.as_path(), read(path)?)),
        None => None,
    };
    let file = file.as_ref().map(|(path, text)| (*path, text.as_str()));

    let mut merged = Table::new();
    // The source that has set each key, by its dotted name, such as `raft.log-keep`.
    let mut origins = BTreeMap::new();
    if let Some((path, text)) = file {
        merged = parse(path, text)?;
        for (key, _) in leaves(&merged) {
            origins.insert(key, Origin::File(path.to_path_buf()));
        }
    }
    for change in &layers.overrides {
        add_override(change, &mut merged)?;
        origins.insert(change.key.clone(), change.origin.clone());
    }
    let mut config = Config::deserialize(merged).map_err(|error| {
        // Each source is valid alone. Two of them can still disagree whether a key is a table.
        let message = error.message().to_owned();
        Problem { message, place: None, hint: None }
    })?;
    resolve_paths(&mut config, &origins);

    check(&config, &origins, file)?;
    let settings = settings(&config, &origins);
    Ok(Loaded { config, settings })
}

/// Fails with all rules that `config` violates, each with its location. `file` has the path and the text of the file.
fn check(
    config: &Config,
    origins: &BTreeMap<String, Origin>,
    file: Option<(&Path, &str)>,
) -> Result<(), Error> {
    let mut problems = Vec::new();
    for violation in violations(config) {
        let place = location(&violation.keys, origins, file);
        problems.push(Problem { message: violation.message, place, hint: violation.hint });
    }
    if problems.is_empty() { Ok(()) } else { Err(Error::new(problems)) }
}

/// Makes the relative paths that come from the file relative to the file's directory.
fn resolve_paths(config: &mut Config, origins: &BTreeMap<String, Origin>) {
    let paths = [
        ("security.identity", &mut config.security.identity),
        ("users.keys", &mut config.users.keys),
    ];
    for (key, value) in paths {
        if let Some(Origin::File(file)) = origins.get(key)
            && let Some(directory) = file.parent()
            && let Some(path) = value
        {
            *path = directory.join(&*path);
        }
    }
}

/// Reads the file as text. The path `-` stands for standard input.
fn read(path: &Path) -> Result<String, Error> {
    let shown = path.display();
    let fail = |message: String, hint: &str| -> Error {
        Problem { message, place: None, hint: Some(hint.to_owned()) }.into()
    };
    let mut bytes = Vec::new();
    let is_standard_input = path == Path::new("-");
    File::open(if is_standard_input { Path::new("/dev/stdin") } else { path })
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| {
            let hint = "`quorate config default` prints a file to start from";
            fail(format!("cannot read {shown}: {error}"), hint)
        })?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let message = format!("{shown} is longer than {} KiB", FILE_BYTES_MAX >> 10);
        return Err(fail(message, "this does not look like a configuration file"));
    }
    quorate_runtime::text::decode(&bytes).map_err(|problem| {
        fail(format!("{shown}:{}: {problem}", problem.line), "save the file as UTF-8")
    })
}

fn parse(path: &Path, text: &str) -> Result<Table, Error> {
    let refused = |error: toml::de::Error| -> Error {
        let message = error.message().replace('\n', ", ");
        let place = error.span().map(|span| excerpt(path, text, span));
        let place = place.or_else(|| Some(format!("--> {}", path.display())));
        let lines = error.span().map(|span| lines_around(text, span));
        Problem { message, place, hint: lines.and_then(misleading_character) }.into()
    };
    let document = DeTable::parse(text).map_err(refused)?;
    // This `Config` is dropped. It finds wrong keys and types now, while an error can still name its line.
    Config::deserialize(Deserializer::from(document.clone())).map_err(refused)?;
    Table::deserialize(Deserializer::from(document)).map_err(refused)
}

/// Checks one override and adds it to `merged`.
fn add_override(change: &Override, merged: &mut Table) -> Result<(), Error> {
    let refuse = |message: String| Problem {
        message: format!("{}: {message}", change.key),
        place: Some(format!("--> {}", change.origin)),
        hint: misleading_character(&change.value),
    };
    let parts: Vec<&str> = change.key.split('.').collect();
    let value = convert(&parts, &change.value);
    // Check a configuration with only this key, so that an error names the right variable or flag.
    let mut alone = Table::new();
    insert(&mut alone, &parts, value.clone());
    Config::deserialize(alone).map_err(|error| refuse(error.message().replace('\n', ", ")))?;
    insert(merged, &parts, value);
    Ok(())
}

/// `parts` is a key split at its dots. Creates the tables on the way.
fn insert(table: &mut Table, parts: &[&str], value: Value) {
    match parts {
        [] => {}
        [key] => {
            table.insert((*key).to_owned(), value);
        }
        [key, rest @ ..] => {
            let inner = table.entry(*key).or_insert_with(|| Value::Table(Table::new()));
            if let Value::Table(inner) = inner {
                insert(inner, rest, value);
            }
        }
    }
}

/// Converts the text of an override to the type of the key's default. If that fails, it stays a string, so that
/// deserializing it gives an error with the expected type.
fn convert(parts: &[&str], text: &str) -> Value {
    let mut defaults = Value::Table(defaults());
    if let Some(Value::Table(node)) = defaults.get_mut("node") {
        // These keys have no default. Any integer will do to show their type.
        node.extend(["id", "seat"].map(|key| (key.to_owned(), Value::Integer(1))));
    }
    let default = parts.iter().try_fold(&defaults, |table, key| table.get(*key));
    let converted = match default {
        Some(Value::Integer(_)) => text.parse().ok().map(Value::Integer),
        Some(Value::Boolean(_)) => text.parse().ok().map(Value::Boolean),
        _ => None,
    };
    converted.unwrap_or_else(|| Value::String(text.to_owned()))
}

fn defaults() -> Table {
    Table::try_from(Config::default()).expect("the defaults are plain values")
}

/// Describes, for an error message, where one of `keys` was set. Names a variable or flag if there is one, and
/// otherwise shows the line of the file.
fn location(
    keys: &[String],
    origins: &BTreeMap<String, Origin>,
    file: Option<(&Path, &str)>,
) -> Option<String> {
    if let Some(who) = keys.iter().find_map(|key| variable_or_flag(key, origins)) {
        return Some(format!("--> {who}"));
    }
    let (path, text) = file?;
    let span = keys.iter().find_map(|key| span(text, key))?;
    Some(excerpt(path, text, span))
}

/// Returns a variable or flag that sets `key`. If `key` is a table, any key in it counts.
fn variable_or_flag<'a>(key: &str, origins: &'a BTreeMap<String, Origin>) -> Option<&'a Origin> {
    let table = format!("{key}.");
    origins
        .iter()
        .filter(|(other, _)| other.as_str() == key || other.starts_with(&table))
        .map(|(_, origin)| origin)
        .find(|origin| matches!(origin, Origin::Variable(_) | Origin::Flag(_)))
}

/// Returns the bytes of `text` that an error about `key` points at: its value, or its name if it is a table.
fn span(text: &str, key: &str) -> Option<Range<usize>> {
    let document = DeTable::parse(text).ok()?;
    let mut table = document.get_ref();
    let mut parts = key.split('.').peekable();
    while let Some(part) = parts.next() {
        let (name, value) = table.iter().find(|(name, _)| name.get_ref() == part)?;
        match (parts.peek(), value.get_ref()) {
            (None, DeValue::Table(_)) => return Some(name.span()),
            (None, _) => return Some(value.span()),
            (Some(_), DeValue::Table(inner)) => table = inner,
            (Some(_), _) => return None,
        }
    }
    None
}

fn settings(config: &Config, origins: &BTreeMap<String, Origin>) -> Vec<Setting> {
    let table = Table::try_from(config).expect("a configuration is made of plain values");
    let setting = |(key, value): (String, Value)| {
        let origin = origins.get(&key).cloned().unwrap_or(Origin::Default);
        Setting { key, value: value.to_string(), origin }
    };
    leaves(&table).into_iter().map(setting).collect()
}

/// Returns each value that is not a table, with its dotted key.
fn leaves(table: &Table) -> Vec<(String, Value)> {
    let mut found = Vec::new();
    for (key, value) in table {
        match value {
            Value::Table(inner) => {
                for (inner_key, leaf) in leaves(inner) {
                    found.push((format!("{key}.{inner_key}"), leaf));
                }
            }
            _ => found.push((key.clone(), value.clone())),
        }
    }
    found
}
