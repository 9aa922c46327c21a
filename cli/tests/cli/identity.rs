//! Tests `quorate identity`, which generates the keys and files that the nodes and the first operator need.
//!
//! No cluster runs. Most tests start with the directory `prod`, which has the identities for two seats. Some also
//! test how `config check` and `snapshot restore` report bad files.
//!
//! An *identity* is a directory with the keys of one node, operator or client. The file `clients` lists the public keys
//! that a node admits. A *seat* is a numbered position in a cluster, which a configuration can name instead of a node
//! id.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Runs `quorate` in `folder`. Returns its output, or its errors if it fails.
fn quorate(folder: &Path, arguments: &str) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments.split(' '))
        .current_dir(folder)
        .env_clear()
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Generates the keys of a cluster with two seats, in `prod` below the returned directory.
fn new_cluster() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    quorate(folder.path(), "identity new prod --host 10.0.0.1 --host fd00::2").unwrap();
    folder
}

/// Returns the text of every file below `folder`, by its relative path. Checks that only the owner can read them.
fn read_private_files(folder: &Path) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        let mode = path.metadata().unwrap().permissions().mode() & 0o777;
        if path.is_dir() {
            assert_eq!(mode, 0o700, "{name}");
            for (file, text) in read_private_files(&path) {
                files.insert(format!("{name}/{file}"), text);
            }
        } else {
            assert_eq!(mode, 0o600, "{name}");
            files.insert(name, fs::read_to_string(path).unwrap());
        }
    }
    files
}

/// Returns the name and the rights from each line `NAME PUBLIC-KEY RIGHTS` of a file `clients`.
fn rights(clients: &str) -> Vec<(&str, &str)> {
    let lines = clients.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| (line.split(' ').next().unwrap(), line.rsplit(' ').next().unwrap())).collect()
}

#[test]
fn git_ignores_each_directory_with_a_key() {
    let folder = new_cluster();
    for line in [
        "identity new seats --host 10.0.0.1",
        "identity seat seats 2 --host 10.0.0.2",
        "identity new pods --kubernetes orders.shop --seats 3",
    ] {
        quorate(folder.path(), line).unwrap();
    }
    let files = read_private_files(folder.path());
    assert!(files.contains_key("seats/seat-2/tls.key"));
    for file in files.keys() {
        let (directory, _) = file.rsplit_once('/').unwrap();
        assert!(files[&format!("{directory}/.gitignore")].lines().any(|line| line == "*"));
    }
}

#[test]
fn seats_wait_for_the_command_and_keep_their_certificates_after_a_renewal() {
    let folder = new_cluster();
    let run = |arguments: &str| quorate(folder.path(), arguments);
    // The directory of this second cluster is called `seats`.
    run("identity new seats --host 10.0.0.1 --host db.example").unwrap();
    run("identity seat seats 4 --host 10.0.0.4").unwrap();
    run("identity renew seats").unwrap();

    // After the renewal, the configuration of a seat is still valid. It waits for `cluster form`.
    let check = |seat| run(&format!("config check --config seats/seat-{seat}/quorate.toml"));
    assert_eq!(check(2).unwrap(), "ok: seat 2\n");
    let files = read_private_files(folder.path());
    assert!(files["seats/seat-1/quorate.toml"].contains("form = false"));

    // A certificate fits only its own seat.
    let config = folder.path().join("seats/seat-4/quorate.toml");
    fs::write(config, &files["seats/seat-1/quorate.toml"]).unwrap();
    assert!(check(4).unwrap_err().contains("this is seat 1, but the certificate is for"));
}

#[test]
fn new_cluster_takes_the_settings_of_an_old_one_but_not_its_addresses() {
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &str| quorate(folder.path(), arguments);
    let old = r#"
        node = { id = 7, data-dir = "/old" }
        security = { identity = "/old", plain-clients = true }
        listen = { advertise-client = "tcp://10.0.0.1:8400", leader-proxy = "tcp://10.0.0.1:7405" }
        http = { visitors = true, origins = ["https://bank.example"] }
        users = { issuer = "https://login.example", audience = "bank", keys = "provider.json" }
        genesis.module = "./bank.wasm"
    "#;
    fs::write(folder.path().join("old.toml"), old).unwrap();
    let new = "identity new new --host 10.0.2.1 --host 10.0.2.2 --config-from old.toml";

    // A missing file is noticed before anything is written.
    assert!(run(new).unwrap_err().contains("provider.json"));
    fs::write(folder.path().join("provider.json"), "the keys").unwrap();
    run(new).unwrap();

    let files = read_private_files(&folder.path().join("new"));
    assert_eq!(files["seat-2/jwks.json"], "the keys");
    let config = &files["seat-2/quorate.toml"];
    for line in [
        "visitors = true",
        "plain-clients = true",
        r#"audience = "bank""#,
        r#"keys = "jwks.json""#,
        r#"leader-proxy = "tcp://0.0.0.0:7405""#,
        r#"module = "kv""#,
    ] {
        assert!(config.lines().any(|other| other == line), "{line}: {config}");
    }
    assert!(!config.contains("10.0.0.1") && !config.contains("/old"), "{config}");
}

