//! Removes the comments from a source file, so that its digest changes only with its code.

use std::path::Path;

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

/// Returns the code in `text`, which is the content of `file`. A file of an unknown type counts as code.
pub(crate) fn remove(file: &Path, text: &str) -> Result<String> {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => {
            let tokens = text.parse().map_err(|error| anyhow!("{}: {error}", file.display()))?;
            Ok(without_documentation(tokens).to_string())
        }
        Some("toml") => Ok(text.lines().filter(|line| !line.starts_with('#')).collect()),
        Some("md") => Ok(String::new()),
        _ => Ok(text.to_owned()),
    }
}

/// The lexer drops plain comments, and turns the others into `#[doc = "..."]` and `#![doc = "..."]`.
fn without_documentation(tokens: TokenStream) -> TokenStream {
    let mut kept: Vec<TokenTree> = Vec::new();
    for token in tokens {
        let TokenTree::Group(group) = token else {
            kept.push(token);
            continue;
        };
        if is_documentation(&group) {
            kept.pop_if(|last| is_mark(last, '!'));
            kept.pop_if(|last| is_mark(last, '#'));
        } else {
            kept.push(Group::new(group.delimiter(), without_documentation(group.stream())).into());
        }
    }
    kept.into_iter().collect()
}

fn is_documentation(group: &Group) -> bool {
    let tokens = Vec::from_iter(group.stream());
    let [TokenTree::Ident(name), equals, TokenTree::Literal(_)] = &tokens[..] else { return false };
    group.delimiter() == Delimiter::Bracket && name == "doc" && is_mark(equals, '=')
}

fn is_mark(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(mark) if mark.as_char() == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(text: &str) -> String {
        remove(Path::new("lib.rs"), text).expect("it is Rust")
    }

    #[test]
    fn comments_do_not_count() {
        let commented = "//! Top.\n/// Type.\nstruct A {\n    /** Field. */\n    a: u8, // Why.\n}";
        assert_eq!(code(commented), code("struct A { a: u8, }"));
    }

    #[test]
    fn attributes_and_strings_count() {
        assert_ne!(code("#[inline] fn a() {}"), code("fn a() {}"));
        assert_ne!(code(r#"const A: &str = "// a";"#), code(r#"const A: &str = "// b";"#));
    }
}
