//! The file of services, and the choice of a cluster with `--service` and `--partition`.
//! docs/reference/services.md describes both.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fmt};

use clap::ArgMatches;
use clap::parser::ValueSource;
use hyper::Uri;
use quorate_node::config::Endpoint;
use serde::Deserialize;

use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::input::read_text;

pub(crate) const FILE_NAME: &str = "services.toml";
pub(crate) const PARTITIONS_MAX: u32 = 64;
const NAME_BYTES_MAX: usize = 63;
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The content of a file of services.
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
}

/// The addresses of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Partition {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Base URLs of the HTTP API.
    #[serde(default)]
    pub(crate) http: Vec<String>,
    pub(crate) identity: Option<PathBuf>,
}

/// The position of a cluster in its service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) service: String,
    /// From 1 to `count`.
    pub(crate) partition: u32,
    pub(crate) count: u32,
}

/// Writes `billing`, or `bank 2 of 4`.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => f.write_str(&self.service),
            count => write!(f, "{} {} of {count}", self.service, self.partition),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServicesFile {
    #[serde(default)]
    services: BTreeMap<String, ServiceTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceTable {
    endpoints: Option<Vec<Endpoint>>,
    http: Option<Vec<String>>,
    identity: Option<PathBuf>,
    partitions: Option<Vec<Partition>>,
}

impl Services {
    /// Reads the file that `--services` names, or else the first default file that exists.
    pub(crate) fn read(options: &GlobalArgs) -> Result<Self> {
        let path = options.services.clone().map_or_else(default_file, Ok)?;
        Self::parse(&read_text(&path, FILE_BYTES_MAX)?, path)
    }

    pub(crate) fn parse(text: &str, path: PathBuf) -> Result<Self> {
        match parse_services(text, path.parent().unwrap_or(&path)) {
            Ok(services) => Ok(Self { path, services }),
            Err(why) => {
                let text = format!("{}: {}", path.display(), why.trim_end());
                Err(CliError::new(Exit::USAGE, Slug::ServicesInvalid, text))
            }
        }
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Service> {
        self.services.iter().find(|service| service.name == name).ok_or_else(|| {
            let names: Vec<_> = self.services.iter().map(|it| it.name.as_str()).collect();
            CliError::input(format!("{} has no service {name:?}", self.path.display()))
                .hint(format!("its services are: {}", names.join(", ")))
        })
    }

    /// Returns the options for each partition of each service.
    pub(crate) fn clusters(&self, options: &GlobalArgs) -> Vec<GlobalArgs> {
        self.services.iter().flat_map(|service| service.clusters(options)).collect()
    }
}

fn default_file() -> Result<PathBuf> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let mut files = vec![Path::new(".").join(FILE_NAME)];
    files.extend(config.map(|it| it.join("quorate").join(FILE_NAME)));
    // A broken link counts, because the next file may name other clusters.
    files.iter().find(|file| file.symlink_metadata().is_ok()).cloned().ok_or_else(|| {
        let files: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
        let text = format!("there is no {}", files.join(", and no "));
        CliError::new(Exit::USAGE, Slug::ServicesInvalid, text).hint(
            "--services, or QUORATE_SERVICES, names another file (docs/reference/services.md)",
        )
    })
}

fn parse_services(text: &str, directory: &Path) -> Result<Vec<Service>, String> {
    let file: ServicesFile = toml::from_str(text).map_err(|error| error.to_string())?;
    if file.services.is_empty() {
        return Err("there is no table [services.NAME]".to_owned());
    }
    let services = file.services.into_iter().map(|(name, table)| {
        check_name(&name)?;
        let partitions = table.partitions(directory).map_err(|why| format!("{name} {why}"))?;
        Ok(Service { name, partitions })
    });
    let services = services.collect::<Result<Vec<_>, String>>()?;
    check_addresses(&services)?;
    Ok(services)
}

/// Checks the name of a service. It is also a part of paths and of the names of units.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name == "self" {
        return Err(
            "\"self\" is no name for a service: in an outbox, it means the sender".to_owned()
        );
    }
    let is_allowed = |it| matches!(it, 'a'..='z' | '0'..='9' | '-' | '_');
    let begins_well = name.starts_with(|it: char| it.is_ascii_lowercase());
    if begins_well && name.len() <= NAME_BYTES_MAX && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is no name for a service: it must begin with a-z, and have at most \
         {NAME_BYTES_MAX} of a-z, 0-9, - and _"
    ))
}

