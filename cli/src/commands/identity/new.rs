//! `quorate identity new`: generates the directory of a new cluster, with the first operator and all nodes.
//!
//! The identities belong to *seats*: numbered positions in the cluster. A node that has lost its data gets a new id, but
//! keeps its seat. Each `--host` gets a seat and a configuration file. With `--kubernetes`, the seats are the pods of a
//! Helm release.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_core::seat::SEAT_MAX;
use serde_json::json;

use crate::error::{CliError, Result};
use crate::keys::cluster_folder::{ClusterFolder, FIRST_OPERATOR};
use crate::keys::kubernetes::{Release, SECRET};
use crate::keys::node_config::{CLIENT_PORT, Host, RAFT_PORT, parse_host, seat_config};
use crate::keys::shared_settings::SharedSettings;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(super) const HELP: &str = "\
The name of the directory becomes the name of the cluster. Each seat and the operator `admin` have a
directory in it. A node that loses its data takes its seat again by itself. The nodes use the ports
7400 to 7403, and 7450 for HTTP. Whoever has the file ca.key can control the cluster.

Examples:
  quorate identity new prod --host 10.0.0.1 --host 10.0.0.2 --host 10.0.0.3
  quorate identity new prod-2 --host 10.0.2.1 --config-from prod/seat-1/quorate.toml
  quorate identity new orders --kubernetes orders.shop --seats 5";

const CLUSTER_NAME_BYTES_MAX: usize = 64;
/// The Helm chart runs at least this many pods.
const PODS_MIN: u64 = 3;

#[derive(Debug, Args)]
pub(crate) struct NewIdentityArgs {
    /// Directory to create
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Address of a host, without a port; can be repeated. The seats count from 1, or from SEAT
    #[arg(long = "host", value_name = "[SEAT=]HOST", value_parser = parse_seat_host)]
    #[arg(required_unless_present = "kubernetes", conflicts_with = "kubernetes")]
    hosts: Vec<HostArg>,
    /// Configuration of a node of another cluster, from which the settings for users, HTTP
    /// and clients are copied
    #[arg(long, value_name = "FILE", conflicts_with = "kubernetes")]
    config_from: Option<PathBuf>,
    /// With --kubernetes: generate this many seats
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=SEAT_MAX))]
    #[arg(requires = "kubernetes", conflicts_with = "hosts")]
    seats: Option<u64>,
    /// Write the Secret for this release of the Helm chart
    #[arg(long, value_name = "RELEASE.NAMESPACE", requires = "seats")]
    kubernetes: Option<Release>,
}

/// A value of `--host`.
#[derive(Debug, Clone)]
struct HostArg {
    /// The number before the `=`.
    seat: Option<u64>,
    host: Host,
}

fn parse_seat_host(text: &str) -> Result<HostArg, String> {
    let Some((seat, host)) = text.split_once('=') else {
        return Ok(HostArg { seat: None, host: parse_host(text)? });
    };
    match seat.parse::<u32>() {
        Ok(seat) if seat > 0 => Ok(HostArg { seat: Some(seat.into()), host: parse_host(host)? }),
        _ => Err("expected a number from 1 before the =".to_owned()),
    }
}

struct Seat<'a> {
    number: u64,
    host: &'a Host,
}

pub(super) fn run(args: &NewIdentityArgs, options: &GlobalArgs) -> Result {
    let path = std::path::absolute(&args.directory).unwrap_or_else(|_| args.directory.clone());
    let Some(name) = cluster_name(&path) else {
        let text = format!("{} cannot be the name of a cluster", args.directory.display());
        let hint = format!("name a directory with at most {CLUSTER_NAME_BYTES_MAX} bytes");
        return Err(CliError::input(text).hint(hint));
    };
    if let Some(release) = &args.kubernetes {
        // `--kubernetes` requires `--seats`, so the 0 is never used.
        return run_for_kubernetes(&path, release, args.seats.unwrap_or(0), options);
    }

    let seats = number_seats(&args.hosts)?;
    let settings = args.config_from.as_deref().map(SharedSettings::read).transpose()?;
    let cluster = ClusterFolder::create(&path)?;
    let peers = peer_lines(&seats);
    for Seat { number, host } in &seats {
        let mut config = seat_config(host, name, *number, &peers);
        if let Some(settings) = &settings {
            config = settings.add_to(&config, host);
        }
        let directory = cluster.add_seat(*number, &[host.to_string()], Some(&config))?;
        if let Some(settings) = &settings {
            settings.copy_files_to(&directory)?;
        }
    }

    let endpoints: Vec<String> =
        seats.iter().map(|seat| format!("tcp://{}", seat.host.with_port(CLIENT_PORT))).collect();
    let identity = path.join(FIRST_OPERATOR);
    let result = json!({ "identity": identity, "endpoints": endpoints });
    let text = |_: &_| next_steps(&args.directory, seats[0].number, &identity, &endpoints);
    print_result(&result, text, options)
}

