//! Reads and checks `services.toml`, the *services file*, which has the addresses of all clusters.
//! docs/run/services.md shows an example. The CLI reads only the first file that it finds, and never merges files.
//!
//! A *service* is a module that runs on one or more clusters, its *partitions*. `cluster_choice.rs` picks among them.
//! The file can list further, empty clusters for a service. These *spares* become partitions when it is split.
//! Only the clusters know for sure how many of them are in use, so `cluster_choice.rs` asks them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hyper::Uri;
use quorate_layout::place::{PARTITIONS_MAX, Place};
use quorate_node::config::{Endpoint, HostPort};
use quorate_operator::doubles_to;
use serde::Deserialize;

use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::input::read_text;

pub(crate) const FILE_NAME: &str = "services.toml";
const NAME_BYTES_MAX: usize = 63;
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The content of a services file.
#[derive(Debug, Clone)]
pub(crate) struct Services {
    pub(crate) path: PathBuf,
    /// Sorted by name.
    pub(crate) services: Vec<Service>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// Partition 1 comes first. A service that is not partitioned has one.
    pub(crate) partitions: Vec<Partition>,
    /// The empty clusters for a later split. If the file lists four with `count = 1`, these are the last three.
    pub(crate) spares: Vec<Partition>,
    /// The name of the first cluster's archive, if the file gives one.
    pub(crate) archive: Option<String>,
}

/// The addresses of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Partition {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Base URLs of the HTTP API.
    #[serde(default)]
    pub(crate) http: Vec<String>,
    /// The directory with the keys for a secure cluster.
    pub(crate) identity: Option<PathBuf>,
    /// The admin address of one node, through which all nodes are reached.
    pub(crate) via: Option<HostPort>,
}

/// The file as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServicesFile {
    #[serde(default)]
    services: BTreeMap<String, ServiceTable>,
}

/// A table `[services.NAME]`. It has either the addresses of one cluster, or `partitions`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceTable {
    endpoints: Option<Vec<Endpoint>>,
    http: Option<Vec<String>>,
    /// For the partitions that name no identity of their own.
    identity: Option<PathBuf>,
    via: Option<HostPort>,
    partitions: Option<Vec<Partition>>,
    /// The number of `partitions` that are in use, unless partition 1 names another. All of them by default.
    count: Option<u32>,
    archive: Option<String>,
}

impl Services {
    /// Reads the file that `--services` names, or else the first default file that exists.
    pub(crate) fn read(options: &GlobalArgs) -> Result<Self> {
        let path = match &options.services {
            Some(path) => path.clone(),
            None => default_file()?,
        };
        Self::parse(&read_text(&path, FILE_BYTES_MAX)?, path)
    }

