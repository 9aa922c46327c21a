//! Reads a file of Rust source, and lists the parts that matter to the build of a module.
//!
//! Comments, strings, and code that only tests or other targets have, do not count. Macros are not expanded.

use std::collections::BTreeSet;
use std::{mem, thread};

use proc_macro2::{Ident, TokenStream, TokenTree};
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Expr, ExprLit, Lit, Meta, Token, Type};

/// The parser recurses as deep as the source is nested.
const STACK_BYTES: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct Outline {
    /// All identifiers, also those in attributes and in the arguments of macros.
    pub(super) names: BTreeSet<String>,
    pub(super) macro_calls: Vec<MacroCall>,
    pub(super) statics: Vec<Static>,
    pub(super) aliases: Vec<Alias>,
}

#[derive(Debug)]
pub(super) struct MacroCall {
    /// The last part of the macro's path.
    pub(super) name: String,
    pub(super) line: usize,
    /// The identifiers in its arguments.
    pub(super) names: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Static {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) kind: StaticKind,
    pub(super) is_in_function: bool,
}

#[derive(Debug)]
pub(super) enum StaticKind {
    /// Has the name of the outermost type, such as `LazyLock`.
    OfType(String),
    /// `static ref NAME`, which the macro `lazy_static!` accepts.
    Ref,
}

/// `type name = target<..>;` or `use target as name;`
#[derive(Debug)]
pub(super) struct Alias {
    pub(super) name: String,
    pub(super) target: String,
}

impl Outline {
    /// Returns an empty outline if `source` does not even consist of Rust's tokens. The compiler reports that.
    pub(super) fn of(source: &str) -> Self {
        let read = || {
            let mut reader = Reader::default();
            reader.read(&source.parse().unwrap_or_default());
            reader.outline
        };
        // proc_macro2 keeps each source until its thread ends, and `quorate dev --watch` runs for days.
        thread::scope(|scope| {
            let reading = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, read);
            reading.expect("a thread can be started").join().expect("the reader does not panic")
        })
    }
}

#[derive(Default)]
struct Reader {
    outline: Outline,
    is_in_function: bool,
    /// An attribute keeps the current node of the syntax tree out of the module.
    is_left_out: bool,
}

impl Reader {
    /// Reads a file, or the arguments of a macro or an attribute.
    fn read(&mut self, tokens: &TokenStream) {
        if self.is_left_out {
            return;
        }
        match syn::parse2::<syn::File>(tokens.clone()) {
            Ok(file) => self.visit_file(&file),
            Err(_) => self.read_tokens(tokens),
        }
    }

    /// Reads tokens that are not a list of items. A macro can give them any syntax.
    fn read_tokens(&mut self, tokens: &TokenStream) {
        use TokenTree::{Group, Ident, Punct};
        let tokens: Vec<TokenTree> = tokens.clone().into_iter().collect();
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            let mut taken = 1;
            match rest {
                [Ident(name), Punct(mark), Group(arguments), ..] if mark.as_char() == '!' => {
                    self.add_macro_call(name, &arguments.stream());
                    taken = 3;
                }
                [Ident(first), Ident(second), Ident(name), ..]
                    if first == "static" && second == "ref" =>
                {
                    self.add_static(name, StaticKind::Ref);
                }
                [Ident(name), ..] => self.visit_ident(name),
                [Group(group), ..] => self.read(&group.stream()),
                _ => {}
            }
            rest = &rest[taken..];
        }
    }

    fn add_macro_call(&mut self, name: &Ident, arguments: &TokenStream) {
        if self.is_left_out {
            return;
        }
        self.visit_ident(name);
        let outer_names = mem::take(&mut self.outline.names);
        self.read(arguments);
        let names = mem::replace(&mut self.outline.names, outer_names);
        self.outline.names.extend(names.iter().cloned());
        let line = name.span().start().line;
        self.outline.macro_calls.push(MacroCall { name: name.to_string(), line, names });
    }

    fn add_static(&mut self, name: &Ident, kind: StaticKind) {
        if !self.is_left_out {
            let line = name.span().start().line;
            let is_in_function = self.is_in_function;
            self.outline.statics.push(Static {
                name: name.to_string(),
                line,
                kind,
                is_in_function,
            });
        }
    }

    fn add_alias(&mut self, name: &Ident, target: &Ident) {
        if !self.is_left_out {
            self.outline.aliases.push(Alias { name: name.to_string(), target: target.to_string() });
        }
    }
}

/// Defines the visits of the nodes that can have attributes. A visit begins with the attributes, which may set
/// `is_left_out` for the rest of their node.
macro_rules! limit_attributes_to {
    ($($visit:ident: $node:ident),*) => {$(
        fn $visit(&mut self, node: &syn::$node) {
            if !self.is_left_out {
                visit::$visit(self, node);
                self.is_left_out = false;
            }
        }
    )*};
}

