//! Splits a simulated service: the API for tests.
//!
//! A split consists of *moves*, which `split_driver.rs` chooses and makes. A move is one operation at one partition,
//! such as copying a few keys. Near the end, the service refuses commands, and waits until its last messages have been
//! delivered. It then *switches* to its new partitions. After that, the split is *settling*, until the old partitions
//! have deleted the data that has moved.

use quorate_layout::place::PARTITIONS_MAX;

use super::clusters::Cluster;
use super::{Service, Services};
use crate::machine::SimMachine;
use crate::sim::{Sim, expect_sound};
use crate::split_driver::{SplitDriver, SplitError, SplitPace, SplitProgress};

/// A split that has begun, and is not done.
#[derive(Debug)]
pub(super) struct RunningSplit {
    driver: SplitDriver,
    /// The new partitions. They join the others when the service switches, and this list is empty from then on.
    pub(super) targets: Vec<Box<dyn Cluster>>,
}

/// Returns the machines of a service's partitions, followed by those of the new ones.
fn with_targets<'a>(
    mut machines: Vec<&'a mut SimMachine>,
    targets: &'a mut [Box<dyn Cluster>],
) -> Vec<&'a mut SimMachine> {
    for target in targets {
        machines.push(target.machine());
    }
    machines
}

fn not_begun(service: &str) -> SplitError {
    SplitError::new(format!("no split of {service} is running"))
}

impl Services {
    /// Doubles the partitions of a service, as `quorate service split` does. `start` is called for each new partition,
    /// whose data the split then replaces. For example: `services.split(&mut bank, Sim::native::<Bank>)`.
    ///
    /// A split cannot end while messages of the service are waiting. In that case, this method delivers the messages
    /// of all services. If [`Services::begin_split`] has begun a split already, this method completes it.
    ///
    /// # Errors
    /// If the module does not say who owns its data, or if its messages cannot be delivered. The split is undone then.
    pub fn split<M: 'static>(
        &mut self,
        service: &mut Service<M>,
        start: impl FnMut() -> Sim<M>,
    ) -> Result<(), SplitError> {
        if !self.splits.contains_key(&service.name) {
            self.begin_split(service, start)?;
        }
        loop {
            match self.make_split_move(service, SplitPace::Quick)? {
                SplitProgress::Running | SplitProgress::Settling => {}
                SplitProgress::WaitsForMessages => self.deliver_for_split(service)?,
                SplitProgress::Done => return Ok(()),
            }
        }
    }

    /// Begins a split, so that a test can run commands between the calls of [`Services::continue_split`].
    ///
    /// # Errors
    /// If the module does not say who owns its data, or if the service is being split already.
    pub fn begin_split<M: 'static>(
        &mut self,
        service: &Service<M>,
        mut start: impl FnMut() -> Sim<M>,
    ) -> Result<(), SplitError> {
        let name = &service.name;
        if self.splits.contains_key(name) {
            return Err(SplitError::new(format!("{name} is being split already")));
        }
        if 2 * service.count > PARTITIONS_MAX {
            return Err(SplitError::new(format!(
                "a service has at most {PARTITIONS_MAX} partitions"
            )));
        }
        let mut targets: Vec<Box<dyn Cluster>> = Vec::new();
        for _ in 0..service.count {
            let mut sim = start();
            // Give each partition different random numbers.
            sim.machine().reseed(self.relays.random.number());
            targets.push(Box::new(sim));
        }
        let seed = self.relays.random.number();
        let mut machines = with_targets(self.clusters.machines_of(name), &mut targets);
        let driver = SplitDriver::begin(name, seed, &mut machines)?;
        self.splits.insert(name.clone(), RunningSplit { driver, targets });
        Ok(())
    }

    /// Makes at most `moves` operations of a split. Each copies at most eight keys, and may be lost, repeated or
    /// delayed, as often as the [`Faults`](super::Faults) say.
    ///
    /// Returns true when the split is done. [`Service::count`] doubles a few moves before that.
    ///
    /// Near the end, commands fail with `Refusal::Migrating`, and have no effect. The split then waits until
    /// [`Services::run`] or [`Services::deliver`] has carried the service's messages.
    ///
    /// # Errors
    /// If the module fails, for example because a row has no owner in its partition. The split is undone then.
    pub fn continue_split<M>(
        &mut self,
        service: &mut Service<M>,
        moves: u32,
    ) -> Result<bool, SplitError> {
        for _ in 0..moves {
            match self.make_split_move(service, SplitPace::Slow(self.relays.faults))? {
                SplitProgress::Running | SplitProgress::Settling => {}
                SplitProgress::WaitsForMessages => break,
                SplitProgress::Done => return Ok(true),
            }
        }
        Ok(false)
    }

    /// Cancels a split, as `quorate service split --undo` does.
    ///
    /// # Errors
    /// If no split is running, or if the service has its new partitions already.
    pub fn undo_split<M>(&mut self, service: &Service<M>) -> Result<(), SplitError> {
        let name = &service.name;
        let split = self.splits.get_mut(name).ok_or_else(|| not_begun(name))?;
        let mut machines = with_targets(self.clusters.machines_of(name), &mut split.targets);
        split.driver.undo(&mut machines)?;
        self.splits.remove(name);
        Ok(())
    }

    /// Makes one move, and gives the service its new partitions if it has switched.
    fn make_split_move<M>(
        &mut self,
        service: &mut Service<M>,
        pace: SplitPace,
    ) -> Result<SplitProgress, SplitError> {
        let name = &service.name;
        let split = self.splits.get_mut(name).ok_or_else(|| not_begun(name))?;
        let mut machines = with_targets(self.clusters.machines_of(name), &mut split.targets);
        let progress = match split.driver.make_move(&mut machines, pace) {
            Ok(progress) => progress,
            Err(error) => return Err(self.give_up_split(service, error)),
        };
        let has_just_switched = progress == SplitProgress::Settling && !split.targets.is_empty();
        if has_just_switched {
            self.clusters.double(name, std::mem::take(&mut split.targets));
            service.count *= 2;
        }
        if progress == SplitProgress::Done {
            self.splits.remove(name);
        }
        Ok(progress)
    }

    /// Carries the messages for which a split waits. If one of the service's own messages is left, undoes the split.
    ///
    /// Messages from other services may be left. That is expected: a service accepts none near the end of its split.
    fn deliver_for_split<M>(&mut self, service: &Service<M>) -> Result<(), SplitError> {
        let mut network = self.clusters.network();
        expect_sound(self.relays.finish(&mut network));
        for (from, status) in expect_sound(network.outboxes()) {
            if from.service != service.name {
                continue;
            }
            let waiting = status.pairs.into_iter().find(|pair| pair.waiting > 0);
            let Some(pair) = waiting else { continue };
            let reason = pair.stopped.as_deref().unwrap_or("it is being split");
            let text = format!("{from} cannot send its messages to {}: {reason}", pair.service);
            return Err(self.give_up_split(service, SplitError::new(text)));
        }
        Ok(())
    }

    /// Undoes a split, and returns `error`, which is the cause.
    fn give_up_split<M>(&mut self, service: &Service<M>, error: SplitError) -> SplitError {
        // If this fails too, the first error is still the one that helps.
        let _ = self.undo_split(service);
        error
    }
}
