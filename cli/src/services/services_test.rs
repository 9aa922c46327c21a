use super::*;
use crate::command_line::Cli;

const FILE: &str = r#"
[services.billing]
endpoints = ["tcp://a:1", "tcp://b:1"]
http = ["https://example.org/billing"]

[services.bank]
identity = "keys/bank"
partitions = [{ endpoints = ["tcp://a:2"] }, { endpoints = ["tcp://a:3"], identity = "/other" }]
"#;

/// Parses a command line with [`FILE`]. Also returns the directory that the file was in.
fn options(flags: &str) -> (GlobalArgs, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(FILE_NAME);
    std::fs::write(&file, FILE).unwrap();
    let line = ["quorate", "--services", file.to_str().unwrap(), "cluster", "status"];
    let cli = Cli::parse_line(line.into_iter().chain(flags.split_whitespace())).unwrap();
    (cli.options, directory.path().to_owned())
}

#[test]
fn service_and_partition_choose_a_cluster() {
    let (billing, _) = options("--service billing");
    assert_eq!(billing.check_one_cluster(), Ok(()));
    assert_eq!(billing.endpoints(), ["tcp://a:1", "tcp://b:1"]);
    assert_eq!(billing.place().unwrap().to_string(), "billing");

    let (second, _) = options("--service bank --partition 2");
    assert_eq!(second.check_one_cluster(), Ok(()));
    assert_eq!(second.endpoints(), ["tcp://a:3"]);
    assert_eq!(second.place().unwrap().to_string(), "bank 2 of 2");
    assert_eq!(second.clusters().unwrap().len(), 1);
}

#[test]
fn each_partition_has_its_identity_unless_the_flag_names_one() {
    let identities = |options: &GlobalArgs| -> Vec<PathBuf> {
        options.clusters().unwrap().into_iter().map(|it| it.identity.unwrap()).collect()
    };
    let (bank, directory) = options("--service bank");
    assert_eq!(identities(&bank), [directory.join("keys/bank"), "/other".into()]);
    assert_eq!(identities(&options("--service bank --identity mine").0), [Path::new("mine"); 2]);

    let all = Services::parse(FILE, FILE_NAME.into()).unwrap().clusters(&bank);
    assert_eq!(all[2].place().unwrap().service, "billing");
    assert_eq!(all[2].identity, None);
}

#[test]
fn unclear_choice_leaves_no_endpoint() {
    for (flags, expected) in [
        ("--service bank", "bank has 2 partitions"),
        ("--service bank --partition 3", "from 1 to 2"),
        ("--service billing --partition 2", "from 1 to 1"),
        ("--service nobody", "has no service \"nobody\""),
        ("--partition 1", "needs --service"),
        ("--service billing --endpoints tcp://c:1", "both a service and endpoints"),
    ] {
        let (options, _) = options(flags);
        let message = options.check_one_cluster().unwrap_err().message();
        assert!(message.contains(expected), "{flags}: {message}");
        assert!(options.endpoints.is_empty(), "{flags}");
    }
}

#[test]
fn mistakes_in_the_file_are_named() {
    let partitions = |count: u32| {
        let table = |port| format!("[[services.a.partitions]]\nendpoints = ['tcp://a:{port}']\n");
        (1..=count).map(table).collect::<String>()
    };
    assert!(Services::parse(&partitions(64), FILE_NAME.into()).is_ok());
    for (text, expected) in [
        ("", "no table [services.NAME]"),
        ("[billing]", "unknown field `billing`"),
        ("services.a.endpoint = []", "unknown field `endpoint`"),
        ("services.a.partitions = [{ endpoints = [], x = 1 }]", "unknown field `x`"),
        ("services.a.identity = 'keys'", "a needs `endpoints` or `partitions`"),
        ("services.a.endpoints = []", "a has no endpoint"),
        ("services.a.endpoints = ['a:1']", "an endpoint, such as"),
        ("services.'a b'.endpoints = ['tcp://a:1']", "is no name for a service"),
        ("services.a = { endpoints = ['tcp://a:1'], http = ['a:2'] }", "no URL"),
        ("services.a = { endpoints = ['tcp://a:1'], partitions = [] }", "belong there"),
        ("services.a.partitions = []", "a has 0 partitions"),
        (&partitions(65), "a has 65 partitions"),
        ("services.a.endpoints = ['tcp://a:1', 'tcp://a:1']", "a has tcp://a:1 twice"),
        (
            &(partitions(2) + "[services.b]\nendpoints = ['tcp://A:2']"),
            "a 2 of 2 and b both have tcp://",
        ),
    ] {
        let message = Services::parse(text, FILE_NAME.into()).unwrap_err().message();
        assert!(message.starts_with(FILE_NAME) && message.contains(expected), "{text}: {message}");
    }
}
