//! Turns the global flags into the clusters that a command works on.
//!
//! A *service* is one module in one or more clusters, its *partitions*. The *services file* (`services.toml`) has
//! their addresses. The *place* of a cluster is its position there, such as `bank 2 of 4`. The file can also list
//! *spares*: empty clusters that become partitions when the service is split. Most commands ignore them.
//! The async methods ask the clusters how many of them are in use. The others go by the file alone.
//!
//! `--service` chooses clusters that are *listed* in this file. `--endpoints` and `--via` choose an *unlisted* one.
//! If both a service and endpoints are given, a flag overrides an environment variable. Two flags, or two variables,
//! are an error. The identity is the first of `--identity`, `identity` in the file, and `QUORATE_IDENTITY`.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use futures::future::join_all;
use quorate_layout::place::Place;
use quorate_operator::{
    Cluster, GrowingService, Identities, PartitionCount, Partitions, check_count_is_listed,
    check_is_whole_service,
};

use crate::error::{CliError, Result};
use crate::keys::client_folder::partition_directory;
use crate::options::GlobalArgs;
use crate::services::{Partition, Service, Services};

/// Says where each option has got its value. A source that overrides another one compares as greater:
/// unset (`None`) < default < environment variable < flag.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sources {
    endpoints: Option<ValueSource>,
    service: Option<ValueSource>,
    identity: Option<ValueSource>,
}

impl Sources {
    pub(crate) fn of(matches: &ArgMatches) -> Self {
        Self {
            endpoints: matches.value_source("endpoints"),
            service: matches.value_source("service"),
            identity: matches.value_source("identity"),
        }
    }
}

/// A cluster in the services file.
#[derive(Debug)]
pub(crate) struct ListedCluster {
    pub(crate) place: Place,
    pub(crate) addresses: Partition,
    /// The handle for requests to the cluster, or an error if the identity for it cannot be read.
    pub(crate) cluster: Result<Cluster>,
}

impl ListedCluster {
    /// Returns the cluster. If it is one of several partitions, an error says which one.
    pub(crate) fn into_cluster(self) -> Result<Cluster> {
        match self.cluster {
            Err(error) if self.place.count > 1 => Err(error.about(&self.place.to_string())),
            cluster => cluster,
        }
    }
}

impl GlobalArgs {
    /// Returns the cluster of a command that works on exactly one. `--partition` may name a spare.
    pub(crate) async fn cluster(&self) -> Result<Cluster> {
        let cluster = self.cluster_of_nodes().await?;
        self.check_lists_all_partitions().await?;
        Ok(cluster)
    }

    /// Like [`Self::cluster`], for a command that shows data. Only `--partition` can ask for a part of it.
    pub(crate) async fn cluster_with_data(&self) -> Result<Cluster> {
        if self.chosen_service()?.is_some() {
            return self.cluster().await;
        }
        let cluster = self.unlisted_cluster()?;
        // A cluster without a majority names no place, and `--stale` must still show its data.
        check_is_whole_service(cluster.stored_place().await.ok().flatten().as_ref())?;
        Ok(cluster)
    }

