//! Gives each cluster of `quorate dev` its name, ports and directory, and writes the file of services.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{DevArgs, HTTP_PORT_OFFSET, loopback, node_directory};
use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::services::{self, PARTITIONS_MAX, Partition, Place, Service, check_name};

/// Lists the services in a data directory with their counts. Their order decides the ports, which must not change.
const RECORD: &str = "dev-services.json";
/// Only a file of services that begins like this is replaced.
const FILE_HEADER: &str = "# Written by `quorate dev`, which replaces this file at each start.\n";
/// Name of a single service whose directory has no valid name.
const DEFAULT_NAME: &str = "dev";

/// The plan for a service, or for one of its partitions.
pub(super) struct ClusterPlan {
    /// The arguments with which `quorate dev` would run this cluster alone.
    pub(super) args: DevArgs,
    pub(super) data: PathBuf,
    pub(super) place: Place,
    /// Begins the lines about this cluster. Empty if there is no other.
    pub(super) prefix: String,
}

/// Parses `[NAME=]N`.
pub(super) fn parse_partitions(text: &str) -> Result<(Option<String>, u32), String> {
    let (name, count) = text.split_once('=').map_or((None, text), |(name, it)| (Some(name), it));
    let count = count.parse().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
    let count = count.ok_or_else(|| format!("expected 1 to {PARTITIONS_MAX} partitions"))?;
    Ok((name.map(str::to_owned), count))
}

/// Returns the clusters of each service.
pub(super) fn plan(args: &DevArgs, data: &Path) -> Result<Vec<Vec<ClusterPlan>>> {
    let mut record = read_record(data)?;
    if !args.runs_services() {
        if let Some((name, count)) = record.iter().find(|(name, _)| data.join(name).is_dir()) {
            return Err(other_count(data, &format!("{count} partitions of the service {name}")));
        }
        let name = directory_name(Path::new("."));
        let service = if check_name(&name).is_ok() { name } else { DEFAULT_NAME.to_owned() };
        let (data, place) = (data.to_owned(), Place { service, partition: 1, count: 1 });
        return Ok(vec![vec![ClusterPlan {
            args: args.clone(),
            data,
            place,
            prefix: String::new(),
        }]]);
    }
    if node_directory(data, 1).exists() && record.is_empty() {
        return Err(other_count(
            data,
            "one cluster, from a run without directories or --partitions",
        ));
    }
    let mut plans = Vec::new();
    for (name, project, count) in projects(args)? {
        let at = match record.iter().position(|(other, _)| *other == name) {
            Some(at) if record[at].1 == count => at,
            Some(at) if data.join(&name).exists() => {
                let kept = record[at].1;
                return Err(other_count(
                    data,
                    &format!("{kept} partitions of {name}, not {count}"),
                ));
            }
            deleted => {
                // The later services keep their ports.
                deleted.into_iter().for_each(|at| record[at].0.push_str(" (deleted)"));
                record.push((name.clone(), count));
                record.len() - 1
            }
        };
        let first_slot: u32 = record[..at].iter().map(|(_, count)| count).sum();
        let plan = |partition| {
            let (client_port, http_port) = ports(args, first_slot + partition - 1)?;
            let place = Place { service: name.clone(), partition, count };
            let data = data.join(&name).join(format!("partition-{partition}"));
            let args = DevArgs {
                client_port,
                http_port: Some(http_port),
                project: Some(project.clone()),
                data_dir: args.data_dir.as_ref().map(|_| data.clone()),
                ..args.clone()
            };
            Ok(ClusterPlan { args, data, prefix: format!("{place}: "), place })
        };
        plans.push((1..=count).map(plan).collect::<Result<Vec<_>>>()?);
    }
    let json = serde_json::to_string(&record).expect("names and numbers become JSON");
    fs::create_dir_all(data)
        .and_then(|()| fs::write(data.join(RECORD), json))
        .map_err(|error| CliError::host(format!("cannot write to {}: {error}", data.display())))?;
    Ok(plans)
}

fn read_record(data: &Path) -> Result<Vec<(String, u32)>> {
    let file = data.join(RECORD);
    let record = match fs::read(&file) {
        Ok(json) => serde_json::from_slice(&json).map_err(|error| error.to_string()),
        Err(_) if !file.exists() => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    };
    record.map_err(|why| CliError::host(format!("cannot read {}: {why}", file.display())))
}

fn other_count(data: &Path, content: &str) -> CliError {
    CliError::input(format!("{} has the data of {content}", data.display()))
        .hint("run the same command as before, or start empty with another --data-dir")
}

/// Returns the name, the directory and the number of partitions of each service.
fn projects(args: &DevArgs) -> Result<Vec<(String, PathBuf, u32)>> {
    let here = [".".to_owned()];
    let mut projects: Vec<(String, PathBuf, u32)> = Vec::new();
    for text in if args.directories.is_empty() { &here[..] } else { &args.directories[..] } {
        let (name, directory) = match text.split_once('=') {
            Some((name, directory)) => (name.to_owned(), Path::new(directory)),
            None => (directory_name(Path::new(text)), Path::new(text)),
        };
        if !directory.is_dir() {
            return Err(CliError::input(format!("{} is no directory", directory.display())));
        }
        let is_taken = projects.iter().any(|(other, ..)| *other == name);
        let checked = if is_taken {
            Err(format!("two services have the name {name}"))
        } else {
            check_name(&name)
        };
        let hint = format!("choose a name: NAME={}", directory.display());
        checked.map_err(|why| CliError::input(why).hint(hint))?;
        projects.push((name, directory.to_owned(), 1));
    }
    let is_alone = projects.len() == 1;
    if !is_alone && (args.seed.is_some() || args.package.is_some()) {
        return Err(CliError::input("--seed and --package work only with one directory"));
    }
    for (name, count) in &args.partitions {
        let project =
            projects.iter_mut().find(|it| name.as_ref().map_or(is_alone, |name| it.0 == *name));
        let unclear = || CliError::input("--partitions must name one of the services, as NAME=N");
        project.ok_or_else(unclear)?.2 = *count;
    }
    Ok(projects)
}

