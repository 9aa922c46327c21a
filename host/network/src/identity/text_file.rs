//! Reads one file of an identity, and checks that other users cannot read a private key.
//!
//! An *identity* is a directory with the certificates and keys of a node, an operator or a client.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{FILE_BYTES_MAX, GENERATE_AGAIN, IdentityError};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secrecy {
    Public,
    /// Other users must not be able to read the file.
    Secret,
}

/// Returns the content of the file, with each line trimmed.
pub(super) fn read(
    directory: &Path,
    name: &str,
    secrecy: Secrecy,
) -> Result<String, IdentityError> {
    let path = directory.join(name);
    let fail = |problem: String, hint| IdentityError { file: path.clone(), problem, hint };
    let unreadable = |error: io::Error| {
        let hint = match error.kind() {
            io::ErrorKind::NotFound => "`quorate identity` generates this file",
            _ => "the user that runs Quorate must be able to read it",
        };
        fail(error.to_string(), hint)
    };

    let file = File::open(&path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if secrecy == Secrecy::Secret && !is_private(metadata.uid(), metadata.gid(), metadata.mode()) {
        let problem = format!("other users can read it (mode {:o})", metadata.mode() & 0o777);
        let hint = "run `chmod 600` for this file; if root owns it, its group may read it too \
                    (Kubernetes: `defaultMode: 0440`)";
        return Err(fail(problem, hint));
    }

    let mut bytes = Vec::new();
    // One byte beyond the limit shows that the file is too long.
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(fail(format!("longer than {FILE_BYTES_MAX} bytes"), GENERATE_AGAIN));
    }
    let text = quorate_runtime::text::decode(&bytes)
        .map_err(|problem| fail(format!("the file is {problem}"), "save the file as UTF-8"))?;
    // A PEM file that was pasted may be indented.
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// Returns true if a file with a private key may have this owner, group and mode.
fn is_private(owner: u32, group: u32, mode: u32) -> bool {
    const ROOT: u32 = 0;
    let forbidden_bits = if group == ROOT {
        // Users in the group root are trusted like the owner.
        0o007
    } else if owner == ROOT {
        // Root may let the group of the node read the file, as Kubernetes does with `fsGroup`.
        0o037
    } else {
        0o077
    };
    mode & forbidden_bits == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_may_read_a_private_key_only_if_root_owns_it() {
        // The arguments are the file's owner, group and mode. 0 is root.
        assert!(is_private(0, 2000, 0o440));
        assert!(is_private(1000, 2000, 0o600));
        assert!(!is_private(1000, 2000, 0o640));
        assert!(!is_private(0, 2000, 0o460));
        assert!(!is_private(0, 0, 0o444));
    }
}
