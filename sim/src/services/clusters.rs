//! The simulated partitions of all services, for [`Services`](super::Services) and its relays. Each partition is a
//! cluster of its own, and is found by its [`Place`], such as `bank 2 of 4`. The partitions run different modules, so
//! their types are erased. A *relay* is a client that carries messages between them.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use quorate_guest::Place;

use super::network::Network;
use crate::machine::SimMachine;
use crate::sim::Sim;

/// A [`Sim`] of any module.
pub(super) trait Cluster: Any + fmt::Debug {
    fn machine(&mut self) -> &mut SimMachine;
}

impl<M: 'static> Cluster for Sim<M> {
    fn machine(&mut self) -> &mut SimMachine {
        Sim::machine(self)
    }
}

#[derive(Debug, Default)]
pub(super) struct Clusters(BTreeMap<Place, Box<dyn Cluster>>);

impl Clusters {
    pub(super) fn insert<M: 'static>(&mut self, place: Place, sim: Sim<M>) {
        self.0.insert(place, Box::new(sim));
    }

    /// Takes a partition out. Returns `None` unless it exists and runs the module `M`.
    pub(super) fn remove<M: 'static>(&mut self, place: &Place) -> Option<Sim<M>> {
        let cluster: Box<dyn Cluster> = self.0.remove(place)?;
        let sim = (cluster as Box<dyn Any>).downcast::<Sim<M>>().ok()?;
        Some(*sim)
    }

    #[track_caller]
    pub(super) fn get(&mut self, place: &Place) -> &mut dyn Cluster {
        let Some(cluster) = self.0.get_mut(place) else { panic!("there is no {place}") };
        &mut **cluster
    }

    pub(super) fn machines(&mut self) -> impl Iterator<Item = &mut SimMachine> {
        self.0.values_mut().map(|cluster| cluster.machine())
    }

    /// Returns the machines of one service, in the order of its partitions.
    pub(super) fn machines_of(&mut self, service: &str) -> Vec<&mut SimMachine> {
        let of_service = self.0.iter_mut().filter(|(place, _)| place.service == service);
        of_service.map(|(_, cluster)| cluster.machine()).collect()
    }

    /// Gives a service the new partitions of a split, and gives the old ones their new places.
    pub(super) fn double(&mut self, service: &str, new: Vec<Box<dyn Cluster>>) {
        let count = self.count_of(service);
        let place = |partition, count| Place { service: service.to_owned(), partition, count };
        let mut all = Vec::new();
        for partition in 1..=count {
            all.extend(self.0.remove(&place(partition, count)));
        }
        all.extend(new);
        for (partition, cluster) in (1..).zip(all) {
            self.0.insert(place(partition, 2 * count), cluster);
        }
    }

    /// Returns the number of partitions of a service, or 0 if there is no such service.
    pub(super) fn count_of(&self, service: &str) -> u32 {
        self.0.keys().find(|place| place.service == service).map_or(0, |place| place.count)
    }

    pub(super) fn network(&mut self) -> Network<'_> {
        Network(
            self.0.iter_mut().map(|(place, cluster)| (place.clone(), cluster.machine())).collect(),
        )
    }
}
