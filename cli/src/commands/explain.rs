//! `quorate explain`: prints the page of docs/errors about an error.

use clap::Args;
use quorate_operator::{page_of, page_of_rule};

use crate::error::{CliError, ErrorKind, Exit, Result, Slug};
use crate::terminal::output::print;

pub(crate) const HELP: &str = "\
Examples:
  quorate explain no-leader";

/// The manual's table of contents, which has the title of each page.
const CONTENTS: &str = include_str!("../../../docs/SUMMARY.md");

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
        return Err(CliError::new(ErrorKind::Usage, Slug::NotAnError, text)
            .hint(format!("the errors are\n{}", names.join("\n"))));
    };
    print(&without_links(page))?;
    Ok(Exit::OK)
}

/// `name` is the slug of an error (`no-leader`), or a rule that modules must follow (`module-import`).
pub(crate) fn page(name: &str) -> Option<&'static str> {
    Slug::of(name).and_then(page_of).or_else(|| page_of_rule(name))
}

/// Replaces the links of `page`, because an installed program lacks their files. A link to another error becomes the
/// command that explains it. A link to the manual keeps its words, and the title of its page is listed at the end.
fn without_links(page: &str) -> String {
    let mut text = String::new();
    let mut titles = Vec::new();
    let mut rest = page;
    while let Some(link) = first_link(rest) {
        text.push_str(link.before);
        if let Some(path) = link.file.strip_prefix("../") {
            text.push_str(link.words);
            if let Some(title) = title_of(path).filter(|title| !titles.contains(title)) {
                titles.push(title);
            }
        } else {
            let slug = link.file.trim_end_matches(".md");
            text += &format!("`quorate explain {slug}`");
        }
        rest = link.after;
    }
    text.push_str(rest);
    if !titles.is_empty() {
        text += &format!("\n## More in the manual\n\n- {}\n", titles.join("\n- "));
    }
    text
}

/// A link `[words](file#heading)`, with the text around it.
struct MarkdownLink<'a> {
    before: &'a str,
    words: &'a str,
    file: &'a str,
    after: &'a str,
}

fn first_link(text: &str) -> Option<MarkdownLink<'_>> {
    let (start, end) = text.split_once("](")?;
    let (before, words) = start.rsplit_once('[')?;
    let (target, after) = end.split_once(')')?;
    let file = target.split_once('#').map_or(target, |(file, _)| file);
    Some(MarkdownLink { before, words, file, after })
}

/// `path` is relative to the manual's directory, as in `run/backup.md`.
fn title_of(path: &str) -> Option<&'static str> {
    CONTENTS.lines().filter_map(first_link).find(|link| link.file == path).map(|link| link.words)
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

    #[test]
    fn links_become_commands_and_titles_of_pages() {
        let page = "Set `[listen]`, or [free some\nspace](../recovery.md#a-full-disk).\n\
                    Check [the ports](../reference/ports.md) (see [`no-leader`](no-leader.md)).\n\
                    Then [restore](../recovery.md#restore-a-backup).\n";
        let expected = "Set `[listen]`, or free some\nspace.\n\
                        Check the ports (see `quorate explain no-leader`).\n\
                        Then restore.\n\n\
                        ## More in the manual\n\n- Recovery\n- Ports\n";
        assert_eq!(without_links(page), expected);
    }

    #[test]
    fn no_explanation_points_to_a_file_of_the_manual() {
        for (_, page) in Slug::PAGES {
            let text = without_links(page);
            assert!(!text.contains("](") && !text.contains(".md"), "{text}");
            assert_eq!(text.contains("## More in the manual"), page.contains("](../"), "{text}");
        }
    }
}
