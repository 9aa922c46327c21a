//! Loads configurations from temporary files and variables, and checks the values or the error messages.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::{env, fs};

use super::*;

/// Compares a text with a file in `snapshots/` that is named after the test.
macro_rules! golden {
    ($text:expr) => {
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!($text) })
    };
}

/// Loads `text` as the file `quorate.toml`, with `variables` over it.
fn load_text(text: &[u8], variables: &[(&str, &str)]) -> Result<Loaded, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.toml");
    fs::write(&path, text).unwrap();
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    let loaded = environment(variables)
        .and_then(|overrides| load(&Layers { file: Some(path.clone()), overrides }));
    // Loading must create no files, so the configuration is still the only one.
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    // Remove the temporary directory from the message, so that it is the same in every run.
    let prefix = format!("{}/", directory.path().display());
    loaded.map_err(|error| error.to_string().replace(&prefix, ""))
}

/// A configuration that must be refused: a title, the text of the file, and environment variables with their values.
type Refused<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// Returns the error message of each configuration.
fn refusals(configurations: &[Refused<'_>]) -> String {
    let mut shown = String::new();
    for (title, text, variables) in configurations {
        let error = load_text(text.as_bytes(), variables).expect_err(title);
        writeln!(shown, "## {title}\n{error}\n").unwrap();
    }
    shown
}

#[test]
fn default_file_documents_every_key_with_its_default() {
    assert_eq!(toml::from_str::<Config>(DEFAULT_TOML).unwrap(), Config::default());
    let loaded = load_text(DEFAULT_TOML.as_bytes(), &[]).unwrap();
    for setting in loaded.settings() {
        let key = setting.key.rsplit('.').next().unwrap();
        let line = format!("\n{key} = ");
        assert!(DEFAULT_TOML.contains(&line), "{} is not in default.toml", setting.key);
        assert!(matches!(setting.origin, Origin::File(_)), "{setting:?}");
    }
    // Keys without a default are commented out.
    for optional in [
        "id",
        "name",
        "memory",
        "leader-proxy",
        "advertise-raft",
        "advertise-client",
        "advertise-admin",
        "health",
        "http",
        "identity",
        "issuer",
        "audience",
        "keys",
    ] {
        assert!(DEFAULT_TOML.contains(&format!("\n# {optional} = ")), "{optional}");
    }
}

#[test]
fn documentation_shows_the_default_file() {
    let update = "QUORATE_UPDATE_DOCS=1 cargo test -p quorate-node --lib documentation_shows";
    let page = format!(
        "# Configuration\n\n\
         <!-- Generated from `host/node/src/config/default.toml`. Do not edit; run `{update}`. -->\n\n\
         `quorate config default` prints this file.\n\n\
         ```toml\n{DEFAULT_TOML}```\n"
    );
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    if env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let is_current = fs::read_to_string(&path).unwrap() == page;
    assert!(is_current, "docs/reference/configuration.md is out of date; run `{update}`");
}

#[test]
fn written_configuration_reads_the_same() {
    let config = Config::default();
    assert_eq!(toml::from_str::<Config>(&toml::to_string(&config).unwrap()).unwrap(), config);
}

#[test]
fn empty_file_has_the_defaults() {
    assert_eq!(load_text(b"", &[]).unwrap().config, Config::default());
}

#[test]
fn malformed_files_are_refused_with_line_and_caret() {
    golden!(refusals(&[
        ("unknown key", "[raft]\nheartbeat-intervall = \"50ms\"\n", &[]),
        ("unknown table", "[rafts]\n", &[]),
        ("wrong type", "[node]\nid = \"one\"\n", &[]),
        ("boolean as text", "[listen]\ninsecure = \"yes\"\n", &[]),
        ("negative id", "[node]\nid = -1\n", &[]),
        ("negative timeout", "[genesis]\nsession-timeout = \"-5s\"\n", &[]),
        ("duration without unit", "[raft]\nheartbeat-interval = 200\n", &[]),
        ("size without unit", "[raft]\nlog-keep = \"256\"\n", &[]),
        ("size as number", "[genesis]\ncommand-max = 1048576\n", &[]),
        ("no range", "[raft]\nelection-timeout = \"1s\"\n", &[]),
        ("no scheme", "[listen]\nclient = \"127.0.0.1:7400\"\n", &[]),
        ("port out of range", "[listen]\nadmin = \"127.0.0.1:70000\"\n", &[]),
        ("unknown module", "[genesis]\nmodule = \"kvv\"\n", &[]),
        ("duplicate node id", "[cluster.peers]\n1 = \"tcp://a:1\"\n1 = \"tcp://b:1\"\n", &[]),
        ("same id written twice", "[cluster.peers]\n1 = \"tcp://a:1\"\n01 = \"tcp://b:1\"\n", &[]),
        ("peer without port", "[cluster.peers]\n1 = \"tcp://node-1\"\n", &[]),
        ("table twice", "[node]\nid = 1\n[node]\n", &[]),
        ("not TOML", "[node\n", &[]),
        ("tab and umlaut before", "[node]\n\tname = \"ä\"\tid = 1\n", &[]),
    ]));
}

/// Also covers values that are out of bounds.
#[test]
fn contradictions_are_refused_with_line_and_caret() {
    golden!(refusals(&[
        (
            "election not above two heartbeats",
            "[raft]\nheartbeat-interval = \"500ms\"\nelection-timeout = \"1s..2s\"\n",
            &[],
        ),
        ("only the heartbeat is given", "[raft]\nheartbeat-interval = \"1s\"\n", &[]),
        ("range backwards", "[raft]\nelection-timeout = \"2s..1s\"\n", &[]),
        ("zero heartbeat", "[raft]\nheartbeat-interval = \"0s\"\n", &[]),
        ("zero session timeout", "[genesis]\nsession-timeout = \"0s\"\n", &[]),
        (
            "session timeout above its maximum",
            "[genesis]\nsession-timeout = \"2h\"\nsession-timeout-max = \"1h\"\n",
            &[],
        ),
        (
            "duplicate address",
            "[cluster.peers]\n1 = \"tcp://a:1\"\n2 = \"tcp://b:1\"\n3 = \"tcp://a:1\"\n",
            &[],
        ),
        ("empty peers", "[cluster]\npeers = {}\n", &[]),
        ("own id missing", "[node]\nid = 9\n[cluster.peers]\n1 = \"tcp://a:1\"\n", &[]),
        ("node id 0", "[node]\nid = 0\n", &[]),
        ("same port twice", "[listen]\nadmin = \"127.0.0.1:7400\"\n", &[]),
        ("client port as peer", "[cluster.peers]\n1 = \"tcp://127.0.0.1:7400\"\n", &[]),
        ("reachable from outside", "[listen]\nclient = \"tcp://192.0.2.1:7400\"\n", &[]),
        (
            "everywhere without an address to tell",
            "[listen]\ninsecure = true\nclient = \"tcp://0.0.0.0:7400\"\n",
            &[],
        ),
        ("too much log", "[raft]\nlog-keep = \"2TiB\"\n", &[]),
        ("half a page", "[genesis]\nmemory-max = \"1025KiB\"\n", &[]),
        ("empty data directory", "[node]\ndata-dir = \"\"\n", &[]),
        ("several at once", "[node]\nid = 0\n[gateway]\nconnections-max = 0\n", &[]),
    ]));
}

#[test]
fn bad_variables_are_refused_by_name() {
    let file = "[raft]\nelection-timeout = \"1s..2s\"\n";
    golden!(refusals(&[
        ("unknown key", file, &[("QUORATE_RAFT__HEARTBEAT", "1s")]),
        ("unknown table", file, &[("QUORATE_RAFTS__HEARTBEAT_INTERVAL", "1s")]),
        ("one underscore", file, &[("QUORATE_RAFT_HEARTBEAT_INTERVAL", "1s")]),
        ("wrong type", file, &[("QUORATE_NODE__ID", "one")]),
        ("wrong unit", file, &[("QUORATE_RAFT__HEARTBEAT_INTERVAL", "1 parsec")]),
        ("conflict with the file", file, &[("QUORATE_RAFT__HEARTBEAT_INTERVAL", "900ms")]),
        ("below a value", file, &[("QUORATE_RAFT__ELECTION_TIMEOUT__MIN", "1s")]),
    ]));
}

#[test]
fn variables_that_are_not_unicode_are_refused_by_name() {
    let value = OsString::from_vec(vec![0xff]);
    let error = environment([("QUORATE_NODE__DATA_DIR".into(), value.clone())]).unwrap_err();
    let expected = "the value of QUORATE_NODE__DATA_DIR is not UTF-8";
    assert_eq!(error.to_string(), expected);
    // Other variables may have any value.
    assert_eq!(environment([("QUORATE_ENDPOINTS".into(), value)]), Ok(Vec::new()));
}

/// Kubernetes sets such variables for a service that is named `quorate-raft`.
#[test]
fn variables_of_others_are_ignored() {
    for name in ["QUORATE_RAFT_SERVICE_HOST", "QUORATE_RAFT_PORT", "QUORATE_RAFT_PORT_7401_TCP"] {
        assert_eq!(environment([(name.into(), "10.0.0.7".into())]), Ok(Vec::new()));
    }
}

#[test]
fn key_without_a_default_and_with_one_underscore_gives_a_warning() {
    let variables = [
        ("QUORATE_NODE_ID", "2"),
        ("QUORATE_SECURITY_IDENTITY", "/etc/quorate/identity"),
        ("QUORATE_NODE__NAME", "first"),
        ("QUORATE_PORT", "tcp://10.0.0.7:7400"),
        ("QUORATE_NODE_PORT", "tcp://10.0.0.7:7400"),
        ("QUORATE_HTTP_SERVICE_HOST", "10.0.0.7"),
        ("QUORATE_WEBHOOK_SECRET", "secret"),
    ]
    .map(|(name, value)| (OsString::from(name), OsString::from(value)));
    // Only `QUORATE_NODE__NAME` is a setting. Of the others, only the first two would be settings with two underscores.
    assert_eq!(environment(variables.clone()).unwrap().len(), 1);
    assert_eq!(
        ignored_variables(variables),
        [
            "QUORATE_NODE_ID is ignored; the setting has two underscores: QUORATE_NODE__ID",
            "QUORATE_SECURITY_IDENTITY is ignored; the setting has two underscores: \
             QUORATE_SECURITY__IDENTITY",
        ]
    );
}

#[test]
fn file_from_powershell_is_read() {
    let text = "\u{feff}[node]\r\nname = \"north\"\r\n";
    let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let expected = load_text(b"[node]\nname = \"north\"\n", &[]).unwrap().config.node.name;
    assert_eq!(load_text(&utf_16, &[]).unwrap().config.node.name, expected);
}

#[test]
fn files_that_cannot_be_read_are_refused() {
    let huge = vec![b'#'; 1 << 20];
    let error = load_text(&huge, &[]).unwrap_err();
    assert!(error.starts_with("quorate.toml is longer than 256 KiB"), "{error}");

    let error = load_text(b"[node]\nname = \"\xff\"\n", &[]).unwrap_err();
    assert!(error.starts_with("quorate.toml:2: not UTF-8"), "{error}");

    let missing = PathBuf::from(OsString::from_vec(b"/nonexistent/\xff.toml".to_vec()));
    let layers = Layers { file: Some(missing), overrides: Vec::new() };
    let error = load(&layers).unwrap_err().to_string();
    assert!(error.starts_with("cannot read /nonexistent/\u{fffd}.toml: "), "{error}");
}

#[test]
fn flags_win_over_variables_over_file() {
    let file = b"[node]\nid = 2\nname = \"file\"\n[cluster.peers]\n2 = \"tcp://a:1\"\n";
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.toml");
    fs::write(&path, file).unwrap();
    let variable = |name: &str, value: &str| (OsString::from(name), OsString::from(value));
    let mut overrides = environment([
        variable("QUORATE_NODE__NAME", "variable"),
        variable("QUORATE_GATEWAY__CONNECTIONS_MAX", "7"),
        variable("QUORATE_GATEWAY__ACCEPT_VERSION_1", "true"),
        variable("QUORATE_CLUSTER__PEERS__3", "tcp://b:1"),
        variable("HOME", "/root"),
    ])
    .unwrap();
    let flag = Origin::Flag("--name".to_owned());
    overrides.push(Override {
        key: "node.name".to_owned(),
        value: "flag".to_owned(),
        origin: flag.clone(),
    });
    let loaded = load(&Layers { file: Some(path.clone()), overrides }).unwrap();
    assert_eq!(loaded.config.node_name(2), "flag");
    assert_eq!(loaded.config.gateway.connections_max, 7);
    assert!(loaded.config.gateway.accept_version_1);
    // Tables are merged: peer 2 comes from the file, and peer 3 from a variable.
    assert_eq!(loaded.config.cluster.peers.0.keys().copied().collect::<Vec<_>>(), [2, 3]);

    let origin = |key: &str| {
        let setting = loaded.settings().iter().find(|setting| setting.key == key);
        setting.map(|setting| setting.origin.clone())
    };
    assert_eq!(origin("node.id"), Some(Origin::File(path)));
    assert_eq!(origin("node.name"), Some(flag));
    let variable = Origin::Variable("QUORATE_GATEWAY__CONNECTIONS_MAX".to_owned());
    assert_eq!(origin("gateway.connections-max"), Some(variable));
    assert_eq!(origin("raft.log-keep"), Some(Origin::Default));
}

#[test]
fn insecure_allows_what_others_reach() {
    let text = "[listen]\ninsecure = true\nclient = \"tcp://0.0.0.0:7400\"\n\
                advertise-client = \"tcp://node-1.example:7400\"\n";
    let config = load_text(text.as_bytes(), &[]).unwrap().config;
    assert_eq!(config.client_endpoint().to_string(), "tcp://node-1.example:7400");
    assert_eq!(config.admin_address().to_string(), "127.0.0.1:7402");
}

#[test]
fn an_identity_allows_what_others_reach() {
    let text = "[listen]\nraft = \"tcp://192.0.2.1:7401\"\n[security]\nidentity = \"keys\"\n";
    // A path in the file is relative to the file's directory. A path in a variable stays as it is.
    let identity = load_text(text.as_bytes(), &[]).unwrap().config.security.identity.unwrap();
    assert!(identity.is_absolute() && identity.ends_with("keys"), "{identity:?}");
    let variable = [("QUORATE_SECURITY__IDENTITY", "keys")];
    let config = load_text(text.as_bytes(), &variable).unwrap().config;
    assert_eq!(config.security.identity, Some(PathBuf::from("keys")));
    // The health port may be reachable even without an identity.
    let health = b"[listen]\nhealth = \"0.0.0.0:7403\"\n";
    assert!(load_text(health, &[]).is_ok());
}

#[test]
fn seat_chooses_the_address_and_the_name_for_all_its_ids() {
    let text = b"[cluster.peers]\n1 = \"tcp://one:7401\"\n2 = \"tcp://two:7401\"\n";
    // A seat is a stable position whose node gets a new id with each data directory. Seat 2 has 2, 1002 and so on.
    let seat = |number| ("QUORATE_NODE__SEAT", number);
    let config = load_text(text, &[seat("2")]).unwrap().config;
    assert_eq!(config.raft_endpoint(1002).to_string(), "tcp://two:7401");
    assert_eq!((config.first_id(), config.node_name(1002)), (2, "node-2".to_owned()));
    // A seat that is added later need not be among the peers.
    assert!(load_text(text, &[seat("4")]).is_ok());
    for wrong in ["0", "1000"] {
        assert!(load_text(text, &[seat(wrong)]).unwrap_err().contains("between 1 and 999"));
    }
    let error = load_text(text, &[seat("2"), ("QUORATE_NODE__ID", "2")]).unwrap_err();
    assert!(error.contains("node.seat and node.id are both set"), "{error}");
}

#[test]
fn other_nodes_are_told_a_name_or_the_bound_address() {
    // Returns the address that node 1 advertises, given `listen.raft` and its own entry in `cluster.peers`.
    let endpoint = |listen: &str, peer: &str| {
        let text = format!(
            "[listen]\ninsecure = true\nraft = \"tcp://{listen}\"\n\
             [cluster.peers]\n1 = \"tcp://{peer}\"\n"
        );
        load_text(text.as_bytes(), &[]).unwrap().config.raft_endpoint(1).0.to_string()
    };
    // The bound address wins over a numeric entry. The entry wins if it is a name, or if the node binds 0.0.0.0.
    assert_eq!(endpoint("10.0.0.9:7401", "10.0.0.1:7401"), "10.0.0.9:7401");
    assert_eq!(endpoint("10.0.0.9:7401", "node-1:7401"), "node-1:7401");
    assert_eq!(endpoint("0.0.0.0:7401", "10.0.0.1:7401"), "10.0.0.1:7401");
}

#[test]
fn values_are_written_as_they_are_read() {
    for text in ["1B", "1KiB", "64MiB", "3GiB", "2TiB", "1000B", "0B"] {
        assert_eq!(text.parse::<Size>().unwrap().to_string(), text);
    }
    assert_eq!("1.5GiB".parse::<Size>().unwrap(), Size::mib(1536));
    for text in ["", "5", "MiB", "5 parsecs", "-1KiB"] {
        assert!(text.parse::<Size>().is_err(), "{text}");
    }
    for text in ["tcp://[::1]:7400", "tcp://node_1.example:1", "tcp://127.0.0.1:65535"] {
        assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), text);
    }
    for text in ["tcp://a", "tcp://:1", "tcp://a:0", "tcp://a:+1", "tcp://a:b:1", "ipc://a:1"] {
        assert!(text.parse::<Endpoint>().is_err(), "{text}");
    }
    for text in ["kv", "counter", "work-queue", "./a.wasm", "dir/module"] {
        assert_eq!(text.parse::<ModuleSource>().unwrap().to_string(), text);
    }
}

