//! Connects the typed methods that `#[module]` generates, such as `sim.deposit(5)`, with the simulator or the client
//! that sends the call.

use std::marker::PhantomData;

use super::{Function, Values};
use crate::codec::Malformed;
use crate::error::Result;
use crate::module::Module;

/// Sends calls to module `M`. The simulator and the Rust client implement this trait.
///
/// For `impl Bank`, [`#[module]`](macro@crate::module) writes the trait `BankCalls`. It gives each `Caller<Bank>` a
/// method for each command and query.
pub trait Caller<M: Module>: Sized {
    /// The return type of a command whose result is `T`.
    type Response<T: Send + 'static>;
    /// The return type of a query whose result is `T`.
    type Answer<T: Send + 'static>;

    /// Sends a command.
    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T>;

    /// Sends a query.
    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T>;
}

/// Wraps a client or a simulator, and has no methods but the functions of its module. So
/// `ModuleFunctions(&client).close()` sends the command `close`, while `client.close()` ends the session.
///
/// ```
/// use quorate_guest::ModuleFunctions;
/// use quorate_guest::prelude::*;
///
/// struct Game;
///
/// #[module(name = "game")]
/// impl Game {
///     #[query]
///     #[allow(deprecated, reason = "callers use `ModuleFunctions`")]
///     fn state(_: &ReadContext) -> Result<String> {
///         Ok("running".to_owned())
///     }
/// }
///
/// let mut sim = quorate_sim::Sim::native::<Game>();
/// assert_eq!(ModuleFunctions(&mut sim).state()?, "running");
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
// Never give this type a method, because that would hide a function again.
#[derive(Debug, Clone, Copy)]
pub struct ModuleFunctions<C>(pub C);

impl<M: Module, C: Caller<M>> Caller<M> for ModuleFunctions<C> {
    type Response<T: Send + 'static> = C::Response<T>;
    type Answer<T: Send + 'static> = C::Answer<T>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        self.0.send_command(call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        self.0.send_query(call)
    }
}

/// An encoded command or query whose result is `T`.
#[derive(Debug)]
pub struct TypedCall<T> {
    payload: Result<Vec<u8>>,
    /// The partition key, which selects the partition of the call.
    key: Option<String>,
    function: &'static Function,
    /// The type that the function returns.
    result_type: PhantomData<fn() -> T>,
}

impl<T> TypedCall<T> {
    pub(super) fn new(
        payload: Result<Vec<u8>>,
        key: Option<String>,
        function: &'static Function,
    ) -> Self {
        Self { payload, key, function, result_type: PhantomData }
    }
}

impl<T: 'static> TypedCall<T> {
    /// Returns the bytes to send.
    ///
    /// # Errors
    /// [`Error::NOT_ENCODABLE`](crate::Error::NOT_ENCODABLE) if an argument has no JSON.
    pub fn payload(&self) -> Result<Vec<u8>> {
        self.payload.clone()
    }

    /// Returns the partition key of the call, if its function has one. Pass it to
    /// [`partition_of`](crate::partition_of) to find the partition.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Returns true if the partition key is the id of the user who sends the call. [`TypedCall::key`] is then `None`.
    pub fn is_keyed_by_user(&self) -> bool {
        self.function.is_keyed_by_user
    }

    /// Decodes the response or answer.
    ///
    /// # Errors
    /// [`Malformed`] if `bytes` are not a `T`.
    pub fn decode(&self, bytes: &[u8]) -> Result<T, Malformed> {
        let json = str::from_utf8(bytes).map_err(|error| Malformed::new(error.to_string()))?;
        let result = self.function.result.decode(json).map_err(Malformed::new)?;
        // `result` is type-erased, and `take` turns it into a `T`.
        Ok(Values::new(vec![result]).take())
    }
}
