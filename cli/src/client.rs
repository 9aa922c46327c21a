//! Connections to a running cluster: the admin API, and sessions.

pub(crate) mod credentials;
pub(crate) mod http;
pub(crate) mod identity;
pub(crate) mod leader;
pub(crate) mod session;
pub(crate) mod survey;
pub(crate) mod topology;
