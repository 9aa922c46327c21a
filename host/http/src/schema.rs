//! `/v1/schema` and `/openapi.json`: the types of the active module.

use axum::Json;
use axum::http::StatusCode;
use quorate_core::module::ModuleHash;
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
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
    let view = cluster.view_with_newest_module().await;
    let schema = cluster.driver.blocking(move || stored_schema(&*view, None)).await;
    let schema = schema.map_err(|fault| {
        let title = "the node cannot read its data";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "fault", title, fault)
    })?;
    schema.ok_or_else(|| {
        let detail = "build the module with `quorate module build`, and deploy it again";
        Problem::new(StatusCode::NOT_FOUND, "no-schema", "the active module has no schema", detail)
    })
}

/// Reads the schema of a stored module. `None` stands for the active one. Returns `None` if there is no
/// such module, or if it has no valid schema. Blocks.
///
/// # Errors
/// If the data cannot be read.
pub fn stored_schema(
    state: &dyn StateView,
    module: Option<ModuleHash>,
) -> Result<Option<Schema>, Fault> {
    let module = match module {
        Some(module) => Some(module),
        None => query::active_module(state)?.map(|active| active.hash),
    };
    let Some(module) = module else { return Ok(None) };
    let code = stored_modules::code(state, module)?;
    Ok(code.and_then(|code| Schema::of_module(&code).ok().flatten()))
}
