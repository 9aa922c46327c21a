//! `quorate access add` and `rotate`. The secret key is on disk before the cluster hears of it, and stays there
//! whatever happens next. So both commands can be repeated.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use quorate_admin_api::{AccessInfo, AccessRequest, KeyInfo, NewKey};
use quorate_core::access::Rights;
use quorate_node::access::KEYS_PER_NAME_MAX;
use serde::Serialize;

use super::change::{Confirmed, change};
use super::{is_revoked, keys_of, refused, unknown_name};
use crate::commands::identity::parse_name;
use crate::error::{CliError, Result};
use crate::keys::client_folder::ClientFolder;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(super) const ADD_HELP: &str = "\
The secret key stays in the directory, and only its public half is sent. If the command fails or is
interrupted, run it again: it uses the key that the directory has.

Examples:
  quorate access add billing --out billing
  quorate access add reports --query-only --out reports
  quorate access add alice --viewer --ca prod";

pub(super) const ROTATE_HELP: &str = "\
Both keys work, until `quorate access revoke NAME --old-key`. If the command fails or is interrupted,
run it again: it uses the key that the directory has.

Examples:
  quorate access rotate billing --out billing-2
  quorate access rotate alice --ca prod --out prod/alice-2";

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

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    /// Name of the client or operator
    name: String,
    /// Directory to create for the new identity
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Directory from `quorate identity new`, if the name is that of an operator
    #[arg(long, value_name = "DIR")]
    ca: Option<PathBuf>,
    /// Confirm that a name of the file `clients` is that of an operator or viewer
    #[arg(long, requires = "ca")]
    is_operator: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct NewIdentity<'a> {
    name: &'a str,
    rights: String,
    identity: &'a Path,
    public_key: String,
    #[serde(flatten)]
    confirmed: Confirmed,
}

pub(super) async fn add(args: &AddArgs, options: &GlobalArgs) -> Result {
    let name = args.name.as_str();
    let rights = match args {
        AddArgs { operator: true, .. } => Rights::Operator,
        AddArgs { viewer: true, .. } => Rights::Viewer,
        AddArgs { backup: true, .. } => Rights::Backup,
        AddArgs { query_only: true, .. } => Rights::QueryOnly,
        _ => Rights::Client,
    };
    let path = args.out.clone().unwrap_or_else(|| args.ca.clone().unwrap_or_default().join(name));
    let folder = ClientFolder::new(&path, name, args.ca.as_deref())?;
    let plan = async |list: &AccessInfo| {
        let own = folder.existing_key(rights)?;
        match &keys_of(list, name)[..] {
            keys if is_among(own.as_ref(), keys) => Ok(AccessRequest::default()),
            [_, ..] => Err(refused(format!("the cluster admits {name} already"))
                .hint("choose another name, or give it a new key with `quorate access rotate`")),
            [] if is_revoked(list, name) && !args.reuse_name => Err(refused(format!(
                "{name} was revoked; a new client with this name would get its sessions and its \
                 rights in the module"
            ))
            .hint("choose another name, or add --reuse-name")),
            [] => Ok(AccessRequest {
                add: vec![new_key(&folder, name, rights)?],
                reuse_name: args.reuse_name,
                ..AccessRequest::default()
            }),
        }
    };
    let confirmed = change(&done(name, &path), options, plan).await?;
    print_identity(new_key(&folder, name, rights)?, &path, confirmed, "", options)
}

