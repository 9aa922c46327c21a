//! The list of commands, and the parser of the command line. Each command has its arguments and the
//! rest of its help in its own file.

mod groups;

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::call_args::CallArgs;
use crate::cluster_choice::Sources;
use crate::commands::{
    access, backup, call, cluster, completion, config, console, data, dev, doctor, explain, follow,
    generate, identity, limits, man_pages, mirror, module, new, pair, probe, query, relay, repair,
    replay, serve, service, session, snapshot, stream, version, work,
};
use crate::options::GlobalArgs;

/// A host for replicated state machines, written as WebAssembly modules in Rust or TypeScript.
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

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node, until Ctrl-C or SIGTERM
    #[command(after_help = serve::HELP)]
    Serve(serve::ServeArgs),
    /// Run a whole cluster in one process, for development
    #[command(after_help = dev::HELP)]
    Dev(dev::DevArgs),
    /// Show and control a cluster in your browser, until Ctrl-C
    Console(console::ConsoleArgs),
    /// Compile a module for a node, from standard input to standard output
    #[command(hide = true)]
    Compile(crate::commands::compile::CompileArgs),
    /// Create a project for a module, in Rust or TypeScript
    #[command(after_help = new::HELP)]
    New(new::NewArgs),
    /// Build, check, deploy and inspect modules
    #[command(subcommand)]
    Module(module::ModuleCommand),
    /// Send a command to the module, which runs it exactly once
    #[command(after_help = call::HELP)]
    Call(call::CommandArgs),
    /// Send a query to the module, which changes nothing
    #[command(after_help = query::HELP)]
    Query(query::QueryArgs),
    /// Print the events of a feed, until Ctrl-C
    #[command(after_help = follow::HELP)]
    Follow(follow::FollowArgs),
    /// Write a typed client of the module in TypeScript or Python
    #[command(after_help = generate::HELP)]
    Generate(generate::GenerateArgs),
    /// Print the requests that the module sends to a session, until Ctrl-C
    #[command(after_help = stream::HELP)]
    Stream(CallArgs),
    /// Run jobs of the module, until Ctrl-C or SIGTERM
    #[command(after_help = work::HELP)]
    Work(work::WorkArgs),
    /// List, show, open and close sessions
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Form a cluster, and show, admit and remove its nodes
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show, split and restore services
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Show the messages between services, and repair a stopped pair
    #[command(subcommand)]
    Pair(pair::PairCommand),
    /// Carry the messages between services, until Ctrl-C or SIGTERM
    #[command(after_help = relay::HELP)]
    Relay(relay::RelayArgs),
    /// Generate the identities of a cluster and its seats, and renew them
    #[command(subcommand)]
    Identity(identity::IdentityCommand),
    /// Add, list, rotate and revoke clients and operators
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Show and change the limits of the cluster
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Show the data that the module has stored, or correct a row
    #[command(subcommand)]
    Data(data::DataCommand),
    /// Save the data of a cluster to a file, or restore it
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Back up a cluster continuously, and go back to any moment
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Turn a call of a cluster into a test, and find the call that has broken an invariant
    #[command(subcommand)]
    Replay(replay::ReplayCommand),
    /// Keep a copy of the data in PostgreSQL, or print its changes, until Ctrl-C or SIGTERM
    #[command(after_help = mirror::HELP)]
    Mirror(mirror::MirrorArgs),
    /// Repair a node that has stopped
    #[command(subcommand)]
    Repair(repair::RepairCommand),
    /// Check and show the configuration of a node
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check whether this machine can run nodes and build modules
    #[command(after_help = doctor::HELP)]
    Doctor(doctor::DoctorArgs),
    /// Ask a node whether it can serve, as a container's health check
    #[command(after_help = probe::HELP)]
    Probe(probe::ProbeArgs),
    /// Explain an error
    #[command(after_help = explain::HELP)]
    Explain(explain::ExplainArgs),
    /// Print a script with which a shell completes commands
    #[command(after_help = completion::HELP)]
    Completion(completion::CompletionArgs),
    /// Write the man pages of all commands to a directory
    #[command(hide = true)]
    ManPages(man_pages::ManPagesArgs),
    /// Print the version of the CLI
    #[command(after_help = version::HELP)]
    Version,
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
        for (argument, variable) in [
            ("endpoints", "QUORATE_ENDPOINTS"),
            ("identity", "QUORATE_IDENTITY"),
            ("service", "QUORATE_SERVICE"),
            ("services", "QUORATE_SERVICES"),
        ] {
            if std::env::var_os(variable).is_some_and(|value| value.is_empty()) {
                command = command.mut_arg(argument, |argument| argument.env(Resettable::Reset));
            }
        }
        let matches = groups::with_grouped_help(command).try_get_matches_from(words)?;
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.options.sources = Sources::of(&matches);
        Ok(cli)
    }
}

#[cfg(test)]
mod manual_test;
#[cfg(test)]
mod releases_test;