impl ServiceTable {
    fn partitions(self, directory: &Path) -> Result<Vec<Partition>, String> {
        let mut partitions = match (self.endpoints, self.http, self.partitions) {
            (None, None, Some(partitions)) => partitions,
            (Some(endpoints), http, None) => {
                vec![Partition { endpoints, http: http.unwrap_or_default(), identity: None }]
            }
            (_, _, None) => return Err("needs `endpoints` or `partitions`".to_owned()),
            _ => return Err("has `partitions`, so `endpoints` and `http` belong there".to_owned()),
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

/// Refuses an address that appears twice: a copied line would make one cluster play two parts.
fn check_addresses(services: &[Service]) -> Result<(), String> {
    let mut owners = BTreeMap::new();
    for service in services {
        for (number, Partition { endpoints, http, .. }) in (1..).zip(&service.partitions) {
            let place = service.place(number);
            if endpoints.is_empty() {
                return Err(format!("{place} has no endpoint"));
            }
            if let Some(url) = http.iter().find(|url| !is_http_url(url)) {
                return Err(format!("{place} has {url:?}, which is no URL with http or https"));
            }
            for address in endpoints.iter().map(Endpoint::to_string).chain(http.iter().cloned()) {
                let key = address.to_lowercase().replace("//localhost:", "//127.0.0.1:");
                match owners.insert(key.trim_end_matches('/').to_owned(), place.clone()) {
                    Some(other) if other == place => {
                        return Err(format!("{place} has {address} twice"));
                    }
                    Some(other) => return Err(format!("{other} and {place} both have {address}")),
                    None => {}
                }
            }
        }
    }
    Ok(())
}

fn is_http_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

impl Service {
    pub(crate) fn count(&self) -> u32 {
        self.partitions.len() as u32
    }

    pub(crate) fn place(&self, partition: u32) -> Place {
        Place { service: self.name.clone(), partition, count: self.count() }
    }

    /// Returns the options for each partition, as if the user had chosen it. Partition 1 comes first.
    pub(crate) fn clusters(&self, options: &GlobalArgs) -> Vec<GlobalArgs> {
        let Choice { identity_flag, identity_variable, .. } = &options.choice;
        let cluster = |(number, partition): (u32, &Partition)| {
            let identities = [identity_flag, &partition.identity, identity_variable];
            GlobalArgs {
                endpoints: partition.endpoints.clone(),
                endpoints_given: true,
                identity: identities.into_iter().flatten().next().cloned(),
                service: Some(self.name.clone()),
                partition: Some(number),
                choice: Choice { service: Some(Ok(self.clone())), ..options.choice.clone() },
                ..options.clone()
            }
        };
        (1..).zip(&self.partitions).map(cluster).collect()
    }
}

/// The service that the user has chosen.
#[derive(Debug, Clone, Default)]
pub(crate) struct Choice {
    /// An error concerns only commands that need a cluster.
    service: Option<Result<Service>>,
    /// Overrides the identities in the file.
    identity_flag: Option<PathBuf>,
    /// Serves the clusters that have no identity in the file.
    identity_variable: Option<PathBuf>,
}

impl GlobalArgs {
    /// Applies `--service` and `--partition`. Unless they name one cluster, no endpoint remains.
    pub(crate) fn choose_service(&mut self, matches: &ArgMatches) {
        let source = |id| matches.value_source(id);
        self.endpoints_given = source("endpoints") != Some(ValueSource::DefaultValue);
        match source("identity") {
            Some(ValueSource::CommandLine) => self.choice.identity_flag = self.identity.clone(),
            _ => self.choice.identity_variable = self.identity.clone(),
        }
        // A flag overrides a variable, which overrides a default.
        if source("service") < source("endpoints") {
            self.service = None;
        }
        match self.chosen_options(source("service") == source("endpoints")) {
            Ok(options) => *self = options,
            Err(error) => {
                self.endpoints.clear();
                self.choice.service = Some(Err(error));
            }
        }
    }

    fn chosen_options(&self, has_conflict: bool) -> Result<Self> {
        let Some(name) = &self.service else {
            return match self.partition {
                Some(_) => Err(CliError::input("--partition needs --service, and no --endpoints")),
                None => Ok(self.clone()),
            };
        };
        if has_conflict {
            return Err(CliError::input("both a service and endpoints are chosen").hint(
                "give only one of --service and --endpoints; without a flag, set only one of\n\
                 QUORATE_SERVICE and QUORATE_ENDPOINTS",
            ));
        }
        let mut clusters = Services::read(self)?.get(name)?.clusters(self);
        let count = clusters.len();
        match self.partition {
            None if count == 1 => Ok(clusters.swap_remove(0)),
            None => Ok(Self { endpoints: Vec::new(), partition: None, ..clusters.swap_remove(0) }),
            chosen => clusters.into_iter().find(|it| it.partition == chosen).ok_or_else(|| {
                CliError::input(format!("--partition must be from 1 to {count} for {name}"))
            }),
        }
    }

    /// Returns the options for a cluster that is in no file.
    pub(crate) fn for_cluster(&self, endpoints: Vec<Endpoint>, identity: Option<PathBuf>) -> Self {
        let (service, partition, choice) = (None, None, Choice::default());
        Self { endpoints, identity, service, partition, choice, ..self.clone() }
    }

    /// Returns the service of `--service`, or the reason why it cannot be used.
    pub(crate) fn chosen_service(&self) -> Result<Option<&Service>> {
        self.choice.service.as_ref().map(|it| it.as_ref().map_err(Clone::clone)).transpose()
    }

    /// Returns the place of the cluster, if the options name one cluster of a service.
    pub(crate) fn place(&self) -> Option<Place> {
        Some(self.chosen_service().ok()??.place(self.partition?))
    }

    /// Returns the options for each chosen cluster: all partitions of the service, unless `--partition`
    /// names one. Without a service, there is one cluster.
    pub(crate) fn clusters(&self) -> Result<Vec<Self>> {
        Ok(match self.chosen_service()? {
            Some(service) if self.partition.is_none() => service.clusters(self),
            _ => vec![self.clone()],
        })
    }

    /// Fails unless the options name exactly one cluster.
    pub(crate) fn check_one_cluster(&self) -> Result<()> {
        match self.chosen_service()? {
            Some(service) if self.partition.is_none() => {
                let (name, count) = (&service.name, service.count());
                let text = format!("{name} has {count} partitions, and this command works on one");
                Err(CliError::input(text).hint(format!("add --partition N, from 1 to {count}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod services_test;
