//! Generates docs/internals/admin-json.md from the comments and types of this crate, and checks that the page is up to
//! date. So somebody who has only a package can write a tool for the admin API.
//!
//! The sources are read line by line, as rustfmt writes them. The page has the types to which the top comment of a file
//! links, and all types that these contain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::{env, fs};

/// The command that writes the page again.
const UPDATE: &str = "QUORATE_UPDATE_DOCS=1 cargo test -p quorate-admin-api manual";

const INTRODUCTION: &str = "\
This page has the parameters and the JSON of each route. [Admin API](admin.md) explains how to connect, and the rights
that you need. A route that is marked \"leader\" answers with the status 421 on other nodes.

Ids and log positions are integers in a string, because some parsers round large numbers. An optional field may be
missing. Ignore fields and values that are not listed here, because later releases add some.
";

/// The title of each section of the page, and the file that specifies its routes.
const SECTIONS: [(&str, &str); 16] = [
    ("Status and hash", "status.rs"),
    ("Service", "service.rs"),
    ("Members", "members.rs"),
    ("Access", "access.rs"),
    ("Limits", "limits.rs"),
    ("Sessions", "sessions.rs"),
    ("Modules", "modules.rs"),
    ("Checks and dry runs", "dry_run.rs"),
    ("Pauses", "pauses.rs"),
    ("Payloads", "payloads.rs"),
    ("Stored data", "entries.rs"),
    ("Rows, jobs and timers", "application.rs"),
    ("Corrections", "corrections.rs"),
    ("Snapshots and the log", "snapshots.rs"),
    ("Reports of the backup", "backup.rs"),
    ("Splits", "split.rs"),
];

/// Further files with types that appear in the JSON.
const OTHER_FILES: [&str; 6] = [
    "offer.rs",
    "../../schema/src/changes.rs",
    "../../upgrade/src/background.rs",
    "../../upgrade/src/objection.rs",
    "../../upgrade/src/declared.rs",
    "../../../protocol/layout/src/place.rs",
];

/// A line of code, with the doc comment and the attributes above it.
#[derive(Clone, Default)]
struct Declaration {
    comment: String,
    attributes: String,
    code: String,
}

/// A struct with its fields, or an enum with its variants.
struct Type {
    head: Declaration,
    members: Vec<Declaration>,
}

/// The page so far.
struct Page {
    text: String,
    types: BTreeMap<String, Type>,
    /// The types to which the page has a link.
    linked: BTreeSet<String>,
    /// Those of the linked types that are not described yet.
    waiting: VecDeque<String>,
}

fn source(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(file)).unwrap()
}

/// Returns the public types of a file, by their names.
fn types_in(file: &str) -> BTreeMap<String, Type> {
    let mut types = BTreeMap::new();
    let mut open_type: Option<Type> = None;
    let mut next = Declaration::default();
    for line in source(file).lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            next.comment += comment;
        } else if line.starts_with("#[") {
            next.attributes += line;
        } else if !line.starts_with("//") {
            next.code = line.trim_start_matches("pub ").trim_end_matches(',').to_owned();
            let declaration = std::mem::take(&mut next);
            if line.starts_with("pub struct ") || line.starts_with("pub enum ") {
                open_type = Some(Type { head: declaration, members: Vec::new() });
            } else if let Some(closed) = open_type.take_if(|_| line == "}") {
                let name = closed.head.code.split([' ', '<']).nth(1).unwrap();
                types.insert(name.to_owned(), closed);
            } else if let Some(open) = &mut open_type {
                open.members.push(declaration);
            }
        }
    }
    types
}

/// Turns the name of a field or variant into kebab-case.
fn kebab(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(if letter == '_' { '-' } else { letter.to_ascii_lowercase() });
    }
    text
}

/// Returns `T` for a type such as `Option<T>`, if `wrapper` is `Option<`.
fn wrapped<'a>(rust_type: &'a str, wrapper: &str) -> Option<&'a str> {
    rust_type.strip_prefix(wrapper)?.strip_suffix('>')
}

