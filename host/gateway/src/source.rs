//! The sources of work that [take turns](crate::turns).

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use quorate_core::entry::Operation;

use crate::client_socket::ConnectionId;
use crate::module_queries::Asker;
use crate::monitor::FunctionId;

/// The work of one source runs in order. So work shares a source only if its order matters, or if it is all alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Session(ConnectionId),
    /// The ordered commands of a client without a session.
    Sequence(ConnectionId, [u8; 16]),
    /// The unordered calls of one function by one caller. A node forwards many callers over one connection.
    Calls {
        connection: ConnectionId,
        caller: u64,
        function: Option<FunctionId>,
    },
    /// The queries of one function by one caller, from this node's HTTP API.
    LocalQueries {
        caller: u64,
        function: Option<FunctionId>,
    },
    /// Expiries, and the last operations of closed connections.
    AbandonedSessions,
    /// Due timers, apart from those that have [stepped aside](crate::timers).
    Timers,
    TimersAside(FunctionId),
}

impl Source {
    pub(crate) fn of_calls(
        connection: ConnectionId,
        asker: &Asker,
        function: Option<FunctionId>,
    ) -> Self {
        Self::Calls { connection, caller: short_hash(asker), function }
    }

    pub(crate) fn of_operation(
        connection: ConnectionId,
        asker: &Asker,
        function: Option<FunctionId>,
        operation: &Operation,
    ) -> Self {
        let (Operation::KeyedCommand { header, .. } | Operation::UserCommand { header, .. }) =
            operation
        else {
            return Self::Session(connection);
        };
        if let Some(link) = header.link {
            return Self::Sequence(connection, link.chain);
        }
        match header.position {
            Some(position) if position.after.is_some() => {
                Self::Sequence(connection, position.sequence)
            }
            _ => Self::of_calls(connection, asker, function),
        }
    }

    pub(crate) fn connection(self) -> Option<ConnectionId> {
        match self {
            Self::Session(connection)
            | Self::Sequence(connection, _)
            | Self::Calls { connection, .. } => Some(connection),
            Self::LocalQueries { .. }
            | Self::AbandonedSessions
            | Self::Timers
            | Self::TimersAside(_) => None,
        }
    }

    pub(crate) fn has_timers(self) -> bool {
        matches!(self, Self::Timers | Self::TimersAside(_))
    }
}

/// The hash has no random key, so that a simulation can be repeated. After a collision, two sources share their turns.
pub(crate) fn short_hash(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
