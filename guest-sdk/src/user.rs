//! Users: people who have signed in, and whom the module must not trust.
//!
//! A function of a `#[module]` that is open to users gets a [`Sender`], which is a [`User`] or a trusted client. The
//! calls of users enter the module through the trait [`UserModule`].

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::codec::{self, Malformed};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::module::Module;

/// A person who has signed in, and whose login token a node has checked. The *claims* are fields of that token.
///
/// This type has no `Deserialize`, so that it cannot be a parameter that the sender chooses.
///
/// ```
/// use quorate_guest::User;
///
/// let ann = User::new("ann").with_claim("groups", ["staff", "sales"]);
/// assert_eq!(ann.id(), "ann");
/// assert!(ann.has_claim("groups", "staff"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User(UserJson);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct UserJson {
    id: String,
    #[serde(default)]
    claims: BTreeMap<String, Value>,
}

impl User {
    /// Creates a user without claims, for a test.
    pub fn new(id: impl Into<String>) -> Self {
        Self(UserJson { id: id.into(), claims: BTreeMap::new() })
    }

    /// Adds a claim, for a test.
    #[must_use]
    pub fn with_claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.0.claims.insert(name.into(), value.into());
        self
    }

    /// Returns the id, which is the claim `sub` of the token. Unlike a name or an address, it never changes.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Returns a claim that is a string. A module sees only the claims listed in the configuration key
    /// `users.claims`.
    pub fn claim(&self, name: &str) -> Option<&str> {
        self.0.claims.get(name)?.as_str()
    }

    /// Returns a claim of any type. `None` if the user lacks it, or if it is not a `T`.
    pub fn claim_as<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        T::deserialize(self.0.claims.get(name)?).ok()
    }

    /// Returns true if the claim is `value`, or a list that contains `value`.
    pub fn has_claim(&self, name: &str, value: &str) -> bool {
        match self.0.claims.get(name) {
            Some(Value::Array(items)) => items.iter().any(|item| item == value),
            claim => claim.is_some_and(|claim| claim == value),
        }
    }

    /// Reads a user such as `{"id":"ann","claims":{"role":"staff"}}`.
    ///
    /// # Errors
    /// [`Malformed`] if `json` has another form.
    pub fn from_json(json: &str) -> Result<Self, Malformed> {
        codec::from_json(json.as_bytes()).map(Self)
    }

    /// Returns the JSON that [`User::from_json`] reads.
    pub fn to_json(&self) -> String {
        serde_json::to_string(&self.0).expect("strings and JSON values have JSON")
    }
}

impl From<&str> for User {
    fn from(id: &str) -> Self {
        Self::new(id)
    }
}

impl From<&Self> for User {
    fn from(user: &Self) -> Self {
        user.clone()
    }
}

/// The sender of a command or query that is open to users.
///
/// A function with `#[command(users)]` or `#[query(users)]` gets it after the context. Every user can call such a
/// function with any arguments, so the function must check what this user may do.
///
/// ```
/// use quorate_guest::Sender;
/// use quorate_guest::prelude::*;
/// use quorate_sim::{Failure, Sim};
///
/// const NOTES: Map<String, String> = Map::new("notes");
///
/// pub struct Notes;
///
/// #[module(name = "notes", collections(NOTES))]
/// impl Notes {
///     #[query(users)]
///     fn note(cx: &ReadContext, sender: Sender, owner: String) -> Result<Option<String>> {
///         sender.allow(|user| user.id() == owner)?;
///         NOTES.get(cx, &owner)
///     }
/// }
///
/// let mut sim = Sim::native::<Notes>();
/// assert_eq!(sim.note("ann"), Ok(None));
/// assert_eq!(sim.as_user("ann").note("ann"), Ok(None));
/// assert_eq!(sim.as_user("bob").note("ann"), Err(Failure::forbidden()));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender<'a> {
    /// A program that the cluster trusts. [`ReadContext::caller`] has its name.
    Client,
    /// A person who has signed in.
    User(&'a User),
}

