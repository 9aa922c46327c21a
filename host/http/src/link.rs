//! The link from the HTTP API to the leader.

pub(crate) mod carriers;