#[test]
fn hosts_get_seats_and_open_ports() {
    let folder = new_cluster();
    let run = |arguments: &str| quorate(folder.path(), arguments);
    let steps = run("identity new new --host 10.0.0.1 --host db.example").unwrap();
    assert!(steps.contains("new/seat-1") && steps.contains("quorate cluster form"), "{steps}");
    run("identity seat new 3 --host 10.0.0.3 --config-from new/seat-1/quorate.toml").unwrap();

    let files = read_private_files(folder.path());
    let has_line = |directory: &str, line: &str| {
        files[&format!("{directory}/quorate.toml")].lines().any(|other| other == line)
    };
    let http = r#"http = "0.0.0.0:7450""#;
    let health = r#"health = "0.0.0.0:7403""#;
    for line in ["seats-only = true", http, health] {
        assert!(has_line("new/seat-2", line) && has_line("new/seat-3", line), "{line}");
    }
    assert!(has_line("new/seat-2", "form = false"));
    for seat in 1..=3 {
        let checked = run(&format!("config check --config new/seat-{seat}/quorate.toml"));
        assert_eq!(checked.unwrap(), format!("ok: seat {seat}\n"));
    }

    // `1000=a` asks for seat 1000. `--seats` is only for Kubernetes.
    assert!(run("identity new far --host 1000=a").unwrap_err().contains("the last seat is 999"));
    assert!(run("identity new both --host a --seats 2").is_err());
}

#[test]
fn renewal_warns_of_a_node_that_has_moved_to_a_seat() {
    let folder = new_cluster();
    // The host of node 2 gets a seat, so it now has two identities.
    let prod = folder.path().join("prod");
    fs::rename(prod.join("seat-2"), prod.join("node-2")).unwrap();
    quorate(folder.path(), "identity seat prod 2 --host fd00::2").unwrap();
    let mut renew = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output =
        renew.args(["identity", "renew", "prod"]).current_dir(folder.path()).output().unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(warnings.contains("both node-2 and seat-2 exist"), "{warnings}");
    assert!(!warnings.contains("seat-1"), "{warnings}");
}

#[test]
fn each_identity_has_the_files_that_it_needs() {
    let folder = new_cluster();
    let files = read_private_files(&folder.path().join("prod"));
    let names: Vec<&str> = files.keys().map(String::as_str).collect();
    let top_level = ["ca.crt", "ca.key", "clients", "cluster.pub", "curve.key"];
    let node = ["ca.crt", "clients", "curve.key", "quorate.toml", "tls.crt", "tls.key"];
    let operator = ["ca.crt", "cluster.pub", "curve.key", "tls.crt", "tls.key", "token"];
    let mut expected = top_level.map(str::to_owned).to_vec();
    for id in ["seat-1", "seat-2"] {
        expected.extend(node.map(|name| format!("{id}/{name}")));
    }
    expected.extend(operator.map(|name| format!("admin/{name}")));
    for directory in ["", "seat-1/", "seat-2/", "admin/"] {
        expected.push(format!("{directory}.gitignore"));
    }
    expected.sort();
    assert_eq!(names, expected);
    // The files of a node are valid, and its copies equal the files at the top.
    quorate(folder.path(), "config check --config prod/seat-2/quorate.toml").unwrap();
    assert_eq!(files["seat-1/curve.key"], files["curve.key"]);
    assert_eq!(files["seat-2/clients"], files["clients"]);
    assert_eq!(rights(&files["clients"]), [("admin", "command,query")]);
}

#[test]
fn keys_are_never_replaced() {
    let folder = new_cluster();
    let before = read_private_files(folder.path());
    for arguments in ["identity new prod --host 10.0.0.1", "identity seat prod 2"] {
        let error = quorate(folder.path(), arguments).unwrap_err();
        assert!(error.starts_with("error[identity-exists]: "), "{arguments}: {error}");
    }
    assert_eq!(read_private_files(folder.path()), before);
}

#[test]
fn nodes_can_have_the_ids_of_an_existing_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let twice = quorate(folder.path(), "identity new prod --host a --host 1=b").unwrap_err();
    assert!(twice.contains("two hosts have seat 1"), "{twice}");
    quorate(folder.path(), "identity new prod --host 5=a --host 8=b --host c").unwrap();
    // The host without a seat gets the next one after 8.
    for id in [5, 8, 9] {
        // A node that has no seat yet can use the certificate of its seat.
        let config = folder.path().join(format!("prod/seat-{id}/quorate.toml"));
        let text = fs::read_to_string(&config).unwrap().replace("seats-only = true", "");
        fs::write(config, text.replace("\nseat = ", "\nid = ")).unwrap();
        let check = format!("config check --config prod/seat-{id}/quorate.toml");
        assert_eq!(quorate(folder.path(), &check).unwrap(), format!("ok: node {id}\n"));
    }
}

