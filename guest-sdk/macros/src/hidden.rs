//! Warns of commands and queries that a method of a client or the simulator hides.
//!
//! Rust prefers a type's own method to that of a trait. So `client.close()` ends the session, even if the module has
//! a command `close`. If the numbers of arguments differ, the compiler refuses such a call, and no warning is needed.

use syn::{ImplItem, ItemImpl, parse_quote_spanned};

use crate::library_methods::is_library_method;
use crate::module::{Function, Module};

/// Puts a warning into the body of each hidden function, where the author's `#[allow(deprecated)]` applies to it.
pub(crate) fn add_warnings(module: &Module, block: &mut ItemImpl) {
    for item in &mut block.items {
        let ImplItem::Fn(item) = item else { continue };
        let mut functions = module.commands.iter().chain(&module.queries);
        if let Some(Function { ident, name, parameters, .. }) =
            functions.find(|function| function.ident == item.sig.ident)
            && is_library_method(&ident.to_string(), parameters.len())
        {
            let note = format!(
                "a client or the simulator has its own method `{ident}`, which would run instead of this function. \
                 Call it as `ModuleFunctions(&client).{ident}(..)`, and allow this warning. \
                 Or rename it, and keep its name for clients with the option `name = \"{name}\"`"
            );
            // A deprecation is the only warning that a macro can cause in stable Rust.
            let warning = parse_quote_spanned!(ident.span()=> {
                #[deprecated(note = #note)]
                struct HiddenFunction;
                let _ = HiddenFunction;
            });
            item.block.stmts.insert(0, warning);
        }
    }
}
