//! The entry point of every call from the host into a module. It decodes the input, calls the
//! author's code or the library's, and encodes the outcome (docs/internals/module-abi.md).
//!
//! `export_module!` generates the WebAssembly exports, which all call [`run`] or [`run_with_users`].
//!
//! The library handles two kinds of calls without the author's code. A *reserved* command or query has a name that
//! begins with `quorate.`. It exists only if the module has invariants, partition keys or
//! messages. A *report* is the command with which a worker tells the module about a job that it runs.
//!
//! The end of the file converts payloads between the module's codec and JSON, for the HTTP API and for tools.

use std::any::Any;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::codec::{self, Codec, CodecName, Json, Malformed};
use crate::context::{Context, ReadContext, SessionHook};
use crate::error::{Error, Result};
use crate::functions::{self, Definition, Reply, checks};
use crate::host::Host;
use crate::module::{Module, Timer};
use crate::session::SessionId;
use crate::store::jobs::typed_jobs;
use crate::store::migration::{activation, check, stored};
use crate::store::{correction, migration, session_hooks};
use crate::user::UserModule;
use crate::wire::{self, Call, Header, Returned};
use crate::{invariants, messages, place, rules, split};

/// The message of a panic for an input that cannot be decoded.
const AS_IN_ABI: &str = "the host encodes calls as the ABI says";
const EMPTY_RESPONSE: Returned = Returned::Response(Vec::new());

/// An export of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Export {
    /// `quorate_apply`: commands, timers, events of sessions, and questions about the stored types.
    Apply,
    /// `quorate_init`: the installation.
    Init,
    /// `quorate_query`.
    Query,
    /// `quorate_migrate`: a step of a migration.
    Migrate,
    /// `quorate_migrate_down`: a step of the migration for a rollback.
    MigrateDown,
    /// `quorate_check_data`: decodes the stored data before a deployment.
    CheckData,
    /// `quorate_payload_from_json`.
    PayloadFromJson,
    /// `quorate_payload_to_json`.
    PayloadToJson,
    /// `_quorate_prepare`: fills the indexes when the module is activated.
    Prepare,
    /// `_quorate_user_command`: a command of a person who has signed in.
    UserCommand,
    /// `_quorate_user_query`: a query of such a person, or of a visitor, who has not.
    UserQuery,
}

/// Calls an export of a module: [`run`] or [`run_with_users`].
pub(crate) type Run = fn(&dyn Host, Export, &[u8]) -> Vec<u8>;

/// Calls `export` of `M` with `input`, and returns the bytes of the outcome. Refuses users.
///
/// # Panics
/// If the host violates the ABI (docs/internals/module-abi.md).
pub fn run<M: Module>(host: &dyn Host, export: Export, input: &[u8]) -> Vec<u8> {
    let outcome = match export {
        Export::PayloadFromJson => convert::<M>(input, Direction::FromJson).map(Returned::Response),
        Export::PayloadToJson => convert::<M>(input, Direction::ToJson).map(Returned::Response),
        Export::UserCommand | Export::UserQuery => Err(Error::forbidden()),
        _ => {
            let (header, call) = wire::decode_input(input).expect(AS_IN_ABI);
            operation::<M>(host, export, header, call)
        }
    };
    wire::encode_outcome(outcome)
}

/// As [`run`], but passes the calls of users to `M`. Only modules with users contain this code.
///
/// # Panics
/// As [`run`].
pub fn run_with_users<M: UserModule>(host: &dyn Host, export: Export, input: &[u8]) -> Vec<u8> {
    if !matches!(export, Export::UserCommand | Export::UserQuery) {
        return run::<M>(host, export, input);
    }
    let (header, call) = wire::decode_input(input).expect(AS_IN_ABI);
    let outcome = user_operation::<M>(host, export, header, call);
    wire::encode_outcome(outcome.map(Returned::Response))
}

