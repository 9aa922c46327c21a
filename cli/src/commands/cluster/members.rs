//! `quorate cluster token`, `remove`, `lead` and `drain`: change the members and the leader.

use std::path::{Path, PathBuf};

use quorate_node::admin::{Done, Drain, Invitation, MemberStatus, NewMember, Status};
use serde::Serialize;
use tokio::time::Instant;

use crate::args::identity::Host;
use crate::args::{DrainArgs, GlobalArgs, NodeArgs, TokenArgs};
use crate::client::http::{self, RequestError};
use crate::client::identity;
use crate::client::leader::{LeaderClient, UnconfirmedPolicy};
use crate::client::topology::discover;
use crate::commands::identity::{ClusterFolder, RAFT_PORT, node_config};
use crate::error::{CliError, Slug};
use crate::terminal::confirm::confirm;
use crate::terminal::output::{Exit, print_result};

const UNKNOWN_HINT: &str = "`quorate cluster status` shows the members";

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

pub(crate) async fn token(args: &TokenArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    // Check the arguments first, because a token reserves an id.
    let server = match (&args.ca, &args.address) {
        (Some(ca), Some(address)) => {
            let cluster = ClusterFolder::open(ca)?;
            let deadline = Instant::now() + options.timeout;
            let status: Status =
                discover(options, deadline).await?.get("/v1/status", deadline).await?;
            check_authority(&cluster, ca)?;
            check_address(address, args.replaces, &status, options).await?;
            Some((cluster, address, status.cluster_name))
        }
        _ => None,
    };
    let new = NewMember { replaces: args.replaces };
    // A repeated request makes another token. The first one then expires unused.
    let invitation: Invitation =
        post(options, "/v1/members", &new, UnconfirmedPolicy::Retry).await?;
    let folder = match server {
        Some((cluster, address, name)) => {
            let (node, join) = (invitation.node_id, &invitation.join);
            let join = format!("join = \"{join}\"\n");
            let config = node_config(address, &name, node, &join);
            let folder = cluster.add_node(node, &address.to_string(), Some(&config));
            if folder.is_err() {
                // Nobody has the token. If this fails, the invitation expires.
                let path = format!("/v1/members/{node}/remove");
                let _ = post::<Done>(options, &path, &(), UnconfirmedPolicy::Retry).await;
            }
            Some(folder?)
        }
        None => None,
    };
    print_result(&InvitedNode { invitation, folder }, InvitedNode::text, options)
}

/// Checks that `ca` has the keys of the cluster that has just accepted the identity of this process.
fn check_authority(cluster: &ClusterFolder, ca: &Path) -> Result<(), Box<CliError>> {
    let Some(identity) = identity::get() else {
        return Err(CliError::input("the cluster has no keys, so a node with keys cannot join it")
            .hint("leave out --ca and --address"));
    };
    if cluster.is_trusted_by(&identity.folder)? {
        return Ok(());
    }
    Err(CliError::input(format!("--ca {} has the keys of another cluster", ca.display()))
        .hint(format!("name the directory in which {} was made", identity.folder.display())))
}

/// Refuses the address of a member that runs, unless the new node replaces this member.
async fn check_address(
    address: &Host,
    replaces: Option<u64>,
    status: &Status,
    options: &GlobalArgs,
) -> Result<(), Box<CliError>> {
    let raft = address.with_port(RAFT_PORT);
    let members = status.members.iter().filter(|member| Some(member.id) != replaces);
    for member in members.filter(|member| member.raft.eq_ignore_ascii_case(&raft)) {
        let deadline = Instant::now() + options.timeout;
        let list = async |admin: String, deadline| http::get(&admin, "/v1/members", deadline).await;
        let seen: Vec<MemberStatus> =
            LeaderClient::new(options, deadline).request(UnconfirmedPolicy::Retry, list).await?;
        if seen.iter().any(|seen| seen.id == member.id && seen.answers) {
            let node = member.id;
            let text = format!("node {node} runs at {address}");
            return Err(CliError::new(Exit::REFUSED, Slug::MembersRefused, text)
                .hint(format!("name the address of the new server, or add --replaces {node}")));
        }
    }
    Ok(())
}

impl InvitedNode {
    fn text(&self) -> String {
        let Invitation { join, valid_until, .. } = &self.invitation;
        match &self.folder {
            Some(folder) => format!(
                "{} has the keys and the configuration of the new node.\n\
                 Copy it to the new server, and start the node before {valid_until}.",
                folder.display()
            ),
            None => format!(
                "On the new server, with an empty data directory (for one node, until {valid_until}):\n  \
                 quorate serve --config quorate.toml --join {join}\n\
                 If systemd starts the node, write this into the table [cluster] of its quorate.toml:\n  \
                 join = \"{join}\""
            ),
        }
    }
}

pub(crate) async fn remove(args: &NodeArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let node = args.node;
    confirm(&format!("node {node} leaves for good, and its data becomes useless"), options)?;
    let path = format!("/v1/members/{node}/remove");
    let done: Done = post(options, &path, &(), UnconfirmedPolicy::Unknown(UNKNOWN_HINT)).await?;
    print_result(&done, |_| format!("node {node} leaves the cluster"), options)
}

pub(crate) async fn lead(args: &NodeArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let node = args.node;
    let path = format!("/v1/members/{node}/lead");
    let done: Done = post(options, &path, &(), UnconfirmedPolicy::Retry).await?;
    print_result(&done, |_| format!("node {node} leads"), options)
}

pub(crate) async fn drain(args: &DrainArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let members = discover(options, deadline).await?.topology.members;
    let node = args.node;
    let member = members.iter().find(|member| member.node.0 == node).ok_or_else(|| {
        let text = format!("the cluster has no node {node}");
        CliError::new(Exit::REFUSED, Slug::MembersRefused, text).hint(UNKNOWN_HINT)
    })?;
    let drain = Drain { drained: !args.off };
    let drained: Result<Drain, RequestError> =
        http::post(&member.admin, "/v1/drain", &drain, deadline).await;
    let drained = drained.map_err(|error| match error {
        RequestError::Refused(_, error) => error.into(),
        error => CliError::new(
            Exit::UNREACHABLE,
            Slug::Unreachable,
            format!("node {node} does not answer at {}: {error}", member.admin),
        ),
    })?;
    let text = |drain: &Drain| {
        if drain.drained {
            format!("node {node} does not lead, until it restarts or `--off`")
        } else {
            format!("node {node} can lead again")
        }
    };
    print_result(&drained, text, options)
}

async fn post<T: serde::de::DeserializeOwned>(
    options: &GlobalArgs,
    path: &str,
    body: &impl serde::Serialize,
    unconfirmed: UnconfirmedPolicy,
) -> Result<T, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    LeaderClient::new(options, deadline).post(path, body, unconfirmed).await
}
