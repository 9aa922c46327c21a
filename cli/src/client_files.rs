//! The files of a generated client, for `quorate generate` and `quorate dev --watch`.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_generator::{ClientOptions, Language, Precision, is_runtime_file, runtime_file};
use quorate_runtime::text::decode_lossy;
use quorate_schema::Schema;

use crate::error::{CliError, Result};
use crate::own_file::check_replaceable;

pub(crate) struct GeneratedFile {
    pub(crate) path: PathBuf,
    pub(crate) source: String,
}

/// Returns the client for the file `path`. If it imports its runtime, that file comes first.
pub(crate) fn generate(
    path: &Path,
    schema: &Schema,
    options: &ClientOptions,
) -> Result<Vec<GeneratedFile>> {
    let mut files = Vec::new();
    if let Some(import) = &options.runtime {
        let runtime = import.file_for(path);
        check_runtime_path(&runtime, path)?;
        files.push(GeneratedFile { path: runtime, source: runtime_file(options.language) });
    }
    let source = quorate_generator::client(schema, options)
        .map_err(|error| CliError::input(format!("{}: {error}", path.display())))?;
    files.push(GeneratedFile { path: path.to_owned(), source });
    Ok(files)
}

/// Fails if a client in this language would destroy another file at `path`, or the hooks of a client for React.
pub(crate) fn check_client_path(path: &Path, language: Language) -> Result<()> {
    let kind = format!("a client from `quorate generate {}`", language.argument());
    check_replaceable(path, &kind, |old| {
        Language::of_client(&decode_lossy(old)).is_some_and(|old| language.can_replace(old))
    })
}

/// Returns the precision of the client in `path`, whose content is `source`. `None` for any other file.
///
/// Fails if a new client would have other types, which a program in Python or JavaScript notices only when it runs.
pub(crate) fn precision_of(path: &Path, source: &str) -> Result<Option<Precision>> {
    Precision::of_client(source).map_err(|cause| {
        CliError::input(format!("{} is not replaced: {cause}", path.display())).hint(
            "run `quorate generate` once with --dates, or with --exact to keep timestamps as microseconds. \
             Then adapt the callers: 64-bit integers are bigint in TypeScript, and tuples are tuples in Python",
        )
    })
}

/// Fails if writing the runtime would destroy another file.
fn check_runtime_path(runtime: &Path, client: &Path) -> Result<()> {
    let name = runtime.display();
    // An import without an extension would also find `NAME.tsx`.
    if runtime.with_extension("") == client.with_extension("") {
        return Err(CliError::input(format!("the runtime {name} has the name of the client"))
            .hint("choose another name with `quorate generate --runtime`"));
    }
    check_replaceable(runtime, "a generated runtime", |old| is_runtime_file(&decode_lossy(old)))
}

impl GeneratedFile {
    pub(crate) fn write(&self) -> Result<()> {
        fs::write(&self.path, &self.source).map_err(|error| {
            CliError::host(format!("cannot write {}: {error}", self.path.display()))
        })
    }
}