#[test]
fn config_check_finds_what_a_start_would_find() {
    // Each case replaces `old` with `new` in a file of seat 1.
    for (file, old, new, expected) in [
        ("clients", "command,query", "write", "\"write\" is not a right"),
        ("tls.key", "PRIVATE", "PUBLIC", "no private key"),
        ("quorate.toml", "identity = \".\"", "identity = \"../seat-2\"", "this is seat 1, but"),
        ("quorate.toml", "module = \"kv\"", "module = \"./no.wasm\"", "cannot be read"),
        ("quorate.toml", "module = \"kv\"", "module = \"prod/ca.crt\"", "is refused"),
        ("quorate.toml", "[node]", "[log]\nfilter = \"a=loud\"\n[node]", "log.filter"),
        ("quorate.toml", "[node]", "[node]\ndata-dir = \"prod/ca.crt/d\"", "is not a directory"),
    ] {
        let folder = new_cluster();
        let file = folder.path().join("prod/seat-1").join(file);
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
        let checked = quorate(folder.path(), "config check --config prod/seat-1/quorate.toml");
        assert!(checked.as_ref().is_err_and(|error| error.contains(expected)), "{checked:?}");
    }
}

#[test]
fn config_check_warns_of_a_setting_without_an_effect() {
    let folder = tempfile::tempdir().unwrap();
    // `plain-clients` has an effect only in a cluster with an identity. The lines of the configuration file `c` end
    // with a bare carriage return, which must be accepted too.
    fs::write(folder.path().join("c"), "[security]\rplain-clients = true\r").unwrap();
    let json = quorate(folder.path(), "config check --config c -o json").unwrap();
    assert!(json.starts_with(r#"{"ok":true,"warnings":["security.plain-clients has no"#), "{json}");
}

#[test]
fn restore_names_what_it_got_instead_of_a_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let config = "[node]\ndata-dir = 'data'\n[listen]\nclient = 'tcp://127.0.0.1:0'\n\
                  raft = 'tcp://127.0.0.1:0'\nadmin = '127.0.0.1:0'\n";
    fs::write(folder.path().join("c"), config).unwrap();
    // The first bytes of a gzip file.
    fs::write(folder.path().join("s.gz"), b"\x1f\x8b\x08\0").unwrap();
    // `c` is the configuration file, and `-` is standard input, which is empty.
    for (file, expected) in
        [("s.gz", "compressed with gzip"), ("c", "not a snapshot"), ("-", "input: it is empty")]
    {
        let error = quorate(folder.path(), &format!("snapshot restore {file} --config c"));
        assert!(error.as_ref().is_err_and(|error| error.contains(expected)), "{error:?}");
    }

    // After a failed restore, the node refuses to start with empty data.
    let error = quorate(folder.path(), "serve --config c").unwrap_err();
    assert!(error.contains("a restore failed or was interrupted"), "{error}");
}

#[test]
fn expired_certificate_of_an_operator_is_named() {
    let folder = new_cluster();
    let prod = folder.path().join("prod");
    let key =
        |file| rcgen::KeyPair::from_pem(&fs::read_to_string(prod.join(file)).unwrap()).unwrap();

    // Give the operator a certificate that expired in 2020, signed by the cluster's authority. The name
    // `admin.admin` is the operator `admin` with the role of an administrator.
    let mut authority = rcgen::CertificateParams::default();
    authority.distinguished_name.push(rcgen::DnType::CommonName, "Quorate cluster");
    let mut params = rcgen::CertificateParams::new(["admin.admin".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let expired =
        params.signed_by(&key("admin/tls.key"), &rcgen::Issuer::new(authority, key("ca.key")));
    fs::write(prod.join("admin/tls.crt"), expired.unwrap().pem()).unwrap();

    // The CLI reports this before it connects.
    let status = "cluster status --identity prod/admin --endpoints tcp://127.0.0.1:1";
    let error = quorate(folder.path(), status).unwrap_err();
    assert!(error.contains("the certificate prod/admin/tls.crt has expired"), "{error}");
}

#[test]
fn command_that_cannot_finish_changes_no_file() {
    // Each case damages a file that the command needs: it replaces the text, or with `None` deletes the file.
    // A file of 20 MiB is too long to be read.
    for (command, file, text) in [
        ("identity renew prod", "admin/tls.key", None),
        ("identity renew prod", "seat-2/tls.crt", Some("no certificate".to_owned())),
        ("identity seat prod 3", "ca.crt", None),
        ("identity seat prod 3", "clients", Some("#".repeat(20 << 20))),
    ] {
        let folder = new_cluster();
        let prod = folder.path().join("prod");
        let path = prod.join(file);
        match text {
            Some(text) => fs::write(&path, text).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        let before = read_private_files(&prod);
        let error = quorate(folder.path(), command).unwrap_err();
        assert!(error.contains(file), "{command}: {error}");
        assert!(read_private_files(&prod) == before, "{command} has changed files");
    }
}