    /// Like [`Self::cluster`], but accepts a file that lacks partitions. A command about nodes needs no others.
    pub(crate) async fn cluster_of_nodes(&self) -> Result<Cluster> {
        let Some(service) = self.chosen_service()? else { return self.unlisted_cluster() };
        match self.as_it_is_now(&service).await {
            Ok(service) => self.one_cluster_of(&service),
            // An operator must be able to examine and repair each cluster while partition 1 is down.
            Err(error) if self.partition.is_some() => {
                if self.partition != Some(1) {
                    tracing::warn!("this cluster may be a spare: {}", error.message());
                }
                self.one_cluster_of(&service)
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::cluster`], for a change of the data or the module. The cluster must be known to be a partition.
    pub(crate) async fn partition(&self) -> Result<Cluster> {
        let Some(service) = self.chosen_service()? else { return self.cluster().await };
        let service = self.as_it_is_now(&service).await?;
        self.refuse_spare(&service)?;
        let cluster = self.one_cluster_of(&service)?;
        self.check_lists_all_partitions().await?;
        Ok(cluster)
    }

    /// Fails if the chosen service has more partitions than the file lists. Passes with `--partition`, and warns if
    /// partition 1 does not answer. Nodes compare the count for calls, but not for the requests of operators.
    ///
    /// Endpoints may name one partition on purpose, so they only get a warning.
    pub(crate) async fn check_lists_all_partitions(&self) -> Result<()> {
        let Some(service) = self.chosen_service()? else {
            let stored = self.unlisted_cluster()?.stored_place().await.ok().flatten();
            if let Some(place) = stored.filter(|place| place.count > 1) {
                tracing::warn!("this command reaches only {place}; --service knows all partitions");
            }
            return Ok(());
        };
        if self.partition.is_some() {
            return Ok(());
        }
        let first = self.listed_cluster(&service, 1, &mut Identities::default());
        let Ok(first) = first.cluster else { return Ok(()) };
        match first.stored_place().await {
            Ok(Some(place)) => {
                check_count_is_listed(&place.service, place.count, service.listed_count())?
            }
            Ok(None) => {}
            Err(_) => tracing::warn!(
                "the services file may lack partitions: partition 1 has not confirmed it"
            ),
        }
        Ok(())
    }

    /// Like [`Self::cluster`], for work that does not depend on the place, and that must start while clusters are down.
    pub(crate) fn cluster_by_file(&self) -> Result<Cluster> {
        let Some(service) = self.chosen_service()? else { return self.unlisted_cluster() };
        self.one_cluster_of(&service)
    }

    fn one_cluster_of(&self, service: &Service) -> Result<Cluster> {
        let count = service.count();
        if self.partition.is_none() && count > 1 {
            let name = &service.name;
            let text = format!("{name} has {count} partitions, and this command works on one");
            return Err(CliError::input(text).hint(format!("add --partition N, from 1 to {count}")));
        }
        let number = self.partition.unwrap_or(1);
        let cluster = self.listed_cluster(service, number, &mut Identities::default()).cluster?;
        // A spare has no place yet, and that is no problem.
        Ok(if number > count { cluster.without_place() } else { cluster })
    }

    /// Returns all partitions of the service, unless `--partition` names one. Without a service, there is one cluster.
    pub(crate) async fn partitions(&self) -> Result<Partitions> {
        self.to_partitions(self.listed_partitions().await?)
    }

    /// Like [`Self::partitions`], for a deployment that deletes all data. A cluster without a place can then become one
    /// of several partitions, so its data does not decide.
    pub(crate) async fn partitions_to_reinstall(&self) -> Result<Partitions> {
        let Some(mut service) = self.chosen_service()? else { return self.to_partitions(None) };
        if let PartitionCount::Stored(count) = self.ask_count(&service).await? {
            service = service.with_count(count);
        }
        self.to_partitions(Some(self.chosen_partitions_of(&service)?))
    }

    fn to_partitions(&self, listed: Option<Vec<ListedCluster>>) -> Result<Partitions> {
        let clusters = match listed {
            Some(partitions) => partitions.into_iter().map(ListedCluster::into_cluster).collect(),
            None => vec![Ok(self.unlisted_cluster()?)],
        };
        Ok(Partitions::new(clusters))
    }

    /// Like [`Self::partitions`], with the place of each. Returns `None` without a service.
    pub(crate) async fn listed_partitions(&self) -> Result<Option<Vec<ListedCluster>>> {
        let Some(service) = self.chosen_service()? else { return Ok(None) };
        self.chosen_partitions_of(&self.as_it_is_now(&service).await?).map(Some)
    }

    /// Fails if `--partition` names a spare, which must stay empty.
    fn refuse_spare(&self, service: &Service) -> Result<()> {
        let Some(number) = self.partition.filter(|number| *number > service.count()) else {
            return Ok(());
        };
        let text =
            format!("cluster {number} of {} is a spare, and not a partition yet", service.name);
        Err(CliError::input(text).hint("`quorate service split` makes it one"))
    }

    fn chosen_partitions_of(&self, service: &Service) -> Result<Vec<ListedCluster>> {
        self.refuse_spare(service)?;
        let numbers = match self.partition {
            Some(number) => number..=number,
            None => 1..=service.count(),
        };
        let mut identities = Identities::default();
        Ok(numbers.map(|number| self.listed_cluster(service, number, &mut identities)).collect())
    }

    /// Like [`Self::partitions`], but with the spares. Changes of the list of clients need this, because a spare must
    /// know the clients before a split.
    pub(crate) fn partitions_and_spares(&self) -> Result<Partitions> {
        let service = self.chosen_service()?;
        self.to_partitions(service.map(|service| self.chosen_clusters_and_spares(&service)))
    }

    /// Like [`Self::clusters_and_spares`], unless `--partition` names one.
    pub(crate) fn chosen_clusters_and_spares(&self, service: &Service) -> Vec<ListedCluster> {
        match self.partition {
            Some(number) => vec![self.listed_cluster(service, number, &mut Identities::default())],
            None => self.clusters_and_spares(service),
        }
    }

    /// Returns the service with the number of partitions that its clusters know. For a new service, the file decides.
    ///
    /// # Errors
    /// If partition 1 is unreachable, and no other partition confirms the file.
    async fn as_it_is_now(&self, service: &Service) -> Result<Service> {
        let count = self.ask_count(service).await?.known().unwrap_or_else(|| service.count());
        Ok(service.clone().with_count(count))
    }

    async fn ask_count(&self, service: &Service) -> Result<PartitionCount> {
        if service.listed_count() == 1 {
            return Ok(PartitionCount::Unknown);
        }
        let listed = self.clusters_and_spares(service).into_iter();
        let clusters: Vec<_> = listed.map(|listed| listed.cluster).collect();
        let needs_only_first =
            service.count() == 1 && self.partition.is_none_or(|number| number == 1);
        match PartitionCount::ask(&clusters, service.count()).await {
            Ok(count) => Ok(count),
            // The command's own request to partition 1 succeeds or fails by itself.
            Err(_) if needs_only_first => Ok(PartitionCount::Unknown),
            Err(error) => Err(error
                .about(&format!(
                    "partition 1 of {} is unreachable, so the number of partitions is unknown",
                    service.name
                ))
                .hint("to use the other partitions without it, set `count` in the services file to their present number")),
        }
    }

    /// Returns the partitions of a service, and then its spares.
    pub(crate) fn clusters_and_spares(&self, service: &Service) -> Vec<ListedCluster> {
        let mut identities = Identities::default();
        let numbers = 1..=service.listed_count();
        numbers.map(|number| self.listed_cluster(service, number, &mut identities)).collect()
    }

    /// Returns the partitions and spares of a service, for a command that runs long enough to see the service being
    /// split.
    pub(crate) fn growing_service(&self, service: &Service) -> Result<GrowingService> {
        self.refuse_via()?;
        let listed = self.clusters_and_spares(service);
        let clusters: Result<Vec<_>> =
            listed.into_iter().map(ListedCluster::into_cluster).collect();
        Ok(GrowingService::new(clusters?))
    }

    /// Returns every service in the file, whatever `--service` chooses. If [`Self::as_it_is_now`] fails for one, it is as
    /// the file has it, and comes with the error.
    pub(crate) async fn all_services(&self) -> Result<Vec<(Service, Option<CliError>)>> {
        self.refuse_via()?;
        let ask = async |service: Service| match self.as_it_is_now(&service).await {
            Ok(present) => (present, None),
            Err(error) => (service, Some(error)),
        };
        Ok(join_all(Services::read(self)?.services.into_iter().map(ask)).await)
    }

    /// Returns every partition of [`Self::all_services`].
    pub(crate) async fn all_clusters(&self) -> Result<Vec<ListedCluster>> {
        let mut identities = Identities::default();
        let mut clusters = Vec::new();
        for (service, error) in &self.all_services().await? {
            if let Some(error) = error {
                tracing::warn!("{}", error.message());
            }
            for number in 1..=service.count() {
                clusters.push(self.listed_cluster(service, number, &mut identities));
            }
        }
        Ok(clusters)
    }

    /// Returns true if the user has chosen a cluster, so that the default endpoint does not apply.
    pub(crate) fn names_a_cluster(&self) -> bool {
        let has_endpoints = self.sources.endpoints > Some(ValueSource::DefaultValue);
        has_endpoints || self.service.is_some() || self.via.is_some()
    }

    /// Returns the name of the chosen service. If endpoints are chosen too, the stronger source decides: for example,
    /// `--endpoints` overrides `QUORATE_SERVICE`. Two equal sources are an error.
    fn chosen_service_name(&self) -> Result<Option<&str>> {
        let is_overridden = self.sources.service < self.sources.endpoints;
        if self.service.is_none() || is_overridden {
            if self.partition.is_some() {
                return Err(CliError::input("--partition needs --service, and no --endpoints"));
            }
            return Ok(None);
        }
        if self.sources.service == self.sources.endpoints {
            return Err(CliError::input("both a service and endpoints are chosen").hint(
                "give only one of --service and --endpoints; without a flag, set only one of\n\
                 QUORATE_SERVICE and QUORATE_ENDPOINTS",
            ));
        }
        Ok(self.service.as_deref())
    }

    /// Reads the chosen service from the file, and checks that it lists the cluster of `--partition`.
    pub(crate) fn chosen_service(&self) -> Result<Option<Service>> {
        let Some(name) = self.chosen_service_name()? else { return Ok(None) };
        let service = Services::read(self)?.get(name)?.clone();
        let count = service.listed_count();
        if self.partition.is_some_and(|number| number > count) {
            return Err(CliError::input(format!(
                "--partition must be from 1 to {count} for {name}"
            )));
        }
        self.refuse_via()?;
        Ok(Some(service))
    }

    /// Returns the cluster of `--endpoints` or `--via`.
    fn unlisted_cluster(&self) -> Result<Cluster> {
        let endpoints = self.endpoints.iter().map(ToString::to_string).collect();
        let identity = Identities::default().read(self.identity.as_deref())?;
        let via = self.via.as_ref().map(ToString::to_string);
        Ok(Cluster::new(endpoints, self.timeout).with_identity(identity).with_tunnel(via))
    }

    /// Returns the partition or spare of `service` that has this number, from 1.
    fn listed_cluster(
        &self,
        service: &Service,
        number: u32,
        identities: &mut Identities,
    ) -> ListedCluster {
        let place = service.place(number);
        let addresses =
            service.listed().nth(number as usize - 1).expect("the number is listed").clone();
        let directory = self.identity_for(&addresses).map(|path| identity_at(path, number));
        let cluster = identities.read(directory.as_deref()).map(|identity| {
            Cluster::new(addresses.endpoint_list(), self.timeout)
                .with_identity(identity)
                .with_tunnel(addresses.via.as_ref().map(ToString::to_string))
                .with_place(place.clone())
        });
        ListedCluster { place, addresses, cluster }
    }

    /// `--identity` overrides the identity in the file. `QUORATE_IDENTITY` applies only if the file names none.
    fn identity_for<'a>(&'a self, partition: &'a Partition) -> Option<&'a Path> {
        let is_flag = self.sources.identity == Some(ValueSource::CommandLine);
        match &partition.identity {
            Some(listed) if !is_flag => Some(listed),
            _ => self.identity.as_deref(),
        }
    }

    /// Refuses `--via` for listed clusters. It leads to one node, whose cluster would answer for every partition.
    fn refuse_via(&self) -> Result<()> {
        if self.via.is_none() {
            return Ok(());
        }
        Err(CliError::input(
            "--via leads to one cluster, and cannot be used with a services file",
        )
        .hint("give the cluster the key `via` in the file, or leave out --service and QUORATE_SERVICE"))
    }
}

/// Returns the directory with the keys for one partition. `quorate access` may have written a subdirectory of
/// `identity` for this partition. Otherwise it is `identity` itself.
fn identity_at(identity: &Path, partition: u32) -> PathBuf {
    let subdirectory = partition_directory(identity, partition);
    if subdirectory.is_dir() { subdirectory } else { identity.to_owned() }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::command_line::Cli;
    use crate::services::FILE_NAME;

    /// No node listens at these addresses.
    const FILE: &str = r#"
        [services.billing]
        endpoints = ["tcp://127.0.0.1:1", "tcp://127.0.0.2:1"]
        http = ["https://example.org/billing"]

        [services.shop]
        partitions = [{ endpoints = ["tcp://127.0.0.1:4"] }, { endpoints = ["tcp://127.0.0.1:5"] }]

        [services.bank]
        identity = "keys/bank"
        partitions = [{ endpoints = ["tcp://127.0.0.1:2"] }, { endpoints = ["tcp://127.0.0.1:3"], identity = "/other" }]
    "#;

    fn directory_with_file() -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(FILE_NAME), FILE).unwrap();
        directory
    }

    fn options(directory: &TempDir, flags: &str) -> GlobalArgs {
        let file = directory.path().join(FILE_NAME);
        let line = ["quorate", "--services", file.to_str().unwrap(), "cluster", "status"];
        Cli::parse_line(line.into_iter().chain(flags.split_whitespace())).unwrap().options
    }

    #[tokio::test]
    async fn service_and_partition_choose_a_cluster() {
        let directory = directory_with_file();
        let billing = options(&directory, "--service billing").cluster().await.unwrap();
        assert_eq!(billing.endpoints(), ["tcp://127.0.0.1:1", "tcp://127.0.0.2:1"]);
        assert_eq!(billing.place().unwrap().label(), "billing");

        let second = options(&directory, "--service shop --partition 2");
        assert_eq!(second.cluster().await.unwrap().endpoints(), ["tcp://127.0.0.1:5"]);
        assert_eq!(second.cluster().await.unwrap().place().unwrap().to_string(), "shop 2 of 2");
        // Only partition 1 could say whether the second cluster is a spare.
        let message = second.partitions().await.unwrap_err().message();
        assert!(message.starts_with("partition 1 of shop is unreachable"), "{message}");
    }

    #[tokio::test]
    async fn each_partition_has_its_identity_unless_the_flag_names_one() {
        let directory = directory_with_file();
        let identities = |flags| -> Vec<PathBuf> {
            let options = options(&directory, flags);
            let partitions = options.chosen_service().unwrap().unwrap().partitions;
            partitions
                .iter()
                .map(|partition| options.identity_for(partition).unwrap().into())
                .collect()
        };
        let listed = [directory.path().join("keys/bank"), "/other".into()];
        assert_eq!(identities("--service bank"), listed);
        assert_eq!(identities("--service bank --identity mine"), [Path::new("mine"); 2]);

        // The bank's identities do not exist on disk. That makes its clusters fail, but not those of other services.
        // `all` is sorted by service: the bank's partitions are at 0 and 1, and billing is at 2.
        let all = options(&directory, "--service bank").all_clusters().await.unwrap();
        assert!(all[0].cluster.is_err());
        let bank = options(&directory, "--service bank").partitions().await.unwrap();
        assert!(bank.all().unwrap_err().message().starts_with("bank 1 of 2: "));
        assert_eq!(all[2].place.service, "billing");
        assert!(all[2].cluster.as_ref().unwrap().identity().is_none());
    }

    #[tokio::test]
    async fn ordinary_commands_ignore_the_spares() {
        let directory = tempfile::tempdir().unwrap();
        let file = r#"
            [services.bank]
            count = 1
            partitions = [{ endpoints = ["tcp://127.0.0.1:1"] }, { endpoints = ["tcp://127.0.0.2:1"], via = "127.0.0.3:2" }]
        "#;
        std::fs::write(directory.path().join(FILE_NAME), file).unwrap();
        let bank = options(&directory, "--service bank");
        assert_eq!(bank.cluster().await.unwrap().place().unwrap().count, 1);
        assert_eq!(bank.all_clusters().await.unwrap().len(), 1);

        let listed = bank.partitions_and_spares().unwrap();
        let spare = listed.all().unwrap()[1];
        assert_eq!(spare.place().unwrap().to_string(), "bank 2 of 2");
        assert_eq!(spare.tunnel(), Some("127.0.0.3:2"));

        // An operator can name a spare, but can neither call it nor deploy to it unless partition 1 counts it.
        let second = options(&directory, "--service bank --partition 2");
        assert_eq!(second.cluster().await.unwrap().endpoints(), ["tcp://127.0.0.2:1"]);
        let message = second.partitions().await.unwrap_err().message();
        assert!(message.starts_with("partition 1 of bank is unreachable"), "{message}");
    }

    #[tokio::test]
    async fn unclear_choice_gives_no_cluster() {
        let directory = directory_with_file();
        for (flags, expected) in [
            ("--service bank", "bank has 2 partitions"),
            ("--service bank --partition 3", "from 1 to 2"),
            ("--service billing --partition 2", "from 1 to 1"),
            ("--service nobody", "has no service \"nobody\""),
            ("--partition 1", "needs --service"),
            ("--service billing --endpoints tcp://c:1", "both a service and endpoints"),
            ("--service billing --via a:1", "cannot be used with a services file"),
        ] {
            let message = options(&directory, flags).cluster().await.unwrap_err().message();
            assert!(message.contains(expected), "{flags}: {message}");
        }
    }
}