pub(super) async fn rotate(args: &RotateArgs, options: &GlobalArgs) -> Result {
    let name = args.name.as_str();
    let folder = ClientFolder::new(&args.out, name, args.ca.as_deref())?;
    let (mut rights, mut is_role_unknown) = (Rights::Client, false);
    let plan = async |list: &AccessInfo| {
        let keys = keys_of(list, name);
        let old = keys.last().ok_or_else(|| unknown_name(name))?;
        rights = rotated(old, args)?;
        let of_file = Rights::from_name(&old.rights);
        is_role_unknown |= matches!(of_file, Some(Rights::FileCommandQuery | Rights::FileQuery));
        let own = folder.existing_key(rights)?;
        match &keys[..] {
            [_, newer] if is_among(own.as_ref(), &[*newer]) => return Ok(AccessRequest::default()),
            _ if is_among(own.as_ref(), &keys) => {
                let text = format!("{} has the present key of {name}", args.out.display());
                return Err(refused(text).hint("name a new directory with --out"));
            }
            _ if keys.len() >= KEYS_PER_NAME_MAX => {
                return Err(refused(format!("{name} has two keys already"))
                    .hint(format!("first run `quorate access revoke {name} --old-key`")));
            }
            _ => {}
        }
        // The list is about to decide for this name, so it must take over the key of the file.
        let of_file = keys.iter().filter(|key| key.from == KeyInfo::FROM_FILE).map(|key| NewKey {
            name: key.name.clone(),
            public_key: key.public_key.clone(),
            rights: key.rights.clone(),
        });
        let add = of_file.chain([new_key(&folder, name, rights)?]).collect();
        Ok(AccessRequest { add, ..AccessRequest::default() })
    };
    let confirmed = change(&done(name, &args.out), options, plan).await?;
    let mut next =
        format!("\nwhen nobody uses the old key: quorate access revoke {name} --old-key");
    if is_role_unknown && args.ca.is_none() {
        next += &format!(
            "\nThe new identity is that of a client. If {name} is an operator, revoke the name instead, and \
             add it again with --ca and --reuse-name."
        );
    }
    print_identity(new_key(&folder, name, rights)?, &args.out, confirmed, &next, options)
}

/// Returns the rights of the key that succeeds `old`. A line of the file does not tell a client from an operator.
fn rotated(old: &KeyInfo, args: &RotateArgs) -> Result<Rights> {
    use Rights::*;
    let name = &old.name;
    match (Rights::from_name(&old.rights), args.ca.is_some()) {
        (Some(FileCommandQuery | FileQuery), true) if !args.is_operator => Err(CliError::input(
            format!("the file `clients` does not say whether {name} is an operator"),
        )
        .hint("for an operator, add --is-operator; for a client, leave out --ca")),
        (Some(Client | FileCommandQuery), false) => Ok(Client),
        (Some(QueryOnly | FileQuery), false) => Ok(QueryOnly),
        (Some(FileCommand), false) => Ok(FileCommand),
        (Some(Operator | FileCommandQuery), true) => Ok(Operator),
        (Some(Viewer | FileQuery), true) => Ok(Viewer),
        (Some(Backup | FileBackup), true) => Ok(Backup),
        (Some(Operator | Viewer | Backup | FileBackup), false) => {
            Err(CliError::input(format!("{name} is an operator, and needs a new certificate"))
                .hint("add --ca with the directory from `quorate identity new`"))
        }
        (Some(Client | QueryOnly | FileCommand), true) => {
            Err(CliError::input(format!("{name} is not an operator")).hint("leave out --ca"))
        }
        (None, _) => Err(refused(format!("this release does not know the rights of {name}"))),
    }
}

fn is_among(own: Option<&String>, keys: &[&KeyInfo]) -> bool {
    keys.iter().any(|key| Some(&key.public_key) == own)
}

/// Returns the key of the folder, which is created if necessary.
fn new_key(folder: &ClientFolder, name: &str, rights: Rights) -> Result<NewKey> {
    let public_key = folder.existing_key(rights)?.map_or_else(|| folder.create(rights), Ok)?;
    Ok(NewKey { name: name.to_owned(), public_key, rights: rights.name().to_owned() })
}

fn done(name: &str, path: &Path) -> String {
    format!("the cluster admits {name} with the identity in {}", path.display())
}

fn print_identity(
    NewKey { name, public_key, rights }: NewKey,
    identity: &Path,
    confirmed: Confirmed,
    next: &str,
    options: &GlobalArgs,
) -> Result {
    let text = |new: &NewIdentity<'_>| {
        format!(
            "{} has the identity of {name} ({}), with the public key {}\nadmitted on {}{next}",
            identity.display(),
            new.rights,
            new.public_key,
            new.confirmed.nodes()
        )
    };
    print_result(
        &NewIdentity { name: &name, rights, identity, public_key, confirmed },
        text,
        options,
    )
}
