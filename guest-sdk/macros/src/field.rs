//! Named values: the parameters of a function, and the fields of an error.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Attribute, Error, Expr, ExprLit, Ident, Lit, LitStr, Result, Type};

pub(crate) struct Field {
    pub(crate) ident: Ident,
    /// Earlier names, which clients may still use.
    pub(crate) aliases: Vec<LitStr>,
    pub(crate) ty: Type,
    pub(crate) description: String,
    /// The value if a client leaves the field out.
    pub(crate) default: Option<TokenStream>,
}

impl Field {
    /// Returns the entry for a table of `quorate-guest`.
    pub(crate) fn describe(&self) -> TokenStream {
        let Self { ident, aliases, ty, description, default } = self;
        let name = ident.unraw().to_string();
        let default = match default {
            Some(value) => quote!(::core::option::Option::Some(
                || ::quorate_guest::__private::erase::<#ty>(#value)
            )),
            None => quote!(::core::option::Option::None),
        };
        // The only place that needs traits of the type, so a missing derive is one error.
        let ty = quote_spanned!(ty.span()=> ::quorate_guest::__private::ValueType::of::<#ty>());
        quote!(::quorate_guest::__private::Field {
            name: #name,
            aliases: &[#(#aliases),*],
            description: #description,
            ty: #ty,
            default: #default,
        })
    }
}

/// Returns the text of the doc comments.
pub(crate) fn description(attributes: &[Attribute]) -> String {
    let docs = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
    let lines = docs.filter_map(|doc| match &doc.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
        _ => None,
    });
    let lines: Vec<String> =
        lines.map(|line| line.strip_prefix(' ').unwrap_or(&line).to_owned()).collect();
    lines.join("\n").trim().to_owned()
}

/// Reads each `#[serde(alias = "old")]` of a parameter.
pub(crate) fn aliases(attributes: &[Attribute]) -> Result<Vec<LitStr>> {
    let mut aliases = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("alias") {
                return Err(option.error("expected `alias`; for a default, write `#[default]`"));
            }
            aliases.push(option.value()?.parse()?);
            Ok(())
        })?;
    }
    Ok(aliases)
}

/// Fails if an alias repeats a name or another alias.
pub(crate) fn check_aliases(fields: &[Field]) -> Result<()> {
    let mut taken: Vec<_> = fields.iter().map(|field| field.ident.unraw().to_string()).collect();
    for alias in fields.iter().flat_map(|field| &field.aliases) {
        if taken.contains(&alias.value()) {
            return Err(Error::new_spanned(alias, "a parameter already has this name"));
        }
        taken.push(alias.value());
    }
    Ok(())
}
