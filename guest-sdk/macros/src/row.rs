//! `#[derive(Row)]`: derives `Serialize` and `Deserialize`, and proves that each value reads back from JSON.
//!
//! serde's own derive writes the code, for a private copy of the type. The proof has two parts. This file refuses the
//! attributes of serde that could change a value, and the compiler checks the type of each field (`codec/row.rs`).

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, ExprLit, Field, Fields, Ident, Lit, Meta, Result,
    Token,
};

const INSTEAD: &str =
    "derive `Serialize` and `Deserialize` instead of `Row`, so that each write checks its value";

// The attributes of serde that lose nothing.
const OF_TYPE: &[&str] =
    &["rename", "rename_all", "rename_all_fields", "deny_unknown_fields", "default", "transparent"];
const OF_VARIANT: &[&str] = &["rename", "rename_all", "alias", "other"];
const OF_FIELD: &[&str] = &["rename", "alias", "default", "skip_serializing_if"];

/// An option in `#[serde(..)]`, such as `default` or `rename = "id"`.
struct SerdeOption {
    name: Ident,
    value: Option<String>,
}

struct SerdeOptions(Vec<SerdeOption>);

impl SerdeOptions {
    /// Fails for an option that is not `allowed`, or that differs between writing and reading.
    fn parse(attributes: &[Attribute], allowed: &[&str]) -> Result<Self> {
        let mut options = Vec::new();
        for attribute in attributes.iter().filter(|attribute| is_serde(attribute)) {
            for meta in
                attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)?
            {
                let name = meta.path().require_ident()?.clone();
                if matches!(meta, Meta::List(_)) || !allowed.iter().any(|allowed| name == allowed) {
                    let text = format!(
                        "a `Row` does not allow this `{name}`, because a value could read back differently; {INSTEAD}"
                    );
                    return Err(Error::new_spanned(meta, text));
                }
                let value = meta.require_name_value().ok().map(|pair| string_of(&pair.value));
                options.push(SerdeOption { name, value: value.transpose()? });
            }
        }
        Ok(Self(options))
    }

    fn get(&self, name: &str) -> Option<&SerdeOption> {
        self.0.iter().find(|option| option.name == name)
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }
}

fn is_serde(attribute: &Attribute) -> bool {
    attribute.path().is_ident("serde")
}

fn string_of(value: &Expr) -> Result<String> {
    match value {
        // The argument of a macro has invisible brackets.
        Expr::Group(group) => string_of(&group.expr),
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Ok(text.value()),
        _ => Err(Error::new_spanned(value, "expected a string")),
    }
}

/// A name of a field or variant in JSON.
struct JsonName {
    text: String,
    /// True if `rename_all` will still change the case and the separators of `text`.
    is_case_open: bool,
}

impl JsonName {
    fn may_equal(&self, other: &Self) -> bool {
        let letters = |name: &Self| name.text.replace(['_', '-'], "").to_lowercase();
        if self.is_case_open || other.is_case_open {
            letters(self) == letters(other)
        } else {
            self.text == other.text
        }
    }
}

/// The names of the fields in one object, or of the variants of one enum. serde only warns if two are equal.
struct DistinctNames {
    has_rename_all: bool,
    owners: Vec<(JsonName, Ident)>,
}

impl DistinctNames {
    fn new(has_rename_all: bool) -> Self {
        Self { has_rename_all, owners: Vec::new() }
    }

    fn add(&mut self, ident: &Ident, options: &SerdeOptions) -> Result<()> {
        let given =
            options.0.iter().filter(|option| option.name == "rename" || option.name == "alias");
        let given = given.filter_map(|option| option.value.clone());
        let mut names: Vec<_> = given.map(|text| JsonName { text, is_case_open: false }).collect();
        if !options.has("rename") {
            names.push(JsonName {
                text: ident.unraw().to_string(),
                is_case_open: self.has_rename_all,
            });
        }
        let clashes = |earlier: &JsonName| names.iter().any(|name| name.may_equal(earlier));
        if let Some((_, other)) = self.owners.iter().find(|(earlier, _)| clashes(earlier)) {
            let text = format!(
                "`{other}` and `{ident}` could have the same name in JSON; rename both, or {INSTEAD}"
            );
            return Err(Error::new_spanned(ident, text));
        }
        self.owners.extend(names.into_iter().map(|name| (name, ident.clone())));
        Ok(())
    }
}