impl Page {
    fn link(&mut self, name: &str) -> String {
        assert!(self.types.contains_key(name), "the page would lack the type {name}");
        if self.linked.insert(name.to_owned()) {
            self.waiting.push_back(name.to_owned());
        }
        format!("[{name}](#{})", name.to_lowercase())
    }

    /// Replaces the links of rustdoc with links within the page.
    fn prose(&mut self, comment: &str) -> String {
        let mut parts = comment.split("[`");
        let mut text = parts.next().unwrap().to_owned();
        for part in parts {
            let (target, rest) = part.split_once("`]").unwrap();
            text += &match target.split_once("::") {
                Some((name, member)) => format!("`{}` of {}", kebab(member), self.link(name)),
                None => self.link(target),
            };
            let is_followed_by_path = rest.starts_with("(crate::");
            text += if is_followed_by_path { rest.split_once(')').unwrap().1 } else { rest };
        }
        text.replace("`None`", "Null")
    }

    fn json_type(&mut self, rust_type: &str, attributes: &str) -> String {
        if let Some(item) = wrapped(rust_type, "Vec<").or_else(|| wrapped(rust_type, "BTreeSet<")) {
            return format!("list of {}", self.json_type(item, ""));
        }
        if let Some(value) = wrapped(rust_type, "BTreeMap<String, ") {
            return format!("map of {}", self.json_type(value, ""));
        }
        match rust_type {
            "u64" if attributes.contains("with = \"text") => "integer as string".to_owned(),
            "u8" | "u32" | "u64" | "usize" => "integer".to_owned(),
            "f64" => "number".to_owned(),
            "bool" => "boolean".to_owned(),
            "String" | "PayloadKind" => "string".to_owned(),
            "Box<RawValue>" => "any JSON".to_owned(),
            "T" => "the answer".to_owned(),
            name => self.link(name),
        }
    }

    /// Returns the name and the type of a field, as two cells of a table.
    fn field_cells(&mut self, head: &Declaration, field: &Declaration) -> String {
        let (name, rust_type) = field.code.split_once(": ").unwrap();
        let attributes = &field.attributes;
        let optional_type = wrapped(rust_type, "Option<");
        let json_type = self.json_type(optional_type.unwrap_or(rust_type), attributes);
        if attributes.contains("flatten") {
            return format!("… | the fields of {json_type}");
        }
        let name = match attributes.split_once("rename = \"") {
            Some((_, rest)) => rest.split('"').next().unwrap().to_owned(),
            None if head.attributes.contains("kebab-case") => kebab(name),
            None => name.to_owned(),
        };
        let is_only_read = !head.attributes.contains("Serialize");
        let is_optional = head.attributes.contains("serde(default")
            || attributes.contains("default")
            || attributes.contains("skip_serializing_if")
            || is_only_read && optional_type.is_some();
        if is_optional {
            format!("`{name}` | {json_type}, optional")
        } else if optional_type.is_some() {
            format!("`{name}` | {json_type} or null")
        } else {
            format!("`{name}` | {json_type}")
        }
    }

    /// Returns the cell of a variant: its value, with its fields.
    fn variant_cell(&mut self, head: &Declaration, variant: &Declaration) -> String {
        if variant.attributes.contains("untagged") {
            return "any other string".to_owned();
        }
        let Some((name, fields)) = variant.code.split_once(" { ") else {
            return format!("`{}`", kebab(&variant.code));
        };
        let mut cells = Vec::new();
        if let Some((_, rest)) = head.attributes.split_once("tag = \"") {
            cells.push(format!("`\"{}\":\"{}\"`", rest.split('"').next().unwrap(), kebab(name)));
        }
        // The comma in the type of a map does not end a field.
        for field in fields.trim_end_matches(" }").replace("<String, ", "<String;").split(", ") {
            let (name, rust_type) = field.split_once(": ").unwrap();
            cells.push(format!("`{name}` ({})", self.json_type(&rust_type.replace(';', ", "), "")));
        }
        cells.join(", ")
    }

