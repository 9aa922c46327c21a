//! `/v1/schema` and `/openapi.json`: the types of the active module.

use axum::Json;
use axum::http::StatusCode;
use quorate_schema::Schema;
use serde_json::Value;

use crate::api::Api;
use crate::problem::Problem;

pub(crate) async fn schema(api: &Api) -> Result<Json<Value>, Problem> {
    Ok(Json(of_active_module(api).await?.document().clone()))
}

pub(crate) async fn openapi(api: &Api) -> Result<Json<Value>, Problem> {
    Ok(Json(of_active_module(api).await?.openapi()))
}

async fn of_active_module(api: &Api) -> Result<Schema, Problem> {
    let cluster = &api.started()?.cluster;
    // If this node has received the activation of a module, this waits briefly until it is applied.
    let view = cluster.view_with_newest_module().await;
    // `None` selects the active module.
    let schema = cluster.driver.blocking(move || Schema::stored(&*view, None)).await;
    let schema = schema.map_err(|fault| {
        let title = "the node cannot read its data";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "fault", title, fault)
    })?;
    schema.ok_or_else(|| {
        let detail = "build the module with `quorate module build`, and deploy it again";
        Problem::new(StatusCode::NOT_FOUND, "no-schema", "the active module has no schema", detail)
    })
}
