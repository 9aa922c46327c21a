//! `/v1/pauses`: pauses and resumes a function of the module.

use std::collections::BTreeSet;

use axum::{Extension, Json};
use quorate_admin_api::{ErrorCode, PauseChange, PauseList};
use quorate_core::entry::Operation;
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::pauses::Pauses;
use quorate_core::query;
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_layout::names::{RESERVED_PREFIX, SCHEDULE_PREFIX};

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::JsonBody;
use super::state::Admin;
use crate::raft_group::RaftGroup;

pub(super) async fn change(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    JsonBody(change): JsonBody<PauseChange>,
) -> Reply<PauseList> {
    let name = operator.authenticated_name().unwrap_or_default();
    Ok(Json(admin.group()?.change_pause(&change, name).await?))
}

impl RaftGroup {
    /// Not cancel-safe: the change may still be made.
    pub async fn change_pause(
        &self,
        change: &PauseChange,
        operator: &str,
    ) -> Result<PauseList, HttpError> {
        if !self.gateway().is_serving() {
            return Err(self.consensus().not_leader().into());
        }
        let function = choose(&self.pausable_functions().await?, change)?;
        let operation = if change.paused {
            Operation::Pause { function, operator: operator.to_owned() }
        } else {
            Operation::Resume { function }
        };
        let proposed = self.modules().propose(operation).await?;
        if proposed.result != OperationResult::Done {
            return Err(HttpError::unavailable(
                ErrorCode::Busy,
                "a split is holding back all calls",
            ));
        }
        let paused = Pauses::read(&*self.state().view())?.0.into_iter().map(Into::into).collect();
        Ok(PauseList { index: proposed.index, paused })
    }

    /// Includes the paused functions that the active module no longer has, so that they can be resumed.
    async fn pausable_functions(&self) -> Result<BTreeSet<FunctionName>, HttpError> {
        let view = self.state().view();
        let active = query::active_module(&*view)?.ok_or_else(HttpError::not_running)?;
        let known = self.monitor().functions.load_on_thread(self.state(), active.hash).await;
        let mut functions = BTreeSet::from_iter(known.names());
        functions.extend(Pauses::read(&*view)?.0.into_iter().map(|pause| pause.function));
        let manager = self.modules().clone();
        let read_timers = move || -> Result<_, HttpError> {
            let mut timers = schedules(&*view)?;
            for declared in manager.declared_collections(&*view)?.unwrap_or_default() {
                if matches!(declared.kind.as_str(), "timers" | "jobs") {
                    timers.push(FunctionName::new(FunctionKind::Timer, &declared.name));
                }
            }
            Ok(timers)
        };
        functions.extend(self.node.driver.blocking(read_timers).await?);
        // Workers and relays would take a refusal for the module's verdict on a job or a message.
        functions.retain(|function| {
            !matches!(function.kind, FunctionKind::Hook | FunctionKind::Background)
                && !function.name.starts_with(RESERVED_PREFIX)
        });
        Ok(functions)
    }
}

/// Each schedule always has one timer.
fn schedules(state: &dyn StateView) -> Result<Vec<FunctionName>, Fault> {
    let start = keys::timer(&TimerEvent::Module(SCHEDULE_PREFIX.as_bytes()).name());
    let end = [&start[..], &[u8::MAX]].concat();
    let mut schedules = Vec::new();
    state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
        schedules.push(FunctionName::of_timer(&key[1..]));
        Visit::More
    })?;
    Ok(schedules)
}

fn choose(
    functions: &BTreeSet<FunctionName>,
    change: &PauseChange,
) -> Result<FunctionName, HttpError> {
    let PauseChange { name, kind, .. } = change;
    let mut meant = functions.iter().filter(|function| {
        function.name == *name && kind.as_ref().is_none_or(|kind| kind == function.kind.slug())
    });
    match (meant.next(), meant.next()) {
        (Some(function), None) => Ok(function.clone()),
        (Some(one), Some(other)) => {
            Err(HttpError::invalid(format!("the module has a {one} and a {other}"))
                .hint("choose one with --kind"))
        }
        (None, _) => {
            let kind = kind.as_deref().unwrap_or("command, query or timer");
            let all: Vec<_> = functions
                .iter()
                .map(|function| format!("{} ({})", function.name, function.kind.slug()))
                .collect();
            let hint = if all.is_empty() {
                "a module without a schema names no functions".to_owned()
            } else {
                format!("the names are: {}", all.join(", "))
            };
            Err(HttpError::invalid(format!("the module has no {kind} {name:?} to pause or resume"))
                .hint(&hint))
        }
    }
}