pub(crate) fn derive(input: &DeriveInput) -> Result<TokenStream> {
    if !input.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &input.generics,
            format!("a `Row` cannot be generic; {INSTEAD}"),
        ));
    }
    let ident = &input.ident;
    let copy = private_copy(input)?;
    // Implement serde's traits even after a mistake. Otherwise each use of the type would be another error.
    let proof = prove(ident, &copy).unwrap_or_else(Error::into_compile_error);
    let copy_ident = &copy.ident;
    let path = ident.to_string();
    let has_own_name =
        SerdeOptions::parse(&copy.attrs, OF_TYPE).map_or(true, |options| options.has("rename"));
    let name = ident.unraw().to_string();
    let rename = if has_own_name { quote!() } else { quote!(rename = #name) };
    Ok(quote! {
        const _: () = {
            use ::core::result::Result as __Result;
            use ::quorate_guest::__private::{row as __row, serde as __serde};

            #[allow(nonstandard_style, reason = "the original has these warnings")]
            #[derive(__serde::Serialize, __serde::Deserialize)]
            #[serde(crate = "__serde", remote = #path, #rename)]
            #copy

            // With `#[serde(default)]`, serde demands this of the copy, but calls that of the original.
            #[automatically_derived]
            impl ::core::default::Default for #copy_ident {
                fn default() -> Self {
                    ::core::unreachable!()
                }
            }

            #[automatically_derived]
            impl __serde::Serialize for #ident {
                #[inline]
                fn serialize<__S: __serde::Serializer>(&self, __to: __S) -> __Result<__S::Ok, __S::Error> {
                    let __written = #copy_ident::serialize(self, __to);
                    __row::note_row::<Self>();
                    __written
                }
            }

            #[automatically_derived]
            impl<'de> __serde::Deserialize<'de> for #ident {
                #[inline]
                fn deserialize<__D: __serde::Deserializer<'de>>(__from: __D) -> __Result<Self, __D::Error> {
                    #copy_ident::deserialize(__from)
                }
            }

            impl __row::ReadsBack for #ident {}
            #proof
        };
    })
}

/// Returns the type under another name, with only the attributes of serde.
fn private_copy(input: &DeriveInput) -> Result<DeriveInput> {
    fn keep_serde(fields: &mut Fields) {
        fields.iter_mut().for_each(|field| field.attrs.retain(is_serde));
    }
    let mut copy: DeriveInput = syn::parse2(replace_self(input.to_token_stream(), &input.ident))?;
    copy.ident = format_ident!("__Row");
    copy.vis = syn::Visibility::Inherited;
    // serde must know if a struct is packed.
    let is_struct = matches!(copy.data, Data::Struct(_));
    copy.attrs
        .retain(|attribute| is_serde(attribute) || is_struct && attribute.path().is_ident("repr"));
    match &mut copy.data {
        Data::Struct(data) => keep_serde(&mut data.fields),
        Data::Enum(data) => {
            for variant in &mut data.variants {
                variant.attrs.retain(is_serde);
                variant.discriminant = None;
                keep_serde(&mut variant.fields);
            }
        }
        Data::Union(_) => {
            return Err(Error::new_spanned(&input.ident, "a union cannot be a `Row`"));
        }
    }
    Ok(copy)
}

/// In the copy, `Self` would mean the copy.
fn replace_self(tokens: TokenStream, ident: &Ident) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(word) if word == "Self" => ident.clone().into(),
        TokenTree::Group(group) => {
            let mut replaced = Group::new(group.delimiter(), replace_self(group.stream(), ident));
            replaced.set_span(group.span());
            replaced.into()
        }
        other => other,
    };
    tokens.into_iter().map(replace).collect()
}

