//! The header `Quorate-Place: 2 of 4`, in which a client says which partition of a service it expects this cluster to
//! be. A client with a wrong list of partitions is refused. [`quorate_gateway::place`] explains why that matters.

use axum::http::{HeaderName, HeaderValue, StatusCode};
use quorate_gateway::place::ExpectedPlace;
use quorate_gateway::reserved::stored_place;
use quorate_schema::Place;

use crate::api::Api;
use crate::problem::Problem;

pub(crate) const PLACE_HEADER: HeaderName = HeaderName::from_static("quorate-place");

/// Fails unless this cluster has the place that the header names.
pub(crate) async fn check(api: &Api, header: &HeaderValue) -> Result<(), Problem> {
    let text = header.to_str().unwrap_or_default();
    let expected = text
        .parse::<ExpectedPlace>()
        .map_err(|why| Problem::invalid(format!("Quorate-Place {why}")))?;
    let place = current_place(api)?;
    if expected.check(place.as_ref()).is_ok() {
        return Ok(());
    }
    // This node may lag behind the command that has set the place, so look again before refusing.
    api.wait_until_up_to_date().await?;
    let place = current_place(api)?;
    expected.check(place.as_ref()).map_err(|detail| {
        let title = "the list of partitions is wrong";
        Problem::new(StatusCode::PRECONDITION_FAILED, "wrong-place", title, detail)
    })
}

fn current_place(api: &Api) -> Result<Option<Place>, Problem> {
    let view = api.started()?.cluster.state.view();
    stored_place(&*view).map_err(|fault| Problem::unavailable(&fault.to_string()))
}
