//! Parses the `impl` block of `#[module]` into a [`Module`], and reports the author's mistakes.
//! `expand.rs` generates the code from the result.
//!
//! An attribute makes a function one of four things: a [`Function`] that clients call, a [`Handler`]
//! of messages, a [`Hook`] that the cluster calls at an event, or a [`Check`].
//!
//! The *state version* is the version of the module's data format. An *outbox* is a queue of messages to another
//! service or partition. A `Sender` is a parameter that tells a function which user, if any, has called it.

use heck::ToKebabCase;
use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::{Parse, Parser};
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Ident, ImplItem, ImplItemFn, ItemImpl, LitInt,
    LitStr, Meta, Pat, PatType, Path, PathArguments, Result, ReturnType, Signature, Token, Type,
};

use crate::cron;
use crate::field::{self, Field};
use crate::message::{Handler, IdOf, KeyParameter, KeyPath};

/// The attribute of each hook, and the parameters that it may take after the context, as error messages show them.
const HOOKS: [(&str, &[&str]); 11] = [
    ("init", &["argument: &[u8]"]),
    ("timer", &["key"]),
    ("schedule", &["due: Timestamp"]),
    ("job_done", &["job", "result"]),
    ("job_failed", &["job"]),
    ("refused", &["message", "error: Error"]),
    ("session_created", &["session: SessionId", "capabilities: &Capabilities"]),
    (
        "session_expired",
        &["session: SessionId", "reason: SessionEnd", "capabilities: &Capabilities"],
    ),
    ("request_acknowledged", &["session: SessionId", "up_to: u64"]),
    ("migrate", &["step: MigrationStep"]),
    ("migrate_down", &["step: MigrationStep"]),
];

/// The options of `#[module]`, and the functions that have one of its attributes.
pub(crate) struct Module {
    pub(crate) ty: Type,
    pub(crate) name: Option<LitStr>,
    pub(crate) state_version: u32,
    pub(crate) collections: Vec<Path>,
    /// Collections and fields of earlier versions whose data the module gives up.
    pub(crate) dropped: Vec<LitStr>,
    pub(crate) error: Option<Type>,
    /// The type of the requests that the module sends to clients.
    pub(crate) request: Option<Type>,
    /// The name of the client that may carry messages between clusters.
    pub(crate) relay: Option<LitStr>,
    /// Names of parts of the module, such as `item total`. By listing a part, the author confirms that it is meant to
    /// exist or run once in each partition.
    pub(crate) per_partition: Vec<LitStr>,
    /// False if operators may not correct the data.
    pub(crate) allows_edits: bool,
    /// Has the effect of the feature `strict-keys`, with which new ids stay in the partition of the call's key.
    pub(crate) has_strict_keys: bool,
    pub(crate) commands: Vec<Function>,
    pub(crate) queries: Vec<Function>,
    pub(crate) handlers: Vec<Handler>,
    pub(crate) hooks: Vec<Hook>,
    /// The JSON that describes the migrations to the host.
    pub(crate) migration_list: String,
    pub(crate) invariants: Vec<Check>,
    pub(crate) rules: Vec<Check>,
}

/// A function with `#[invariant]` or `#[rule]`.
pub(crate) struct Check {
    pub(crate) ident: Ident,
    /// The name in reports.
    pub(crate) name: String,
}

/// A command or query.
pub(crate) struct Function {
    pub(crate) ident: Ident,
    /// The name for clients.
    pub(crate) name: String,
    pub(crate) aliases: Vec<String>,
    pub(crate) form: Form,
    /// True if users, the people who have signed in, may call the function. It then takes a `Sender` before its
    /// `parameters`.
    pub(crate) is_open: bool,
    /// True if all users may call the query, and also visitors, who have not signed in. It takes no `Sender`.
    pub(crate) is_public: bool,
    /// The parameter with the partition key.
    pub(crate) key: Option<KeyParameter>,
    /// True if the option `key` names the `Sender`, so that the user's id is the partition key.
    pub(crate) is_keyed_by_user: bool,
    /// Says whether the partition key is the id of a row.
    pub(crate) id_of: IdOf,
    pub(crate) description: String,
    pub(crate) parameters: Vec<Field>,
    pub(crate) result: Type,
}

