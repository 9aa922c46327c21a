//! The trait that a module implements.

#[cfg(feature = "schema")]
use schemars::JsonSchema as Described;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, CodecName};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::migration::{MigrationProgress, MigrationStep};
use crate::session::{Capabilities, SessionEnd, SessionId, Timestamp};
use crate::store::jobs::typed_jobs::DoneJob;
use crate::store::table::row_versions::RowVersions;
use crate::store::{Collections, FailedJob};

/// Stands for `JsonSchema`, which only the build with the feature `schema` requires.
#[cfg(not(feature = "schema"))]
pub trait Described {}

#[cfg(not(feature = "schema"))]
impl<T> Described for T {}

/// A timer that fires; see [`Context::set_timer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timer<'a> {
    /// The key of the timer.
    pub key: &'a [u8],
    /// The time for which the timer was set. The current time is the same or later.
    pub due: Timestamp,
    /// The payload that was given when the timer was set.
    pub payload: &'a [u8],
}

/// A replicated state machine. [`export_module!`](crate::export_module!) exports it to WebAssembly.
///
/// [`#[module]`](macro@crate::module) writes the implementation and the export for you. Implement this trait yourself
/// if you need a codec other than JSON, or if the payloads must have a given form.
///
/// All functions except `query` run as operations of the replicated log. If one returns `Ok`, its
/// writes and its *effects*, such as timers and requests to clients, are kept. If it returns an error
/// or traps, they are dropped.
///
/// All functions must be deterministic: the result may depend only on the store, the context and
/// the arguments.
///
/// Payload types derive `Serialize`, `Deserialize` and `JsonSchema` for every codec, because tools
/// show payloads as JSON, and generate clients from the schema. Without `JsonSchema`, the module
/// works, but has no schema.
///
/// A method of a generated client returns the whole `Response` or `Answer`. To return the content of one variant, name
/// that variant on the command or query: `#[schemars(extend("x-returns" = "deleted"))]`.
///
/// To let users in, also implement [`UserModule`](crate::UserModule). Mark the variants that it accepts with
/// `#[schemars(extend("x-users" = true))]`. The mark only describes them in the schema: the methods decide.
///
/// ```
/// use quorate_guest::prelude::*;
///
/// const TOTAL: Item<u64> = Item::new("total");
///
/// pub struct Sum;
///
/// impl Module for Sum {
///     const STATE_VERSION: u32 = 1;
///     const COLLECTIONS: Collections<Self> = &[&TOTAL];
///     type Codec = Postcard;
///     type Command = u32;
///     type Response = ();
///     type Query = ();
///     type Answer = u64;
///     type Request = ();
///
///     fn command(cx: &mut Context<Self>, amount: u32) -> Result<()> {
///         let total = Self::query(cx, ())?.saturating_add(amount.into());
///         TOTAL.set(cx, &total)
///     }
///
///     fn query(cx: &ReadContext, (): ()) -> Result<u64> {
///         Ok(TOTAL.get(cx)?.unwrap_or(0))
///     }
/// }
///
/// export_module!(Sum);
///
/// let mut sim = quorate_sim::Sim::native::<Sum>();
/// let session = sim.session(&[]);
/// sim.call(session, 5).unwrap();
/// assert_eq!(sim.query(()), Ok(5));
/// ```
pub trait Module: Sized + 'static {
    /// Version of the data in the store, at least 1.
    ///
    /// Increase it when an older module could no longer read the data, and implement
    /// [`Module::migrate`].
    const STATE_VERSION: u32;
    /// State versions that [`Module::migrate`] accepts.
    const MIGRATES_FROM: &'static [u32] = &[];
    /// State versions that [`Module::migrate_down`] can produce.
    const MIGRATES_DOWN_TO: &'static [u32] = &[];
    /// All collections of the module, such as `&[&PRICES, &MAILS]`. An [`Index`](crate::Index) belongs to
    /// its table. List [`Timers`](crate::Timers) too, so that a deployment compares their types.
    ///
    /// A dry run and the simulator check whether a new version of the module can decode the values in these
    /// collections. A deployment fills the new and changed indexes of the tables in this list.
    ///
    /// [`Jobs`](crate::Jobs), [`SessionMap`](crate::SessionMap), [`Sessions`](crate::Sessions) and
    /// [`Topics`](crate::Topics) must be listed, because the library tells only listed collections when a
    /// session begins or ends. In [`Module::session_created`] they already know the session, and in
    /// [`Module::session_expired`] they still do.
    const COLLECTIONS: Collections<Self> = &[];
    /// Collections, timers and fields of another version whose data this module gives up: `"drafts"`,
    /// `"cards.remark"`. A deployment refuses to lose any others.
    const DROPPED: &'static [&'static str] = &[];
    /// False if operators may not correct any row of this module with `quorate data`, nor try a failed job again.
    ///
    /// This prevents only mistakes, because an operator can deploy other code.
    const ALLOWS_EDITS: bool = true;
    /// The commands, queries and errors that [`#[module]`](macro@crate::module) has found. `None` without the macro.
    #[doc(hidden)]
    const __DEFINITION: Option<crate::functions::Definition> = None;
    /// The functions with `#[rule]`, in the order of the source.
    #[doc(hidden)]
    const __RULES: &'static [crate::rules::Rule<Self>] = &[];
    /// The versions of the rows in each collection of [`#[module]`](macro@crate::module).
    #[doc(hidden)]
    const __ROW_VERSIONS: &'static [RowVersions] = &[];
    /// The names of the jobs that have a `#[job_failed]` function. `None` without [`#[module]`](macro@crate::module).
    #[doc(hidden)]
    const __JOBS_WITH_FAILURE_HOOK: Option<&'static [&'static str]> = None;
    /// The JSON with the migrations of [`#[module]`](macro@crate::module), and their fingerprints.
    #[doc(hidden)]
    const __MIGRATION_LIST: &'static str = "null";
    /// The handlers of messages. `None` unless the module has partition keys, messages or outboxes.
    #[doc(hidden)]
    const __MESSAGING: Option<crate::messages::Messaging<Self>> = None;
    /// True if two rules for partitions apply. A generated id belongs to the same partition as the partition key of the
    /// call (`ids.rs`). And the module can be partitioned only if its author has listed everything that then holds only
    /// within each partition, such as a unique index (`per_partition.rs`).
    #[doc(hidden)]
    const __HAS_STRICT_KEYS: bool = cfg!(feature = "strict-keys");

    /// Codec of the payloads, such as [`Json`](crate::Json).
    type Codec: CodecName
        + Codec<Self::Command>
        + Codec<Self::Response>
        + Codec<Self::Query>
        + Codec<Self::Answer>
        + Codec<Self::Request>;
    // If a payload type lacks `JsonSchema`, the compiler's error quotes its line below. The comment at the end of each
    // line then tells the author what to add.
    /// A command from a client, which may change the data.
    type Command: Serialize + DeserializeOwned + Described; // #[derive(JsonSchema)]
    /// The response to a command.
    type Response: Serialize + DeserializeOwned + Described; // #[derive(JsonSchema)]
    /// A query from a client, which only reads.
    type Query: Serialize + DeserializeOwned + Described; // #[derive(JsonSchema)]
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned + Described; // #[derive(JsonSchema)]
    /// A request from the module to a client.
    type Request: Serialize + DeserializeOwned + Described; // #[derive(JsonSchema)]

    /// Executes a command. It takes effect only once, even if the client sends it several times.
    ///
    /// # Errors
    /// The client receives the error, also if it sends the command again.
    fn command(cx: &mut Context<Self>, command: Self::Command) -> Result<Self::Response>;

    /// Answers a query. Only one node runs it.
    ///
    /// # Errors
    /// The client receives the error.
    fn query(cx: &ReadContext, query: Self::Query) -> Result<Self::Answer>;

    /// Initializes the empty store when a cluster installs the module.
    ///
    /// # Errors
    /// An error prevents the installation.
    fn init(cx: &mut Context<Self>, argument: &[u8]) -> Result<()> {
        let _ = (cx, argument);
        Ok(())
    }

    /// Called when a client creates a session.
    ///
    /// # Errors
    /// The session is refused, and the client receives the error.
    fn session_created(
        cx: &mut Context<Self>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<()> {
        let _ = (cx, session, capabilities);
        Ok(())
    }

    /// Decides whether a session that began under another version of the module may continue.
    ///
    /// When this version becomes active, its [`Jobs`](crate::Jobs) and [`Sessions`](crate::Sessions) learn of the
    /// existing sessions. This function is called for each session that is new to one of these collections.
    ///
    /// By default, every session continues. Before a session becomes a worker for jobs, [`Module::session_created`] checks
    /// the session again, and the changes of that call are dropped. A refused session gets none of the new jobs.
    ///
    /// # Errors
    /// The session is closed.
    fn session_adopted(
        cx: &mut Context<Self>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<()> {
        let _ = (session, capabilities);
        cx.checks_new_worker = true;
        Ok(())
    }

    /// Called after a session has ended. Its pending requests are already deleted.
    ///
    /// # Errors
    /// The cluster calls this function again after 1 s, 2 s, 4 s and so on, then every minute,
    /// until it succeeds.
    fn session_expired(
        cx: &mut Context<Self>,
        session: SessionId,
        reason: SessionEnd,
        capabilities: &Capabilities,
    ) -> Result<()> {
        let _ = (cx, session, reason, capabilities);
        Ok(())
    }

    /// Called when a client has acknowledged its requests up to number `up_to`.
    ///
    /// The requests of a session are numbered 1, 2, 3 and so on, in the order in which they were
    /// sent.
    ///
    /// # Errors
    /// The requests are deleted anyway, and the module is not called again.
    fn request_acknowledged(cx: &mut Context<Self>, session: SessionId, up_to: u64) -> Result<()> {
        let _ = (cx, session, up_to);
        Ok(())
    }

    /// Called when a timer fires. The timer is then deleted. Set it again if it should repeat.
    ///
    /// # Errors
    /// The timer fires again after 1 s, 2 s, 4 s and so on, then every minute, until this function
    /// succeeds.
    fn timer(cx: &mut Context<Self>, timer: Timer<'_>) -> Result<()> {
        let _ = (cx, timer);
        Ok(())
    }

    /// Called in the operation in which the last attempt of a job fails.
    /// [`Jobs::failed`](crate::Jobs::failed) returns the job.
    ///
    /// # Errors
    /// The failure of the attempt is undone. If the worker has reported it, [`Jobs::fail`](crate::Jobs::fail) returns
    /// the error. If the worker's time or session has ended, the cluster tries again, as for [`Module::timer`].
    fn job_failed(cx: &mut Context<Self>, job: FailedJob) -> Result<()> {
        let _ = (cx, job);
        Ok(())
    }

    /// Calls the function with `#[job_done]`.
    #[doc(hidden)]
    fn __job_done(cx: &mut Context<Self>, job: DoneJob) -> Result<()> {
        let _ = (cx, job);
        Ok(())
    }

    /// Migrates the data from version `from` to [`Module::STATE_VERSION`], when a cluster activates
    /// this module.
    ///
    /// # Errors
    /// The old module stays active, and its data is unchanged. The default implementation returns
    /// [`Error::NO_MIGRATION`].
    fn migrate(cx: &mut Context<Self>, from: u32, argument: &[u8]) -> Result<()> {
        let _ = (cx, argument);
        Err(no_migration("from", from))
    }

    /// Migrates the data from version `step.from` to [`Module::STATE_VERSION`] in several steps.
    ///
    /// Each step is an operation with its own limits. Until the last step is done, commands wait,
    /// and queries see the old data. The default implementation calls [`Module::migrate`] in a
    /// single step.
    ///
    /// [`Map::migrate_step`](crate::Map::migrate_step) migrates a map in steps:
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// # const PRICES: Map<String, u64> = Map::new("prices");
    /// # macro_rules! module { ($name:ident, $version:literal, $($migration:tt)*) => {
    /// #     struct $name;
    /// #     impl Module for $name {
    /// #         const STATE_VERSION: u32 = $version;
    /// #         const COLLECTIONS: Collections<Self> = &[&PRICES];
    /// #         type Codec = Json;
    /// #         type Command = (String, u64);
    /// #         type Response = ();
    /// #         type Query = String;
    /// #         type Answer = Option<u64>;
    /// #         type Request = ();
    /// #         fn command(cx: &mut Context<Self>, (name, price): (String, u64)) -> Result<()> {
    /// #             PRICES.insert(cx, &name, &price)
    /// #         }
    /// #         fn query(cx: &ReadContext, name: String) -> Result<Option<u64>> {
    /// #             PRICES.get(cx, &name)
    /// #         }
    /// #         $($migration)*
    /// #     }
    /// #     export_module!($name, name: "prices");
    /// # } }
    /// # module!(InEuros, 1,);
    /// # module!(InCents, 2,
    /// const MIGRATES_FROM: &'static [u32] = &[1];
    ///
    /// // Version 1 stored euros, version 2 stores cents.
    /// fn migrate_step(
    ///     cx: &mut Context<Self>,
    ///     step: MigrationStep<'_>,
    /// ) -> Result<MigrationProgress> {
    ///     PRICES.migrate_step(cx, step, 1000, |cx, name, euros| {
    ///         PRICES.insert(cx, &name, &(100 * euros))
    ///     })
    /// }
    /// # );
    /// # let mut sim = Sim::native::<InEuros>();
    /// # let session = sim.session(&[]);
    /// # for n in 0..1500_u64 {
    /// #     sim.call(session, (n.to_string(), n)).unwrap();
    /// # }
    /// # sim.accept_change("prices");
    /// # let mut sim = sim.upgrade_to::<InCents>(b"").unwrap();
    /// # assert_eq!(sim.query("7".to_owned()), Ok(Some(700)));
    /// # assert_eq!(sim.query("1499".to_owned()), Ok(Some(149_900)));
    /// ```
    ///
    /// # Errors
    /// All steps are undone. The old module stays active, and its data is unchanged.
    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        Self::migrate(cx, step.from, step.argument)?;
        Ok(MigrationProgress::Done)
    }

    /// Migrates the data of this module back to version `step.to` in several steps, as
    /// [`Module::migrate_step`] does in the other direction.
    ///
    /// The default implementation calls [`Module::migrate_down`] in a single step.
    ///
    /// # Errors
    /// All steps are undone. This module stays active, and its data is unchanged.
    fn migrate_down_step(
        cx: &mut Context<Self>,
        step: MigrationStep<'_>,
    ) -> Result<MigrationProgress> {
        Self::migrate_down(cx, step.to, step.argument)?;
        Ok(MigrationProgress::Done)
    }

    /// Migrates the data of this module back to version `to`, when a cluster returns to an older
    /// module.
    ///
    /// # Errors
    /// This module stays active, and its data is unchanged. The default implementation returns
    /// [`Error::NO_MIGRATION`].
    fn migrate_down(cx: &mut Context<Self>, to: u32, argument: &[u8]) -> Result<()> {
        let _ = (cx, argument);
        Err(no_migration("to", to))
    }
}

fn no_migration(direction: &str, version: u32) -> Error {
    Error::reserved(
        Error::NO_MIGRATION,
        format!("no migration {direction} state version {version}"),
    )
}
