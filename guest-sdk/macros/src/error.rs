//! `#[derive(ModuleError)]`: implements `NamedError`, `Display` and the conversion to `Error` for an
//! enum of errors.
//!
//! `NamedError` has a table of the variants, `VARIANTS`, by which the library encodes and decodes the errors.

use heck::ToKebabCase;
use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::parse::ParseStream;
use syn::{Data, DeriveInput, Error, Fields, Ident, LitInt, LitStr, Result, Token};

use crate::field::{self, Field};

/// Codes from here on belong to the library. Equals `quorate_guest::Error::RESERVED`.
const RESERVED_CODES: u32 = 0xffff_0000;
const EXAMPLE: &str = r#"#[error(code = 1, "the message")]"#;

struct Variant {
    ident: Ident,
    /// The name for clients, in kebab-case.
    name: String,
    code: u32,
    message: LitStr,
    /// The doc comment.
    description: String,
    fields: Vec<Field>,
}

pub(crate) fn derive(input: &DeriveInput) -> TokenStream {
    let (variants, mistake) = match parse_variants(input) {
        Ok(variants) => (variants, None),
        Err(mistake) => (Vec::new(), Some(mistake.to_compile_error())),
    };
    // If the enum has a mistake, still implement the traits, with only this match arm. Otherwise the compiler would
    // bury the real error under errors about missing traits.
    let fallback_arm = mistake.is_some().then(|| quote!(_ => ::core::unreachable!(),));
    // Each variant adds an entry to the table, and a match arm to each of `split`, `join` and `Display::fmt`. `split`
    // takes an error apart into the index of its variant and its type-erased fields, and `join` is the reverse.
    let mut table = Vec::new();
    let mut split = Vec::new();
    let mut join = Vec::new();
    let mut display = Vec::new();
    for (index, variant) in variants.iter().enumerate() {
        let Variant { ident, name, code, message, description, fields } = variant;
        let idents: Vec<_> = fields.iter().map(|field| &field.ident).collect();
        let fields = fields.iter().map(Field::describe);
        table.push(quote!(::quorate_guest::__private::ErrorVariant {
            name: #name,
            code: #code,
            description: #description,
            fields: &[#(#fields),*],
        }));
        split.push(quote!(Self::#ident { #(#idents),* } => {
            (#index, ::std::vec![#(::quorate_guest::__private::erase(#idents)),*])
        }));
        join.push(quote!(#index => Self::#ident { #(#idents: __values.take()),* },));
        display.push(quote!(Self::#ident { #(#idents),* } => ::core::write!(__f, #message),));
    }
    let ident = &input.ident;
    let (generics, arguments, bounds) = input.generics.split_for_impl();
    quote! {
        #mistake

        #[automatically_derived]
        impl #generics ::quorate_guest::NamedError for #ident #arguments #bounds {
            const VARIANTS: &'static [::quorate_guest::__private::ErrorVariant] = &[#(#table),*];

            fn split(self) -> (usize, ::std::vec::Vec<::quorate_guest::__private::AnyValue>) {
                match self { #(#split)* #fallback_arm }
            }

            fn join(__index: usize, __values: &mut ::quorate_guest::__private::Values) -> Self {
                match __index { #(#join)* _ => ::core::unreachable!() }
            }
        }

        #[automatically_derived]
        impl #generics ::core::fmt::Display for #ident #arguments #bounds {
            #[allow(unused_variables, reason = "a message need not show all fields")]
            fn fmt(&self, __f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                match self { #(#display)* #fallback_arm }
            }
        }

        #[automatically_derived]
        impl #generics ::core::convert::From<#ident #arguments> for ::quorate_guest::Error #bounds {
            fn from(error: #ident #arguments) -> Self {
                Self::from_named(error)
            }
        }
    }
}

/// Reads the variants of the enum, and checks their attributes, codes and fields.
fn parse_variants(input: &DeriveInput) -> Result<Vec<Variant>> {
    let data = match &input.data {
        Data::Enum(data) if input.generics.params.is_empty() && !data.variants.is_empty() => data,
        _ => {
            let text =
                "`ModuleError` needs an enum with at least one variant, and without generics";
            return Err(Error::new_spanned(&input.ident, text));
        }
    };
    let mut variants: Vec<Variant> = Vec::new();
    for variant in &data.variants {
        let ident = variant.ident.clone();
        let attribute = variant.attrs.iter().find(|attribute| attribute.path().is_ident("error"));
        let Some(attribute) = attribute else {
            return Err(Error::new_spanned(ident, format!("this error needs `{EXAMPLE}`")));
        };
        let (literal, message) = attribute
            .parse_args_with(code_and_message)
            .map_err(|error| Error::new(error.span(), format!("expected `{EXAMPLE}`")))?;
        let Some(code) = literal.base10_parse().ok().filter(|code| *code < RESERVED_CODES) else {
            let text = format!("a code must be less than {RESERVED_CODES}");
            return Err(Error::new_spanned(literal, text));
        };
        if let Some(other) = variants.iter().find(|other| other.code == code) {
            let text = format!("`{}` already has the code {code}", other.ident);
            return Err(Error::new_spanned(literal, text));
        }
        if let Fields::Unnamed(fields) = &variant.fields {
            let text = format!("the fields of an error need names: `{ident} {{ name: Type }}`");
            return Err(Error::new_spanned(fields, text));
        }
        let fields = variant.fields.iter().filter_map(|field| {
            let ident = field.ident.clone()?;
            let ty = field.ty.clone();
            let description = field::description(&field.attrs);
            Some(Field { ident, aliases: Vec::new(), ty, description, default: None })
        });
        variants.push(Variant {
            name: ident.unraw().to_string().to_kebab_case(),
            ident,
            code,
            message,
            description: field::description(&variant.attrs),
            fields: fields.collect(),
        });
    }
    Ok(variants)
}

/// Parses `code = 1, "the message"`.
fn code_and_message(input: ParseStream<'_>) -> Result<(LitInt, LitStr)> {
    let key: Ident = input.parse()?;
    if key != "code" {
        return Err(Error::new_spanned(key, "expected `code`"));
    }
    input.parse::<Token![=]>()?;
    let code = input.parse()?;
    input.parse::<Token![,]>()?;
    let message = input.parse()?;
    input.parse::<Option<Token![,]>>()?;
    Ok((code, message))
}
