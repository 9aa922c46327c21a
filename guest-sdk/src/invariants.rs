//! Answers the queries that list and run a module's invariants (specified in host/upgrade/src/invariants.rs).

use quorate_layout::calls::INVARIANTS_QUERY;

use crate::codec::{from_json, to_json};
use crate::context::ReadContext;
use crate::error::{Error, Result};

/// A function with `#[invariant]`.
#[derive(Debug)]
pub struct Invariant {
    /// The name in reports.
    pub name: &'static str,
    /// Fails or panics if the data breaks the invariant.
    pub check: fn(&ReadContext<'_>) -> Result<()>,
}

/// Returns the JSON inside a query about invariants, and `None` for any other query.
pub(crate) fn argument_of(query: &[u8]) -> Option<&[u8]> {
    query.strip_prefix(INVARIANTS_QUERY.as_bytes())?.strip_suffix(b"}")
}

/// Runs the invariant that `argument` names. Lists all invariants if `argument` is null.
pub(crate) fn answer(
    cx: &ReadContext<'_>,
    invariants: &[Invariant],
    argument: &[u8],
) -> Result<Vec<u8>> {
    let name = from_json::<Option<String>>(argument)
        .map_err(|malformed| Error::malformed_payload("query", &malformed))?;
    let Some(name) = name else {
        let names: Vec<&str> = invariants.iter().map(|invariant| invariant.name).collect();
        return Ok([INVARIANTS_QUERY.as_bytes(), &to_json(&names)?, b"}"].concat());
    };
    let Some(invariant) = invariants.iter().find(|invariant| invariant.name == name) else {
        return Err(Error::other(format_args!("there is no invariant {name}")));
    };
    (invariant.check)(cx)?;
    Ok(b"null".to_vec())
}
