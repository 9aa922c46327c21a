//! The runtime as a file of its own, which the clients of several modules can share.

use std::path::{Path, PathBuf};

use crate::names::is_identifier;
use crate::{Language, heading_line, python, typescript};

/// A client works only with a runtime of the same release.
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The first line of a runtime has this text and its release. The text must not change.
const HEADING: &str = "Runtime of the generated clients of Quorate";

/// The text is not an import that a client can have.
#[derive(Debug, thiserror::Error)]
#[error("a client cannot import its runtime as {text:?}; write it like {example}")]
pub struct InvalidImport {
    text: String,
    example: &'static str,
}

/// The name under which a client imports its runtime, such as `./quorate-runtime.js` or `quorate_runtime`.
///
/// The user chooses it, because no single form works everywhere. For example, Deno needs the extension `.ts`, tsc
/// wants `.js`, and a Python package needs a dot before the name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeImport {
    text: String,
    /// The runtime's file, relative to the directory of the client.
    file: PathBuf,
}

impl RuntimeImport {
    /// # Errors
    /// The text is not a relative path in TypeScript, or the name of a module in Python.
    pub fn parse(language: Language, text: &str) -> Result<Self, InvalidImport> {
        let file =
            if language == Language::Python { python_file(text) } else { typescript_file(text) };
        let text = text.to_owned();
        match file {
            Some(file) => Ok(Self { text, file: file.into() }),
            None => Err(InvalidImport { text, example: usual_text(language) }),
        }
    }

    /// Returns the import of a runtime beside the client, in the form that most tools understand.
    pub fn usual(language: Language) -> Self {
        Self::parse(language, usual_text(language)).expect("the usual import is valid")
    }

    /// Returns the file that the client in `client_file` imports.
    pub fn file_for(&self, client_file: &Path) -> PathBuf {
        client_file.with_file_name("").join(&self.file)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

fn usual_text(language: Language) -> &'static str {
    if language == Language::Python { "quorate_runtime" } else { "./quorate-runtime.js" }
}

fn typescript_file(import: &str) -> Option<String> {
    let is_relative = import.starts_with("./") || import.starts_with("../");
    let is_plain = import.chars().all(|char| char.is_alphanumeric() || "./-_".contains(char));
    if !is_relative || !is_plain || import.ends_with(['/', '.']) {
        return None;
    }
    let path = import.strip_prefix("./").unwrap_or(import);
    Some(match path.rsplit_once('.') {
        Some((stem, "js" | "ts")) => format!("{stem}.ts"),
        Some((stem, "mjs" | "mts")) => format!("{stem}.mts"),
        _ => format!("{path}.ts"),
    })
}

/// The first dot stands for the client's own package, and each further one for its parent.
fn python_file(import: &str) -> Option<String> {
    let name = import.trim_start_matches('.');
    let parents = (import.len() - name.len()).saturating_sub(1);
    if is_identifier(name) { Some(format!("{}{name}.py", "../".repeat(parents))) } else { None }
}

/// Returns the source of the runtime's file. Clients with and without hooks for React have the same one.
pub fn runtime_file(language: Language) -> String {
    let heading = format!("{HEADING} {RELEASE}. Do not edit.");
    match language {
        Language::TypeScript | Language::React => typescript::runtime_file(&heading),
        Language::Python => python::runtime_file(&heading),
    }
}

/// Returns true if `source` is the runtime of any release.
pub fn is_runtime_file(source: &str) -> bool {
    heading_line(source, HEADING).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_names_a_file_near_the_client() {
        for (language, import, file) in [
            (Language::TypeScript, "./runtime", Some("src/runtime.ts")),
            (Language::TypeScript, "./runtime.js", Some("src/runtime.ts")),
            (Language::TypeScript, "./runtime.mjs", Some("src/runtime.mts")),
            (Language::React, "../общее/runtime.ts", Some("src/../общее/runtime.ts")),
            (Language::TypeScript, "src/runtime.ts", None),
            (Language::TypeScript, "./", None),
            (Language::TypeScript, "./a\"b", None),
            (Language::Python, "runtime", Some("src/runtime.py")),
            (Language::Python, ".runtime", Some("src/runtime.py")),
            (Language::Python, "..runtime", Some("src/../runtime.py")),
            (Language::Python, "runtime.py", None),
            (Language::Python, "./runtime", None),
        ] {
            let parsed = RuntimeImport::parse(language, import).ok();
            let found = parsed.map(|parsed| parsed.file_for(Path::new("src/kv.ts")));
            assert_eq!(found.as_deref(), file.map(Path::new), "{import}");
        }
    }
}