impl<'a> Sender<'a> {
    /// Lets every client pass, and the users for whom `rule` holds.
    ///
    /// # Errors
    /// [`Error::forbidden`] for other users.
    pub fn allow(self, rule: impl FnOnce(&User) -> bool) -> Result<()> {
        if self.user().is_none_or(rule) { Ok(()) } else { Err(Error::forbidden()) }
    }

    /// Returns the user, or `None` for a client.
    pub fn user(self) -> Option<&'a User> {
        match self {
            Self::Client => None,
            Self::User(user) => Some(user),
        }
    }

    /// Returns the user, for a function that works on the sender's own data.
    ///
    /// # Errors
    /// [`Error::FORBIDDEN`] for a client.
    pub fn require_user(self) -> Result<&'a User> {
        self.user().ok_or_else(|| Error::reserved(Error::FORBIDDEN, "only a user can do this"))
    }
}

/// The functions through which users enter a [`Module`]. Users never reach [`Module::command`] or [`Module::query`].
///
/// [`#[module]`](macro@crate::module) writes this trait for the functions with the option `users`. If you implement
/// it yourself, export it with `export_module!(Name, users)`.
///
/// ```
/// use quorate_guest::prelude::*;
/// use quorate_guest::{User, UserModule};
/// use quorate_sim::{Failure, Sim};
/// # struct Greeter;
/// # impl Module for Greeter {
/// #     const STATE_VERSION: u32 = 1;
/// #     type Codec = Json;
/// #     type Command = ();
/// #     type Response = ();
/// #     type Query = String;
/// #     type Answer = String;
/// #     type Request = ();
/// #     fn command(_: &mut Context<Self>, (): ()) -> Result<()> { Ok(()) }
/// #     fn query(_: &ReadContext, name: String) -> Result<String> { Ok(format!("hello {name}")) }
/// # }
///
/// impl UserModule for Greeter {
///     fn user_query(cx: &ReadContext, user: &User, name: String) -> Result<String> {
///         if name == user.id() { Self::query(cx, name) } else { Err(Error::forbidden()) }
///     }
/// }
///
/// export_module!(Greeter, name: "greeter", users);
///
/// let mut sim = Sim::native::<Greeter>();
/// assert_eq!(sim.query_as("ann", "ann".to_owned())?, "hello ann");
/// assert_eq!(sim.query_as("bob", "ann".to_owned()), Err(Failure::forbidden()));
/// assert_eq!(sim.call_as("ann", ()), Err(Failure::forbidden()));
/// # Ok::<(), Failure>(())
/// ```
#[diagnostic::on_unimplemented(
    note = "`export_module!(.., users)` needs `impl quorate_guest::UserModule for {Self}`"
)]
pub trait UserModule: Module {
    /// Executes a command of a user.
    ///
    /// # Errors
    /// The user receives the error. The default implementation returns [`Error::forbidden`].
    fn user_command(
        cx: &mut Context<Self>,
        user: &User,
        command: Self::Command,
    ) -> Result<Self::Response> {
        let _ = (cx, user, command);
        Err(Error::forbidden())
    }

    /// Answers a query of a user.
    ///
    /// # Errors
    /// As [`UserModule::user_command`].
    fn user_query(cx: &ReadContext, user: &User, query: Self::Query) -> Result<Self::Answer> {
        let _ = (cx, user, query);
        Err(Error::forbidden())
    }

    /// Answers a query of a visitor, who has not signed in. Nodes pass on only those variants of `Query` that have
    /// `#[schemars(extend("x-visitors" = true))]`.
    ///
    /// # Errors
    /// As [`UserModule::user_command`].
    fn visitor_query(cx: &ReadContext, query: Self::Query) -> Result<Self::Answer> {
        let _ = (cx, query);
        Err(Error::forbidden())
    }
}