#[test]
fn users_need_a_safe_configuration() {
    const IDENTITY: &str = "[security]\nidentity = 'keys'\n";
    const USERS: &str = "[users]\nissuer = 'https://login.example'\naudience = 'orders'\n";
    let load = |parts: &[&str]| load_text(parts.concat().as_bytes(), &[]);
    let config = load(&[IDENTITY, USERS, "keys = 'jwks.json'"]).unwrap().config;
    assert!(config.users.keys.unwrap().is_absolute() && !config.users.accepts_test_users);
    for (parts, expected) in [
        (&[USERS][..], "needs security.identity"),
        (&[IDENTITY, "plain-clients = true\n", USERS], "security.plain-clients trusts"),
        (&[IDENTITY, "[users]\nissuer = 'https://login.example'"], "users.audience is missing"),
        (&[IDENTITY, "[users]\naudience = 'orders'"], "users.issuer is missing"),
        (&[IDENTITY, &USERS.replace("https", "http")], "does not begin with https://"),
        (&[IDENTITY, "[users]\nrequired-claims = ['scp']"], "users.issuer is missing"),
        (&[IDENTITY, USERS, "required-claims = ['hd = shop.example']"], "no token fits"),
        (&["[http]\nvisitors = true"], "http.visitors needs security.identity"),
        (&[IDENTITY, "plain-clients = true\n[http]\nvisitors = true"], "plain-clients trusts"),
        (&["[users]\ncommands-per-second = 0"], "must be between 1"),
        (&["[users]\naccepts-test-users = true"], "unknown field"),
    ] {
        let error = load(parts).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    // Like the file in the last case, a variable cannot turn test users on.
    assert!(load_text(b"", &[("QUORATE_USERS__ACCEPTS_TEST_USERS", "true")]).is_err());
}

#[test]
fn error_names_a_character_that_people_cannot_see() {
    for (line, expected) in [
        ("id =\u{a0}1", "no-break space (U+00A0)"),
        ("\u{3000}id = 1", "unusual space"),
        ("id\u{200b} = 1", "invisible"),
        ("name = \u{201c}a\u{201d}", "typographic quote"),
        ("data\u{2013}dir = 'a'", "typographic dash"),
        ("data-dir = '~/data'", "only a shell expands"),
    ] {
        let error = load_text(format!("[node]\n{line}\n").as_bytes(), &[]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = load_text(b"", &[("QUORATE_NODE__ID", "1\u{a0}")]).unwrap_err();
    assert!(error.contains("no-break space"), "{error}");
}
