//! `quorate access rotate`: gives a client or an operator a second key, with the same name and rights.
//!
//! The command writes the secret key to disk before it sends the public key. So after a failure it can run again, and
//! finds the same key in the directory.
//!
//! The old key may come from the file `clients` in the identity of a node, instead of the replicated list of clients. A
//! line of that file says what a key may send, but not whether its owner is also an operator, who needs a certificate.
//! For an operator, the user must then add `--ca` and `--is-operator`.

use std::cell::Cell;
use std::path::PathBuf;

use clap::Args;
use quorate_admin_api::{AccessInfo, AccessRequest, KeyInfo, NewKey};
use quorate_core::access::Rights;
use quorate_node::access::KEYS_PER_NAME_MAX;
use quorate_operator::access::{keys_of, refused, unknown_name};

use super::new_identity::{NewIdentity, print_admissions};
use crate::error::{CliError, Result};
use crate::keys::client_folder::ClientFolder;
use crate::options::GlobalArgs;

pub(super) const HELP: &str = "\
Both keys work, until `quorate access revoke NAME --old-key`. If the command fails or is
interrupted, run it again: it uses the key that the directory has. With --service, all partitions
get this key.

Examples:
  quorate access rotate billing --out billing-2
  quorate access rotate alice --ca prod --out prod/alice-2";

#[derive(Debug, Args)]
pub(crate) struct RotateArgs {
    /// Name of the client or operator
    name: String,
    /// Directory to create for the new identity
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Directory from `quorate identity new`, if the name belongs to an operator
    #[arg(long, value_name = "DIR")]
    ca: Option<PathBuf>,
    /// Confirm that a name in the file `clients` belongs to an operator or viewer
    #[arg(long, requires = "ca")]
    is_operator: bool,
}

pub(super) async fn run(args: &RotateArgs, options: &GlobalArgs) -> Result {
    // A *spare* is a cluster that waits to become a partition. It must know the clients before the split.
    let partitions = options.partitions_and_spares()?;
    options.check_lists_all_partitions().await?;
    let name = args.name.as_str();
    let identity = NewIdentity { name, directory: &args.out, ca: args.ca.as_deref() };
    let folders = identity.folders(&partitions, options)?;

    // The output needs these two facts about the name. Both are placeholders until `plan` has seen its newest key.
    let rights = Cell::new(Rights::Client);
    let was_role_unknown = Cell::new(false);
    // `change_access` calls `plan` with the list of clients of each partition, and makes the change that it returns.
    let plan = |index: usize, list: &AccessInfo| -> Result<AccessRequest> {
        let keys = keys_of(list, name);
        let newest = keys.last().ok_or_else(|| unknown_name(name))?;
        rights.set(rights_of_successor(newest, args)?);
        if is_role_unknown(newest) {
            was_role_unknown.set(true);
        }
        plan_rotation(args, &folders[index], &keys, rights.get())
    };
    let description = identity.describe_admission();
    let confirmations = partitions.change_access(&description, plan).await?;

    let admissions = identity.admissions(&folders, rights.get(), confirmations)?;
    let may_be_operator = was_role_unknown.get() && args.ca.is_none();
    print_admissions(&admissions, &next_steps(name, may_be_operator), options)
}

/// `may_be_operator` is true if the new identity is that of a client, although `name` may belong to an operator.
fn next_steps(name: &str, may_be_operator: bool) -> String {
    let mut advice =
        format!("when nobody uses the old key: quorate access revoke {name} --old-key");
    if may_be_operator {
        advice += &format!(
            "\nThe new identity is that of a client. If {name} is an operator, revoke the name instead, and \
             add it again with --ca and --reuse-name."
        );
    }
    advice
}

/// Returns the change for a name that has these `keys`. Generates the identity only if the change is possible.
fn plan_rotation(
    args: &RotateArgs,
    directory: &ClientFolder,
    keys: &[&KeyInfo],
    rights: Rights,
) -> Result<AccessRequest> {
    let name = args.name.as_str();
    if let Some(key_on_disk) = directory.existing_key(rights)? {
        if let [_, newer] = keys
            && newer.public_key == key_on_disk
        {
            // The newer of two keys is the one in the directory, so an earlier attempt has succeeded.
            return Ok(AccessRequest::default());
        }
        if keys.iter().any(|key| key.public_key == key_on_disk) {
            let text = format!("{} has the present key of {name}", args.out.display());
            return Err(refused(text).hint("name a new directory with --out"));
        }
    }
    if keys.len() >= KEYS_PER_NAME_MAX {
        return Err(refused(format!("{name} has two keys already"))
            .hint(format!("first run `quorate access revoke {name} --old-key`")));
    }

    let mut add = Vec::new();
    // Nodes ignore the file `clients` for a name that is in the replicated list. So an old key from that file is added
    // to the list too, or it would stop working.
    for key in keys.iter().filter(|key| key.from == KeyInfo::FROM_FILE) {
        add.push(NewKey {
            name: key.name.clone(),
            public_key: key.public_key.clone(),
            rights: key.rights.clone(),
        });
    }
    add.push(directory.find_or_create(rights)?);
    Ok(AccessRequest { add, ..AccessRequest::default() })
}

/// Returns true for a line of the file `clients` that fits both a client and an operator.
fn is_role_unknown(key: &KeyInfo) -> bool {
    matches!(Rights::from_name(&key.rights), Some(Rights::FileCommandQuery | Rights::FileQuery))
}

/// Returns the rights of the key that follows `old`. With `--ca`, the new identity is that of an operator.
fn rights_of_successor(old: &KeyInfo, args: &RotateArgs) -> Result<Rights> {
    let name = &old.name;
    let Some(old_rights) = Rights::from_name(&old.rights) else {
        return Err(refused(format!("this release does not know the rights of {name}")));
    };
    if args.ca.is_none() {
        return as_client(old_rights).ok_or_else(|| {
            CliError::input(format!("{name} is an operator, and needs a new certificate"))
                .hint("add --ca with the directory from `quorate identity new`")
        });
    }
    if is_role_unknown(old) && !args.is_operator {
        let text = format!("the file `clients` does not say whether {name} is an operator");
        return Err(CliError::input(text)
            .hint("for an operator, add --is-operator; for a client, leave out --ca"));
    }
    as_operator(old_rights)
        .ok_or_else(|| CliError::input(format!("{name} is not an operator")).hint("leave out --ca"))
}

/// Returns the rights of a client that had `rights`. `None` if only an operator can have them.
/// The variants `File...` are the rights in a line of the file `clients`.
fn as_client(rights: Rights) -> Option<Rights> {
    match rights {
        Rights::Client | Rights::FileCommandQuery => Some(Rights::Client),
        Rights::QueryOnly | Rights::FileQuery => Some(Rights::QueryOnly),
        Rights::FileCommand => Some(Rights::FileCommand),
        Rights::Operator | Rights::Viewer | Rights::Backup | Rights::FileBackup => None,
    }
}

/// Returns the rights of an operator who had `rights`. `None` if only a client can have them.
fn as_operator(rights: Rights) -> Option<Rights> {
    match rights {
        Rights::Operator | Rights::FileCommandQuery => Some(Rights::Operator),
        Rights::Viewer | Rights::FileQuery => Some(Rights::Viewer),
        Rights::Backup | Rights::FileBackup => Some(Rights::Backup),
        Rights::Client | Rights::QueryOnly | Rights::FileCommand => None,
    }
}
