//! Generates the code for the functions with `#[rule]`. A module without rules gets none of it.

use heck::ToUpperCamelCase;
use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;

use crate::module::{Check, Function, Module, last_segment};

/// Returns the item of `Module` that lists the rules.
pub(crate) fn table(module: &Module) -> Option<TokenStream> {
    if module.rules.is_empty() {
        return None;
    }
    let rules = module.rules.iter().map(|Check { ident, name }| {
        quote!(::quorate_guest::__private::Rule {
            name: #name,
            check: |__step| {
                Self::#ident(__step)?;
                ::core::result::Result::Ok(())
            },
        })
    });
    Some(quote!(const __RULES: &'static [::quorate_guest::__private::Rule<Self>] = &[#(#rules),*];))
}

/// Returns the enum that `Step::command` gives to a rule: `BankCommand` for `impl Bank`.
pub(crate) fn command_enum(module: &Module) -> Option<TokenStream> {
    if module.rules.is_empty() {
        return None;
    }
    let ty = &module.ty;
    let module_name = &last_segment(ty)?.ident;
    let name = format_ident!("{module_name}Command");
    let about = format!("A command of `{module_name}`, as its rules see it.");
    let mut variants = Vec::new();
    let mut arms = Vec::new();
    for (index, Function { ident, parameters, result, .. }) in module.commands.iter().enumerate() {
        let variant = format_ident!("{}", ident.unraw().to_string().to_upper_camel_case());
        let fields: Vec<_> = parameters.iter().map(|parameter| &parameter.ident).collect();
        let types = parameters.iter().map(|parameter| &parameter.ty);
        let is_taken = fields.iter().any(|field| *field == "response");
        let response = format_ident!("{}", if is_taken { "response_" } else { "response" });
        variants.push(
            quote!(#variant { #(#fields: #types,)* #response: ::core::option::Option<#result> }),
        );
        arms.push(quote!(#index => ::core::option::Option::Some(#name::#variant {
            #(#fields: __values.take(),)*
            #response: __response.map(::quorate_guest::__private::decode_response),
        }),));
    }
    Some(quote! {
        #[doc = #about]
        #[allow(
            dead_code, missing_debug_implementations, missing_docs, private_interfaces, unreachable_pub, clippy::all,
            reason = "the lints apply to the functions of the module"
        )]
        pub enum #name {
            #(#variants,)*
        }

        #[automatically_derived]
        impl ::quorate_guest::__private::CommandEnum for #ty {
            type Enum = #name;

            fn variant(
                __index: usize,
                mut __values: ::quorate_guest::__private::Values,
                __response: ::core::option::Option<&[u8]>,
            ) -> ::core::option::Option<#name> {
                match __index {
                    #(#arms)*
                    _ => ::core::option::Option::None,
                }
            }
        }
    })
}