    fn add_type(&mut self, name: &str) {
        let head = self.types[name].head.clone();
        let members = self.types[name].members.clone();
        let is_enum = head.code.starts_with("enum");
        let mut text = format!("\n### {name}\n\n");
        if !head.comment.is_empty() {
            text += &format!("{}\n\n", self.prose(head.comment.trim()));
        }
        text += if is_enum {
            "| value | meaning |\n|---|---|\n"
        } else {
            "| field | type | meaning |\n|---|---|---|\n"
        };
        for member in &members {
            let is_of_later_release = is_enum && member.code.starts_with("Unknown");
            if is_of_later_release || member.attributes.contains("(skip)") {
                continue;
            }
            let cells = if is_enum {
                self.variant_cell(&head, member)
            } else {
                self.field_cells(&head, member)
            };
            text += &format!("| {cells} | {} |\n", self.prose(member.comment.trim()));
        }
        // Comments name the fields as Rust does.
        for (field, _) in members.iter().filter_map(|member| member.code.split_once(": ")) {
            if head.attributes.contains("kebab-case") {
                text = text.replace(&format!("`{field}`"), &format!("`{}`", kebab(field)));
            }
        }
        self.text += &text;
    }

    fn add_section(&mut self, title: &str, file: &str) {
        let mut comment = String::new();
        for line in source(file).lines().map_while(|line| line.strip_prefix("//!")) {
            let line = line.strip_prefix(' ').unwrap_or(line);
            // A heading could take the anchor of a type.
            comment += &match line.strip_prefix("# ") {
                Some(heading) => format!("**{heading}**\n"),
                None => format!("{line}\n"),
            };
        }
        let prose = self.prose(&comment);
        self.text += &format!("\n## {title}\n\n{prose}");
        while let Some(name) = self.waiting.pop_front() {
            self.add_type(&name);
        }
    }

    fn add_error_codes(&mut self) {
        let source = source("errors.rs");
        let (_, codes) = source.split_once("\ncodes! {").unwrap();
        self.text += "\n## Error codes\n\n";
        self.text += "A failed upload or activation may also have the name of \
                      [an error of the CLI](../errors/README.md) that begins with `module-`.\n";
        let mut comment = String::new();
        for line in codes.lines().map(str::trim) {
            if line == "refusals {" {
                self.text += "\nAfter these errors, the request has changed nothing:\n\n";
            } else if line == "uncertain {" {
                self.text += "\nAfter these errors, the request may have taken effect:\n\n";
            } else if let Some(text) = line.strip_prefix("//") {
                comment += text;
            } else if let Some(code) = line.split('"').nth(1) {
                let colon = if comment.is_empty() { "" } else { ":" };
                self.text += &format!("- `{code}`{colon}{}\n", std::mem::take(&mut comment));
            }
        }
    }
}

fn page() -> String {
    let files = SECTIONS.iter().map(|(_, file)| *file).chain(OTHER_FILES);
    let mut page = Page {
        text: format!(
            "# JSON of the admin API\n\n\
             <!-- Generated from `host/admin-api/src/`. Do not edit; run `{UPDATE}`. -->\n\n{INTRODUCTION}"
        ),
        types: files.flat_map(types_in).collect(),
        linked: BTreeSet::new(),
        waiting: VecDeque::new(),
    };
    for (title, file) in SECTIONS {
        page.add_section(title, file);
    }
    page.add_error_codes();
    page.text
}

#[test]
fn manual_describes_the_json_of_every_route() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/admin-json.md");
    let page = page();
    assert!(!page.contains(".rs`"), "a comment names a source file, which a package lacks");
    if env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/internals/admin-json.md is out of date; run `{UPDATE}`");
}
