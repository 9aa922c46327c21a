//! Gives each cluster of `quorate dev` its name, its ports and its directory.
//!
//! There are two layouts. By default, one cluster runs *alone*, and keeps its nodes directly in the data directory.
//! With directories or `--partitions` on the command line, *services* run. A service has one module, and a cluster for
//! each of its partitions, in the subdirectory `NAME/partition-N`.
//!
//! A [`ServiceRecord`] in the data directory lists the services of earlier runs, so that they keep their ports. Data
//! from an earlier run is refused if it has a different layout.

use std::path::{Path, PathBuf};

use quorate_layout::place::Place;

use super::args::{DevArgs, PartitionCount};
use super::plan::{ClusterPlan, ServicePlan, node_directory};
use super::ports::Ports;
use super::record::{RecordedService, ServiceRecord, Slots};
use crate::error::{CliError, Result};
use crate::services::check_name;

/// The name of a cluster that runs alone, if the name of the current directory is not valid for a service.
const DEFAULT_NAME: &str = "dev";

/// A service that the command line asks for.
struct RequestedService {
    name: String,
    /// The directory with the sources of its module.
    project: PathBuf,
    /// The number of its partitions.
    count: u32,
}

/// Plans all clusters, in the data directory `data`. If services run, also updates their record there.
pub(super) fn plan(args: &DevArgs, data: &Path) -> Result<Vec<ServicePlan>> {
    let record = ServiceRecord::read(data)?;
    if args.runs_services() {
        plan_services(args, data, record)
    } else {
        Ok(vec![plan_only_cluster(args, data, &record)?])
    }
}

/// Plans the cluster that runs alone. Fails if `data` still has the data of a service.
fn plan_only_cluster(args: &DevArgs, data: &Path, record: &ServiceRecord) -> Result<ServicePlan> {
    for RecordedService { name, count } in record.services() {
        if data.join(name).is_dir() {
            let content = format!("{count} partitions of the service {name}");
            return Err(different_layout(data, &content));
        }
    }
    let name = directory_name(Path::new("."));
    let service = if check_name(&name).is_ok() { name } else { DEFAULT_NAME.to_owned() };
    let partitions = vec![ClusterPlan::alone(args, service, data)];
    Ok(ServicePlan { partitions, new_partitions: Vec::new() })
}

fn plan_services(
    args: &DevArgs,
    data: &Path,
    mut record: ServiceRecord,
) -> Result<Vec<ServicePlan>> {
    let has_lone_cluster = node_directory(data, 1).exists() && record.services().is_empty();
    if has_lone_cluster {
        let content = "one cluster, from a run without directories or --partitions";
        return Err(different_layout(data, content));
    }
    let mut plans = Vec::new();
    for service in requested_services(args)? {
        assign_slots(&service, data, &mut record)?;
        plans.push(plan_service(args, &service, data, &record.slots_of(&service.name))?);
    }
    record.write(data)?;
    Ok(plans)
}

/// Makes sure that the record has a slot for each partition. A slot is the set of ports of one cluster (`ports.rs`).
///
/// A service that has data keeps its slots. `--partitions` must then name its current number of partitions, or one from
/// before a split, so that the original command still works. For example, after a split from one partition to two, both
/// `--partitions 1` and `--partitions 2` run two.
fn assign_slots(service: &RequestedService, data: &Path, record: &mut ServiceRecord) -> Result<()> {
    let RequestedService { name, count, .. } = service;
    let recorded_count = record.slots_of(name).in_use.len();
    let has_data = recorded_count > 0 && data.join(name).exists();
    if !has_data {
        record.assign_slots(name, *count);
    } else if !record.has_had_count(name, *count) {
        return Err(different_layout(
            data,
            &format!("{recorded_count} partitions of {name}, not {count}"),
        ));
    }
    Ok(())
}

/// Plans a cluster for each slot of a service, including the clusters that an unfinished split is adding.
fn plan_service(
    args: &DevArgs,
    service: &RequestedService,
    data: &Path,
    slots: &Slots,
) -> Result<ServicePlan> {
    let present_count = slots.in_use.len() as u32;
    let mut partitions = Vec::new();
    for (partition, &slot) in (1..).zip(slots.in_use.iter().chain(&slots.new)) {
        // A new partition gets the *place* (its number, and the count of partitions) that it will have after the split,
        // such as 3 of 4.
        let is_new = partition > present_count;
        let count = if is_new { 2 * present_count } else { present_count };
        let place = Place { service: service.name.clone(), partition, count };
        let prefix = format!("{}: ", place.label());
        partitions.push(ClusterPlan {
            args: args.clone(),
            place,
            ports: Ports::of_slot(args, slot)?,
            project: service.project.clone(),
            data: data.join(&service.name).join(format!("partition-{partition}")),
            prefix,
        });
    }
    let new_partitions = partitions.split_off(slots.in_use.len());
    Ok(ServicePlan { partitions, new_partitions })
}

/// `content` describes the data that the directory has.
fn different_layout(data: &Path, content: &str) -> CliError {
    CliError::input(format!("{} has the data of {content}", data.display()))
        .hint("run the same command as before, or start empty with another --data-dir")
}

/// Reads the directories and `--partitions`. Without directories, the current one is the only service.
fn requested_services(args: &DevArgs) -> Result<Vec<RequestedService>> {
    let mut services = Vec::new();
    if args.directories.is_empty() {
        services.push(parse_service(".", &[])?);
    }
    for argument in &args.directories {
        let service = parse_service(argument, &services)?;
        services.push(service);
    }
    if services.len() > 1 && (args.seed.is_some() || args.package.is_some()) {
        return Err(CliError::input("--seed and --package work only with one directory"));
    }
    for partitions in &args.partitions {
        set_count(&mut services, partitions)?;
    }
    Ok(services)
}