/// The shape of a call in JSON, as in `quorate_guest::__private::Form`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// `{"name":{"parameter":5}}`.
    Fields,
    /// `{"name":5}`.
    Transparent,
    /// `5`.
    Unnamed,
}

/// A function with one of the attributes in [`HOOKS`].
pub(crate) struct Hook {
    /// The name of the attribute.
    pub(crate) kind: &'static str,
    pub(crate) ident: Ident,
    /// The argument of the attribute: the timers, jobs or outbox that the hook serves, the other state version of a
    /// migration, or the fields of a schedule. Empty for the other hooks.
    pub(crate) subject: TokenStream,
    pub(crate) migration: Option<MigrationSpan>,
    /// The locations of the parameters after the context, for error messages.
    pub(crate) parameters: Vec<Span>,
    pub(crate) result: Type,
}

/// The two state versions between which a migration converts the data. `#[migrate(from = 1, to = 3)]` and its reverse,
/// `#[migrate_down(from = 3, to = 1)]`, have the same span.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MigrationSpan {
    /// The older version, which the data comes from or goes back to: 1 in both examples.
    pub(crate) other: u32,
    /// The newer version: 3 in both examples. It is `other + 1` if the attribute does not name it.
    pub(crate) own: u32,
}

impl MigrationSpan {
    /// Parses `(from = 1, to = 3)`. The option named `older_key` has the older version, and the optional one named
    /// `newer_key` has the newer version. Returns `None` for any mistake.
    fn parse(attribute: &Attribute, older_key: &str, newer_key: &str) -> Option<Self> {
        let mut older: Option<u32> = None;
        let mut newer: Option<u32> = None;
        let parsed = attribute.parse_nested_meta(|option| {
            let key = text_of(&option.path);
            if key == older_key {
                parse_version_once(&option, &mut older)
            } else if key == newer_key {
                parse_version_once(&option, &mut newer)
            } else {
                Err(option.error("unexpected option"))
            }
        });
        parsed.ok()?;
        let older = older?;
        Some(Self { other: older, own: newer.unwrap_or_else(|| older.saturating_add(1)) })
    }
}

/// Reads a state version into `version`. Fails if an earlier option has set it.
fn parse_version_once(option: &ParseNestedMeta<'_>, version: &mut Option<u32>) -> Result<()> {
    let parsed = parse_state_version(option)?;
    if version.is_some() {
        return Err(option.error("repeated option"));
    }
    *version = Some(parsed);
    Ok(())
}

impl Module {
    /// Reads the module, and removes its attributes from `block`. Also returns the mistakes. A function with a mistake
    /// is left out of the module.
    pub(crate) fn take_from(block: &mut ItemImpl, options: TokenStream) -> (Self, Vec<Error>) {
        let mut module = Self {
            ty: (*block.self_ty).clone(),
            name: None,
            state_version: 1,
            collections: Vec::new(),
            dropped: Vec::new(),
            error: None,
            request: None,
            relay: None,
            per_partition: Vec::new(),
            allows_edits: true,
            has_strict_keys: false,
            commands: Vec::new(),
            queries: Vec::new(),
            handlers: Vec::new(),
            hooks: Vec::new(),
            migration_list: String::new(),
            invariants: Vec::new(),
            rules: Vec::new(),
        };
        let mut mistakes = Vec::new();
        let parsed = syn::meta::parser(|option| module.set(&option)).parse2(options);
        if let Err(mistake) = parsed {
            mistakes.push(mistake);
        }
        if block.trait_.is_some() || !block.generics.params.is_empty() {
            let text = "`#[module]` belongs on a plain `impl Name`, without a trait or generics";
            mistakes.push(Error::new_spanned(&block.self_ty, text));
        }
        for item in &mut block.items {
            if let ImplItem::Fn(function) = item {
                if let Err(mistake) = module.add(function) {
                    mistakes.push(mistake);
                }
                replace_attributes(function);
            }
        }
        module.migration_list = crate::migration_list::describe(module.hooks_of("migrate"), block);
        (module, mistakes)
    }

    /// Returns the hooks with this attribute, in the order of the source.
    pub(crate) fn hooks_of(&self, kind: &'static str) -> impl Iterator<Item = &Hook> {
        self.hooks.iter().filter(move |hook| hook.kind == kind)
    }

