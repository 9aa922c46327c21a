//! `/v1/schema` and `/openapi.json`: the types of the active module.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use quorate_core::module::ModuleHash;
use quorate_schema::Schema;
use quorate_storage::state::AppliedView;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::api::Api;
use crate::cluster::Cluster;
use crate::payloads::RequestError;
use crate::problem::Problem;

/// The last schema that was needed to check a request. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct SchemaCache(Arc<Mutex<CachedSchema>>);

#[derive(Debug, Default)]
struct CachedSchema {
    /// `None` before the first request.
    module: Option<ModuleHash>,
    /// `None` if the module has no schema.
    schema: Option<Arc<Schema>>,
}

impl Cluster {
    /// Returns the schema of a module in `view`, if it has one.
    pub(crate) async fn schema_of(
        &self,
        view: &Arc<AppliedView>,
        module: ModuleHash,
    ) -> Result<Option<Arc<Schema>>, RequestError> {
        let mut cached = self.schemas.0.lock().await;
        if cached.module != Some(module) {
            let view = Arc::clone(view);
            let schema = self.driver.blocking(move || Schema::stored(&*view, Some(module))).await;
            let schema = schema.map_err(|fault| RequestError::NotNow(fault.to_string()))?;
            *cached = CachedSchema { module: Some(module), schema: schema.map(Arc::new) };
        }
        Ok(cached.schema.clone())
    }
}

pub(crate) async fn schema(api: &Api) -> Result<Json<Value>, Problem> {
    Ok(Json(of_active_module(api).await?.document().clone()))
}

pub(crate) async fn openapi(api: &Api) -> Result<Json<Value>, Problem> {
    Ok(Json(of_active_module(api).await?.openapi()))
}

async fn of_active_module(api: &Api) -> Result<Schema, Problem> {
    let cluster = &api.started()?.cluster;
    // A node that joins or lags would describe an old module, or report that there is no schema.
    api.wait_until_up_to_date().await?;
    let view = cluster.state.view();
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