/// Returns the name of the directory, if it is a valid name of a cluster.
fn cluster_name(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    if name.len() > CLUSTER_NAME_BYTES_MAX || name.contains(char::is_control) {
        return None;
    }
    Some(name)
}

/// Gives each host without a seat the seat after the previous one. Checks that hosts and seats are unique, and that
/// the seats exist.
fn number_seats(hosts: &[HostArg]) -> Result<Vec<Seat<'_>>> {
    let mut seats: Vec<Seat<'_>> = Vec::new();
    for HostArg { seat, host } in hosts {
        let next = seats.last().map_or(1, |previous| previous.number + 1);
        let number = seat.unwrap_or(next);
        if seats.iter().any(|other| other.host == host) {
            let text = format!("--host {host} is given twice");
            return Err(CliError::input(text).hint(format!("seat {number} needs its own host")));
        }
        if seats.iter().any(|other| other.number == number) {
            return Err(CliError::input(format!("two hosts have seat {number}")));
        }
        if number > SEAT_MAX {
            let text =
                format!("--host {host} would have seat {number}, but the last seat is {SEAT_MAX}");
            return Err(CliError::input(text));
        }
        seats.push(Seat { number, host });
    }
    Ok(seats)
}

/// Returns the lines of the table `[cluster.peers]`.
fn peer_lines(seats: &[Seat<'_>]) -> String {
    let line = |seat: &Seat<'_>| {
        format!("{} = \"tcp://{}\"\n", seat.number, seat.host.with_port(RAFT_PORT))
    };
    seats.iter().map(line).collect()
}

/// Tells the user what to do with the new directory. `identity` is the directory of the first operator.
fn next_steps(directory: &Path, first_seat: u64, identity: &Path, endpoints: &[String]) -> String {
    let directory = directory.display();
    let identity = identity.display();
    let endpoints = endpoints.join(",");
    format!(
        "{directory}/seat-{first_seat} has the identity and the configuration of seat {first_seat}, and so on. Copy each directory to\n\
         its host. Keep {directory}/ca.key secret: whoever has it can control the cluster.\n\
         As soon as the nodes run, this machine can control them:\n  \
         export QUORATE_IDENTITY={identity}\n  \
         export QUORATE_ENDPOINTS={endpoints}\n  \
         quorate cluster form"
    )
}

/// Generates seats without configuration files, because the Helm chart has those.
fn run_for_kubernetes(path: &Path, release: &Release, seats: u64, options: &GlobalArgs) -> Result {
    if seats < PODS_MIN {
        return Err(CliError::input("the chart runs 3 or 5 pods, and each needs a seat")
            .hint("use --seats 5"));
    }
    let cluster = ClusterFolder::create(path)?;
    cluster.set_release(release)?;
    for seat in 1..=seats {
        cluster.add_seat(seat, &[], None)?;
    }

    let result = json!({ "identity": path.join(FIRST_OPERATOR), "secret": path.join(SECRET) });
    let directory = path.display();
    let Release { name, namespace } = release;
    let text = format!(
        "Keep {directory}/ca.key secret: whoever has it can control the cluster. Install the nodes:\n  \
         kubectl apply -f {directory}/{SECRET}\n  \
         helm -n {namespace} install {name} packaging/helm\n  \
         export QUORATE_IDENTITY={directory}/{FIRST_OPERATOR}"
    );
    print_result(&result, |_| text, options)
}
