//! The command line.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{
    ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum,
};
use clap_complete::engine::ArgValueCompleter;
use humantime_serde::re::humantime;
use quorate_node::config::{Endpoint, JoinToken};

pub(crate) mod identity;
pub(crate) mod limits;
pub(crate) mod module;
pub(crate) mod session;

use crate::commands::completion::words_of_module;
use crate::commands::console::ConsoleArgs;
use crate::commands::dev::DevArgs;
use crate::commands::generate::GenerateArgs;
use crate::compat;

/// Capability with which a worker tells the module how many jobs it runs at a time.
pub(crate) const SLOTS_CAPABILITY: &str = "work-slots";

/// Hosts replicated state machines written as WebAssembly modules.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, propagate_version = false, max_term_width = 100)]
#[command(
    arg_required_else_help = true,
    after_help = "\
Exit codes:
  0 ok    1 refused: not applied    2 usage or configuration    3 no node reached
  4 outcome unknown    5 cluster unhealthy    6 module rejected
  78 a node cannot start until an operator acts

`quorate explain SLUG` explains an error."
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) options: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options of every command. Users may write them before or after the command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Client endpoints of the nodes; one node that answers is enough
    #[arg(long, global = true, env = "QUORATE_ENDPOINTS", value_name = "ENDPOINTS")]
    #[arg(value_delimiter = ',', default_value = "tcp://127.0.0.1:7400", hide_env_values = true)]
    pub(crate) endpoints: Vec<Endpoint>,
    /// True if the endpoints come from the command line or the environment.
    #[arg(skip)]
    pub(crate) endpoints_given: bool,
    /// Folder with your keys, for a cluster that encrypts its connections
    #[arg(long, global = true, env = "QUORATE_IDENTITY", value_name = "FOLDER")]
    #[arg(hide_env_values = true)]
    pub(crate) identity: Option<PathBuf>,
    /// Format of results and errors; JSON has ids and indexes as strings
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Time limit for the command, such as 500ms or 1m
    #[arg(long, global = true, default_value = "10s", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    /// Answer all questions with yes
    #[arg(short = 'y', long, global = true)]
    pub(crate) yes: bool,
    /// Log more; give it twice for all details
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print without colours
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // Do not document the variants: clap would then show the long help of every command.
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node, until Ctrl-C or SIGTERM
    #[command(after_help = "\
Examples:
  quorate serve --config quorate.toml
  quorate serve --config quorate.toml --insecure
  quorate serve --config quorate.toml --join 4-...@10.0.0.1:7401,10.0.0.2:7401")]
    Serve(ServeArgs),
    /// Run a whole cluster in one process, for development
    #[command(after_help = "\
Prints the HTTP address, the client endpoints, and `ready` when the cluster accepts commands.

Examples:
  quorate dev
  quorate dev --nodes 1 --module ./mine.wasm
  quorate dev --client-port 7500 --data-dir ./data")]
    Dev(DevArgs),
    /// Show and control a cluster in a browser on this computer, until Ctrl-C
    Console(ConsoleArgs),
    /// Compile a module for a node, from standard input to standard output
    #[command(hide = true)]
    Compile,
    /// Create a crate for a module
    #[command(after_help = "\
The crate builds, and its tests pass, without any change. The directory sdk/ contains the sources of
quorate-guest, so the crate also builds elsewhere.

Examples:
  quorate new counter
  quorate new ./services/orders --template kv
  quorate new mine --template empty")]
    New(module::NewArgs),
    /// Build, check, deploy and inspect modules
    #[command(subcommand)]
    Module(module::ModuleCommand),
    /// Send a command to the module, which runs it exactly once
    #[command(after_help = "\
Examples:
  quorate call
  quorate call set key=a value=1
  quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'
  quorate call @command.json -o json
  quorate call --hex 5300000001610000000131
  quorate call --session @my.session '{\"watch\":{\"key\":\"a\"}}'")]
    Call(session::CallArgs),
    /// Send a query to the module, which changes nothing
    #[command(after_help = "\
Examples:
  quorate query
  quorate query get key=a
  quorate query null -o json
  quorate query '{\"get\":{\"key\":\"a\"}}' --stale -o json")]
    Query(session::QueryArgs),
    /// Write a typed client of the module in TypeScript or Python
    #[command(after_help = "\
The client is one file without dependencies, and uses the HTTP API (docs/typed-clients.md).

