//! Admits, rotates and revokes a client at two secure partitions, each of which has identities of its own.
//!
//! `bank.check(line, code, text)` runs the CLI, and expects this exit code and this text in the output. Exit code 1 is
//! a refusal, 3 an unreachable cluster, and 5 an unhealthy service.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::succeed;

use super::Service;

/// `quorate dev` serves HTTP this far above its client port.
const HTTP_PORT_OFFSET: u16 = 50;

/// Returns for each partition whether it accepts the token of the identity in `directory`.
fn accepts_token(bank: &Service, directory: &str) -> [bool; 2] {
    let token = fs::read_to_string(bank.directory.path().join(directory).join("token")).unwrap();
    let header = format!("Authorization: Bearer {}", token.trim());
    bank.clusters.each_ref().map(|cluster| {
        let url = format!("http://127.0.0.1:{}/v1/schema", cluster.port + HTTP_PORT_OFFSET);
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-o", "/dev/null", "-w", "%{http_code}", "-H", &header, &url]);
        succeed(&mut curl) == "200"
    })
}

/// A services file from before a split lists only partition 1.
#[test]
fn outdated_services_file_is_not_taken_for_the_whole_service() {
    let bank = Service::start(&["--secure"]);
    bank.check("module deploy v1.wasm", 0, "bank 2 of 2");
    bank.check("access add shop --out shop", 0, "partition 2: admitted on");
    bank.list_as_partitions(&[0]);

    let outdated = "bank has 2 partitions, but the services file lists only 1";
    for line in [
        "access add other --out other",
        "access rotate shop --out shop-2",
        "module pause deposit",
        "module rollback",
        "data list",
        "data delete balances carol",
        "snapshot save bank.snapshot",
        "backup verify --from archive/{name}",
    ] {
        bank.check(line, 1, outdated);
    }
    // The identity of a backup has fewer rights, and must notice it too.
    let ca = Path::new(bank.operator_identity(0).unwrap()).parent().unwrap().display();
    let add_backup = format!("access add nightly --backup --ca {ca} --out nightly --partition 1");
    bank.check(&add_backup, 0, "admitted on");
    bank.check("backup verify --from archive/{name} --identity nightly", 1, outdated);
    // A revocation is urgent, so it is still made where that is possible.
    bank.check("access revoke shop", 1, outdated);
    bank.check("access revoke shop --partition 1", 0, "on node 1");
    bank.check("module list --partition 1", 0, "bank");
    bank.check("cluster lead 1", 0, "node 1 leads");

    let endpoint = &bank.clusters[1].endpoint;
    let identity = bank.operator_identity(1).unwrap();
    let revoke = format!("access revoke shop --endpoints {endpoint} --identity {identity}");
    let output = Command::new(super::QUORATE).args(revoke.split(' ')).output().unwrap();
    let warning = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && warning.contains("only bank 2 of 2"), "{warning}");
}

#[test]
#[ignore = "soak"]
fn one_key_is_admitted_rotated_and_revoked_at_all_partitions() {
    let bank = Service::start(&["--secure"]);
    bank.check("module deploy v1.wasm", 0, "bank 2 of 2");

    // Each step first reaches only partition 1, as if it had been interrupted. The full command then finishes it, and
    // can be repeated.
    bank.check("access add shop --out shop --partition 1", 0, "admitted on");
    assert_eq!(accepts_token(&bank, "shop"), [true, false]);
    for _ in 0..2 {
        bank.check("access add shop --out shop", 0, "partition 2: admitted on");
    }
    assert_eq!(accepts_token(&bank, "shop"), [true, true]);
    bank.check("query total --all-partitions --identity shop", 0, "0\n0\n");

    // A rotation admits a second key, `shop-2`. The old key can be revoked only when all partitions have the new one.
    bank.check("access rotate shop --out shop-2 --partition 1", 0, "admitted on");
    bank.check("access revoke shop --old-key", 1, "partition 2 does not have the new key");
    bank.check("access rotate shop --out shop-2 --partition 2", 0, "admitted on");
    bank.check("access rotate shop --out shop-2", 0, "when nobody uses the old key");
    bank.check("access revoke shop --old-key --partition 1", 0, "revoked on");
    bank.check("service list", 5, "bank 2 of 2: it admits a key of shop");
    bank.check("access revoke shop --old-key", 0, "partition 2: revoked on");
    assert_eq!(accepts_token(&bank, "shop"), [false, false]);
    assert_eq!(accepts_token(&bank, "shop-2"), [true, true]);

    // Revoke the client altogether. The service is unhealthy while the partitions disagree.
    bank.check("access revoke shop --partition 1", 0, "revoked on");
    bank.check("service list", 5, "bank 2 of 2: it admits shop, which partition 1 has revoked");
    bank.check("access revoke shop", 0, "partition 2: revoked on");
    assert_eq!(accepts_token(&bank, "shop-2"), [false, false]);
    bank.check("service list", 0, "healthy");

    // A name that only one partition has is not added at the other, but can be revoked for the whole service.
    bank.check("access add reports --out reports --partition 2", 0, "admitted on");
    bank.check("access add reports --out other", 1, "bank 2 of 2: the cluster admits reports");
    assert_eq!(accepts_token(&bank, "other"), [false, false]);
    bank.check("access revoke reports", 0, "partition 1: never admitted");
    bank.check("access revoke nobody", 1, "does not admit nobody");
}

#[test]
#[ignore = "soak"]
fn revocation_reaches_the_other_partitions_while_one_is_down() {
    let mut bank = Service::start(&["--secure"]);
    bank.check("access add shop --out shop", 0, "partition 2: admitted on");

    // Partition 1 seems to be down, because the services file lists it with a port on which nothing listens.
    let unused = format!("tcp://127.0.0.1:{}", quorate_tests::free_ports());
    let real = std::mem::replace(&mut bank.clusters[0].endpoint, unused);
    bank.list_as_partitions(&[0, 1]);
    bank.check("access revoke shop", 3, "1 of 2 partitions are done");
    assert_eq!(accepts_token(&bank, "shop"), [true, false]);

    // Once partition 1 is back, the same command finishes the revocation.
    bank.clusters[0].endpoint = real;
    bank.list_as_partitions(&[0, 1]);
    bank.check("access revoke shop", 0, "partition 1: revoked on");
    assert_eq!(accepts_token(&bank, "shop"), [false, false]);
}