    /// Applies one option of `#[module(..)]`.
    fn set(&mut self, option: &ParseNestedMeta<'_>) -> Result<()> {
        match text_of(&option.path).as_str() {
            "name" => self.name = Some(option.value()?.parse()?),
            "state_version" => self.state_version = parse_state_version(option)?,
            "error" => self.error = Some(option.value()?.parse()?),
            "request" => self.request = Some(option.value()?.parse()?),
            "relay" => self.relay = Some(option.value()?.parse()?),
            "edits" => self.allows_edits = option.value()?.parse::<syn::LitBool>()?.value,
            "__strict_keys" => self.has_strict_keys = true,
            "collections" => {
                let list;
                syn::parenthesized!(list in option.input);
                self.collections.extend(list.parse_terminated(Path::parse, Token![,])?);
            }
            "dropped" => self.dropped.extend(parse_strings(option)?),
            "per_partition" => self.per_partition.extend(parse_strings(option)?),
            // This option belongs on a function. It is listed here only to give a better error.
            "users" => {
                let text = "open each function on its own: `#[command(users)]`, `#[query(users)]`";
                return Err(option.error(text));
            }
            _ => {
                let text = "expected `name`, `state_version`, `collections`, `dropped`, `edits`, `error`, `request`, `relay` or `per_partition`";
                return Err(option.error(text));
            }
        }
        Ok(())
    }

    /// Adds a function, if it has one of the attributes of a module.
    fn add(&mut self, function: &ImplItemFn) -> Result<()> {
        let mut attributes = function.attrs.iter().filter(|attribute| is_ours(attribute));
        let Some(attribute) = attributes.next() else { return Ok(()) };
        if let Some(second) = attributes.next() {
            let text = "a function can have only one of these attributes";
            return Err(Error::new_spanned(second, text));
        }
        let kind = text_of(attribute.path());
        let parameters = parameters_after_context(&function.sig, &kind)?;
        if let Some((kind, offered)) = HOOKS.iter().find(|(hook, _)| *hook == kind) {
            let hook = Hook::parse(kind, offered, attribute, &function.sig, &parameters)?;
            return self.add_hook(hook, attribute);
        }
        if kind == "invariant" || kind == "rule" {
            return self.add_check(&kind, &function.sig, &parameters);
        }
        if kind == "message" {
            return self.add_handler(Handler::parse(attribute, function, &parameters)?);
        }
        self.add_function(Function::parse(attribute, function, &parameters)?, &kind)
    }

    /// Adds a `command` or a `query`, as `kind` says. Fails if clients could not tell it from another one of that kind.
    fn add_function(&mut self, function: Function, kind: &str) -> Result<()> {
        let others = if kind == "query" { &mut self.queries } else { &mut self.commands };
        for other in others.iter() {
            let is_taken = |name: &&String| other.names().any(|taken| taken == *name);
            if let Some(name) = function.names().find(is_taken) {
                let text = format!("the {kind} `{}` already has the name `{name}`", other.ident);
                return Err(Error::new_spanned(&function.ident, text));
            }
            // An unnamed call does not say which function it means, so that function must be the only one.
            let both = [other, &function];
            if let Some(unnamed) = both.iter().find(|function| function.form == Form::Unnamed) {
                let text =
                    format!("with a second {kind}, each needs a name: remove `unnamed` here");
                return Err(Error::new_spanned(&unnamed.ident, text));
            }
        }
        others.push(function);
        Ok(())
    }

    /// Adds an `invariant` or a `rule`, as `kind` says.
    fn add_check(
        &mut self,
        kind: &str,
        signature: &Signature,
        parameters: &[&PatType],
    ) -> Result<()> {
        let (others, subject, parameter) = if kind == "rule" {
            (&mut self.rules, "a rule", "step: &Step<Self>")
        } else {
            (&mut self.invariants, "an invariant", "cx: &ReadContext")
        };
        if let Some(extra) = parameters.first() {
            return Err(Error::new_spanned(extra, format!("{subject} gets only `{parameter}`")));
        }
        let result = result(signature)?;
        if !is_unit(&result) {
            let text =
                format!("{subject} returns `Result<()>`, and fails with `assert!` or an error");
            return Err(Error::new_spanned(result, text));
        }
        let ident = signature.ident.clone();
        let name = ident.unraw().to_string().to_kebab_case();
        if let Some(other) = others.iter().find(|other| other.name == name) {
            let text = format!("the {kind} `{}` already has the name `{name}`", other.ident);
            return Err(Error::new_spanned(ident, text));
        }
        others.push(Check { ident, name });
        Ok(())
    }

