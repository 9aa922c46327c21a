//! Supports `#[cfg(..)]` on the functions of a module.
//!
//! A macro cannot evaluate a condition. So it writes the module twice, with and without the function, and the compiler
//! expands only the copy whose condition holds.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{ImplItem, ItemImpl};

use crate::module::is_ours;

/// Returns both copies for the first condition in `block`, or `None` if no condition is left.
pub(crate) fn split(block: &ItemImpl, options: &TokenStream) -> Option<TokenStream> {
    block.items.iter().enumerate().find_map(|(index, item)| {
        let ImplItem::Fn(function) = item else { return None };
        if !function.attrs.iter().any(is_ours) {
            return None;
        }
        let position =
            function.attrs.iter().position(|attribute| attribute.path().is_ident("cfg"))?;
        let mut function = function.clone();
        let attribute = function.attrs.remove(position);
        let condition = &attribute.meta.require_list().ok()?.tokens;

        let mut with = block.clone();
        with.items[index] = ImplItem::Fn(function);
        let mut without = block.clone();
        without.items.remove(index);
        Some(quote! {
            #[cfg(#condition)]
            #[::quorate_guest::module(#options)]
            #with

            #[cfg(not(#condition))]
            #[::quorate_guest::module(#options)]
            #without
        })
    })
}
