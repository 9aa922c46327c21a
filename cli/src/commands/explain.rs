//! `quorate explain`: prints the page of docs/errors about an error.

use clap::Args;
use quorate_operator::{page_of, page_of_rule};

use crate::compat;
use crate::error::{CliError, Exit, Result, Slug};
use crate::terminal::output::print;

pub(crate) const HELP: &str = "\
Examples:
  quorate explain no-leader";

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Name of the error, in brackets after `error`
    slug: String,
}

pub(crate) fn run(args: &ExplainArgs) -> Result {
    // The user may have copied the whole start of a message, as in `error[no-leader]`.
    let name = args.slug.trim_start_matches("error[").trim_end_matches(']');
    let Some(page) = page(name) else {
        let names: Vec<_> = Slug::PAGES.iter().map(|(slug, _)| slug.text()).collect();
        let text = format!("there is no error {name:?}");
        return Err(CliError::new(Exit::USAGE, Slug::NotAnError, text)
            .hint(format!("the errors are\n{}", names.join("\n"))));
    };
    print(page)?;
    Ok(Exit::OK)
}

/// `name` is the slug of an error (`no-leader`), an old slug, or a rule that modules must follow (`module-import`).
pub(crate) fn page(name: &str) -> Option<&'static str> {
    let slug = Slug::of(name).or_else(|| compat::renamed_slug(name));
    slug.and_then(page_of).or_else(|| page_of_rule(name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_error_has_a_page_with_advice() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/errors");
        let files: BTreeSet<String> = std::fs::read_dir(directory)
            .expect("the directory exists")
            .map(|file| file.expect("it can be read").file_name().into_string().expect("ASCII"))
            .filter(|name| name != "README.md")
            .collect();
        let expected: BTreeSet<String> =
            Slug::PAGES.iter().map(|(slug, _)| format!("{}.md", slug.text())).collect();
        assert_eq!(files, expected);
        for (slug, page) in Slug::PAGES {
            let slug = slug.text();
            assert!(page.starts_with(&format!("# {slug}\n\n")), "{slug}");
            assert!(page.contains("\n## What to do\n"), "{slug} has no advice");
        }
    }
}
