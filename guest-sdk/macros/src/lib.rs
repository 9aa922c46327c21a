//! The macros of `quorate-guest`, which exports and documents them.
//!
//! They write tables that describe functions and errors, and little else. The code that reads these tables is in
//! `quorate-guest`, so it is compiled once, and not again after each change of a module.

mod conditions;
mod cron;
mod error;
mod expand;
mod field;
mod hidden;
mod key;
mod library_methods;
mod message;
mod migration_list;
mod module;
mod row;
mod rule;

use proc_macro::TokenStream;
use syn::parse_macro_input;

#[proc_macro_attribute]
pub fn module(options: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = parse_macro_input!(item as syn::ItemImpl);
    let options = options.into();
    if let Some(alternatives) = conditions::split(&block, &options) {
        return alternatives.into();
    }
    // Expand the module even if some of its functions have a mistake. Otherwise each use of the module would be
    // another error.
    let (module, mistakes) = module::Module::take_from(&mut block, options);
    hidden::add_warnings(&module, &mut block);
    let expanded = expand::module(&module);
    let mistakes = mistakes.iter().map(syn::Error::to_compile_error);
    quote::quote!(#(#mistakes)* #block #expanded).into()
}

#[proc_macro_derive(ModuleError, attributes(error))]
pub fn module_error(item: TokenStream) -> TokenStream {
    error::derive(&parse_macro_input!(item as syn::DeriveInput)).into()
}

#[proc_macro_derive(Key)]
pub fn key(item: TokenStream) -> TokenStream {
    let input = parse_macro_input!(item as syn::DeriveInput);
    key::derive(&input).unwrap_or_else(syn::Error::into_compile_error).into()
}

#[proc_macro_derive(Row, attributes(serde))]
pub fn row(item: TokenStream) -> TokenStream {
    let input = parse_macro_input!(item as syn::DeriveInput);
    row::derive(&input).unwrap_or_else(syn::Error::into_compile_error).into()
}
