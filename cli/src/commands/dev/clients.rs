//! Keeps the generated clients of a project up to date, after each deployment of `quorate dev --watch`.
//!
//! A project lists the files of its clients in Cargo.toml or package.json. Other code depends on the types in an
//! existing client, so the new version keeps these properties of the old one:
//!
//! - Its hooks for React, if it has any.
//! - Its [`Precision`](quorate_generator::Precision), the type of its timestamps.
//! - The import of its runtime, if that is a file of its own.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use quorate_generator::{ClientOptions, Language, RuntimeImport};
use quorate_schema::Schema;

use super::build::Build;
use crate::client_files;
use crate::error::{CliError, Result};
use crate::module_file::schema::no_schema;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientUpdate {
    Written,
    Unchanged,
}

/// Writes the client of a built module to `file`, whose extension chooses the language.
pub(super) fn update(file: &Path, build: &Build) -> Result<ClientUpdate> {
    let Ok(Some(schema)) = Schema::of_module(&build.code) else {
        return Err(no_schema(&format!("{} needs a module with a schema", file.display())));
    };
    write_client(file, &schema, build.has_separate_runtime)
}

/// `has_separate_runtime` applies only to a file that is new or empty.
fn write_client(file: &Path, schema: &Schema, has_separate_runtime: bool) -> Result<ClientUpdate> {
    let name = file.display();
    let failed = |error| CliError::host(format!("cannot write {name}: {error}"));
    let mut language = language_of(file)?;
    let old = match fs::read(file) {
        Ok(old) => quorate_runtime::text::decode_lossy(&old),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(failed(error)),
    };
    if language == Language::TypeScript && Language::of_client(&old) == Some(Language::React) {
        language = Language::React;
    }
    client_files::check_client_path(file, language)?;
    let precision = client_files::precision_of(file, &old)?.unwrap_or_default();
    let runtime = if old.trim().is_empty() && has_separate_runtime {
        Some(RuntimeImport::usual(language))
    } else {
        RuntimeImport::of_client(&old, language)
    };

    let options = ClientOptions { language, precision, runtime };
    let mut update = ClientUpdate::Unchanged;
    for file in client_files::generate(file, schema, &options)? {
        if fs::read_to_string(&file.path).is_ok_and(|old| old == file.source) {
            continue;
        }
        if let Some(directory) = file.path.parent() {
            fs::create_dir_all(directory).map_err(failed)?;
        }
        file.write()?;
        update = ClientUpdate::Written;
    }
    Ok(update)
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
    use quorate_generator::Precision;

    use super::*;

    #[test]
    fn client_keeps_its_precision_and_replaces_no_other_file() {
        let module = include_bytes!("../../../../modules/prebuilt/counter.wasm");
        let schema = Schema::of_module(module).ok().flatten().expect("it has a schema");
        let single_file = |language, precision| {
            let options = ClientOptions { language, precision, runtime: None };
            quorate_generator::client(&schema, &options).expect("a client")
        };
        let client = |precision| single_file(Language::TypeScript, precision);
        let write = |file: &Path| write_client(file, &schema, false);
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("web/counter.ts");
        let read = || fs::read_to_string(&file).expect("a file");

        assert_eq!(write(&file), Ok(ClientUpdate::Written));
        assert_eq!(read(), client(Precision::Dates));
        assert_eq!(write(&file), Ok(ClientUpdate::Unchanged));

        // An outdated client is replaced, and keeps its precision.
        fs::write(&file, client(Precision::Exact) + "outdated").expect("a write");
        assert_eq!(write(&file), Ok(ClientUpdate::Written));
        assert_eq!(read(), client(Precision::Exact));

        // A `.ts` file with hooks keeps them. A new `.tsx` file gets hooks.
        let hooks = single_file(Language::React, Precision::Dates);
        fs::write(&file, &hooks).expect("a write");
        assert_eq!(write(&file), Ok(ClientUpdate::Unchanged));
        let new = file.with_extension("tsx");
        assert_eq!(write(&new), Ok(ClientUpdate::Written));
        assert_eq!(fs::read_to_string(new).expect("a file"), hooks);

        let without_precision = client(Precision::Exact).replacen(" --exact`", "`", 1);
        for kept in ["my own work", &without_precision] {
            fs::write(&file, kept).expect("a write");
            assert!(write(&file).is_err());
            assert_eq!(read(), kept);
        }
    }

    #[test]
    fn only_a_new_client_gets_a_separate_runtime_which_then_stays_up_to_date() {
        let module = include_bytes!("../../../../modules/prebuilt/counter.wasm");
        let schema = Schema::of_module(module).ok().flatten().expect("it has a schema");
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, has_separate_runtime| {
            write_client(&directory.path().join(name), &schema, has_separate_runtime)
        };
        let runtime = directory.path().join("web/quorate-runtime.ts");

        assert_eq!(write("web/old.ts", false), Ok(ClientUpdate::Written));
        assert_eq!(write("web/old.ts", true), Ok(ClientUpdate::Unchanged));
        assert!(!runtime.exists());

        assert_eq!(write("web/new.tsx", true), Ok(ClientUpdate::Written));
        assert_eq!(write("web/new.tsx", false), Ok(ClientUpdate::Unchanged));
        fs::remove_file(&runtime).expect("a runtime");
        assert_eq!(write("web/new.tsx", false), Ok(ClientUpdate::Written));
        assert!(runtime.exists());
    }
}
