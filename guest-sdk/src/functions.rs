//! Describes the commands, queries and errors of a module as constants, which `#[module]` and `#[derive(ModuleError)]`
//! generate. The library reads these descriptions to decode calls and to encode results.
//!
//! The macros could derive serde code for each function instead, but compiling that would take most of a build's time.
//! So arguments and results are passed as `Box<dyn Any>`, and all functions share the code for a type such as `u64`.

mod call;
mod caller;
pub(crate) mod checks;
mod null;
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
mod null_probes;
mod quick_call;
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
pub(crate) mod schema;
mod value;

pub use call::{Call, Reply};
pub use caller::{Caller, ModuleFunctions, TypedCall};
pub use null::present;
pub use value::{AnyValue, Field, Payload, ValueType, Values, erase};
pub(crate) use value::{FieldsJson, decode_fields};

use std::any::Any;

use crate::context::ReadContext;
use crate::error::Result;
use crate::host::Level;
use crate::invariants::Invariant;
use crate::module::Timer;
use crate::split::forwards::IdOf;
use crate::store::declaration::Declaration;

/// The functions and errors of a module.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// In the order of the source.
    pub commands: &'static [Function],
    /// In the order of the source.
    pub queries: &'static [Function],
    /// In the order of the source.
    pub invariants: &'static [Invariant],
    /// The variants of the module's error type.
    pub errors: &'static [ErrorVariant],
    /// The `Timers` for which the module has a `#[timer]` function.
    pub timers: &'static [Declaration],
}

/// A command or query.
#[derive(Debug)]
pub struct Function {
    /// The name for clients.
    pub name: &'static str,
    /// Earlier names, which clients may still use.
    pub aliases: &'static [&'static str],
    /// The shape of a call in JSON.
    pub form: Form,
    /// True if users, the people who have signed in, may call the function.
    pub is_open: bool,
    /// True if everybody may call the query, even without signing in.
    pub is_public: bool,
    /// Locates the partition key, the value that selects the partition of a call. With `key = order.id`, this is
    /// `(0, "id")` if `order` is the first of `parameters`. The path is empty if the parameter itself is the key.
    pub key: Option<(usize, &'static str)>,
    /// True if the user's id is the partition key. `key` is then `None`.
    pub is_keyed_by_user: bool,
    /// Says whether the partition key is the id of a row, and names the collection of that row. If a split has moved
    /// the row to another partition, calls with its id can then follow it.
    pub id_of: IdOf,
    /// The doc comment.
    pub description: &'static str,
    /// The parameters that a call has.
    pub parameters: &'static [Field],
    /// `T` of `Result<T>`.
    pub result: ValueType,
}

/// The shape of a call in JSON. The examples call the function `name` with the argument 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// `{"name":{"parameter":5}}`, or `"name"` without parameters.
    Fields,
    /// `{"name":5}`.
    Transparent,
    /// `5`, or `null` without a parameter. The function must be the module's only command, or its only query.
    Unnamed,
}

/// A variant of a [`NamedError`](crate::NamedError).
#[derive(Debug)]
pub struct ErrorVariant {
    /// The name for clients.
    pub name: &'static str,
    /// See [`Error::code`](crate::Error::code).
    pub code: u32,
    /// The doc comment.
    pub description: &'static str,
    /// In the order of the source.
    pub fields: &'static [Field],
}

impl Function {
    fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }

    /// Encodes the result of this function.
    ///
    /// # Errors
    /// [`Error::NOT_ENCODABLE`](crate::Error::NOT_ENCODABLE).
    pub fn reply(&self, result: &dyn Any) -> Result<Reply> {
        let json = self.result.encode(result).map_err(|error| crate::codec::not_json(&error))?;
        Ok(Reply(json.into_bytes()))
    }
}

/// Logs a warning for a timer that has no `#[timer]` function. An earlier version of the module may have set it.
pub fn ignore_timer(cx: &ReadContext, timer: &Timer<'_>) {
    // The key of a timer is the name of its `Timers`, a zero byte, and the encoded key.
    let name = timer.key.split(|byte| *byte == 0).next().unwrap_or_default().escape_ascii();
    cx.log(
        Level::Warn,
        format_args!("a timer of \"{name}\" fired, but no function has #[timer] for it"),
    );
}