/// Runs the command or query of a user, or the query of a visitor. Neither may make a reserved call.
fn user_operation<M: UserModule>(
    host: &dyn Host,
    export: Export,
    header: Header,
    call: Call<'_>,
) -> Result<Vec<u8>> {
    match (export, call) {
        (Export::UserCommand, Call::Command { payload }) => {
            let (user, payload) = wire::split_user(payload).expect(AS_IN_ABI);
            let user = user.ok_or_else(Error::forbidden)?;
            if is_reserved_command::<M>(payload) {
                return Err(Error::forbidden());
            }
            let command = decode::<M, M::Command>("command", payload)?;
            let response = Context::new(host, header).run(|cx| M::user_command(cx, &user, command));
            encode::<M, M::Response>(response.map_err(for_client::<M>)?)
        }
        (Export::UserQuery, Call::Query { payload }) => {
            let (user, payload) = wire::split_user(payload).expect(AS_IN_ABI);
            if messages::is_reserved::<M>(payload) {
                return Err(Error::forbidden());
            }
            let query = decode::<M, M::Query>("query", payload)?;
            let cx = &ReadContext::new::<M>(host, header);
            let answer = match user {
                Some(user) => M::user_query(cx, &user, query),
                None => M::visitor_query(cx, query),
            };
            encode::<M, M::Answer>(answer.map_err(for_client::<M>)?)
        }
        (export, call) => unexpected_call(export, &call),
    }
}

/// Passes a call to the code that handles it. `header` has the fields that all calls share, such as the time and the
/// session.
fn operation<M: Module>(
    host: &dyn Host,
    export: Export,
    header: Header,
    call: Call<'_>,
) -> Result<Returned> {
    if let (Export::Query, Call::Query { payload }) = (export, &call) {
        let cx = &ReadContext::new::<M>(host, header);
        return query::<M>(cx, payload).map(Returned::Response);
    }
    let session = header.session;
    Context::<M>::new(host, header).run(|cx| change(cx, export, call, session))
}

/// Handles each call that is not a query.
fn change<M: Module>(
    cx: &mut Context<'_, M>,
    export: Export,
    call: Call<'_>,
    session: Option<SessionId>,
) -> Result<Returned> {
    match (export, call) {
        (Export::Apply, call) => apply(cx, call, session),
        (Export::Init, Call::Init { argument }) => {
            install(cx, argument)?;
            Ok(EMPTY_RESPONSE)
        }
        // At an activation, the old module describes its indexes, and the new module then fills those that are missing.
        (Export::Prepare, Call::Describe) => activation::describe::<M>(cx.store()),
        (Export::Prepare, Call::Prepare { description, cursor }) => {
            checks::check_module::<M>()?;
            crate::per_partition::check_activation::<M>(cx)?;
            activation::prepare(cx, description, cursor)
        }
        (Export::Migrate, Call::Migrate { step, description }) => {
            checks::check_module::<M>()?;
            cx.begin_migration();
            migration::migrate(cx, step, description)
        }
        (Export::Migrate, Call::DescribeInputs { step }) => {
            cx.begin_migration();
            Ok(Returned::Response(migration::describe_inputs(cx, step)))
        }
        (Export::MigrateDown, Call::Migrate { step, .. }) => {
            cx.begin_migration();
            migration::migrate_down(cx, step)
        }
        (Export::CheckData, Call::CheckData { start }) => {
            check::check_data::<M>(cx.store(), start).map(Returned::Response)
        }
        (Export::CheckData, Call::ListEntries { table, rows }) => {
            check::list_entries::<M>(table, rows).map(Returned::Response)
        }
        (export, call) => unexpected_call(export, &call),
    }
}