fn directory_name(directory: &Path) -> String {
    let directory = directory.canonicalize().unwrap_or_default();
    directory.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the first client port and the first HTTP port of the cluster with the number `slot`, from 0. Of each hundred
/// ports, the upper half is for HTTP.
fn ports(args: &DevArgs, slot: u32) -> Result<(u16, u16)> {
    let (nodes, half) = (u32::from(args.nodes), u32::from(HTTP_PORT_OFFSET));
    let slots = half / (3 * nodes);
    let (first, slot) = (u32::from(args.client_port) + slot / slots * 2 * half, slot % slots);
    let (client, http) = (first + slot * 3 * nodes, first + half + slot * nodes);
    if http + nodes > u32::from(u16::MAX) {
        return Err(CliError::input("there are too few ports above --client-port"));
    }
    Ok((client as u16, http as u16))
}

/// Returns the addresses of a service.
pub(super) fn service(clusters: &[ClusterPlan], identity: Option<&Path>) -> Service {
    let partition = |ClusterPlan { args, .. }: &ClusterPlan| Partition {
        endpoints: (0..args.nodes).map(|at| loopback(args.client_port + at).into()).collect(),
        http: vec![format!("http://{}", args.http_address(1))],
        identity: identity.map(Path::to_owned),
    };
    let name = clusters[0].place.service.clone();
    Service { name, partitions: clusters.iter().map(partition).collect() }
}

/// Returns the path for the file of services, unless a file that a person has written is there.
pub(super) fn services_file(options: &GlobalArgs) -> Result<PathBuf> {
    let path = options.services.clone().unwrap_or_else(|| services::FILE_NAME.into());
    match fs::read(&path) {
        Ok(text) if text.starts_with(FILE_HEADER.trim_end().as_bytes()) => Ok(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(path),
        _ => {
            let text =
                format!("{} is not from `quorate dev`, so it is not replaced", path.display());
            Err(CliError::input(text)
                .hint("name another file with --services, or QUORATE_SERVICES"))
        }
    }
}

/// Writes the file of services. It stays after the end: without it, a name could reach a cluster of the user's own file.
pub(super) fn write_services(path: &Path, services: &[Service]) -> Result<()> {
    let mut text = FILE_HEADER.to_owned();
    for Service { name, partitions } in services {
        for Partition { endpoints, http, .. } in partitions {
            let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
            text += &format!(
                "\n[[services.{name}.partitions]]\nendpoints = {endpoints:?}\nhttp = {http:?}\n"
            );
        }
    }
    fs::write(path, text)
        .map_err(|error| CliError::host(format!("cannot write {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::services::Services;

    fn args(directories: &str, partitions: &str) -> DevArgs {
        DevArgs {
            nodes: 1,
            client_port: 7400,
            directories: directories.split_whitespace().map(str::to_owned).collect(),
            partitions: partitions
                .split_whitespace()
                .map(|it| parse_partitions(it).unwrap())
                .collect(),
            ..DevArgs::default()
        }
    }

    #[test]
    fn no_two_nodes_share_a_port() {
        for nodes in 1..=9 {
            let (args, mut used) = (DevArgs { nodes, ..args("", "") }, BTreeSet::new());
            for (client, http) in (0..200).map(|slot| ports(&args, slot).unwrap()) {
                let mut ports = (client..client + 3 * nodes).chain(http..http + nodes);
                assert!(ports.all(|port| used.insert(port)));
            }
        }
        assert!(ports(&DevArgs { client_port: 65477, ..args("", "") }, 16).is_err());
    }

    #[test]
    fn kept_data_keeps_its_ports_and_its_count() {
        let data = tempfile::tempdir().unwrap();
        let plan = |directories, partitions| {
            let plans = plan(&args(directories, partitions), data.path())?;
            plans.iter().flatten().for_each(|it| fs::create_dir_all(&it.data).unwrap());
            Ok::<Vec<u16>, CliError>(plans.iter().flatten().map(|it| it.args.client_port).collect())
        };
        assert_eq!(plan("a=. b=.", "a=2"), Ok(vec![7400, 7403, 7406]));
        assert_eq!(plan("c=. b=.", ""), Ok(vec![7409, 7406]));
        assert!(plan("a=.", "3").unwrap_err().message().contains("2 partitions of a, not 3"));
        assert!(plan("", "").unwrap_err().message().contains("2 partitions of the service a"));
        assert!(plan("a=. b=.", "2").unwrap_err().message().contains("NAME=N"));
        fs::remove_dir_all(data.path().join("a")).unwrap();
        assert_eq!(plan("a=. b=.", ""), Ok(vec![7412, 7406]));
    }

    #[test]
    fn written_file_can_be_read() {
        let data = tempfile::tempdir().unwrap();
        let plans = plan(&args("a=. b=.", "b=64"), data.path()).unwrap();
        let services: Vec<_> = plans.iter().map(|clusters| service(clusters, None)).collect();
        let path = data.path().join(services::FILE_NAME);
        write_services(&path, &services).unwrap();
        let read = Services::parse(&fs::read_to_string(&path).unwrap(), path).unwrap();
        assert_eq!(read.services, services);
    }
}
