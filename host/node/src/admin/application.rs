//! `/v1/data/catalog`, `/v1/data/rows`, `/v1/data/search`, `/v1/data/jobs` and `/v1/data/timers`: show the data of the
//! module by the collections that it declares.

use axum::Json;
use quorate_admin_api::{
    Catalog, DataAt, ErrorCode, JobPage, JobSelection, Matches, RowPage, RowSelection, TimerPage,
    TimerSelection,
};
use quorate_core::query;
use quorate_gateway::monitor::TimerDigest;
use quorate_rows::{Application, ReadError, RowReader};

use super::data::page_timer;
use super::error::{HttpError, Reply};
use super::request::{Freshness, Params};
use super::state::{Admin, AdminState};

pub(super) async fn catalog(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<DataAt<Catalog>> {
    read(&admin, stale, |application, _| Ok(application.catalog()?)).await
}

pub(super) async fn rows(
    admin: Admin,
    Params(selection): Params<RowSelection>,
) -> Reply<DataAt<RowPage>> {
    let driver = admin.driver.clone();
    read(&admin, selection.stale, move |application, reader| {
        application.rows(&selection, reader, page_timer(driver))
    })
    .await
}

pub(super) async fn search(
    admin: Admin,
    Params(selection): Params<RowSelection>,
) -> Reply<DataAt<Matches>> {
    let driver = admin.driver.clone();
    read(&admin, selection.stale, move |application, reader| {
        application.matching_entries(&selection, reader, page_timer(driver))
    })
    .await
}

pub(super) async fn jobs(
    admin: Admin,
    Params(selection): Params<JobSelection>,
) -> Reply<DataAt<JobPage>> {
    read(&admin, selection.stale, move |application, _| application.jobs(&selection)).await
}

pub(super) async fn timers(
    admin: Admin,
    Params(selection): Params<TimerSelection>,
) -> Reply<DataAt<TimerPage>> {
    let module_log = admin.module_log.clone();
    read(&admin, selection.stale, move |application, _| {
        // The node's log of the module tells why the last run of a timer has failed.
        application.timers(&selection, |key| {
            Some(format!("{} ({})", module_log.failure_of_timer(key)?, TimerDigest::of(key)))
        })
    })
    .await
}

/// Runs `reader` on a blocking thread. Unless `stale` is set, first waits until the data of this node is current.
async fn read<T: Send + 'static>(
    admin: &AdminState,
    stale: bool,
    reader: impl FnOnce(&Application, &mut RowReader<'_>) -> Result<T, ReadError> + Send + 'static,
) -> Reply<DataAt<T>> {
    let group = admin.current_group(stale).await?;
    let view = group.state().view();
    let index = view.applied_index();
    let manager = group.modules().clone();
    let work = move || -> Result<T, ReadError> {
        // Show the data as queries see it. During a migration, that is the data from before.
        let state = query::visible_state(view)?;
        let mut rows = manager.row_reader(&*state)?;
        let declared = rows.declared().map(<[_]>::to_vec);
        reader(&Application { state, declared }, &mut rows)
    };
    let data = admin.driver.blocking(work).await?;
    Ok(Json(DataAt { node_id: Some(admin.node), index, stale, data }))
}

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Invalid(problem) => Self::invalid(problem),
            ReadError::FirstLevel => {
                let message = "the cluster still stores its timers as release 0.1.0 does";
                Self::conflict(ErrorCode::NodeTooOld, message).hint("upgrade all nodes")
            }
            ReadError::Fault(fault) => fault.into(),
        }
    }
}
