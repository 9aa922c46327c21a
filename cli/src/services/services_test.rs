//! Tests the errors for an invalid `services.toml`.

use super::*;

#[test]
fn mistakes_in_the_file_are_named() {
    // Returns a file in which the service `a` has `count` partitions. At most 64 are allowed.
    let partitions = |count: u32| {
        let table = |port| format!("[[services.a.partitions]]\nendpoints = ['tcp://a:{port}']\n");
        (1..=count).map(table).collect::<String>()
    };
    assert!(Services::parse(&partitions(64), FILE_NAME.into()).is_ok());
    // Each case has the text of a file, and a part of its error.
    for (text, expected) in [
        ("", "no table [services.NAME]"),
        ("[billing]", "unknown field `billing`"),
        ("services.a.endpoint = []", "unknown field `endpoint`"),
        ("services.a.partitions = [{ endpoints = [], x = 1 }]", "unknown field `x`"),
        ("services.a.identity = 'keys'", "a needs `endpoints` or `partitions`"),
        ("services.a.endpoints = []", "a has no endpoint"),
        ("services.a.endpoints = ['a:1']", "an endpoint, such as"),
        ("services.'a b'.endpoints = ['tcp://a:1']", "is not a valid name for a service"),
        ("services.a = { endpoints = ['tcp://a:1'], http = ['a:2'] }", "not a URL"),
        ("services.a = { endpoints = ['tcp://a:1'], partitions = [] }", "belong there"),
        ("services.a.partitions = []", "a has 0 partitions"),
        // `count` says how many of the listed clusters are in use. The others are for later splits, each of which
        // doubles the partitions. So 2 in use fit 4 or 8 listed clusters, but not 6.
        (&format!("[services.a]\ncount = 0\n{}", partitions(2)), "`count = 0`"),
        (&format!("[services.a]\ncount = 2\n{}", partitions(6)), "cannot be doubled to its 6"),
        ("services.a = { via = 'a:1', partitions = [] }", "belong there"),
        ("services.a = { endpoints = ['tcp://a:1'], via = 'a' }", "a host and a port"),
        (&partitions(65), "a has 65 partitions"),
        ("services.a.endpoints = ['tcp://a:1', 'tcp://a:1']", "a has tcp://a:1 twice"),
        (
            // The service `b` has the address of partition 2 of `a`, with the host in upper case.
            &(partitions(2) + "[services.b]\nendpoints = ['tcp://A:2']"),
            "a 2 of 2 and b both have tcp://",
        ),
    ] {
        let message = Services::parse(text, FILE_NAME.into()).unwrap_err().message();
        assert!(message.starts_with(FILE_NAME) && message.contains(expected), "{text}: {message}");
    }
}
