//! Limits that clients and nodes share. Sizes are in bytes.
//!
//! A node enforces the limits as follows:
//!
//! - After a frame that is too long, it closes the connection.
//! - It rejects a session whose capabilities, the names and values that its client gives it, exceed a limit.
//! - It answers [`Overloaded`](crate::v2::Outcome::Overloaded) if a session has too many unanswered commands.
//! - It also answers `Overloaded` if it stores too many outcomes for a session: by default 4096, or 4 MiB in total.
//!   An outcome is stored in case the client repeats its command, until the client says that it no longer needs it.
//! - If a command's response, a query's answer or an application error exceeds the cluster's limit, by default 1 MiB,
//!   the operation *traps*: it fails as if the module had crashed, and changes no data.

/// Length of a frame. Longer frames are not decoded.
pub const FRAME_BYTES_MAX: usize = 2 * MIB;

/// Payload of a command or query. Nodes answer longer ones with
/// [`Outcome::TooLarge`](crate::v2::Outcome::TooLarge).
pub const COMMAND_BYTES_MAX: usize = MIB;

/// Payload of a request from the cluster to a client.
pub const REQUEST_BYTES_MAX: usize = MIB;

/// Number of capabilities of a session.
pub const CAPABILITIES_MAX: usize = 128;

/// Length of the key, and of the value, of each capability.
pub const CAPABILITY_TEXT_BYTES_MAX: usize = KIB;

/// Length of the keys and values of all capabilities of a session together.
pub const CAPABILITIES_BYTES_MAX: usize = 16 * KIB;

/// Unanswered commands of a session. It also limits the unanswered queries of a connection.
pub const SESSION_PENDING_MAX: usize = 4096;

/// Payloads of the unanswered commands of a session together. It also limits the unanswered queries
/// of a connection.
pub const SESSION_PENDING_BYTES_MAX: usize = 4 * MIB;

/// Requests to a client that a node sends before the client acknowledges the first one.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 10;

/// Members in a topology, the list of nodes that a client gets. Longer lists are neither encoded nor decoded.
pub const MEMBERS_MAX: usize = 256;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

// The largest valid message must fit into a frame. One KiB is ample for the fields around a payload, and each
// capability has two lengths of 2 bytes.
const _: () = assert!(COMMAND_BYTES_MAX + KIB <= FRAME_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX + KIB <= FRAME_BYTES_MAX);
const _: () = assert!(CAPABILITIES_BYTES_MAX + 4 * CAPABILITIES_MAX < FRAME_BYTES_MAX);