Examples:
  quorate generate ts --out src/kv.ts
  quorate generate py --out kv.py --module target/kv.wasm
  quorate generate ts --out src/kv.ts --check")]
    Generate(GenerateArgs),
    /// Print the requests that the module sends to a session, until Ctrl-C
    #[command(after_help = "\
Sends a command first, if there is one. With --session, another client may have sent it.

Examples:
  quorate stream watch key=a
  quorate stream --session @my.session -o json")]
    Stream(session::CallArgs),
    /// Deprecated: use `quorate stream watch key=KEY`
    #[command(hide = true)]
    Watch(compat::WatchArgs),
    #[command(skip)]
    OldSkip(compat::OldSkipArgs),
    /// Run jobs of the module, until Ctrl-C or SIGTERM
    #[command(after_help = "\
Without --exec, a job is printed and then counts as done. With --exec, CMD gets the payload on
standard input, and the variables QUORATE_JOB, QUORATE_ATTEMPT, QUORATE_CAPABILITY and
QUORATE_VERSION. Its standard output is the result. If it fails, the job is tried again. A job may
run more than once, but only one result counts.

After Ctrl-C or SIGTERM, running commands get SIGTERM and have 5 s to end. Unfinished jobs go to
other workers.

Examples:
  quorate work --capability resize=v1
  quorate work --capability resize=v1 --exec 'tr a-z A-Z' --jobs 4
  quorate work --capability count=v1 --capability sort=v2 --exec ./handler -o json")]
    Work(WorkArgs),
    /// List, show, open and close sessions
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Show the nodes of a cluster, and add, replace and remove them
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Make the keys of nodes, operators and clients
    #[command(subcommand)]
    Identity(identity::IdentityCommand),
    /// Show and change the limits of the cluster
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Save the data of a cluster, or begin a new one with it
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Repair a node that has stopped
    #[command(subcommand)]
    Repair(RepairCommand),
    /// Check and show the configuration of a node
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Check whether nodes can run and modules can be built on this computer
    #[command(after_help = "\
Checks cargo, the compiler for modules, open files, disk space and ports. With --endpoints, also
checks the cluster. Changes nothing. Exit code 1 if nodes cannot run here, or if no node leads.

Examples:
  quorate doctor
  quorate doctor --endpoints tcp://127.0.0.1:7400 -o json
  quorate doctor --data-dir /var/lib/quorate")]
    Doctor(DoctorArgs),
    /// Explain an error
    #[command(after_help = "\
Examples:
  quorate explain no-leader")]
    Explain(ExplainArgs),
    /// Print a script with which a shell completes commands
    #[command(after_help = "\
The shell also completes the commands and queries of the module, if the cluster runs. The Debian
package installs the scripts for bash, zsh and fish.

Examples:
  source <(quorate completion bash)")]
    Completion(CompletionArgs),
    /// Write the man pages of all commands to a directory
    #[command(hide = true)]
    ManPages(ManPagesArgs),
    /// Print the version of this program
    #[command(after_help = "\