    fn add_handler(&mut self, handler: Handler) -> Result<()> {
        if let Some(Handler { ident, name, .. }) =
            self.handlers.iter().find(|other| other.name == handler.name)
        {
            let text = format!("`{ident}` already takes the message `{name}`");
            return Err(Error::new_spanned(&handler.ident, text));
        }
        self.handlers.push(handler);
        Ok(())
    }

    /// Fails if another hook has the same attribute and argument, or if a migration names the module's own version.
    fn add_hook(&mut self, hook: Hook, attribute: &Attribute) -> Result<()> {
        let subject = hook.subject.to_string();
        let is_same =
            |other: &&Hook| other.kind == hook.kind && other.subject.to_string() == subject;
        if let Some(other) = self.hooks.iter().find(is_same) {
            let text = format!("`{}` already has this attribute", other.ident);
            return Err(Error::new_spanned(attribute, text));
        }
        let version = self.state_version;
        let migrates_own_version = hook.migration.is_some_and(|span| span.other == version);
        if migrates_own_version {
            let text = format!(
                "the module itself has state version {version}; increase `state_version` in `#[module]`"
            );
            return Err(Error::new_spanned(attribute, text));
        }
        self.hooks.push(hook);
        Ok(())
    }
}

impl Function {
    fn parse(attribute: &Attribute, item: &ImplItemFn, parameters: &[&PatType]) -> Result<Self> {
        let ident = item.sig.ident.clone();
        let mut function = Self {
            name: ident.unraw().to_string().to_kebab_case(),
            ident,
            aliases: Vec::new(),
            form: Form::Fields,
            is_open: false,
            is_public: false,
            key: None,
            is_keyed_by_user: false,
            id_of: IdOf::default(),
            description: field::description(&item.attrs),
            parameters: Vec::new(),
            result: result(&item.sig)?,
        };
        let mut key: Option<KeyPath> = None;
        if has_arguments(attribute) {
            attribute.parse_nested_meta(|option| function.set(&option, &mut key))?;
        }
        if function.is_public && (function.is_open || !attribute.path().is_ident("query")) {
            let text = "`public` is only for queries, and includes `users`";
            return Err(Error::new_spanned(attribute, text));
        }
        function.set_parameters_and_key(parameters, key)?;
        function.id_of.check(function.key.is_some())?;
        function.check_form(attribute)?;
        Ok(function)
    }

    /// Reads the parameters that clients send, and finds the partition key among them.
    fn set_parameters_and_key(
        &mut self,
        mut parameters: &[&PatType],
        mut key: Option<KeyPath>,
    ) -> Result<()> {
        if self.is_open {
            // A `key` that names the `Sender` stands for the user's id, so it is not looked up in the parameters below.
            if let Some(sender) = parameters.first()
                && key.as_ref().is_some_and(|key| key.names(sender))
            {
                self.is_keyed_by_user = true;
                key = None;
            }
            parameters = without_sender(&self.ident, parameters)?;
        }
        self.parameters = parameters.iter().copied().map(parameter).collect::<Result<_>>()?;
        field::check_aliases(&self.parameters)?;
        self.key = key.map(|key| key.in_parameters(&self.parameters)).transpose()?;
        Ok(())
    }

    /// Fails if the [`Form`] does not allow this number of parameters.
    fn check_form(&self, attribute: &Attribute) -> Result<()> {
        let mistake = match (self.form, self.parameters.len()) {
            (Form::Transparent, 0 | 2..) => "`transparent` needs one parameter after the context",
            (Form::Unnamed, 2..) => "`unnamed` allows only one parameter after the context",
            _ => return Ok(()),
        };
        Err(Error::new_spanned(attribute, mistake))
    }