impl Visit<'_> for Reader {
    limit_attributes_to!(
        visit_arm: Arm, visit_expr: Expr, visit_field: Field, visit_field_pat: FieldPat,
        visit_field_value: FieldValue, visit_file: File, visit_fn_arg: FnArg,
        visit_foreign_item: ForeignItem, visit_generic_param: GenericParam, visit_impl_item: ImplItem,
        visit_item: Item, visit_pat: Pat, visit_stmt: Stmt, visit_trait_item: TraitItem,
        visit_type: Type, visit_variant: Variant
    );

    fn visit_attribute(&mut self, attribute: &syn::Attribute) {
        let path = attribute.path();
        let is_test = path.segments.last().is_some_and(|last| last.ident == "test");
        let is_off = path.is_ident("cfg")
            && attribute.parse_args().is_ok_and(|condition| holds(&condition) == Some(false));
        self.is_left_out |= is_test || is_off;
        if let Meta::List(list) = &attribute.meta {
            self.read(&list.tokens);
        }
    }

    fn visit_block(&mut self, block: &syn::Block) {
        let was_in_function = mem::replace(&mut self.is_in_function, true);
        visit::visit_block(self, block);
        self.is_in_function = was_in_function;
    }

    fn visit_ident(&mut self, name: &Ident) {
        if !self.is_left_out {
            self.outline.names.insert(name.to_string());
        }
    }

    fn visit_item_static(&mut self, item: &syn::ItemStatic) {
        visit::visit_item_static(self, item);
        if let Some(ty) = outermost_name(&item.ty) {
            self.add_static(&item.ident, StaticKind::OfType(ty.to_string()));
        }
    }

    fn visit_item_type(&mut self, item: &syn::ItemType) {
        visit::visit_item_type(self, item);
        if let Some(target) = outermost_name(&item.ty) {
            self.add_alias(&item.ident, target);
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if let Some(last) = call.path.segments.last() {
            self.add_macro_call(&last.ident, &call.tokens);
        }
    }

    /// Receives the syntax that syn accepts, but has no types for.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        if !self.is_left_out {
            self.read_tokens(tokens);
        }
    }

    fn visit_use_rename(&mut self, rename: &syn::UseRename) {
        visit::visit_use_rename(self, rename);
        self.add_alias(&rename.rename, &rename.ident);
    }
}

fn outermost_name(ty: &Type) -> Option<&Ident> {
    let Type::Path(ty) = ty else { return None };
    Some(&ty.path.segments.last()?.ident)
}

/// Evaluates the condition of a `cfg` for a module. Returns `None` if the result depends on the build, as with a feature.
fn holds(condition: &Meta) -> Option<bool> {
    let name = condition.path().get_ident()?.to_string();
    match condition {
        Meta::Path(_) if ["test", "unix", "windows"].contains(&name.as_str()) => Some(false),
        Meta::Path(_) => None,
        Meta::NameValue(pair) => {
            let Expr::Lit(ExprLit { lit: Lit::Str(value), .. }) = &pair.value else { return None };
            match name.as_str() {
                "target_arch" => Some(value.value() == "wasm32"),
                "target_family" => Some(value.value() == "wasm"),
                "target_os" => Some(value.value() == "unknown"),
                _ => None,
            }
        }
        Meta::List(list) => {
            let parts =
                list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).ok()?;
            let parts: Vec<Option<bool>> = parts.iter().map(holds).collect();
            match (name.as_str(), &parts[..]) {
                ("not", [part]) => Some(!(*part)?),
                ("all", _) if parts.contains(&Some(false)) => Some(false),
                ("any", _) if parts.contains(&Some(true)) => Some(true),
                ("all" | "any", _) if !parts.contains(&None) => Some(name == "all"),
                _ => None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_wanted(source: &str) -> bool {
        Outline::of(source).names.contains("wanted")
    }

    #[test]
    fn comments_strings_and_code_for_others_do_not_count() {
        for source in [
            "/* wanted(); */ /// wanted\nfn a() {} // wanted",
            r##"const A: [&str; 2] = ["wanted", r#"wanted"#];"##,
            "#[cfg(test)] mod tests { fn wanted() {} }",
            "#![cfg(test)] fn wanted() {}",
            "#[tokio::test] async fn a() { wanted!(wanted); }",
            r#"fn a() { #[cfg(not(target_arch = "wasm32"))] wanted(); }"#,
            r#"impl A { #[cfg(all(feature = "a", any(test, unix)))] fn wanted() {} }"#,
        ] {
            assert!(!has_wanted(source), "{source}");
        }
    }

    #[test]
    fn code_of_the_module_counts_in_any_layout() {
        for source in [
            "#[cfg(test)] mod tests {} fn wanted() {}",
            "fn a(#[cfg(test)] b: u8) { wanted() }",
            "struct A { #[cfg(test)] b: u8, wanted: u8 }",
            r#"#[cfg(not(target_os = "linux"))] fn wanted() {}"#,
            r#"#[cfg(any(test, feature = "a"))] fn wanted() {}"#,
            "macro_rules! a { ($b:expr) => { wanted($b) } }",
            // A file for `include!` need not have items.
            "[1, wanted()]",
            "\u{feff}fn wanted() {}\r\n",
            &format!("fn a() {{ {}wanted{} }}", "(".repeat(300), ")".repeat(300)),
        ] {
            assert!(has_wanted(source), "{source}");
        }
    }
}