Examples:
  quorate version
  quorate version -o json")]
    Version,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct PayloadArgs {
    /// A name with its fields, or the payload as JSON; @FILE reads a file, and - standard input.
    /// Without arguments, the names are listed
    #[arg(value_name = "NAME [FIELD=VALUE]...|JSON|@FILE", allow_negative_numbers = true)]
    #[arg(add = ArgValueCompleter::new(words_of_module))]
    pub(crate) arguments: Vec<String>,
    /// Payload as bytes, in hexadecimal
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    pub(crate) hex: Option<HexBytes>,
    /// File with the payload as bytes
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

impl PayloadArgs {
    pub(crate) fn is_empty(&self) -> bool {
        self.arguments.is_empty() && self.hex.is_none() && self.file.is_none()
    }
}

/// Wraps a vector: clap takes a plain `Vec` for an option that may be repeated.
#[derive(Debug, Clone)]
pub(crate) struct HexBytes(pub(crate) Vec<u8>);

#[derive(Debug, Args)]
pub(crate) struct WorkArgs {
    /// Kind of job that this worker accepts; can be repeated with other names
    #[arg(long = "capability", value_name = "NAME=VERSION", required = true)]
    #[arg(value_parser = parse_capability)]
    pub(crate) capabilities: Vec<Capability>,
    /// Command that runs each job, with `sh -c`
    #[arg(long, value_name = "CMD")]
    pub(crate) exec: Option<String>,
    /// Number of jobs that run at the same time, 1 to 32
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=32))]
    pub(crate) jobs: u32,
    /// Time without contact after which other workers get the jobs
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_timeout)]
    pub(crate) session_timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Capability {
    pub(crate) name: String,
    pub(crate) version: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the role, indexes and module of every node
    #[command(after_help = "\
Asks all endpoints and all members. Exit code 5 if there is a problem, such as no leader, a node that
does not answer or still copies the data, or nodes of different clusters. A role with `?` means that
the node has lost contact.

Examples:
  quorate cluster status
  quorate cluster status -o json")]
    Status,
    /// Print the command with which a new server joins the cluster
    #[command(after_help = "\
The new node first copies the data. It gets a vote as soon as this makes the number of voters odd.
With --replaces it takes the place of another node, which may be dead. With --ca and --address, the
command also writes the keys and the configuration of the new node.

Examples:
  quorate cluster token --ca prod --address 10.0.0.4
  quorate cluster token --ca prod --address 10.0.0.4 --replaces 3
  quorate cluster token -o json")]
    Token(TokenArgs),
    /// Remove a node for good; asks first
    #[command(after_help = "\
Refused if too few of the other nodes answer. The removed node stops by itself. To use its server
again, empty the data directory and join with a new token.

Examples:
  quorate cluster remove 3")]
    Remove(NodeArgs),
    /// Make a node the leader
    #[command(after_help = "\
Examples:
  quorate cluster lead 2")]
    Lead(NodeArgs),
    /// Keep a node from leading, until it restarts
    #[command(after_help = "\
If the node leads, it transfers leadership. It leads again only if no other node can.

Examples:
  quorate cluster drain 3
  quorate cluster drain 3 --off")]
    Drain(DrainArgs),
    /// Compare the data of all nodes at one log index
    #[command(after_help = "\
Waits for nodes that are behind, up to --timeout. Exit code 5 if two nodes differ, or if a node does
not answer.

Examples:
  quorate cluster hash
  quorate cluster hash --timeout 1m")]
    Hash,
}

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// Node that leaves when the new one can vote
    #[arg(long, value_name = "NODE")]
    pub(crate) replaces: Option<u64>,
    /// Folder from `quorate identity new`, in which the folder of the new node is created
    #[arg(long, value_name = "FOLDER", requires = "address")]
    pub(crate) ca: Option<PathBuf>,
    /// Address of the new server, without a port
    #[arg(long, value_name = "HOST", requires = "ca", value_parser = identity::parse_host)]
    pub(crate) address: Option<identity::Host>,
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Id of the node
    pub(crate) node: u64,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// Id of the node
    pub(crate) node: u64,
    /// Let the node lead again
    #[arg(long)]
    pub(crate) off: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the data of a node to a file
    #[command(after_help = "\
The file contains all replicated data, with sessions and modules. Protect it like the disks of the
nodes. Only its owner can read it. Tests can start from it (docs/module-testing.md), and
`quorate module run` can try an upgrade on it.

The snapshot contains every command that was answered before. This needs a majority of the nodes.

Examples:
  quorate snapshot save today.snapshot
  quorate snapshot save - | gzip > today.snapshot.gz
  quorate snapshot save last.snapshot --stale")]
    Save(SnapshotSaveArgs),
    /// Begin a new cluster with a snapshot
    #[command(after_help = "\
Restores the snapshot to the data directory of the configuration, which must be empty. This node is
then the only member of a new cluster, without the old sessions. The old cluster can still run.

Run the command as the user of the node.