    /// Applies one option of `#[command(..)]` or `#[query(..)]`. The partition key goes to `key`, because it can be
    /// looked up only once the parameters are known.
    fn set(&mut self, option: &ParseNestedMeta<'_>, key: &mut Option<KeyPath>) -> Result<()> {
        match text_of(&option.path).as_str() {
            "key" => *key = Some(KeyPath::parse(option)?),
            "id_of" => self.id_of = IdOf::parse(option)?,
            "name" => self.name = option.value()?.parse::<LitStr>()?.value(),
            "alias" => self.aliases.push(option.value()?.parse::<LitStr>()?.value()),
            "transparent" => self.form = Form::Transparent,
            "unnamed" => self.form = Form::Unnamed,
            "users" => self.is_open = true,
            "public" => self.is_public = true,
            _ => {
                let text = "expected `users`, `public`, `key`, `id_of`, `name`, `alias`, `transparent` or `unnamed`";
                return Err(option.error(text));
            }
        }
        Ok(())
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.aliases)
    }
}

/// Removes the `Sender` from the parameters of a function that users may call, because no client sends it.
fn without_sender<'a, 'b>(
    function: &Ident,
    parameters: &'a [&'b PatType],
) -> Result<&'a [&'b PatType]> {
    match parameters {
        [sender, rest @ ..] if is_named(&sender.ty, "Sender") => Ok(rest),
        _ => {
            let text = "every user can call this function, so it must check who does: \
                        add `sender: quorate_guest::Sender` after the context";
            Err(Error::new_spanned(function, text))
        }
    }
}

impl Hook {
    /// `kind` and `offered` are an entry of [`HOOKS`]. `parameters` are those that the author has written.
    fn parse(
        kind: &'static str,
        offered: &[&str],
        attribute: &Attribute,
        signature: &Signature,
        parameters: &[&PatType],
    ) -> Result<Self> {
        let migration = migration_of_hook(kind, attribute)?;
        let subject = match migration {
            Some(span) => span.other.to_token_stream(),
            None => subject_of_hook(kind, attribute, &signature.ident)?,
        };
        if let Some(extra) = parameters.get(offered.len()) {
            let text = format!("`#[{kind}]` gets only `cx, {}`", offered.join(", "));
            return Err(Error::new_spanned(extra, text));
        }
        let result = result(signature)?;
        // Only a migration may return something: its progress.
        if migration.is_none() && !is_unit(&result) {
            let text = format!("`#[{kind}]` returns `Result<()>`");
            return Err(Error::new_spanned(result, text));
        }
        let parameters = parameters.iter().map(|parameter| parameter.ty.span()).collect();
        Ok(Self { kind, ident: signature.ident.clone(), subject, migration, parameters, result })
    }
}

/// Reads the state versions in the attribute of a migration. Returns `None` for other hooks.
fn migration_of_hook(kind: &str, attribute: &Attribute) -> Result<Option<MigrationSpan>> {
    let (other_key, own_key) = match kind {
        "migrate" => ("from", "to"),
        "migrate_down" => ("to", "from"),
        _ => return Ok(None),
    };
    match MigrationSpan::parse(attribute, other_key, own_key) {
        Some(span) => Ok(Some(span)),
        None => Err(wrong_arguments(kind, attribute, &format!("({other_key} = 1)"))),
    }
}

/// Reads the [`Hook::subject`] of a hook that is not a migration.
fn subject_of_hook(kind: &str, attribute: &Attribute, function: &Ident) -> Result<TokenStream> {
    let expected = |form: &str| wrong_arguments(kind, attribute, form);
    let collection = |form: &str| attribute.parse_args::<Path>().map_err(|_| expected(form));
    Ok(match kind {
        "timer" => collection("(TIMERS)")?.to_token_stream(),
        "schedule" => {
            let text = attribute.parse_args().map_err(|_| expected("(\"0 8 * * MON\")"))?;
            schedule(function, &text)?
        }
        "job_done" | "job_failed" => collection("(JOBS)")?.to_token_stream(),
        "refused" => collection("(OUTBOX)")?.to_token_stream(),
        _ if has_arguments(attribute) => return Err(expected("")),
        _ => TokenStream::new(),
    })
}

