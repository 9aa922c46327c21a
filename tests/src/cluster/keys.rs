//! The identities of a secure test cluster.
//!
//! The operator `viewer` and the client `billing` are in the nodes' file `clients`, so that the cluster's own list starts
//! empty. The CLI generates no such identities, so this file does.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_zmtp::curve::SecretKey;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

/// Generates the directory `keys` in `folder`, with the seats 1 to `nodes`, the operators `admin` and `viewer`, and the
/// client `billing`.
pub(super) fn create_keys(binary: &Path, folder: &Path, nodes: u16) -> Result<()> {
    let mut command = Command::new(binary);
    command.args(["identity", "new", "keys"]).current_dir(folder);
    // The command wants a different host for each node, although all of them listen on 127.0.0.1.
    command.args((1..=nodes).map(|node| format!("--host=127.0.0.{node}")));
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));

    let keys = folder.join("keys");
    let mut clients = fs::read_to_string(keys.join("clients"))?;
    clients += &generate_identity(&keys, &keys.join("viewer"), "viewer", Some("viewer"))?;
    clients += &generate_identity(&keys, &keys.join("billing"), "billing", None)?;
    fs::write(keys.join("clients"), &clients)?;
    for node in 1..=nodes {
        fs::write(keys.join(format!("seat-{node}/clients")), &clients)?;
    }
    Ok(())
}

/// Creates `directory` with an identity for the cluster of the directory `keys`. Returns the line that admits it in a
/// file `clients`. With a `role`, `admin` or `viewer`, it is an operator whose certificate names no CURVE key.
///
/// # Errors
/// Returns an error if a file cannot be read or created.
pub fn generate_identity(
    keys: &Path,
    directory: &Path,
    name: &str,
    role: Option<&str>,
) -> Result<String> {
    fs::create_dir(directory)?;
    let write = |file: &str, text: &str| {
        let path = directory.join(file);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        writeln!(file, "{}", text.trim_end())
    };
    let read = |file: &str| fs::read_to_string(keys.join(file));
    let key = SecretKey::generate();
    write("curve.key", &key.to_string())?;
    write("token", &key.to_bytes().map(|byte| format!("{byte:02x}")).concat())?;
    write("cluster.pub", &read("cluster.pub")?)?;
    if let Some(role) = role {
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "Quorate cluster");
        let issuer = Issuer::new(authority, KeyPair::from_pem(&read("ca.key")?)?);
        let tls_key = KeyPair::generate()?;
        let params = CertificateParams::new([format!("{name}.{role}")])?;
        write("tls.crt", &params.signed_by(&tls_key, &issuer)?.pem())?;
        write("tls.key", &tls_key.serialize_pem())?;
        write("ca.crt", &read("ca.crt")?)?;
    }
    let rights = if role == Some("viewer") { "query" } else { "command,query" };
    Ok(format!("{name} {} {rights}\n", key.public_key()))
}