/// Returns the checks for the compiler, and the further traits that the type `ident` has.
fn prove(ident: &Ident, copy: &DeriveInput) -> Result<TokenStream> {
    let options = SerdeOptions::parse(&copy.attrs, OF_TYPE)?;
    let mut checks = TokenStream::new();
    let mut traits = quote!(impl __row::NeverNull for #ident {});
    match &copy.data {
        Data::Struct(data) => {
            checks = check_fields(&data.fields, options.has("rename_all"), options.has("default"))?;
            let is_newtype =
                matches!(&data.fields, Fields::Unnamed(fields) if fields.unnamed.len() == 1);
            if let Some(Field { ty, .. }) = data.fields.iter().next()
                && (is_newtype || options.has("transparent"))
            {
                // The JSON is that of the field. Without the unused lifetime, an unmet bound would be an error.
                traits = quote! {
                    impl __row::NeverNull for #ident where for<'a> #ty: __row::NeverNull {}
                    impl __row::ObjectKey for #ident where for<'a> #ty: __row::ObjectKey {}
                };
            } else if matches!(data.fields, Fields::Unit) {
                traits = quote!();
            }
        }
        Data::Enum(data) => {
            let mut names = DistinctNames::new(options.has("rename_all"));
            for variant in &data.variants {
                let of_variant = SerdeOptions::parse(&variant.attrs, OF_VARIANT)?;
                names.add(&variant.ident, &of_variant)?;
                let has_rename_all =
                    of_variant.has("rename_all") || options.has("rename_all_fields");
                let has_own_defaults = false;
                checks.extend(check_fields(&variant.fields, has_rename_all, has_own_defaults)?);
            }
            if data.variants.iter().all(|variant| matches!(variant.fields, Fields::Unit)) {
                traits.extend(quote!(impl __row::ObjectKey for #ident {}));
            }
        }
        Data::Union(_) => unreachable!("a union has no copy"),
    }
    Ok(quote! {
        #traits
        const fn __reads_back<__T: __row::ReadsBack>() {}
        const _: () = { #checks };
    })
}

/// `has_own_defaults` is true if the struct's `Default` supplies its absent fields.
fn check_fields(
    fields: &Fields,
    has_rename_all: bool,
    has_own_defaults: bool,
) -> Result<TokenStream> {
    let mut names = DistinctNames::new(has_rename_all);
    let mut checks = TokenStream::new();
    for field in fields {
        let options = SerdeOptions::parse(&field.attrs, OF_FIELD)?;
        let ty = &field.ty;
        checks.extend(quote_spanned!(ty.span()=> __reads_back::<#ty>();));
        if let Some(ident) = &field.ident {
            names.add(ident, &options)?;
        }
        if let Some(skip) = options.get("skip_serializing_if") {
            let Some(is_default) = default_test(field, &options, has_own_defaults) else {
                let text = format!(
                    "a field that is left out could read back differently; a `Row` allows `Option::is_none`, and with \
                     `default` also the `is_empty` of `String`, `Vec`, `BTreeMap` and `BTreeSet`; or {INSTEAD}"
                );
                return Err(Error::new_spanned(&skip.name, text));
            };
            checks.extend(quote_spanned!(ty.span()=> let _: fn(&#ty) -> bool = #is_default;));
        }
    }
    Ok(checks)
}

/// Returns the function of `skip_serializing_if`, if it is true only for the value that an absent field gets.
fn default_test(
    field: &Field,
    options: &SerdeOptions,
    has_own_defaults: bool,
) -> Option<TokenStream> {
    // Only a named field can be absent.
    field.ident.as_ref()?;
    let default = options.get("default");
    let gets_default = default.is_some_and(|default| default.value.is_none());
    let gets_none = gets_default || (default.is_none() && !has_own_defaults);
    match options.get("skip_serializing_if")?.value.as_deref()? {
        "Option::is_none" if gets_none => Some(quote!(::core::option::Option::is_none)),
        "Vec::is_empty" if gets_default => Some(quote!(::std::vec::Vec::is_empty)),
        "String::is_empty" if gets_default => Some(quote!(::std::string::String::is_empty)),
        "BTreeMap::is_empty" if gets_default => {
            Some(quote!(::std::collections::BTreeMap::is_empty))
        }
        "BTreeSet::is_empty" if gets_default => {
            Some(quote!(::std::collections::BTreeSet::is_empty))
        }
        _ => None,
    }
}