Examples:
  quorate snapshot restore today.snapshot --config quorate.toml")]
    Restore(SnapshotRestoreArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotSaveArgs {
    /// File to write, or - for standard output; asks before it replaces a file
    pub(crate) file: PathBuf,
    /// Save without a majority; the snapshot may lack acknowledged commands
    #[arg(long)]
    pub(crate) stale: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// File that `quorate snapshot save` has written, or - for standard input
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) source: ConfigSourceArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RepairCommand {
    /// Skip an operation at which a node panics; asks first
    #[command(after_help = "\
A node that panics at an operation exits, and its last message contains this command. Run it on
every node that stopped there: nodes that skip different operations have different data. The nodes
then apply the operation without the module. The client of a skipped command gets the trap `skipped`.

Examples:
  quorate repair skip --data-dir /var/lib/quorate 1207 3")]
    Skip(RepairSkipArgs),
    /// Begin a new cluster with this node, if most nodes are lost for good; asks first
    #[command(after_help = "\
Run it on every node that is left, while the node is stopped. It shows how much data the node has.
Then confirm it on the node with the newest data. The data of the other nodes cannot be used any
more, and all sessions end.

Examples:
  quorate repair quorum --config quorate.toml")]
    Quorum(ConfigSourceArgs),
}

#[derive(Debug, Args)]
pub(crate) struct RepairSkipArgs {
    /// Data directory of the node, which must not run
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Index of the log entry
    pub(crate) index: u64,
    /// Position of the operation in the entry, from 0
    pub(crate) position: u32,
    /// Also skip the part that runs without the module; only if the node still panics
    #[arg(long)]
    pub(crate) whole: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a configuration, and show each mistake with its line
    #[command(after_help = "\
Examples:
  quorate config check --config quorate.toml")]
    Check(ConfigSourceArgs),
    /// Print the configuration that a node would use
    #[command(after_help = "\
Examples:
  quorate config show --config quorate.toml
  quorate config show --config quorate.toml --origin")]
    Show {
        #[command(flatten)]
        source: ConfigSourceArgs,
        /// Show the origin of each value: default, file, variable or flag
        #[arg(long)]
        origin: bool,
    },
    /// Print a configuration file with every key, its default and its meaning
    #[command(after_help = "\
Examples:
  quorate config default > quorate.toml")]
    Default,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigSourceArgs {
    /// Configuration file; environment variables (QUORATE_TABLE__KEY) override it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Allow addresses that other computers can reach, without encryption
    #[arg(long)]
    pub(crate) insecure: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) source: ConfigSourceArgs,
    /// Join a running cluster, if the node has no data yet; see `quorate cluster token`
    #[arg(long, value_name = "TOKEN")]
    pub(crate) join: Option<JoinToken>,
}

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Directory for the data of a node
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) data_dir: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Name of the error, in brackets after `error`
    pub(crate) slug: String,
}

#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Shell that runs the script
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub(crate) struct ManPagesArgs {
    /// Existing directory
    pub(crate) dir: PathBuf,
}

impl Cli {
    /// Parses the arguments of this process. Exits if they are invalid.
    pub(crate) fn from_process() -> Self {
        Self::parse_line(std::env::args_os()).unwrap_or_else(|error| error.exit())
    }

    /// Parses a command line, which begins with the name of the program.
    pub(crate) fn parse_line(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        let mut command = Self::command();
        // An empty variable counts as unset.
        for (argument, variable) in
            [("endpoints", "QUORATE_ENDPOINTS"), ("identity", "QUORATE_IDENTITY")]
        {
            if std::env::var_os(variable).is_some_and(|value| value.is_empty()) {
                command = command.mut_arg(argument, |argument| argument.env(Resettable::Reset));
            }
        }
        let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        let matches = match command.try_get_matches_from(&words) {
            Ok(matches) => matches,
            Err(error) => return compat::parse_old_line(&words).ok_or(error),
        };
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.options.endpoints_given =
            matches.value_source("endpoints") != Some(ValueSource::DefaultValue);
        Ok(cli)
    }
}

impl GlobalArgs {
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.endpoints.iter().map(Endpoint::to_string).collect()
    }

    /// Returns true if standard error may have colours.
    pub(crate) fn is_colored(&self) -> bool {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        !self.no_color && !is_disabled && std::io::stderr().is_terminal()
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = humantime::parse_duration(text)
        .map_err(|_| "expected a time with a unit, such as 500ms or 1m".to_owned())?;
    if (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&timeout) {
        Ok(timeout)
    } else {
        Err("expected a time from 1ms to 24h".to_owned())
    }
}

fn parse_hex(text: &str) -> Result<HexBytes, String> {
    let bytes = quorate_node::admin::unhex(text).map(HexBytes);
    bytes.ok_or_else(|| "expected two hexadecimal digits for each byte".to_owned())
}

fn parse_capability(text: &str) -> Result<Capability, String> {
    let (name, version) = text.split_once('=').ok_or("expected NAME=VERSION, such as resize=v1")?;
    if !(1..=128).contains(&name.len()) || !(1..=64).contains(&version.len()) {
        return Err("a name must have 1 to 128 bytes, and a version 1 to 64".to_owned());
    }
    if name == SLOTS_CAPABILITY {
        return Err(format!("{SLOTS_CAPABILITY} is reserved; use --jobs instead"));
    }
    Ok(Capability { name: name.to_owned(), version: version.to_owned() })
}
