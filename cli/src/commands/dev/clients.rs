//! Keeps the generated clients of a project up to date, after each deployment of `quorate dev --watch`.
//!
//! A project lists the files of its clients in Cargo.toml or package.json. Other code depends on the types in an
//! existing client, so the new version keeps two properties of the old one:
//!
//! - Its hooks for React, if it has any.
//! - Its *precision*. `Loose` has plain numbers, `Exact` has bigint for wide integers, and `Dates` also has dates for
//!   timestamps.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use quorate_generator::{Language, Precision};
use quorate_schema::Schema;

use crate::error::{CliError, Result};
use crate::library::expects_dates;
use crate::module_file::schema::no_schema;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientUpdate {
    Written,
    Unchanged,
}

/// Writes the client of the module `code` to `file`, whose extension chooses the language.
pub(super) fn update(file: &Path, code: &[u8]) -> Result<ClientUpdate> {
    let Ok(Some(schema)) = Schema::of_module(code) else {
        return Err(no_schema(&format!("{} needs a module with a schema", file.display())));
    };
    let default_precision = if expects_dates(code) { Precision::Dates } else { Precision::Exact };
    write_client(file, &schema, default_precision)
}

/// `default_precision` applies to a file that is new or empty.
fn write_client(
    file: &Path,
    schema: &Schema,
    default_precision: Precision,
) -> Result<ClientUpdate> {
    let name = file.display();
    let failed = |error| CliError::host(format!("cannot write {name}: {error}"));
    let mut language = language_of(file)?;
    let old = match fs::read_to_string(file) {
        Ok(old) => old,
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(failed(error)),
    };
    if Language::is_react_client(&old) {
        language = Language::React;
    }
    let precision = match Precision::of_client(&old) {
        Some(precision) => precision,
        None if !old.trim().is_empty() => {
            let text = format!("{name} is not a generated client, so it is not replaced");
            return Err(CliError::input(text).hint("name another file in `clients`"));
        }
        // As with `quorate generate react`, a new client with hooks always has dates.
        None if language == Language::React => Precision::Dates,
        None => default_precision,
    };

    let client = quorate_generator::client(schema, language, precision);
    let client = client.map_err(|error| CliError::input(format!("{name}: {error}")))?;
    if client == old {
        return Ok(ClientUpdate::Unchanged);
    }
    if let Some(directory) = file.parent() {
        fs::create_dir_all(directory).map_err(failed)?;
    }
    fs::write(file, client).map_err(failed)?;
    Ok(ClientUpdate::Written)
}

fn language_of(file: &Path) -> Result<Language> {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("ts" | "mts") => Ok(Language::TypeScript),
        Some("tsx") => Ok(Language::React),
        Some("py") => Ok(Language::Python),
        _ => {
            let name = file.display();
            Err(CliError::input(format!("the client {name} must end with .ts, .tsx or .py")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_keeps_its_precision_and_replaces_no_other_file() {
        let module = include_bytes!("../../../../modules/prebuilt/counter.wasm");
        let schema = Schema::of_module(module).ok().flatten().expect("it has a schema");
        let client = |precision| {
            quorate_generator::client(&schema, Language::TypeScript, precision).expect("a client")
        };
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web/counter.ts");
        let read = || fs::read_to_string(&file).expect("a file");

        for (precision, other) in
            [(Precision::Dates, Precision::Exact), (Precision::Exact, Precision::Dates)]
        {
            assert_eq!(write_client(&file, &schema, precision), Ok(ClientUpdate::Written));
            assert_eq!(read(), client(precision));
            // The file exists now, so a different default has no effect.
            assert_eq!(write_client(&file, &schema, other), Ok(ClientUpdate::Unchanged));
            fs::remove_file(&file).expect("a file");
        }

        // An outdated client is replaced, and keeps its precision.
        fs::write(&file, client(Precision::Loose) + "outdated").expect("a write");
        assert_eq!(write_client(&file, &schema, Precision::Dates), Ok(ClientUpdate::Written));
        assert_eq!(read(), client(Precision::Loose));

        // A `.ts` file with hooks keeps them. A new `.tsx` file gets hooks and dates.
        let hooks = quorate_generator::client(&schema, Language::React, Precision::Dates)
            .expect("a client");
        fs::write(&file, &hooks).expect("a write");
        assert_eq!(write_client(&file, &schema, Precision::Exact), Ok(ClientUpdate::Unchanged));
        let new = file.with_extension("tsx");
        assert_eq!(write_client(&new, &schema, Precision::Exact), Ok(ClientUpdate::Written));
        assert_eq!(fs::read_to_string(new).expect("a file"), hooks);

        fs::write(&file, "my own work").expect("a write");
        assert!(write_client(&file, &schema, Precision::Dates).is_err());
        assert_eq!(read(), "my own work");
    }
}
