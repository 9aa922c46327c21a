//! `quorate generate`: writes a typed client in another language.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_generator::{ClientOptions, Language, Precision, RuntimeImport};
use quorate_schema::Schema;
use serde::Serialize;
use tokio::time::Instant;

use crate::client_files::{self, GeneratedFile};
use crate::error::{CliError, Exit, Result, Slug};
use crate::module_file::read_module;
use crate::module_file::schema::read_schema;
use crate::options::GlobalArgs;
use crate::terminal::input::read_text;
use crate::terminal::output::{print, print_result};

pub(crate) const HELP: &str = "\
The client has no dependencies, and uses the HTTP API. Without --runtime, it is a single file.
`react` writes the client in TypeScript, and adds React hooks.

Examples:
  quorate generate ts --out src/kv.ts --runtime ./quorate-runtime.js
  quorate generate react --out src/kv.tsx
  quorate generate py --out kv.py --runtime quorate_runtime --module target/kv.wasm
  quorate generate ts --out src/kv.ts --check";

#[derive(Debug, clap::Args)]
pub(crate) struct GenerateArgs {
    /// Language of the client
    #[arg(value_enum)]
    language: LanguageName,
    /// File to write; standard output by default
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Put the shared code into a file of its own, and import it by this name; a file that has one keeps it
    #[arg(long, value_name = "IMPORT", requires = "out")]
    runtime: Option<String>,
    /// Compiled module; by default the active one of the cluster
    #[arg(long, value_name = "FILE")]
    module: Option<PathBuf>,
    /// Keep timestamps as integers of microseconds; a file that has them keeps them
    #[arg(long)]
    exact: bool,
    /// Use Date or datetime for timestamps, as a new file does by default
    #[arg(long)]
    dates: bool,
    /// Change nothing, and fail if a file is not up to date
    #[arg(long, requires = "out")]
    check: bool,
}

impl GenerateArgs {
    /// Returns the file to write or to check. `None` stands for standard output.
    fn out_file(&self) -> Option<&Path> {
        let out = self.out.as_deref()?;
        // With `--check`, `-` is the input to compare, so it is passed on like the name of a file.
        let is_stdout = out.as_os_str() == "-" && !self.check;
        if is_stdout { None } else { Some(out) }
    }

    fn client_options(&self) -> Result<ClientOptions> {
        let language = self.language.into();
        let existing = self.out.as_deref().filter(|out| out.is_file());
        let existing = existing.and_then(|out| fs::read(out).ok()).unwrap_or_default();
        let existing = quorate_runtime::text::decode_lossy(&existing);
        let runtime = match &self.runtime {
            Some(_) if self.out.as_deref() == Some(Path::new("-")) => {
                return Err(CliError::input("--runtime needs a file as --out"));
            }
            Some(text) => Some(
                RuntimeImport::parse(language, text)
                    .map_err(|error| CliError::input(error.to_string()))?,
            ),
            None => RuntimeImport::of_client(&existing, language),
        };
        Ok(ClientOptions { language, precision: self.precision(&existing)?, runtime })
    }

    /// `existing` is the content that the file of `--out` already has.
    fn precision(&self, existing: &str) -> Result<Precision> {
        if self.dates || self.language == LanguageName::React {
            return Ok(Precision::Dates);
        }
        if self.exact {
            return Ok(Precision::Exact);
        }
        let Some(out) = &self.out else { return Ok(Precision::default()) };
        Ok(client_files::precision_of(out, existing)?.unwrap_or_default())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum LanguageName {
    // Do not document the variants: clap would then show the long help of every command.
    Ts,
    Py,
    React,
}

impl From<LanguageName> for Language {
    fn from(name: LanguageName) -> Self {
        match name {
            LanguageName::Ts => Self::TypeScript,
            LanguageName::Py => Self::Python,
            LanguageName::React => Self::React,
        }
    }
}

#[derive(Debug, Serialize)]
struct GeneratedOutput<'a> {
    file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime: Option<String>,
    module: &'a str,
    version: &'a str,
    commands: usize,
    queries: usize,
}

pub(crate) async fn run(args: &GenerateArgs, options: &GlobalArgs) -> Result {
    if let Some(out) = args.out_file()
        && !args.check
    {
        client_files::check_client_path(out, args.language.into())?;
    }
    let client_options = args.client_options()?;
    let schema: Schema = match &args.module {
        Some(file) => read_schema(file, &read_module(file)?)?,
        None => {
            let partitions = options.partitions().await?;
            partitions.current_schema(Instant::now() + options.timeout).await?
        }
    };
    let Some(out) = args.out_file() else {
        let client = quorate_generator::client(&schema, &client_options);
        print(&client.map_err(|error| CliError::input(error.to_string()))?)?;
        return Ok(Exit::OK);
    };
    for file in client_files::generate(out, &schema, &client_options)? {
        if !args.check {
            file.write()?;
        } else if !is_up_to_date(&file) {
            let expected = if file.path == out {
                format!("client of {} {}", schema.name, schema.version)
            } else {
                "runtime of this release".to_owned()
            };
            let text = format!("{} is not the {expected}", file.path.display());
            return Err(CliError::refused(Slug::ClientOutdated, text)
                .hint("run the command again without --check"));
        }
    }
    let output = GeneratedOutput {
        file: out.display().to_string(),
        runtime: client_options.runtime.map(|import| import.file_for(out).display().to_string()),
        module: &schema.name,
        version: &schema.version,
        commands: schema.commands().len(),
        queries: schema.queries().len(),
    };
    print_result(&output, |output| output.text(args.language), options)
}

fn is_up_to_date(file: &GeneratedFile) -> bool {
    // An editor may have saved the same text with more bytes, for example as UTF-16.
    let bytes_max = 4 * file.source.len() as u64;
    read_text(&file.path, bytes_max).is_ok_and(|text| text == file.source)
}

impl GeneratedOutput<'_> {
    fn text(&self, language: LanguageName) -> String {
        let Self { file, runtime, module, version, commands, queries } = self;
        let needs =
            if language == LanguageName::React { "hooks for React" } else { "no dependencies" };
        let runtime =
            runtime.as_ref().map(|file| format!("\n{file}: its runtime")).unwrap_or_default();
        format!(
            "{file}: {module} {version}, {commands} commands, {queries} queries, {needs}{runtime}"
        )
    }
}