    pub(crate) fn parse(text: &str, path: PathBuf) -> Result<Self> {
        match parse_services(text, path.parent().unwrap_or(&path)) {
            Ok(services) => Ok(Self { path, services }),
            Err(why) => {
                let text = format!("{}: {}", path.display(), why.trim_end());
                Err(CliError::new(ErrorKind::Usage, Slug::ServicesInvalid, text))
            }
        }
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Service> {
        self.services.iter().find(|service| service.name == name).ok_or_else(|| {
            let names: Vec<_> = self.services.iter().map(|service| service.name.as_str()).collect();
            CliError::input(format!("{} has no service {name:?}", self.path.display()))
                .hint(format!("its services are: {}", names.join(", ")))
        })
    }

    /// Returns the names that a cluster can have in paths, such as `bank-2`. The first is the name for something new.
    ///
    /// Partition 1 has the name of its service, so a split does not rename it. Up to release 0.1.4, it became `bank-1`.
    pub(crate) fn cluster_names(&self, service: &str, partition: u32) -> Vec<String> {
        let numbered = format!("{service}-{partition}");
        if partition > 1 {
            return vec![numbered];
        }
        if let Some(archive) = self.get(service).ok().and_then(|listed| listed.archive.clone()) {
            return vec![archive];
        }
        let mut names = vec![service.to_owned()];
        if self.services.iter().all(|other| other.name != numbered) {
            names.push(numbered);
        }
        names
    }
}

/// Finds the file in the current directory, or else in the user's directory for configuration.
fn default_file() -> Result<PathBuf> {
    let mut candidates = vec![Path::new(".").join(FILE_NAME)];
    if let Some(directory) = xdg::BaseDirectories::new().config_home {
        candidates.push(directory.join("quorate").join(FILE_NAME));
    }
    // A broken symbolic link counts as existing, so that reading it fails. Otherwise the next candidate would be used
    // silently, although it may name different clusters.
    if let Some(file) = candidates.iter().find(|file| file.symlink_metadata().is_ok()) {
        return Ok(file.clone());
    }
    let names: Vec<_> = candidates.iter().map(|file| file.display().to_string()).collect();
    let text = format!("there is no {}", names.join(", and no "));
    Err(CliError::new(ErrorKind::Usage, Slug::ServicesInvalid, text)
        .hint("--services, or QUORATE_SERVICES, names another file"))
}

/// Parses and checks the text of a services file. Paths of identities are relative to `directory`.
fn parse_services(text: &str, directory: &Path) -> Result<Vec<Service>, String> {
    let file: ServicesFile = toml::from_str(text).map_err(|error| error.to_string())?;
    if file.services.is_empty() {
        return Err("there is no table [services.NAME]".to_owned());
    }
    let mut services = Vec::new();
    for (name, table) in file.services {
        check_name(&name)?;
        let count = table.count;
        let archive = table.archive.clone();
        let with_name = |why: String| format!("{name} {why}");
        let mut partitions = table.into_partitions(directory).map_err(with_name)?;
        let spares = take_spares(&mut partitions, count).map_err(with_name)?;
        services.push(Service { name, partitions, spares, archive });
    }
    check_addresses(&services)?;
    check_archives(&services)?;
    Ok(services)
}

/// Refuses an `archive` that is empty, or that is the name of another cluster's archive.
fn check_archives(services: &[Service]) -> Result<(), String> {
    let mut names = Vec::new();
    for service in services {
        names.push(service.archive.as_ref().unwrap_or(&service.name).clone());
        names.extend(
            (2..=service.listed_count()).map(|number| format!("{}-{number}", service.name)),
        );
    }
    for Service { name, archive, .. } in services {
        let Some(archive) = archive else { continue };
        if archive.is_empty() || names.iter().filter(|other| *other == archive).count() > 1 {
            return Err(format!(
                "{name} has `archive = {archive:?}`, but needs a name that no other cluster has"
            ));
        }
    }
    Ok(())
}

/// Removes the clusters after the first `count`, and returns them. Each split doubles the partitions, so the number of
/// listed clusters must be `count` times a power of two.
fn take_spares(listed: &mut Vec<Partition>, count: Option<u32>) -> Result<Vec<Partition>, String> {
    let Some(count) = count else { return Ok(Vec::new()) };
    let length = listed.len();
    if !doubles_to(count, length as u32) {
        return Err(format!(
            "has `count = {count}`, which cannot be doubled to its {length} partitions"
        ));
    }
    Ok(listed.split_off(count as usize))
}

/// Checks the name of a service. The name also becomes a part of paths, and of the names of systemd units.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let invalid = |why: &str| format!("{name:?} is not a valid name for a service: {why}");
    // A module addresses messages to its own service with this name.
    if name == "self" {
        return Err(invalid("in an outbox, it means the sender"));
    }
    let begins_with_letter = name.starts_with(|first: char| first.is_ascii_lowercase());
    let has_valid_characters =
        name.chars().all(|character| matches!(character, 'a'..='z' | '0'..='9' | '-' | '_'));
    if begins_with_letter && has_valid_characters && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(invalid(&format!(
        "it must begin with a-z, and have at most {NAME_BYTES_MAX} of a-z, 0-9, - and _"
    )))
}

