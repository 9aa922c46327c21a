//! The state that the watch loops of all services share. A *watch loop* (`watch.rs`) builds and deploys one project
//! whenever a file is saved.
//!
//! A new cluster runs a built-in module until its project has been deployed for the first time. Two things wait until
//! that has happened in every service: the line `ready`, and the relay. The relay carries messages between clusters, so
//! it also waits for a module that sends or receives any.

use std::cell::Cell;

use tokio::sync::Notify;

use super::args::DevArgs;
use super::input::Input;
use super::seed::Seed;
use crate::error::Result;
use crate::options::GlobalArgs;

pub(super) struct WatchGroup<'a> {
    pub(super) args: &'a DevArgs,
    pub(super) options: &'a GlobalArgs,
    /// The standard input, with the user's orders and answers.
    pub(super) input: &'a Input,
    /// The commands of `--seed`, which fill new data.
    pub(super) seed: &'a Seed<'a>,
    /// The number of services that have not had their first deployment.
    undeployed: Cell<usize>,
    /// True once any deployed module has had messages.
    has_messages: Cell<bool>,
    relay_needed: Notify,
}

impl<'a> WatchGroup<'a> {
    pub(super) fn new(
        args: &'a DevArgs,
        options: &'a GlobalArgs,
        input: &'a Input,
        seed: &'a Seed<'a>,
        service_count: usize,
    ) -> Self {
        Self {
            args,
            options,
            input,
            seed,
            undeployed: Cell::new(service_count),
            has_messages: Cell::new(false),
            relay_needed: Notify::new(),
        }
    }

    /// Call this once for each service. The last call prints `ready`.
    pub(super) fn note_first_deployment(&self) -> Result<()> {
        self.undeployed.set(self.undeployed.get() - 1);
        if self.undeployed.get() == 0 {
            self.input.announce_ready(self.options)?;
        }
        self.start_relay_if_needed();
        Ok(())
    }

    /// Call this after the deployment of a module with messages.
    pub(super) fn note_messages(&self) {
        self.has_messages.set(true);
        self.start_relay_if_needed();
    }

    pub(super) async fn wait_until_relay_is_needed(&self) {
        self.relay_needed.notified().await;
    }

    fn start_relay_if_needed(&self) {
        if self.has_messages.get() && self.undeployed.get() == 0 {
            self.relay_needed.notify_one();
        }
    }
}