/// Handles a call of [`Export::Apply`].
fn apply<M: Module>(
    cx: &mut Context<'_, M>,
    call: Call<'_>,
    session: Option<SessionId>,
) -> Result<Returned> {
    match call {
        Call::Command { payload } => command(cx, payload).map(Returned::Response),
        Call::Timer { due, key, payload } => {
            fire_timer(cx, Timer { key, due, payload })?;
            Ok(EMPTY_RESPONSE)
        }
        Call::Correction { payload } => match wire::decode_correction(payload) {
            Some(correction) => correction::run(cx, &correction).map(Returned::Response),
            // An action that only newer hosts know is ignored, like any unknown call.
            None => Ok(EMPTY_RESPONSE),
        },
        // Before a deployment, the host compares how the two modules read the stored data.
        Call::DescribeTypes => Ok(Returned::Response(stored::describe::<M>())),
        Call::RewriteValues { position, values } => {
            Ok(Returned::Response(stored::rewrite_values::<M>(position, &values)))
        }
        Call::ShowKey { position, key } => {
            Ok(Returned::Response(stored::show_key::<M>(position, key)))
        }
        // Tells operators which tables still convert rows or fill indexes in the background.
        Call::DescribeBackgroundWork => activation::describe_background_work::<M>(cx.store()),
        Call::Split(call) => split::answer(cx, call).map(Returned::Response),
        // `const` spares a module without rules the compilation of their code.
        Call::Rules { payload } => {
            if const { M::__RULES.is_empty() } {
                Ok(EMPTY_RESPONSE)
            } else {
                rules::answer::<M>(cx.host(), payload).map(Returned::Response)
            }
        }
        // A newer host reports an event that this SDK does not know. Ignore it.
        Call::Unknown => Ok(EMPTY_RESPONSE),
        // All other calls of this export are about a session.
        call => match session {
            Some(session) => session_event(cx, call, session),
            None => unexpected_call(Export::Apply, &call),
        },
    }
}

/// Handles a call of [`Export::Apply`] that is about `session`.
fn session_event<M: Module>(
    cx: &mut Context<'_, M>,
    call: Call<'_>,
    session: SessionId,
) -> Result<Returned> {
    match call {
        // `session_hooks` updates the collections that track sessions. It adds a session before the author's hook
        // runs, and removes it only after the author's hook. So both hooks find the session in these collections.
        Call::SessionCreated { capabilities } => {
            session_hooks::begin(cx, session, &capabilities)?;
            M::session_created(cx, session, &capabilities)?;
            Ok(EMPTY_RESPONSE)
        }
        Call::SessionExpired { reason, capabilities } => {
            cx.begin_session_hook(SessionHook::Expired(session));
            // If the session was a worker, this call goes on to run `job_failed` for its jobs.
            cx.isolated(|cx| M::session_expired(cx, session, reason, &capabilities))?;
            session_hooks::end(cx, session, reason)?;
            Ok(EMPTY_RESPONSE)
        }
        Call::RequestAcknowledged { up_to } => {
            M::request_acknowledged(cx, session, up_to)?;
            Ok(EMPTY_RESPONSE)
        }
        // After a deployment, the host compares its sessions with those in the module's data.
        Call::SessionExists { capabilities } => {
            session_hooks::session_exists(cx, session, &capabilities)
        }
        Call::SessionExistsUnchecked { capabilities } => {
            session_hooks::session_exists_unchecked(cx, session, &capabilities)
        }
        Call::SessionGone => session_hooks::session_gone(cx, session),
        call => unexpected_call(Export::Apply, &call),
    }
}

/// Panics, because the host has violated the ABI.
fn unexpected_call(export: Export, call: &Call<'_>) -> ! {
    panic!("the host called {export:?} with {call:?}")
}

/// Gives a timer to the library's collections, or else to the author's code.
fn fire_timer<M: Module>(cx: &mut Context<'_, M>, timer: Timer<'_>) -> Result<()> {
    let is_for_library = session_hooks::timer(cx, &timer)?;
    if is_for_library { Ok(()) } else { M::timer(cx, timer) }
}

/// Runs the author's `init`, and then lets each collection set its first timers, such as that of a schedule.
fn install<M: Module>(cx: &mut Context<'_, M>, argument: &[u8]) -> Result<()> {
    checks::check_module::<M>()?;
    // For a module that can have partitions, the argument may begin with the *place* of this cluster, such as `bank 2
    // of 4`. `place::install` stores the place, and returns the rest.
    let takes_a_place = const { M::__MESSAGING.is_some() };
    let argument = if takes_a_place { place::install(cx, argument)? } else { argument };
    M::init(cx, argument)?;
    M::COLLECTIONS.iter().for_each(|collection| collection.start(cx));
    Ok(())
}