impl ServiceTable {
    /// Turns either form of the table into a list of partitions. Each gets its own identity or else that of the table,
    /// with a relative path resolved from `directory`. The caller puts the service's name in front of an error.
    fn into_partitions(self, directory: &Path) -> Result<Vec<Partition>, String> {
        let mut partitions = if let Some(partitions) = self.partitions {
            let has_own_addresses =
                self.endpoints.is_some() || self.http.is_some() || self.via.is_some();
            if has_own_addresses {
                return Err(
                    "has `partitions`, so `endpoints`, `http` and `via` belong there".to_owned()
                );
            }
            partitions
        } else if let Some(endpoints) = self.endpoints {
            let http = self.http.unwrap_or_default();
            vec![Partition { endpoints, http, identity: None, via: self.via }]
        } else {
            return Err("needs `endpoints` or `partitions`".to_owned());
        };
        let count = partitions.len();
        if !(1..=PARTITIONS_MAX as usize).contains(&count) {
            return Err(format!("has {count} partitions, but needs 1 to {PARTITIONS_MAX}"));
        }
        for partition in &mut partitions {
            let identity = partition.identity.as_ref().or(self.identity.as_ref());
            partition.identity = identity.map(|identity| directory.join(identity));
        }
        Ok(partitions)
    }
}

/// Checks the addresses of all clusters. None may appear twice: a copied line would list one cluster as two.
fn check_addresses(services: &[Service]) -> Result<(), String> {
    let mut owners = AddressOwners::default();
    for service in services {
        for (number, partition) in (1..).zip(service.listed()) {
            check_partition(partition, &service.place(number), &mut owners)?;
        }
    }
    Ok(())
}

/// Checks the addresses of one cluster. Its `place` is a service and a partition, shown as `bank 2 of 4`.
fn check_partition(
    partition: &Partition,
    place: &Place,
    owners: &mut AddressOwners,
) -> Result<(), String> {
    if partition.endpoints.is_empty() {
        return Err(format!("{} has no endpoint", place.label()));
    }
    if let Some(url) = partition.http.iter().find(|url| !is_http_url(url)) {
        return Err(format!(
            "{} has {url:?}, which is not a URL with http or https",
            place.label()
        ));
    }
    // `via` is a bare `host:port`. The prefix `tcp://` gives it the form of an endpoint, so that a clash is noticed.
    let via = partition.via.as_ref().map(|address| format!("tcp://{address}"));
    for address in partition.endpoint_list().iter().chain(&partition.http).chain(&via) {
        owners.claim(address, place)?;
    }
    Ok(())
}

/// The cluster that has each address so far.
#[derive(Default)]
struct AddressOwners(BTreeMap<String, Place>);

impl AddressOwners {
    /// Fails if the address already has an owner.
    fn claim(&mut self, address: &str, place: &Place) -> Result<(), String> {
        match self.0.insert(normalize_address(address), place.clone()) {
            None => Ok(()),
            Some(other) if other == *place => Err(format!("{} has {address} twice", place.label())),
            Some(other) => {
                Err(format!("{} and {} both have {address}", other.label(), place.label()))
            }
        }
    }
}

/// Returns the same string for the usual spellings of one address.
fn normalize_address(address: &str) -> String {
    let address = address.to_lowercase().replace("//localhost:", "//127.0.0.1:");
    address.trim_end_matches('/').to_owned()
}

fn is_http_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

impl Service {
    /// Returns the number of partitions.
    pub(crate) fn count(&self) -> u32 {
        self.partitions.len() as u32
    }

    /// Returns the service with its first `count` clusters as partitions. It must list at least that many.
    pub(crate) fn with_count(mut self, count: u32) -> Self {
        self.partitions.append(&mut self.spares);
        self.spares = self.partitions.split_off(count as usize);
        self
    }

    /// Returns the position of a partition in this service, such as `bank 2 of 4`. Partitions count from 1.
    /// A spare gets the position that it will have once all listed clusters are in use.
    pub(crate) fn place(&self, partition: u32) -> Place {
        let count = if partition > self.count() { self.listed_count() } else { self.count() };
        Place { service: self.name.clone(), partition, count }
    }

    /// Returns the partitions, and then the spares.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().chain(&self.spares)
    }

    pub(crate) fn listed_count(&self) -> u32 {
        self.listed().count() as u32
    }
}

impl Partition {
    pub(crate) fn endpoint_list(&self) -> Vec<String> {
        self.endpoints.iter().map(Endpoint::to_string).collect()
    }
}

#[cfg(test)]
mod services_test;
