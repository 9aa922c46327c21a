//! `quorate cluster token`: invites a new node.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_admin_api::{Invitation, NewMember, Status};
use serde::Serialize;
use tokio::time::Instant;

use crate::client::admin_api::AdminClient;
use crate::client::identity;
use crate::client::leader::{UnconfirmedPolicy, ask_leader};
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::keys::cluster_folder::ClusterFolder;
use crate::keys::node_config::{Host, RAFT_PORT, node_config, parse_host};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
The new node first copies the data. It gets a vote as soon as this makes the number of voters odd.
With --replaces it takes the place of another node, which may be dead. With --ca and --address, the
command also writes the identity and the configuration of the new node.

Examples:
  quorate cluster token --ca prod --address 10.0.0.4
  quorate cluster token --ca prod --address 10.0.0.4 --replaces 3
  quorate cluster token -o json";

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// Node that leaves when the new one can vote
    #[arg(long, value_name = "NODE")]
    replaces: Option<u64>,
    /// Directory from `quorate identity new`, in which that of the new node is created
    #[arg(long, value_name = "DIR", requires = "address")]
    ca: Option<PathBuf>,
    /// Address of the new host, without a port
    #[arg(long, value_name = "HOST", requires = "ca", value_parser = parse_host)]
    address: Option<Host>,
}

/// Result of `quorate cluster token`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct InvitedNode {
    #[serde(flatten)]
    invitation: Invitation,
    /// Folder with the keys and the configuration of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<PathBuf>,
}

pub(crate) async fn run(args: &TokenArgs, options: &GlobalArgs) -> Result {
    // Check the arguments first, because a token reserves an id.
    let server = match (&args.ca, &args.address) {
        (Some(ca), Some(address)) => {
            let cluster = ClusterFolder::open(ca)?;
            let deadline = Instant::now() + options.timeout;
            let topology = discover(options, deadline).await?;
            let status = topology.request(deadline, async |admin| admin.status().await).await?;
            check_authority(&cluster, ca)?;
            check_address(address, args.replaces, &status, options).await?;
            Some((cluster, address, status.cluster_name))
        }
        _ => None,
    };
    let new = NewMember { replaces: args.replaces };
    // A repeated request makes another token. The first one then expires unused.
    let invite = async |admin: AdminClient| admin.invite_member(&new).await;
    let invitation = ask_leader(options, UnconfirmedPolicy::Retry, invite).await?;
    let folder = match server {
        Some((cluster, address, name)) => {
            let (node, join) = (invitation.node_id, &invitation.join);
            let join = format!("join = \"{join}\"\n");
            let config = node_config(address, &name, ("id", node), &join);
            let folder = cluster.add_node(node, &address.to_string(), Some(&config));
            if folder.is_err() {
                // Nobody has the token. If this fails, the invitation expires.
                let remove = async |admin: AdminClient| admin.remove_member(node).await;
                let _ = ask_leader(options, UnconfirmedPolicy::Retry, remove).await;
            }
            Some(folder?)
        }
        None => None,
    };
    print_result(&InvitedNode { invitation, folder }, InvitedNode::text, options)
}

/// Checks that `ca` has the keys of the cluster that has just accepted the identity of this process.
fn check_authority(cluster: &ClusterFolder, ca: &Path) -> Result<()> {
    let Some(identity) = identity::get() else {
        return Err(CliError::input("the cluster has no keys, so a node with keys cannot join it")
            .hint("leave out --ca and --address"));
    };
    if cluster.is_trusted_by(&identity.folder)? {
        return Ok(());
    }
    Err(CliError::input(format!("--ca {} has the identities of another cluster", ca.display()))
        .hint(format!("name the directory in which {} was generated", identity.folder.display())))
}

/// Refuses the address of a member that runs, unless the new node replaces this member.
async fn check_address(
    address: &Host,
    replaces: Option<u64>,
    status: &Status,
    options: &GlobalArgs,
) -> Result<()> {
    let raft = address.with_port(RAFT_PORT);
    let members = status.members.iter().filter(|member| Some(member.id) != replaces);
    for member in members.filter(|member| member.raft.eq_ignore_ascii_case(&raft)) {
        let list = async |admin: AdminClient| admin.members().await;
        let seen = ask_leader(options, UnconfirmedPolicy::Retry, list).await?;
        if seen.iter().any(|seen| seen.id == member.id && seen.answers) {
            let node = member.id;
            let text = format!("node {node} runs at {address}");
            return Err(CliError::new(Exit::REFUSED, Slug::MembersRefused, text)
                .hint(format!("name the address of the new host, or add --replaces {node}")));
        }
    }
    Ok(())
}

impl InvitedNode {
    fn text(&self) -> String {
        let Invitation { join, valid_until, .. } = &self.invitation;
        match &self.folder {
            Some(folder) => format!(
                "{} has the identity and the configuration of the new node.\n\
                 Copy it to the new host, and start the node before {valid_until}.",
                folder.display()
            ),
            None => format!(
                "On the new host, with an empty data directory (for one node, until {valid_until}):\n  \
                 quorate serve --config quorate.toml --join {join}\n\
                 If systemd starts the node, write this into the table [cluster] of its quorate.toml:\n  \
                 join = \"{join}\""
            ),
        }
    }
}