/// `form` is an example of the right arguments for the attribute of a hook.
fn wrong_arguments(kind: &str, attribute: &Attribute, form: &str) -> Error {
    Error::new_spanned(attribute, format!("expected `#[{kind}{form}]`"))
}

/// Parses the cron expression, and returns the fields of `quorate_guest::__private::Schedule`, except for `run`.
fn schedule(function: &Ident, expression: &LitStr) -> Result<TokenStream> {
    let name = function.unraw().to_string().to_kebab_case();
    let text = expression.value();
    let parsed = cron::parse(&text).map_err(|cause| {
        let message = format!("the schedule {name} cannot run at {text:?}: {cause}");
        Error::new_spanned(expression, message)
    });
    let cron::Expression { fields, offset, yearly, dated } = parsed?;
    let zone = quote!(::quorate_guest::__private::TimeZone {
        offset: #offset,
        yearly: &[#(#yearly),*],
        dated: &[#(#dated),*],
    });
    let cron = quote!(::quorate_guest::__private::Cron { fields: [#(#fields),*], zone: #zone });
    Ok(quote!(name: #name, expression: #text, cron: #cron))
}

/// Returns the name of a path that is a single identifier, and otherwise the empty string.
pub(crate) fn text_of(path: &Path) -> String {
    path.get_ident().map(Ident::to_string).unwrap_or_default()
}

/// Returns false for an attribute that is only a name, such as `#[command]`.
fn has_arguments(attribute: &Attribute) -> bool {
    !matches!(attribute.meta, Meta::Path(_))
}

/// Returns true for an attribute that `#[module]` defines.
pub(crate) fn is_ours(attribute: &Attribute) -> bool {
    let name = text_of(attribute.path());
    // With arguments, these belong to other crates, such as `#[invariant(condition)]` of `contracts`.
    let is_check = (name == "invariant" || name == "rule") && !has_arguments(attribute);
    is_check
        || ["command", "query", "message"].contains(&name.as_str())
        || HOOKS.iter().any(|(hook, _)| *hook == name)
}

fn is_call(attribute: &Attribute) -> bool {
    attribute.path().is_ident("command") || attribute.path().is_ident("query")
}

/// In a function of the module, removes the attributes that the compiler does not know, and adds `#[inline(never)]`.
fn replace_attributes(function: &mut ImplItemFn) {
    if !function.attrs.iter().any(is_ours) {
        return;
    }
    let has_arguments_by_name = function.attrs.iter().any(is_call);
    function.attrs.retain(|attribute| !is_ours(attribute));
    // A node refuses WebAssembly with very large functions, so the dispatcher must not inline all the others.
    function.attrs.push(syn::parse_quote!(#[inline(never)]));
    // The compiler allows no doc comment, `#[default]` or `#[serde]` on a parameter.
    for input in &mut function.sig.inputs {
        if let FnArg::Typed(parameter) = input {
            parameter.attrs.retain(|attribute| {
                let path = attribute.path();
                let is_alias = has_arguments_by_name && path.is_ident("serde");
                !path.is_ident("doc") && !path.is_ident("default") && !is_alias
            });
        }
    }
}

/// Reads `("first", "second")`.
fn parse_strings(option: &ParseNestedMeta<'_>) -> Result<Vec<LitStr>> {
    let list;
    syn::parenthesized!(list in option.input);
    Ok(list.parse_terminated(<LitStr as Parse>::parse, Token![,])?.into_iter().collect())
}

fn parse_state_version(option: &ParseNestedMeta<'_>) -> Result<u32> {
    let literal: LitInt = option.value()?.parse()?;
    match literal.base10_parse()? {
        0 => Err(Error::new_spanned(literal, "state versions start at 1")),
        version => Ok(version),
    }
}

/// Fails for a function that is `async` or generic, or that takes `self`.
fn check_is_plain(signature: &Signature) -> Result<()> {
    if let Some(keyword) = signature.asyncness {
        return Err(Error::new_spanned(keyword, "a module cannot wait; use a timer or a job"));
    }
    if let Some(generic) = signature.generics.type_params().next() {
        return Err(Error::new_spanned(generic, "this function cannot be generic"));
    }
    if let Some(receiver) = signature.receiver() {
        let text = "a module has no `self`; keep its data in collections";
        return Err(Error::new_spanned(receiver, text));
    }
    Ok(())
}

/// Checks the signature up to the context, and returns the parameters after it.
fn parameters_after_context<'a>(signature: &'a Signature, kind: &str) -> Result<Vec<&'a PatType>> {
    check_is_plain(signature)?;
    let mut parameters = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(parameter) => Some(parameter),
        FnArg::Receiver(_) => None,
    });
    let text = match kind {
        "query" => "a query only reads, so its first parameter is `cx: &ReadContext`",
        "invariant" => "an invariant only reads, so its parameter is `cx: &ReadContext`",
        "rule" => "the parameter of a rule is `step: &quorate_guest::Step<Self>`",
        _ => "the first parameter must be `cx: &mut Context<Self>`",
    };
    let Some(context) = parameters.next() else {
        return Err(Error::new_spanned(&signature.ident, text));
    };
    let ty = ungrouped(&context.ty);
    let is_right_context = match kind {
        "query" | "invariant" => is_shared_reference_to(ty, "ReadContext"),
        "rule" => is_shared_reference_to(ty, "Step"),
        _ => is_mutable_context(ty),
    };
    if !is_right_context {
        return Err(Error::new_spanned(ty, text));
    }
    Ok(parameters.collect())
}

fn is_shared_reference_to(ty: &Type, name: &str) -> bool {
    let Type::Reference(reference) = ty else { return false };
    reference.mutability.is_none() && is_named(&reference.elem, name)
}

/// Returns true for `&mut Context<..>`.
fn is_mutable_context(ty: &Type) -> bool {
    let Type::Reference(reference) = ty else { return false };
    reference.mutability.is_some() && is_named(&reference.elem, "Context")
}

/// Reads a parameter that clients send, with its doc comment, its aliases and its `#[default]` or `#[default(100)]`.
pub(crate) fn parameter(parameter: &PatType) -> Result<Field> {
    let Pat::Ident(pattern) = &*parameter.pat else {
        let text = "a parameter needs a plain name, because clients send it by this name";
        return Err(Error::new_spanned(&parameter.pat, text));
    };
    let ty = ungrouped(&parameter.ty);
    if let Type::Reference(_) | Type::ImplTrait(_) = ty {
        let text = "a parameter needs an owned type, such as `String` or `Vec<T>`";
        return Err(Error::new_spanned(ty, text));
    }
    let attribute = parameter.attrs.iter().find(|attribute| attribute.path().is_ident("default"));
    let default = match attribute {
        None => None,
        Some(attribute) if !has_arguments(attribute) => {
            Some(quote_spanned!(ty.span()=> ::core::default::Default::default()))
        }
        Some(attribute) => Some(attribute.meta.require_list()?.tokens.clone()),
    };
    let description = field::description(&parameter.attrs);
    let aliases = field::aliases(&parameter.attrs)?;
    Ok(Field { ident: pattern.ident.clone(), aliases, ty: ty.clone(), description, default })
}

/// Returns `T` of a function that returns `Result<T>`.
pub(crate) fn result(signature: &Signature) -> Result<Type> {
    let text = "this function must return `Result<T>`, or `Result<()>` if it has no result";
    let ReturnType::Type(_, ty) = &signature.output else {
        return Err(Error::new_spanned(&signature.ident, text));
    };
    if let Some(last) = last_segment(ty)
        && last.ident == "Result"
        && let PathArguments::AngleBracketed(arguments) = &last.arguments
        && let Some(GenericArgument::Type(result)) = arguments.args.first()
    {
        return Ok(result.clone());
    }
    Err(Error::new_spanned(ty, text))
}

/// Removes the invisible group around a type that comes from `macro_rules!`.
fn ungrouped(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungrouped(&group.elem),
        other => other,
    }
}

pub(crate) fn last_segment(ty: &Type) -> Option<&syn::PathSegment> {
    match ungrouped(ty) {
        Type::Path(ty) => ty.path.segments.last(),
        _ => None,
    }
}

pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    last_segment(ty).is_some_and(|last| last.ident == name)
}

pub(crate) fn is_unit(ty: &Type) -> bool {
    matches!(ungrouped(ty), Type::Tuple(tuple) if tuple.elems.is_empty())
}
