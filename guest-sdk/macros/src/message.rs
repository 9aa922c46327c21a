//! The parts of `#[module]` for partitions and messages: parses the options `key` and `id_of`, and the attribute
//! `#[message]`, and generates the table of message handlers and `#[refused]` functions.
//!
//! The *partition key* is the value in a call or a message that selects its partition.
//!
//! A module sends a message through an *outbox*. The receiver's `#[message]` function handles it. If that function
//! returns an error, the sender's `#[refused]` function gets the message back.

use heck::ToKebabCase;
use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Ident, ImplItemFn, LitStr, Meta, Pat, PatType, Path, Result, Token, Type,
};

use crate::expand::call;
use crate::field::{self, Field};
use crate::module::{Hook, Module, is_named, is_unit, parameter, result, text_of};

/// The value of the option `key`: the field path of the partition key in a call or a message.
pub(crate) struct KeyPath {
    /// Names in JSON, with dots between them.
    path: String,
    span: Span,
}

/// The parameter of a command or query that has the partition key.
pub(crate) struct KeyParameter {
    pub(crate) index: usize,
    /// The field path within the parameter. Empty if the parameter itself is the key.
    pub(crate) path: String,
}

impl KeyPath {
    /// Reads `= order.id`, or `= "order.id"`.
    pub(crate) fn parse(option: &ParseNestedMeta<'_>) -> Result<Self> {
        let input = option.value()?;
        let span = input.span();
        if input.peek(LitStr) {
            return Ok(Self { path: input.parse::<LitStr>()?.value(), span });
        }
        let names =
            Punctuated::<Ident, Token![.]>::parse_separated_nonempty_with(input, Ident::parse_any)?;
        let names: Vec<_> = names.iter().map(|name| name.unraw().to_string()).collect();
        Ok(Self { path: names.join("."), span })
    }

    /// Returns true if the path is just the name of this parameter.
    pub(crate) fn names(&self, parameter: &PatType) -> bool {
        matches!(&*parameter.pat, Pat::Ident(pattern) if pattern.ident.unraw() == self.path)
    }

    /// Finds the parameter with which the path begins.
    pub(crate) fn in_parameters(&self, parameters: &[Field]) -> Result<KeyParameter> {
        let (first, rest) = self.path.split_once('.').unwrap_or((&self.path, ""));
        let index = parameters.iter().position(|parameter| parameter.ident.unraw() == first);
        let Some(index) = index else {
            return Err(Error::new(self.span, format!("the function has no parameter `{first}`")));
        };
        let Field { ty, default, .. } = &parameters[index];
        // A macro sees only the names of types. So refuse those that are clearly optional, or no string or integer.
        let unfit = ["Option", "Vec", "bool", "f32", "f64"];
        if default.is_some() || unfit.iter().any(|name| is_named(ty, name)) {
            return Err(Error::new(
                self.span,
                "a key is a string or an integer that every call has",
            ));
        }
        Ok(KeyParameter { index, path: rest.to_owned() })
    }
}

/// The value of the option `id_of`. `id_of = ORDERS` says that the partition key is the id of a row in that map or
/// table, so that a call still finds the row after a split. `id_of = none` says that the key is no id.
#[derive(Default)]
pub(crate) struct IdOf(Option<Path>);

impl IdOf {
    pub(crate) fn parse(option: &ParseNestedMeta<'_>) -> Result<Self> {
        Ok(Self(Some(option.value()?.parse()?)))
    }

