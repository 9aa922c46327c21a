//! The functions of a module as methods of the simulator.
//!
//! `#[module]` generates a method for each command and query, on every type that implements [`Caller`]. This file
//! implements it for a call without a session, in a session, and as a user. Errors of the module are returned, but
//! `expect_sound` panics if the simulation finds a broken rule, such as a result that is not deterministic.

use quorate_guest::{Caller, Module, SessionId, TypedCall, User};

use crate::divergence;
use crate::failure::Failure;
use crate::sim::{Sim, expect_sound};

/// Calls the functions of a module in a session; see [`Sim::by`].
#[derive(Debug)]
pub struct SessionCaller<'a, M> {
    sim: &'a mut Sim<M>,
    session: SessionId,
}

/// Calls the functions of a module as a user or visitor; see [`Sim::as_user`] and [`Sim::as_visitor`].
#[derive(Debug)]
pub struct UserCaller<'a, M> {
    sim: &'a mut Sim<M>,
    /// `None` for a visitor.
    user: Option<User>,
}

impl<M> Sim<M> {
    /// Returns a caller that uses a session: `sim.by(ann).hold("A1")`. Without it, `sim.hold("A1")` has no
    /// session, like a call over HTTP.
    ///
    /// `hold` is a command of the module. `#[module] impl Seats` generates such methods in the trait `SeatsCalls`.
    pub fn by(&mut self, session: SessionId) -> SessionCaller<'_, M> {
        SessionCaller { sim: self, session }
    }

    /// Returns a caller that is a user: `sim.as_user("ann").balance("ann")`. A [`User`] can also have claims.
    pub fn as_user(&mut self, user: impl Into<User>) -> UserCaller<'_, M> {
        UserCaller { sim: self, user: Some(user.into()) }
    }

    /// Returns a caller that has not signed in, and so reaches only public queries: `sim.as_visitor().seats()`.
    pub fn as_visitor(&mut self) -> UserCaller<'_, M> {
        UserCaller { sim: self, user: None }
    }
}

impl<M: Module> Caller<M> for &mut Sim<M> {
    type Response<T: Send + 'static> = Result<T, Failure>;
    type Answer<T: Send + 'static> = Result<T, Failure>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        send(&call, |payload| expect_sound(self.machine().command_without_session(payload)))
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        send(&call, |payload| self.query_bytes(payload))
    }
}

impl<M: Module> Caller<M> for SessionCaller<'_, M> {
    type Response<T: Send + 'static> = Result<T, Failure>;
    type Answer<T: Send + 'static> = Result<T, Failure>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        send(&call, |payload| self.sim.call_bytes(self.session, payload))
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        send(&call, |payload| expect_sound(self.sim.machine().query(Some(self.session), payload)))
    }
}

impl<M: Module> Caller<M> for UserCaller<'_, M> {
    type Response<T: Send + 'static> = Result<T, Failure>;
    type Answer<T: Send + 'static> = Result<T, Failure>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        // A visitor may send no commands.
        let user = self.user.ok_or_else(Failure::forbidden)?;
        send(&call, |payload| expect_sound(self.sim.machine().command_as(&user, payload)))
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        send(&call, |payload| {
            expect_sound(match &self.user {
                Some(user) => self.sim.machine().query_as(user, payload),
                None => self.sim.machine().query_as_visitor(payload),
            })
        })
    }
}

/// Encodes a call, passes the payload to `run`, and decodes the result.
pub(crate) fn send<T: 'static>(
    call: &TypedCall<T>,
    run: impl FnOnce(&[u8]) -> Result<Vec<u8>, Failure>,
) -> Result<T, Failure> {
    let payload = call.payload().unwrap_or_else(|error| panic!("cannot encode the call: {error}"));
    let result = run(&payload)?;
    match call.decode(&result) {
        Ok(result) => Ok(result),
        Err(error) => panic!("cannot decode the result {}: {error}", divergence::text(&result)),
    }
}