/// Runs a worker's report on a job, a reserved command, or a command of the author.
fn command<M: Module>(cx: &mut Context<'_, M>, payload: &[u8]) -> Result<Vec<u8>> {
    // A report begins with a tag that names its collection of jobs. For any other command, `untag` returns `None`.
    if let Some(report) = typed_jobs::untag::<M>(payload) {
        report.jobs.take_report(cx, report.content).map_err(for_client::<M>)?;
        return Ok(b"null".to_vec());
    }
    // `const` spares a module without messages the compilation of their code, even in a debug build.
    if const { M::__MESSAGING.is_some() }
        && let Some(messaging) = M::__MESSAGING
        && messages::is_reserved::<M>(payload)
    {
        return messages::command(cx, &messaging, payload);
    }
    let command = decode::<M, M::Command>("command", payload)?;
    let response = M::command(cx, command).map_err(for_client::<M>)?;
    encode::<M, M::Response>(response)
}

fn query<M: Module>(cx: &ReadContext<'_>, payload: &[u8]) -> Result<Vec<u8>> {
    if let Some(Definition { invariants: declared @ [_, ..], .. }) = M::__DEFINITION
        && let Some(argument) = invariants::argument_of(payload)
    {
        return invariants::answer(cx, declared, argument);
    }
    if let Some(messaging) = M::__MESSAGING
        && messages::is_reserved::<M>(payload)
    {
        return messages::query(cx, messaging.relay, payload);
    }
    let query = decode::<M, M::Query>("query", payload)?;
    let answer = M::query(cx, query).map_err(for_client::<M>)?;
    encode::<M, M::Answer>(answer)
}

/// Returns true for a worker's report or a reserved command, which the library handles itself.
fn is_reserved_command<M: Module>(payload: &[u8]) -> bool {
    typed_jobs::untag::<M>(payload).is_some() || messages::is_reserved::<M>(payload)
}

/// Prepares the error of a command or query for a client. An outcome has room only for a code and a message, so an
/// error with a name and fields is packed into its message as JSON. Other errors, such as those of timers, are not
/// packed, because nodes show them as plain text.
///
/// Panics if the error has a name that the module's schema lacks.
fn for_client<M: Module>(error: Error) -> Error {
    checks::error_is_listed::<M>(&error);
    // Unlike `Error::new`, `Error::reserved` accepts any code, including those of the library.
    Error::reserved(error.code(), error.into_payload())
}

fn encode<M: Module, T: 'static>(mut value: T) -> Result<Vec<u8>>
where
    M::Codec: Codec<T>,
{
    take_reply(&mut value).map_or_else(|| <M::Codec as Codec<T>>::encode(&value), Ok)
}

/// Takes the JSON out of `value` if that is the result of a `#[module]`, which is encoded already.
#[inline]
fn take_reply(value: &mut dyn Any) -> Option<Vec<u8>> {
    value.downcast_mut().map(|Reply(json)| std::mem::take(json))
}

/// Decodes the payload of a `#[module]` in one pass. `None` for any other type, and if the quick codec gives up.
#[inline]
fn read_quickly<M: Module, T: 'static>(payload: &[u8]) -> Option<T> {
    let mut value = None;
    let any: &mut dyn Any = &mut value;
    if let Some(command) = any.downcast_mut() {
        *command = functions::Call::<M, false>::read_quickly(payload);
    } else if let Some(query) = any.downcast_mut() {
        *query = functions::Call::<M, true>::read_quickly(payload);
    } else if let Some(reply) = any.downcast_mut() {
        *reply = Reply::read_quickly(payload);
    }
    value
}

/// Decodes a payload, and refuses JSON of which a part would be lost. `what` names the payload in an error.
fn decode<M: Module, T>(what: &str, payload: &[u8]) -> Result<T>
where
    M::Codec: Codec<T>,
    T: Serialize + DeserializeOwned + 'static,
{
    let malformed = |malformed| Error::malformed_payload(what, &malformed);
    let value = read_quickly::<M, T>(payload).map_or_else(|| M::Codec::decode(payload), Ok);
    let value = value.map_err(malformed)?;
    if M::Codec::NAME == Json::NAME {
        check_exact::<M, T>(payload, &value).map_err(malformed)?;
    }
    Ok(value)
}

/// Fails if `value` has lost a part of the JSON from which it was decoded.
fn check_exact<M: Module, T>(json: &[u8], value: &T) -> Result<(), Malformed>
where
    T: Serialize + DeserializeOwned,
{
    // Only a module written without `#[module]` needs the check for unknown fields here. That macro sets `__DEFINITION`,
    // and checks each argument itself.
    if const { M::__DEFINITION.is_none() } {
        codec::check_fields(json, value)?;
    }
    codec::check_numbers(json, value)
}