/// Parses `[NAME=]DIR`. The name must differ from those of the `earlier` services.
fn parse_service(argument: &str, earlier: &[RequestedService]) -> Result<RequestedService> {
    let (name, directory) = match argument.split_once('=') {
        Some((name, directory)) => (name.to_owned(), Path::new(directory)),
        None => (directory_name(Path::new(argument)), Path::new(argument)),
    };
    if !directory.is_dir() {
        return Err(CliError::input(format!("{} is not a directory", directory.display())));
    }
    let invalid_name = |why: String| {
        CliError::input(why).hint(format!("choose a name: NAME={}", directory.display()))
    };
    if earlier.iter().any(|service| service.name == name) {
        return Err(invalid_name(format!("two services have the name {name}")));
    }
    check_name(&name).map_err(invalid_name)?;
    Ok(RequestedService { name, project: directory.to_owned(), count: 1 })
}

/// Applies one value of `--partitions` to the service that it means.
fn set_count(services: &mut [RequestedService], partitions: &PartitionCount) -> Result<()> {
    let meant = match &partitions.service {
        Some(name) => services.iter_mut().find(|service| service.name == *name),
        None if services.len() == 1 => services.first_mut(),
        None => None,
    };
    let Some(service) = meant else {
        return Err(CliError::input("--partitions must name one of the services, as NAME=N"));
    };
    service.count = partitions.count;
    Ok(())
}

/// Returns an empty string if the directory does not exist.
fn directory_name(directory: &Path) -> String {
    let directory = directory.canonicalize().unwrap_or_default();
    directory.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::commands::dev::args::parse_partitions;
    use crate::commands::dev::services_file;
    use crate::services::{FILE_NAME, Services};

    fn args(directories: &str, partitions: &str) -> DevArgs {
        DevArgs {
            nodes: 1,
            client_port: 7400,
            directories: directories.split_whitespace().map(str::to_owned).collect(),
            partitions: partitions
                .split_whitespace()
                .map(|text| parse_partitions(text).unwrap())
                .collect(),
            ..DevArgs::default()
        }
    }

    /// Plans the clusters, and creates their directories. Returns the first client port of each cluster.
    ///
    /// `directories` and `partitions` are written as on the command line: `a=. b=.` are two services in the current
    /// directory, and `a=2` gives one of them two partitions. Each cluster has one node, with consecutive ports for
    /// clients, Raft and the admin API. So the first client ports of the clusters are three apart.
    fn start(data: &Path, directories: &str, partitions: &str) -> Result<Vec<u16>> {
        let mut ports = Vec::new();
        for service in plan(&args(directories, partitions), data)? {
            for cluster in service.partitions {
                fs::create_dir_all(&cluster.data).unwrap();
                ports.push(cluster.ports.client(1).port());
            }
        }
        Ok(ports)
    }

    #[test]
    fn kept_data_keeps_its_ports_and_its_count() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        assert_eq!(start(data, "a=. b=.", "a=2"), Ok(vec![7400, 7403, 7406]));
        // `b` keeps its ports. Those of `a` stay reserved although it does not run, so `c` gets new ones.
        assert_eq!(start(data, "c=. b=.", ""), Ok(vec![7409, 7406]));

        let refusal =
            |directories, partitions| start(data, directories, partitions).unwrap_err().message();
        assert!(refusal("a=.", "3").contains("2 partitions of a, not 3"));
        assert!(refusal("", "").contains("2 partitions of the service a"));
        assert!(refusal("a=. b=.", "2").contains("NAME=N"));

        // Without its data, `a` may have another number of partitions. It then gets new ports, after those of `c`.
        fs::remove_dir_all(data.join("a")).unwrap();
        assert_eq!(start(data, "a=. b=.", ""), Ok(vec![7412, 7406]));
    }

    #[test]
    fn split_service_keeps_its_new_partitions_until_its_data_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        let change_record = |change: fn(&mut ServiceRecord, &str)| {
            let mut record = ServiceRecord::read(data).unwrap();
            change(&mut record, "a");
            record.write(data).unwrap();
        };
        // The name `ab` begins with `a`, and must not be taken for an entry of that service in the record.
        assert_eq!(start(data, "a=. ab=.", ""), Ok(vec![7400, 7403]));

        change_record(ServiceRecord::begin_split);
        let interrupted = plan(&args("a=. ab=.", ""), data).unwrap();
        assert_eq!(interrupted[0].new_partitions[0].place.to_string(), "a 2 of 2");
        change_record(ServiceRecord::complete_split);
        // Both counts that `a` has had now run its two partitions. The new one has the ports after those of `ab`.
        for partitions in ["", "a=2"] {
            assert_eq!(start(data, "a=. ab=.", partitions), Ok(vec![7400, 7406, 7403]));
        }
        assert!(
            start(data, "a=.", "4").unwrap_err().message().contains("2 partitions of a, not 4")
        );

        // Without its data, `a` has one partition again, with its original ports.
        fs::remove_dir_all(data.join("a")).unwrap();
        assert_eq!(start(data, "a=. ab=.", ""), Ok(vec![7400, 7403]));
    }

    #[test]
    fn written_file_can_be_read() {
        let data = tempfile::tempdir().unwrap();
        let plans = plan(&args("a=. b=.", "b=64"), data.path()).unwrap();
        let services: Vec<_> = plans.iter().map(ServicePlan::listing).collect();
        let path = data.path().join(FILE_NAME);
        services_file::write(&path, &services).unwrap();
        let read = Services::parse(&fs::read_to_string(&path).unwrap(), path).unwrap();
        assert_eq!(read.services, services);
    }
}