    /// Fails if the function has this option, but no partition key in its arguments.
    pub(crate) fn check(&self, has_key: bool) -> Result<()> {
        match &self.0 {
            Some(path) if !has_key => {
                Err(Error::new_spanned(path, "`id_of` needs a `key` that names an argument"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the expression for `quorate_guest::__private::IdOf`.
    pub(crate) fn describe(&self) -> TokenStream {
        let variant = match &self.0 {
            None => quote!(Undeclared),
            Some(path) if path.is_ident("none") => quote!(Nothing),
            Some(path) => quote_spanned!(path.span()=> Collection(#path.__name())),
        };
        quote!(::quorate_guest::__private::IdOf::#variant)
    }
}

/// A function with `#[message]`.
pub(crate) struct Handler {
    pub(crate) ident: Ident,
    pub(crate) name: String,
    /// The services that may send the message.
    from: Vec<String>,
    /// The field of the message that selects the receiving partition.
    key: Option<KeyPath>,
    id_of: IdOf,
    description: String,
    /// True if the function takes the sender, `&Peer`, before the message.
    takes_peer: bool,
    /// The type of the message.
    ty: Type,
}

impl Handler {
    /// Checks the signature of the function, and reads the options. `parameters` are those after the context.
    pub(crate) fn parse(
        attribute: &Attribute,
        item: &ImplItemFn,
        parameters: &[&PatType],
    ) -> Result<Self> {
        let ident = item.sig.ident.clone();
        let ([message] | [_, message]) = parameters else {
            let text = "`#[message]` gets `cx, message: T`, or `cx, from: &Peer, message: T`";
            return Err(Error::new_spanned(ident, text));
        };
        let result = result(&item.sig)?;
        if !is_unit(&result) {
            return Err(Error::new_spanned(result, "`#[message]` returns `Result<()>`"));
        }
        let mut handler = Self {
            name: ident.unraw().to_string().to_kebab_case(),
            ident,
            from: Vec::new(),
            key: None,
            id_of: IdOf::default(),
            description: field::description(&item.attrs),
            takes_peer: parameters.len() == 2,
            ty: parameter(message)?.ty,
        };
        // A bare `#[message]` has no options to parse.
        if !matches!(attribute.meta, Meta::Path(_)) {
            attribute.parse_nested_meta(|option| handler.set(&option))?;
        }
        if handler.from.is_empty() {
            let text = "name each service that may send this message: `from = \"orders\"`, or `from = \"self\"`";
            return Err(Error::new_spanned(attribute, text));
        }
        handler.id_of.check(handler.key.is_some())?;
        Ok(handler)
    }

    /// Applies one option of the attribute.
    fn set(&mut self, option: &ParseNestedMeta<'_>) -> Result<()> {
        match text_of(&option.path).as_str() {
            "from" => self.from.push(option.value()?.parse::<LitStr>()?.value()),
            "key" => self.key = Some(KeyPath::parse(option)?),
            "id_of" => self.id_of = IdOf::parse(option)?,
            "name" => self.name = option.value()?.parse::<LitStr>()?.value(),
            _ => return Err(option.error("expected `from`, `key`, `id_of` or `name`")),
        }
        Ok(())
    }

    /// Returns the entry for the table of handlers.
    fn describe(&self) -> TokenStream {
        let Self { ident, name, from, key, id_of, description, takes_peer, ty } = self;
        let id_of = id_of.describe();
        let key = optional(key.as_ref().map(|KeyPath { path, .. }| quote!(#path)));
        let peer = takes_peer.then(|| quote!(__from,));
        let ty = quote_spanned!(ty.span()=> ::quorate_guest::__private::ValueType::of::<#ty>());
        quote!(::quorate_guest::__private::MessageHandler {
            message: ::quorate_guest::__private::MessageType { name: #name, key: #key, ty: #ty },
            from: &[#(#from),*],
            id_of: #id_of,
            description: #description,
            run: |__cx, __from, mut __values| {
                Self::#ident(__cx, #peer __values.take())?;
                ::core::result::Result::Ok(())
            },
        })
    }
}

/// Returns the expression `Some(value)` or `None`.
pub(crate) fn optional(value: Option<TokenStream>) -> TokenStream {
    match value {
        Some(value) => quote!(::core::option::Option::Some(#value)),
        None => quote!(::core::option::Option::None),
    }
}

/// Returns the table entry for a function with `#[refused]`.
fn refusal_handler(hook: &Hook) -> TokenStream {
    // `subject` is the argument of the attribute: `OUTBOX` in `#[refused(OUTBOX)]`. The outbox's method `__message()`
    // describes the type of its messages, and `__take` gives a type-erased message its type back.
    let outbox = &hook.subject;
    // Calls the author's function. The two names are variables of the closure `run` below.
    let call = call(hook, &["__message", "__error"]);
    quote!(::quorate_guest::__private::RefusalHandler {
        message: #outbox.__message(),
        run: |__cx, __values, __error| {
            let __message = #outbox.__take(__values);
            #call;
            ::core::result::Result::Ok(())
        },
    })
}

/// Returns the names of the hooks that every partition runs for itself, such as `init` or `schedule send-reports`.
/// With four partitions, the reports would be sent four times. So the author must confirm that this is intended, by
/// listing these names in the option `per_partition`.
fn repeated_hooks(module: &Module) -> Vec<String> {
    let mut names = Vec::new();
    for hook in module.hooks_of("schedule") {
        names.push(format!("schedule {}", hook.ident.unraw().to_string().to_kebab_case()));
    }
    if module.hooks_of("init").next().is_some() {
        names.push("init".to_owned());
    }
    names
}

/// Returns the constant `Module::__MESSAGING`, if the module has a key, a message or an outbox.
pub(crate) fn messaging(module: &Module) -> Option<TokenStream> {
    let outboxes: Vec<_> = module.hooks_of("refused").map(refusal_handler).collect();
    let mut functions = module.commands.iter().chain(&module.queries);
    let has_key = functions.any(|function| function.key.is_some() || function.is_keyed_by_user);
    if !has_key && outboxes.is_empty() && module.handlers.is_empty() {
        return None;
    }
    let handlers = module.handlers.iter().map(Handler::describe);
    // The name of the client that may carry messages between clusters.
    let relay = module.relay.as_ref().map_or_else(|| "relay".to_owned(), LitStr::value);
    let repeated_hooks = repeated_hooks(module);
    let confirmed = &module.per_partition;
    Some(quote! {
        const __MESSAGING: ::core::option::Option<::quorate_guest::__private::Messaging<Self>> =
            ::core::option::Option::Some(::quorate_guest::__private::Messaging {
                relay: #relay,
                handlers: &[#(#handlers),*],
                outboxes: &[#(#outboxes),*],
                repeated_hooks: &[#(#repeated_hooks),*],
                confirmed: &[#(#confirmed),*],
            });
    })
}
