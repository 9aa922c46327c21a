//! The header `Quorate-Place`, with which a client has its list of partitions checked.

use axum::http::{HeaderName, HeaderValue, StatusCode};
use quorate_gateway::place::{ExpectedPlace, StoredPlace};

use crate::api::Api;
use crate::calls::unavailable;
use crate::live;
use crate::problem::Problem;

pub(crate) const PLACE_HEADER: HeaderName = HeaderName::from_static("quorate-place");

/// Fails unless this cluster has the place of the header.
pub(crate) async fn check(api: &Api, header: &HeaderValue) -> Result<(), Problem> {
    let expected = header.to_str().unwrap_or_default().parse::<ExpectedPlace>();
    let expected = expected.map_err(|why| Problem::invalid(format!("Quorate-Place {why}")))?;
    let state = &api.started()?.cluster.state;
    let check = || {
        let stored = StoredPlace::read(&*state.view());
        stored.map(|it| expected.check(it.as_ref())).map_err(|it| unavailable(&it.to_string()))
    };
    if check()?.is_ok() {
        return Ok(());
    }
    // This node may lag behind the command that has set the place.
    live::catch_up(api).await?;
    check()?.map_err(|detail| {
        let title = "the list of partitions is wrong";
        Problem::new(StatusCode::PRECONDITION_FAILED, "wrong-place", title, detail)
    })
}
