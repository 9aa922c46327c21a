//! Generates the code for a parsed `#[module]`.
//!
//! For example, `impl Bank` has a command `deposit`, and a function `remind` with `#[timer(TIMERS)]`. `remind` is a
//! *hook*: the cluster calls it at an event. The hook's `kind` is "timer", and its `subject` is the attribute's
//! argument, `TIMERS`. The generated code has three parts:
//!
//! - `impl Module for Bank` describes `deposit`, and has the methods that call `deposit` and `remind`.
//! - The WebAssembly exports let the cluster call these methods. Clients reach all commands and queries. Signed-in
//!   users reach those that are *open*, and everybody, even a visitor who has not signed in, reaches *public* queries.
//! - The trait `BankCalls` has a method `deposit`, with which tests and clients send the command.
//!
//! The variables of the generated code begin with `__`, so that they hide no name of the author.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Ident, Path};

use crate::field::Field;
use crate::message::{KeyParameter, messaging, optional};
use crate::module::{
    Check, Form, Function, Hook, MigrationSpan, Module, is_named, is_unit, last_segment,
};
use crate::rule;

/// Returns all generated code.
pub(crate) fn module(module: &Module) -> TokenStream {
    let Module { ty, state_version, collections, dropped, allows_edits, .. } = module;
    let all_collections = all_collections(module);
    let timers = module.hooks_of("timer").map(|hook| &hook.subject);
    let row_versions =
        collections.iter().map(|path| quote_spanned!(path.span()=> #path.__row_versions()));

    // Only modules of this workspace override this constant. For others, it follows the Cargo feature `strict-keys`.
    let strict_keys = module.has_strict_keys.then(|| {
        quote!(
            const __HAS_STRICT_KEYS: bool = true;
        )
    });
    let request = module.request.as_ref().map_or_else(|| quote!(()), |ty| quote!(#ty));
    let errors = match &module.error {
        Some(ty) => quote_spanned!(ty.span()=> <#ty as ::quorate_guest::NamedError>::VARIANTS),
        None => quote!(&[]),
    };
    let commands = module.commands.iter().map(describe);
    let queries = module.queries.iter().map(describe);
    let invariants = module.invariants.iter().map(invariant);
    let run_command = dispatch(&module.commands, Entrance::Clients);
    let run_query = dispatch(&module.queries, Entrance::Clients);
    let messaging = messaging(module);
    let hooks = hooks(module);
    let exports = exports(module);
    let calls = calls_trait(module);
    let rules = rule::table(module);
    let command_enum = rule::command_enum(module);
    quote! {
        #[automatically_derived]
        impl ::quorate_guest::Module for #ty {
            const STATE_VERSION: u32 = #state_version;
            const COLLECTIONS: ::quorate_guest::Collections<Self> = #all_collections;
            const DROPPED: &'static [&'static str] = &[#(#dropped),*];
            const ALLOWS_EDITS: bool = #allows_edits;
            const __ROW_VERSIONS: &'static [::quorate_guest::__private::RowVersions] = &[#(#row_versions),*];
            const __DEFINITION: ::core::option::Option<::quorate_guest::__private::Definition> =
                ::core::option::Option::Some(::quorate_guest::__private::Definition {
                    commands: &[#(#commands),*],
                    queries: &[#(#queries),*],
                    invariants: &[#(#invariants),*],
                    errors: #errors,
                    timers: &[#(#timers.__declaration()),*],
                });
            #rules
            #strict_keys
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

        #command_enum
    }
}

/// Returns the value of `COLLECTIONS`: the collections that the author has listed, and those that hooks name.
fn all_collections(module: &Module) -> TokenStream {
    // An outbox is a queue of messages to another cluster. Its hook, `#[refused(OUTBOX)]`, handles refusals.
    let outboxes: Vec<_> = module.hooks_of("refused").map(|hook| &hook.subject).collect();
    let timers = module.hooks_of("timer").map(|hook| &hook.subject);
    let schedules = module.hooks_of("schedule").map(schedule);
    // An outbox that the author has listed too must not appear twice.
    let is_outbox =
        |path: &Path| outboxes.iter().any(|outbox| outbox.to_string() == quote!(#path).to_string());
    let listed = module.collections.iter().filter(|path| !is_outbox(path));
    let listed = listed.map(|path| quote_spanned!(path.span()=> &#path));
    quote!(&[#(#listed,)* #(&#outboxes,)* #(&#timers,)* #(&#schedules),*])
}

/// Returns the WebAssembly exports. If users may call some command, the result also has the export for users' commands,
/// and likewise for queries. Both exports lead to the implementation of `UserModule`, which is then included too.
fn exports(module: &Module) -> TokenStream {
    let Module { ty, commands, queries, .. } = module;
    let name = module.name.as_ref();
    let name = name.map_or_else(|| quote!(::core::env!("CARGO_PKG_NAME")), |name| quote!(#name));
    let mut methods = Vec::new();
    let mut user_exports = Vec::new();
    if commands.iter().any(|command| command.is_open) {
        let run = dispatch(commands, Entrance::Users);
        // `export_module!` takes the name of each export, and its variant of `Export`.
        user_exports.push(quote!(_quorate_user_command: UserCommand));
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
    if queries.iter().any(|query| query.is_open || query.is_public) {
        let run = dispatch(queries, Entrance::Users);
        user_exports.push(quote!(_quorate_user_query: UserQuery));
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
    // Visitors need no export of their own: their queries arrive through the one for users.
    if queries.iter().any(|query| query.is_public) {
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
    if user_exports.is_empty() {
        return quote!(::quorate_guest::export_module!(#ty, name: #name););
    }
    quote! {
        #[automatically_derived]
        impl ::quorate_guest::UserModule for #ty {
            #(#methods)*
        }

        ::quorate_guest::export_module!(@module #ty, #name, run_with_users #(, #user_exports)*);
    }
}

/// Returns the description of a command or query, for the table in `__DEFINITION`.
fn describe(function: &Function) -> TokenStream {
    let Function {
        name,
        aliases,
        form,
        is_open,
        is_public,
        key,
        is_keyed_by_user,
        id_of,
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
    let key = optional(key.as_ref().map(|KeyParameter { index, path }| quote!((#index, #path))));
    let id_of = id_of.describe();
    let parameters = parameters.iter().map(Field::describe);
    let result = quote_spanned!(result.span()=> ::quorate_guest::__private::ValueType::of_result::<#result>());
    quote!(::quorate_guest::__private::Function {
        name: #name,
        aliases: &[#(#aliases),*],
        form: ::quorate_guest::__private::Form::#form,
        is_open: #is_open,
        is_public: #is_public,
        key: #key,
        is_keyed_by_user: #is_keyed_by_user,
        id_of: #id_of,
        description: #description,
        parameters: &[#(#parameters),*],
        result: #result,
    })
}

/// Returns the description of an invariant, for the table in `__DEFINITION`.
fn invariant(Check { ident, name }: &Check) -> TokenStream {
    quote!(::quorate_guest::__private::Invariant {
        name: #name,
        check: |__cx| {
            Self::#ident(__cx)?;
            ::core::result::Result::Ok(())
        },
    })
}

/// The trait through which a call enters the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Entrance {
    /// `Module`, which reaches all functions.
    Clients,
    /// `UserModule`, which reaches only the open functions and the public queries.
    Users,
    /// `UserModule::visitor_query`, which reaches only the public queries.
    Visitors,
}

impl Entrance {
    fn reaches(self, function: &Function) -> bool {
        match self {
            Self::Clients => true,
            Self::Users => function.is_open || function.is_public,
            Self::Visitors => function.is_public,
        }
    }

    /// Returns the argument after the context that tells an open function who has called.
    fn sender(self) -> TokenStream {
        match self {
            Self::Clients => quote!(::quorate_guest::Sender::Client),
            Self::Users => quote!(::quorate_guest::Sender::User(__user)),
            // A public query takes no sender.
            Self::Visitors => TokenStream::new(),
        }
    }

    /// Returns the expression for the call of a function that this entrance does not reach.
    fn out_of_reach(self) -> TokenStream {
        match self {
            Self::Clients => quote!(::core::unreachable!()),
            Self::Users | Self::Visitors => {
                quote!(::core::result::Result::Err(::quorate_guest::Error::forbidden()))
            }
        }
    }
}

/// Returns the body of the method that runs commands or queries: a `match` on the index of the called function, with an
/// arm for each function that this entrance reaches. Before that, `check_key` refuses a call of another partition.
fn dispatch(functions: &[Function], entrance: Entrance) -> TokenStream {
    let cx = local("__cx", Span::call_site());
    let user = optional((entrance == Entrance::Users).then(|| quote!(__user)));
    let otherwise = entrance.out_of_reach();
    let reachable = functions.iter().enumerate().filter(|(_, function)| entrance.reaches(function));
    let arms = reachable.map(|(index, function)| {
        let Function { ident, is_open, parameters, result, .. } = function;
        let mut arguments = Vec::new();
        if *is_open {
            arguments.push(entrance.sender());
        }
        arguments.extend(parameters.iter().map(|_| quote!(__values.take())));
        let call = quote_spanned!(result.span()=> Self::#ident(#cx #(, #arguments)*)?);
        quote!(#index => __function.reply(&#call),)
    });
    quote! {
        __call.check_key(#cx, #user)?;
        let (__index, __function, mut __values) = __call.into_parts();
        match __index {
            #(#arms)*
            _ => #otherwise,
        }
    }
}

/// Returns a variable of the generated code. Errors about it are shown at `location`.
fn local(name: &str, location: Span) -> Ident {
    Ident::new(name, Span::call_site().located_at(location))
}

/// Returns the call of a hook. A hook may leave out its last parameters, so it gets only as many of the variables
/// `offered` as it takes.
pub(crate) fn call(hook: &Hook, offered: &[&str]) -> TokenStream {
    let ident = &hook.ident;
    let cx = local("__cx", Span::call_site());
    let arguments =
        offered.iter().zip(&hook.parameters).map(|(name, location)| local(name, *location));
    quote_spanned!(hook.result.span()=> Self::#ident(#cx #(, #arguments)*)?)
}

/// Returns the `Schedule` for a function with `#[schedule]`. `subject` has all its fields except `run`.
fn schedule(hook: &Hook) -> TokenStream {
    let fields = &hook.subject;
    let call = call(hook, &["__due"]);
    quote!(::quorate_guest::__private::Schedule::<Self> {
        #fields,
        run: |__cx, __due| {
            #call;
            ::core::result::Result::Ok(())
        },
    })
}

/// Returns the items of `Module` that call the hooks. The arguments of each `hook_method` are the name of a method, its
/// parameters after the context, and its statements.
fn hooks(module: &Module) -> TokenStream {
    let session = quote!(__session: ::quorate_guest::SessionId);
    let capabilities = quote!(__capabilities: &::quorate_guest::Capabilities);
    let mut timers = routed_calls(module, "timer", "fired", &quote!(&__event));
    // The statements for the hooks return if the timer is theirs. So this last one gets the timers without a hook.
    timers.push(quote!(::quorate_guest::__private::ignore_timer(__cx, &__event)));
    let methods = [
        hook_method(
            "__job_done",
            &quote!(mut __event: ::quorate_guest::__private::DoneJob),
            &job_done_calls(module),
        ),
        hook_method(
            "init",
            &quote!(__argument: &[u8]),
            &hook_calls(module, "init", &["__argument"]),
        ),
        hook_method("timer", &quote!(__event: ::quorate_guest::Timer<'_>), &timers),
        hook_method(
            "job_failed",
            &quote!(__event: ::quorate_guest::FailedJob),
            &routed_calls(module, "job_failed", "failed", &quote!(__event)),
        ),
        hook_method(
            "session_created",
            &quote!(#session, #capabilities),
            &hook_calls(module, "session_created", &["__session", "__capabilities"]),
        ),
        hook_method(
            "session_expired",
            &quote!(#session, __reason: ::quorate_guest::SessionEnd, #capabilities),
            &hook_calls(module, "session_expired", &["__session", "__reason", "__capabilities"]),
        ),
        hook_method(
            "request_acknowledged",
            &quote!(#session, __up_to: u64),
            &hook_calls(module, "request_acknowledged", &["__session", "__up_to"]),
        ),
        migrations(module, "migrate", "MIGRATES_FROM", "from"),
        migrations(module, "migrate_down", "MIGRATES_DOWN_TO", "to"),
    ];
    let migration_list = &module.migration_list;
    let handled_jobs = module.hooks_of("job_failed").map(|hook| &hook.subject);
    quote! {
        const __JOBS_WITH_FAILURE_HOOK: ::core::option::Option<&'static [&'static str]> =
            ::core::option::Option::Some(&[#(#handled_jobs.__name()),*]);
        const __MIGRATION_LIST: &'static str = #migration_list;
        #(#methods)*
    }
}

/// Returns a method of `Module` with these statements, or `None` if there are none, so that the default applies.
fn hook_method(name: &str, parameters: &TokenStream, body: &[TokenStream]) -> Option<TokenStream> {
    if body.is_empty() {
        return None;
    }
    let name = format_ident!("{name}");
    Some(quote! {
        fn #name(__cx: &mut ::quorate_guest::Context<Self>, #parameters) -> ::quorate_guest::Result<()> {
            #(#body;)*
            ::core::result::Result::Ok(())
        }
    })
}

/// Returns the calls of all hooks of one kind.
fn hook_calls(module: &Module, kind: &'static str, offered: &[&str]) -> Vec<TokenStream> {
    module.hooks_of(kind).map(|hook| call(hook, offered)).collect()
}

/// Returns a statement for each hook of one kind, which calls the hook if `event` belongs to its collection. `matcher`
/// names the collection's method that decides this, such as `fired`:
/// `if let Some(key) = TIMERS.fired(cx, event)? { hook(cx, key)?; return Ok(()); }`.
fn routed_calls(
    module: &Module,
    kind: &'static str,
    matcher: &str,
    event: &TokenStream,
) -> Vec<TokenStream> {
    let route = |hook: &Hook| {
        let collection = &hook.subject;
        let call = call(hook, &["__value"]);
        let matcher = Ident::new(matcher, collection.span());
        quote!(if let ::core::option::Option::Some(__value) = #collection.#matcher(__cx, #event)? {
            #call;
            return ::core::result::Result::Ok(());
        })
    };
    module.hooks_of(kind).map(route).collect()
}

/// As [`routed_calls`], for the `#[job_done]` hooks, which get the job and its result. These statements need no
/// `return`, because only the job's own collection returns `Some` from `__done`.
fn job_done_calls(module: &Module) -> Vec<TokenStream> {
    let route = |hook: &Hook| {
        let jobs = &hook.subject;
        let call = call(hook, &["__job", "__result"]);
        quote!(if let ::core::option::Option::Some((__job, __result)) = #jobs.__done(&mut __event) {
            #call;
        })
    };
    module.hooks_of("job_done").map(route).collect()
}

/// Returns two items of `Module` for the migrations in one direction, if there are any: a constant that lists their
/// older state versions, and a method that runs one step of the migration for such a version.
///
/// For example, if `kind` is `migrate`, `list` is `MIGRATES_FROM` and `field` is `from`, then the hook
/// `#[migrate(from = 1)]` gives `const MIGRATES_FROM = &[1]`, and `fn migrate_step` with a `match` on `step.from`.
fn migrations(module: &Module, kind: &'static str, list: &str, field: &str) -> Option<TokenStream> {
    let hooks: Vec<&Hook> = module.hooks_of(kind).collect();
    if hooks.is_empty() {
        return None;
    }
    let at_once = format_ident!("{kind}");
    let in_steps = format_ident!("{at_once}_step");
    let list = format_ident!("{list}");
    let field = format_ident!("{field}");
    let versions: Vec<_> = hooks.iter().map(|hook| &hook.subject).collect();
    let done = quote!(::quorate_guest::MigrationProgress::Done);
    let arms = hooks.iter().map(|hook| migration_arm(hook, &hooks, module.state_version, &done));
    Some(quote! {
        const #list: &'static [u32] = &[#(#versions),*];

        fn #in_steps(
            __cx: &mut ::quorate_guest::Context<Self>,
            __step: ::quorate_guest::MigrationStep<'_>,
        ) -> ::quorate_guest::Result<::quorate_guest::MigrationProgress> {
            ::core::result::Result::Ok(match __step.#field {
                #(#versions => #arms,)*
                // No hook has this version. The default implementation of the method without steps refuses it.
                __other => {
                    <Self as ::quorate_guest::Module>::#at_once(__cx, __other, __step.argument)?;
                    #done
                }
            })
        }
    })
}

/// Returns a block that runs one step of the migration `hook`, and evaluates to its progress. If the migration returns
/// `()`, the block evaluates to the expression `done`. `current` is the module's state version, and `all` has the
/// migrations in the same direction, including `hook`.
///
/// Before it calls the hook, the block fails if this migration would skip another one, or an upgrade of a table's rows.
fn migration_arm(hook: &Hook, all: &[&Hook], current: u32, done: &TokenStream) -> TokenStream {
    let call = call(hook, &["__step"]);
    let refusal = skip_message(hook, all, current)
        .map(|message| quote!(::quorate_guest::__private::refuse_jump(#message)?;));
    let check = hook.migration.map(|MigrationSpan { other: older, own: newer }| {
        let is_down = hook.kind != "migrate";
        quote!(::quorate_guest::__private::refuse_skipped_upgrade::<Self>(#older, #newer, #is_down)?;)
    });
    // The check of a deployment may run an older migration by itself, to see whether it has changed. That skips nothing.
    let guards = match hook.migration.filter(|_| hook.kind == "migrate") {
        Some(MigrationSpan { own, .. }) => quote!(if __step.to != #own { #refusal #check }),
        None => quote!(#refusal #check),
    };
    if is_unit(&hook.result) { quote!({ #guards #call; #done }) } else { quote!({ #guards #call }) }
}

/// Returns the older state version of the first migration that the one with `span` would skip.
///
/// For example, a module of state version 3 has `#[migrate(from = 1)]` and `#[migrate(from = 2)]`. Without the option
/// `to`, each advances the data by one version. A deployment runs only one migration, so for data of version 1 it would
/// run the first, and skip the second. There, `older` is 1, `newer` is 2, `current` is 3, and the result is 2.
fn first_skipped(span: MigrationSpan, all: &[&Hook], current: u32) -> Option<u32> {
    let MigrationSpan { other: older, own: newer } = span;
    let spans = all.iter().filter_map(|hook| hook.migration);
    let older_versions = spans.map(|span| span.other);
    older_versions.filter(|version| older < *version && (newer..current).contains(version)).min()
}

/// Returns an error message if the migration `hook` would skip another one.
fn skip_message(hook: &Hook, all: &[&Hook], current: u32) -> Option<String> {
    let span = hook.migration?;
    let skipped = first_skipped(span, all, current)?;
    // The state version that the data comes from, or goes back to.
    let other = span.other;
    let is_down = hook.kind != "migrate";
    let direction = if is_down { "to" } else { "from" };
    let options = if is_down {
        format!("from = {current}, to = {other}")
    } else {
        format!("from = {other}, to = {current}")
    };
    Some(format!(
        "the migration {direction} {other} would skip the one {direction} {skipped}: deploy state version {skipped} \
         first. If it goes all the way, write #[{}({options})]",
        hook.kind
    ))
}

/// Returns the trait with a method for each command and query.
fn calls_trait(module: &Module) -> Option<TokenStream> {
    let ty = &module.ty;
    let name = &last_segment(ty)?.ident;
    let calls = format_ident!("{name}Calls");
    let about =
        format!("The commands and queries of [`{name}`], as methods of a simulator or a client.");
    let caller = quote!(::quorate_guest::Caller<#ty>);
    let method = |index: usize, function: &Function, is_query: bool| {
        let Function { ident, description, parameters, result, .. } = function;
        let send = if is_query { quote!(send_query) } else { quote!(send_command) };
        let output = if is_query { quote!(Answer) } else { quote!(Response) };
        let inputs = parameters.iter().map(caller_parameter);
        let values = parameters.iter().map(caller_argument);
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
    let commands =
        module.commands.iter().enumerate().map(|(index, command)| method(index, command, false));
    let queries =
        module.queries.iter().enumerate().map(|(index, query)| method(index, query, true));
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

/// Returns a parameter of a caller's method. A `String` can be given as `&str`.
fn caller_parameter(Field { ident, ty, .. }: &Field) -> TokenStream {
    if is_named(ty, "String") {
        quote!(#ident: impl ::core::convert::Into<#ty>)
    } else {
        quote!(#ident: #ty)
    }
}

/// Returns the type-erased value of a [`caller_parameter`].
fn caller_argument(Field { ident, ty, .. }: &Field) -> TokenStream {
    let erase = quote!(::quorate_guest::__private::erase::<#ty>);
    if is_named(ty, "String") { quote!(#erase(#ident.into())) } else { quote!(#erase(#ident)) }
}
