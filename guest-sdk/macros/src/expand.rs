//! Writes the code for `#[module]`: the trait `Module`, the exports, and a trait for callers.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Ident, Path};

use crate::field::Field;
use crate::message::{messaging, optional};
use crate::module::{Form, Function, Hook, MigrationSpan, Module, is_named, is_unit, last_segment};

pub(crate) fn module(module: &Module) -> TokenStream {
    let Module { ty, state_version, collections, dropped, .. } = module;
    let outboxes = module.hooks.iter().filter(|hook| hook.kind == "refused");
    let outboxes: Vec<_> = outboxes.map(|hook| &hook.subject).collect();
    let is_outbox =
        |path: &Path| outboxes.iter().any(|it| it.to_string() == quote!(#path).to_string());
    let row_versions =
        collections.iter().map(|path| quote_spanned!(path.span()=> #path.__row_versions()));
    let collections = collections.iter().filter(|path| !is_outbox(path));
    let collections = collections.map(|path| quote_spanned!(path.span()=> &#path));
    let timers = module.hooks.iter().filter(|hook| hook.kind == "timer");
    let timers: Vec<_> = timers.map(|hook| &hook.subject).collect();
    let strict = module.is_strict.then(|| {
        quote!(
            const __IS_STRICT: bool = true;
        )
    });
    let schedules = module.hooks.iter().filter(|hook| hook.kind == "schedule").map(schedule);
    let request = module.request.as_ref().map_or_else(|| quote!(()), |ty| quote!(#ty));
    let errors = match &module.error {
        Some(ty) => quote_spanned!(ty.span()=> <#ty as ::quorate_guest::NamedError>::VARIANTS),
        None => quote!(&[]),
    };
    let commands = module.commands.iter().map(describe);
    let queries = module.queries.iter().map(describe);
    let run_command = dispatch(&module.commands, Entrance::Clients);
    let run_query = dispatch(&module.queries, Entrance::Clients);
    let messaging = messaging(module);
    let (hooks, exports, calls) = (hooks(module), exports(module), calls(module));
    quote! {
        #[automatically_derived]
        impl ::quorate_guest::Module for #ty {
            const STATE_VERSION: u32 = #state_version;
            const COLLECTIONS: ::quorate_guest::Collections<Self> = &[#(#collections,)* #(&#outboxes,)* #(&#timers,)* #(&#schedules),*];
            const DROPPED: &'static [&'static str] = &[#(#dropped),*];
            const __ROW_VERSIONS: &'static [::quorate_guest::__private::RowVersions] = &[#(#row_versions),*];
            const __DEFINITION: ::core::option::Option<::quorate_guest::__private::Definition> =
                ::core::option::Option::Some(::quorate_guest::__private::Definition {
                    commands: &[#(#commands),*],
                    queries: &[#(#queries),*],
                    errors: #errors,
                    timers: &[#(#timers.__declaration()),*],
                });
            #strict
            #messaging
            type Codec = ::quorate_guest::Json;
            type Command = ::quorate_guest::__private::Call<Self, false>;
            type Response = ::quorate_guest::__private::Reply;
            type Query = ::quorate_guest::__private::Call<Self, true>;
            type Answer = ::quorate_guest::__private::Reply;
            type Request = #request;

            fn command(
                __cx: &mut ::quorate_guest::Context<Self>,
                __call: Self::Command,
            ) -> ::quorate_guest::Result<Self::Response> {
                #run_command
            }

            fn query(
                __cx: &::quorate_guest::ReadContext,
                __call: Self::Query,
            ) -> ::quorate_guest::Result<Self::Answer> {
                #run_query
            }

            #hooks
        }

        #exports

        #calls
    }
}

/// Returns the exports. Users get one for commands and one for queries, each only if such a function is open.
fn exports(module: &Module) -> TokenStream {
    let Module { ty, commands, queries, .. } = module;
    let name = module.name.as_ref();
    let name = name.map_or_else(|| quote!(::core::env!("CARGO_PKG_NAME")), |name| quote!(#name));
    let (mut methods, mut exports) = (Vec::new(), Vec::new());
    if commands.iter().any(|it| it.is_open) {
        let run = dispatch(commands, Entrance::Users);
        exports.push(quote!(_quorate_user_command: UserCommand));
        methods.push(quote! {
            fn user_command(
                __cx: &mut ::quorate_guest::Context<Self>,
                __user: &::quorate_guest::User,
                __call: Self::Command,
            ) -> ::quorate_guest::Result<Self::Response> {
                #run
            }
        });
    }
    if queries.iter().any(|it| it.is_open || it.is_public) {
        let run = dispatch(queries, Entrance::Users);
        exports.push(quote!(_quorate_user_query: UserQuery));
        methods.push(quote! {
            fn user_query(
                __cx: &::quorate_guest::ReadContext,
                __user: &::quorate_guest::User,
                __call: Self::Query,
            ) -> ::quorate_guest::Result<Self::Answer> {
                #run
            }
        });
    }
    if queries.iter().any(|it| it.is_public) {
        let run = dispatch(queries, Entrance::Visitors);
        methods.push(quote! {
            fn visitor_query(
                __cx: &::quorate_guest::ReadContext,
                __call: Self::Query,
            ) -> ::quorate_guest::Result<Self::Answer> {
                #run
            }
        });
    }
    if exports.is_empty() {
        return quote!(::quorate_guest::export_module!(#ty, name: #name););
    }
    quote! {
        #[automatically_derived]
        impl ::quorate_guest::UserModule for #ty {
            #(#methods)*
        }

        ::quorate_guest::export_module!(@module #ty, #name, run_with_users #(, #exports)*);
    }
}

/// Returns the entry for the table of commands or queries.
fn describe(function: &Function) -> TokenStream {
    let Function {
        name,
        aliases,
        form,
        is_open,
        is_public,
        key,
        description,
        parameters,
        result,
        ..
    } = function;
    let form = match form {
        Form::Fields => quote!(Fields),
        Form::Transparent => quote!(Transparent),
        Form::Unnamed => quote!(Unnamed),
    };
    let key = optional(key.as_ref().map(|(index, path)| quote!((#index, #path))));
    let parameters = parameters.iter().map(Field::describe);
    let result = quote_spanned!(result.span()=> ::quorate_guest::__private::ValueType::of_result::<#result>());
    quote!(::quorate_guest::__private::Function {
        name: #name,
        aliases: &[#(#aliases),*],
        form: ::quorate_guest::__private::Form::#form,
        is_open: #is_open,
        is_public: #is_public,
        key: #key,
        description: #description,
        parameters: &[#(#parameters),*],
        result: #result,
    })
}

/// The trait through which a call enters the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entrance {
    /// `Module`, which reaches all functions.
    Clients,
    /// `UserModule`, which reaches only the open ones.
    Users,
    /// `UserModule::visitor_query`, which reaches only the public queries.
    Visitors,
}

/// Returns the body of the method that runs commands or queries.
fn dispatch(functions: &[Function], entrance: Entrance) -> TokenStream {
    let cx = local("__cx", Span::call_site());
    let forbidden = quote!(::core::result::Result::Err(::quorate_guest::Error::forbidden()));
    let (sender, otherwise) = match entrance {
        Entrance::Clients => {
            (quote!(::quorate_guest::Sender::Client), quote!(::core::unreachable!()))
        }
        Entrance::Users => (quote!(::quorate_guest::Sender::User(__user)), forbidden),
        Entrance::Visitors => (TokenStream::new(), forbidden),
    };
    let functions = functions.iter().enumerate();
    let reachable = functions.filter(|(_, it)| match entrance {
        Entrance::Clients => true,
        Entrance::Users => it.is_open || it.is_public,
        Entrance::Visitors => it.is_public,
    });
    let arms = reachable.map(|(index, function)| {
        let Function { ident, is_open, parameters, result, .. } = function;
        let values = parameters.iter().map(|_| quote!(__values.take()));
        let arguments = is_open.then(|| sender.clone()).into_iter().chain(values);
        let call = quote_spanned!(result.span()=> Self::#ident(#cx #(, #arguments)*)?);
        quote!(#index => __function.reply(&#call),)
    });
    quote! {
        __call.check_key(#cx)?;
        let (__index, __function, mut __values) = __call.into_parts();
        match __index {
            #(#arms)*
            _ => #otherwise,
        }
    }
}

/// Returns a variable of the expansion. Errors about it are shown at `place`.
fn local(name: &str, place: Span) -> Ident {
    Ident::new(name, Span::call_site().located_at(place))
}

/// Returns the call of a hook, with as many of the variables `offered` as it takes.
pub(crate) fn call(hook: &Hook, offered: &[&str]) -> TokenStream {
    let (ident, cx) = (&hook.ident, local("__cx", Span::call_site()));
    let arguments = offered.iter().zip(&hook.parameters).map(|(name, place)| local(name, *place));
    quote_spanned!(hook.result.span()=> Self::#ident(#cx #(, #arguments)*)?)
}

fn schedule(hook: &Hook) -> TokenStream {
    let (fields, call) = (&hook.subject, call(hook, &["__due"]));
    quote!(::quorate_guest::__private::Schedule::<Self> {
        #fields,
        run: |__cx, __due| {
            #call;
            ::core::result::Result::Ok(())
        },
    })
}

/// Returns the items of `Module` that call the hooks.
fn hooks(module: &Module) -> TokenStream {
    let of_kind = |kind: &'static str| module.hooks.iter().filter(move |hook| hook.kind == kind);
    let calls = |kind, offered: &[&str]| of_kind(kind).map(|hook| call(hook, offered)).collect();
    let method = |name: &str, parameters: TokenStream, body: Vec<TokenStream>| {
        let name = format_ident!("{name}");
        (!body.is_empty()).then(|| {
            quote! {
                fn #name(__cx: &mut ::quorate_guest::Context<Self>, #parameters) -> ::quorate_guest::Result<()> {
                    #(#body;)*
                    ::core::result::Result::Ok(())
                }
            }
        })
    };
    // Asks each collection whether the event is its own, and calls the hook with the answer.
    let routes = |kind, ask: &str, event: TokenStream| -> Vec<TokenStream> {
        let route = |hook: &Hook| {
            let (collection, call) = (&hook.subject, call(hook, &["__value"]));
            let ask = Ident::new(ask, collection.span());
            quote!(if let ::core::option::Option::Some(__value) = #collection.#ask(__cx, #event)? {
                #call;
                return ::core::result::Result::Ok(());
            })
        };
        of_kind(kind).map(route).collect()
    };
    let session = quote!(__session: ::quorate_guest::SessionId);
    let capabilities = quote!(__capabilities: &::quorate_guest::Capabilities);
    let mut timers = routes("timer", "fired", quote!(&__event));
    timers.push(quote!(::quorate_guest::__private::ignore_timer(__cx, &__event)));
    let done = of_kind("job_done").map(|hook| {
        let (jobs, call) = (&hook.subject, call(hook, &["__job", "__result"]));
        quote!(if let ::core::option::Option::Some((__job, __result)) = #jobs.__done(&mut __event) {
            #call;
        })
    });
    let methods = [
        method(
            "__job_done",
            quote!(mut __event: ::quorate_guest::__private::DoneJob),
            done.collect(),
        ),
        method("init", quote!(__argument: &[u8]), calls("init", &["__argument"])),
        method("timer", quote!(__event: ::quorate_guest::Timer<'_>), timers),
        method(
            "job_failed",
            quote!(__event: ::quorate_guest::FailedJob),
            routes("job_failed", "failed", quote!(__event)),
        ),
        method(
            "session_created",
            quote!(#session, #capabilities),
            calls("session_created", &["__session", "__capabilities"]),
        ),
        method(
            "session_expired",
            quote!(#session, __reason: ::quorate_guest::SessionEnd, #capabilities),
            calls("session_expired", &["__session", "__reason", "__capabilities"]),
        ),
        method(
            "request_acknowledged",
            quote!(#session, __up_to: u64),
            calls("request_acknowledged", &["__session", "__up_to"]),
        ),
        migrations(module, &of_kind("migrate").collect::<Vec<_>>(), "MIGRATES_FROM", "from"),
        migrations(module, &of_kind("migrate_down").collect::<Vec<_>>(), "MIGRATES_DOWN_TO", "to"),
    ];
    quote!(#(#methods)*)
}

/// `list` is the constant of `Module` with the other versions, and `field` names them in a `MigrationStep`.
fn migrations(module: &Module, hooks: &[&Hook], list: &str, field: &str) -> Option<TokenStream> {
    let at_once = format_ident!("{}", hooks.first()?.kind);
    let in_steps = format_ident!("{at_once}_step");
    let (list, field) = (format_ident!("{list}"), format_ident!("{field}"));
    let versions: Vec<_> = hooks.iter().map(|hook| &hook.subject).collect();
    let done = quote!(::quorate_guest::MigrationProgress::Done);
    let calls = hooks.iter().map(|hook| {
        let call = call(hook, &["__step"]);
        let refusal = jump(hook, hooks, module.state_version)
            .map(|message| quote!(::quorate_guest::__private::refuse_jump(#message)?;));
        let check = hook.migration.map(|MigrationSpan { other, own }| {
            let is_down = hook.kind != "migrate";
            quote!(::quorate_guest::__private::refuse_skipped_upgrade::<Self>(#other, #own, #is_down)?;)
        });
        if is_unit(&hook.result) {
            quote!({ #refusal #check #call; #done })
        } else {
            quote!({ #refusal #check #call })
        }
    });
    Some(quote! {
        const #list: &'static [u32] = &[#(#versions),*];

        fn #in_steps(
            __cx: &mut ::quorate_guest::Context<Self>,
            __step: ::quorate_guest::MigrationStep<'_>,
        ) -> ::quorate_guest::Result<::quorate_guest::MigrationProgress> {
            ::core::result::Result::Ok(match __step.#field {
                #(#versions => #calls,)*
                // The default implementation refuses.
                __other => {
                    <Self as ::quorate_guest::Module>::#at_once(__cx, __other, __step.argument)?;
                    #done
                }
            })
        }
    })
}

/// Returns the refusal of a migration that would leave out one of the `others`. Only one migration runs.
fn jump(hook: &Hook, others: &[&Hook], current: u32) -> Option<String> {
    let MigrationSpan { other, own } = hook.migration?;
    let versions = others.iter().filter_map(|hook| Some(hook.migration?.other));
    let skipped =
        versions.filter(|version| other < *version && (own..current).contains(version)).min()?;
    let (migration, options) = match hook.kind {
        "migrate" => ("from", format!("from = {other}, to = {current}")),
        _ => ("to", format!("from = {current}, to = {other}")),
    };
    Some(format!(
        "the migration {migration} {other} would skip the one {migration} {skipped}: deploy state version {skipped} \
         first. If it goes all the way, write #[{}({options})]",
        hook.kind
    ))
}

/// Returns the trait with a method for each command and query.
fn calls(module: &Module) -> Option<TokenStream> {
    let ty = &module.ty;
    let name = &last_segment(ty)?.ident;
    let calls = format_ident!("{name}Calls");
    let about =
        format!("The commands and queries of [`{name}`], as methods of a simulator or a client.");
    let caller = quote!(::quorate_guest::Caller<#ty>);
    let method = |index: usize, function: &Function, is_query: bool| {
        let Function { ident, description, parameters, result, .. } = function;
        let (send, output) = if is_query {
            (quote!(send_query), quote!(Answer))
        } else {
            (quote!(send_command), quote!(Response))
        };
        let (inputs, values): (Vec<_>, Vec<_>) = parameters.iter().map(argument).unzip();
        quote! {
            #[doc = #description]
            fn #ident(self #(, #inputs)*) -> <Self as #caller>::#output<#result> {
                let __call = ::quorate_guest::__private::Call::<#ty, #is_query>::new(
                    #index,
                    ::std::vec![#(#values),*],
                );
                <Self as #caller>::#send(self, __call.typed())
            }
        }
    };
    let commands = module.commands.iter().enumerate().map(|(index, it)| method(index, it, false));
    let queries = module.queries.iter().enumerate().map(|(index, it)| method(index, it, true));
    Some(quote! {
        #[doc = #about]
        #[allow(
            dead_code, private_bounds, private_interfaces, unreachable_pub, clippy::all,
            reason = "the lints apply to the functions of the module"
        )]
        pub trait #calls: #caller {
            #(#commands)*
            #(#queries)*
        }

        impl<C: #caller> #calls for C {}
    })
}

/// Returns a parameter of a caller's method, and its value. A `String` can be given as `&str`.
fn argument(Field { ident, ty, .. }: &Field) -> (TokenStream, TokenStream) {
    let erase = quote!(::quorate_guest::__private::erase::<#ty>);
    if is_named(ty, "String") {
        (quote!(#ident: impl ::core::convert::Into<#ty>), quote!(#erase(#ident.into())))
    } else {
        (quote!(#ident: #ty), quote!(#erase(#ident)))
    }
}
