//! `quorate access add`: generates the identity of a new client or operator, and admits it.
//!
//! The secret key is on disk before its public key is sent, and stays there whatever happens next. So the command can
//! be repeated: it then reuses the key in the directory, and adds it to the cluster's list of clients if it is missing.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use quorate_admin_api::{AccessInfo, AccessRequest};
use quorate_core::access::Rights;
use quorate_network::identity::is_name;
use quorate_operator::access::{has_revoked_key, keys_of, refused};

use super::new_identity::{NewIdentity, print_admissions};
use crate::error::Result;
use crate::keys::client_folder::ClientFolder;
use crate::options::GlobalArgs;

pub(super) const HELP: &str = "\
The secret key stays in the directory, and only its public half is sent. If the command fails or is
interrupted, run it again: it uses the key that the directory has. With --service, all partitions
admit this one key.

Examples:
  quorate access add billing --out billing
  quorate access add reports --query-only --out reports
  quorate --service bank access add shop --out shop
  quorate access add alice --viewer --ca prod";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("certified").args(["operator", "viewer", "backup"]).requires("ca"))]
pub(crate) struct AddArgs {
    /// Name of the client or operator
    #[arg(value_parser = parse_name)]
    name: String,
    /// Directory to create for the identity; with --ca, the default is NAME in that directory
    #[arg(long, value_name = "DIR", required_unless_present = "ca")]
    out: Option<PathBuf>,
    /// A client that may not send commands
    #[arg(long, conflicts_with = "certified")]
    query_only: bool,
    /// An operator who may change the cluster
    #[arg(long)]
    operator: bool,
    /// An operator who may only look, and send queries
    #[arg(long)]
    viewer: bool,
    /// An operator who may only run `quorate backup run`
    #[arg(long)]
    backup: bool,
    /// Directory from `quorate identity new`, to sign the certificate of an operator
    #[arg(long, value_name = "DIR", requires = "certified")]
    ca: Option<PathBuf>,
    /// Allow a revoked name. The module takes the new client for the former one
    #[arg(long)]
    reuse_name: bool,
}

impl AddArgs {
    fn rights(&self) -> Rights {
        match self {
            Self { operator: true, .. } => Rights::Operator,
            Self { viewer: true, .. } => Rights::Viewer,
            Self { backup: true, .. } => Rights::Backup,
            Self { query_only: true, .. } => Rights::QueryOnly,
            _ => Rights::Client,
        }
    }

    /// Returns the directory of the new identity. The parser requires `--out` or `--ca`.
    fn directory(&self) -> PathBuf {
        match &self.out {
            Some(out) => out.clone(),
            None => self.ca.clone().unwrap_or_default().join(&self.name),
        }
    }
}

fn parse_name(text: &str) -> Result<String, String> {
    if !is_name(text) {
        return Err("expected 1 to 32 of a-z, 0-9 and -, beginning with a letter".to_owned());
    }
    if text.starts_with("node-") {
        return Err("names that begin with node- are for nodes".to_owned());
    }
    Ok(text.to_owned())
}

pub(super) async fn run(args: &AddArgs, options: &GlobalArgs) -> Result {
    // Admit the client to the *spares* too: the empty clusters that will become partitions in a split.
    let partitions = options.partitions_and_spares()?;
    options.check_lists_all_partitions().await?;
    let directory = args.directory();
    let identity = NewIdentity { name: &args.name, directory: &directory, ca: args.ca.as_deref() };
    // A `ClientFolder` is `directory` together with the public key of one cluster, so there is one for each partition.
    let folders = identity.folders(&partitions, options)?;
    // For each partition, `plan` gets its index and its current list of clients, and returns the change to make there.
    let plan = |index: usize, list: &AccessInfo| plan_addition(args, &folders[index], list);
    let description = identity.describe_admission();
    let confirmations = partitions.change_access(&description, plan).await?;
    let admissions = identity.admissions(&folders, args.rights(), confirmations)?;
    let no_advice = "";
    print_admissions(&admissions, no_advice, options)
}

/// Returns the change that the list of clients needs. Generates the identity in `folder` only if the name is free.
fn plan_addition(
    args: &AddArgs,
    folder: &ClientFolder,
    list: &AccessInfo,
) -> Result<AccessRequest> {
    let name = args.name.as_str();
    let admitted = keys_of(list, name);
    if let Some(own_key) = folder.existing_key(args.rights())?
        && admitted.iter().any(|key| key.public_key == own_key)
    {
        // An earlier attempt has succeeded, so the request is empty.
        return Ok(AccessRequest::default());
    }
    if !admitted.is_empty() {
        return Err(refused(format!("the cluster admits {name} already"))
            .hint("choose another name, or give it a new key with `quorate access rotate`"));
    }
    if has_revoked_key(list, name) && !args.reuse_name {
        let text = format!(
            "{name} was revoked; a new client with this name would get its sessions and its \
             rights in the module"
        );
        return Err(refused(text).hint("choose another name, or add --reuse-name"));
    }
    Ok(AccessRequest {
        add: vec![folder.find_or_create(args.rights())?],
        reuse_name: args.reuse_name,
        ..AccessRequest::default()
    })
}