#[derive(Debug, Clone, Copy)]
enum Direction {
    FromJson,
    ToJson,
}

/// The kinds of payloads, as the host names them in a conversion.
mod payload_kind {
    pub(super) const COMMAND: u8 = 1;
    pub(super) const RESPONSE: u8 = 2;
    pub(super) const QUERY: u8 = 3;
    pub(super) const ANSWER: u8 = 4;
    pub(super) const REQUEST: u8 = 5;
    pub(super) const ERROR: u8 = 6;
    /// Not a payload: `quorate module build` asks for the schema this way.
    #[cfg(feature = "schema")]
    pub(super) const SCHEMA: u8 = 7;
}

/// Converts a payload to or from JSON. The first byte of `input` is the kind of the payload.
fn convert<M: Module>(input: &[u8], direction: Direction) -> Result<Vec<u8>> {
    use payload_kind::{ANSWER, COMMAND, ERROR, QUERY, REQUEST, RESPONSE};

    let (kind, bytes) = input.split_first().expect("the host names a kind of payload");
    match *kind {
        COMMAND | REQUEST if typed_jobs::untag::<M>(bytes).is_some() => keep_json("job", bytes),
        COMMAND | QUERY if messages::is_reserved::<M>(bytes) => keep_json("call", bytes),
        COMMAND => convert_as::<M, M::Command>("command", bytes, direction),
        RESPONSE => convert_as::<M, M::Response>("response", bytes, direction),
        QUERY => convert_as::<M, M::Query>("query", bytes, direction),
        ANSWER => convert_as::<M, M::Answer>("answer", bytes, direction),
        REQUEST => convert_as::<M, M::Request>("request", bytes, direction),
        ERROR => convert_error(bytes, direction),
        #[cfg(feature = "schema")]
        payload_kind::SCHEMA => {
            checks::check_module::<M>()?;
            codec::to_json(&crate::schema::of::<M>())
        }
        kind => panic!("the host asked for a payload of unknown kind {kind}"),
    }
}

/// The library's own payloads are always JSON, so their conversion only checks the syntax.
fn keep_json(what: &str, bytes: &[u8]) -> Result<Vec<u8>> {
    match codec::from_json::<IgnoredAny>(bytes) {
        Ok(_) => Ok(bytes.to_vec()),
        Err(malformed) => Err(Error::malformed_payload(what, &malformed)),
    }
}

/// Converts a payload of the type `T`.
///
/// Not inlined: one function with all conversions would exceed the size limit that nodes set for a function.
#[inline(never)]
fn convert_as<M: Module, T>(what: &str, bytes: &[u8], direction: Direction) -> Result<Vec<u8>>
where
    M::Codec: Codec<T>,
    T: Serialize + DeserializeOwned + 'static,
{
    match direction {
        Direction::FromJson => {
            let malformed = |malformed| Error::malformed_payload(what, &malformed);
            let value = read_quickly::<M, T>(bytes).map_or_else(|| Json::decode(bytes), Ok);
            let value = value.map_err(malformed)?;
            check_exact::<M, T>(bytes, &value).map_err(malformed)?;
            // The module must get the JSON as it was sent. Encoding the value again could turn an absent field
            // into null, or leave out a field that serde only reads.
            if M::Codec::NAME == Json::NAME {
                return Ok(bytes.to_vec());
            }
            encode::<M, T>(value)
        }
        Direction::ToJson => {
            let mut value = decode::<M, T>(what, bytes)?;
            take_reply(&mut value).map_or_else(|| codec::to_json(&value), Ok)
        }
    }
}

/// Converts the payload of an application error: its message, which is a string in JSON.
fn convert_error(bytes: &[u8], direction: Direction) -> Result<Vec<u8>> {
    let malformed = |malformed| Error::malformed_payload("error", &malformed);
    match direction {
        Direction::FromJson => {
            Ok(codec::from_json::<String>(bytes).map_err(malformed)?.into_bytes())
        }
        Direction::ToJson => {
            let text = <codec::Raw as Codec<String>>::decode(bytes).map_err(malformed)?;
            // Only the message is needed, so any code will do.
            codec::to_json(&Error::from_payload(0, text.as_bytes()).message())
        }
    }
}
