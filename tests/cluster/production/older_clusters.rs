//! Runs the commands of docs/run/older-clusters.md, on clusters that were set up as earlier manuals said.
//!
//! Today, each node has a *seat*, a position in the cluster. A node that loses its disk comes back in its seat with a
//! new id: 3, then 1003. An older cluster may have no seats. A new node then needs a *token* from the operator to join.
//!
//! `commands` extracts the script from one section of the manual, and `site.operate` runs a script on the operator's
//! machine. Each script gets a new shell, so it begins with `exports`: the variables and functions defined so far.
//! These include the helpers in `seats.sh`, such as `on 1 COMMAND`, which runs a command on server 1.

use super::seats::initial_exports;
use super::{Site, commands};

const PAGE: &str = "run/older-clusters.md";

/// Stops all nodes, and empties their data directories.
const LOSE_ALL_DATA: &str = r#"
for n in 1 2 3; do on $n "systemctl stop quorate && find /var/lib/quorate -mindepth 1 -delete"; done
"#;

/// Starts node 1 after a restore, and adds the other hosts with tokens.
///
/// The operator keeps the files of each node in a directory such as `prod/node-2`. The `mv` takes away those of the
/// old nodes. `cluster token` writes a new directory for each host, which `scp` installs there.
const JOIN_RESTORED_NODE: &str = r#"
on 1 systemctl restart quorate
quorate cluster status
mv prod/node-2 prod/node-3 .
for n in 2 3; do
    node=$(quorate cluster token --ca prod --address 10.0.0.$n -o json | jq -r .folder)
    scp "$node"/* root@10.0.0.$n:/etc/quorate/
    on $n "chown -R quorate: /etc/quorate && systemctl restart quorate"
done
quorate cluster status
quorate cluster status -o json | jq -e '[.members[] | select(.voter)] | length == 3'
"#;

/// Admits the client `shop` and the operator `ops` through the file `clients`, and removes the client `gone` again.
///
/// Nodes read that file every ten seconds, so all of them have the new one after `sleep 11`.
const CHANGE_THE_FILE: &str = r#"
quorate identity client prod shop
quorate identity operator prod ops
quorate identity client prod gone
quorate identity remove prod gone
for n in 1 2 4; do scp prod/clients root@10.0.0.$n:/etc/quorate/; done
sleep 11
quorate cluster status
quorate call set key=a value=shop --identity prod/shop
quorate limits show --identity prod/ops
"#;

/// Starts three nodes, and returns the `exports` for later scripts.
///
/// The script comes from today's manual, but `identity new` gets older flags: `--node` instead of `--host`, and
/// `flags`. Without flags, the nodes have no seats, and their files are in `prod/node-1` and so on. With
/// `--seats 3`, the files are in `prod/seat-1`. `kind` must be the matching word, `node` or `seat`.
fn start_cluster(site: &Site, flags: &str, kind: &str) -> String {
    let mut exports = initial_exports();
    let start = commands("run/production.md", "Start the cluster", &mut exports)
        .replace("identity new prod", &format!("identity new prod {flags}"))
        .replace("--host", "--node")
        .replace("prod/seat-", &format!("prod/{kind}-"));
    site.operate(&format!("{start}\nquorate cluster status\nquorate call set key=a value=before"));
    exports
}

#[test]
#[ignore = "soak"]
fn node_joins_with_a_token_and_the_file_admits_clients() {
    let Some(site) = Site::create(4) else { return };
    let mut exports = start_cluster(&site, "", "node");

    // Server 3 fails. Server 4 gets a token, and is installed with the second half of the steps to replace a host.
    site.run(site.servers.bash(3, "ip link set eth0 down"));
    site.operate(&commands(PAGE, "Join with a token", &mut exports));
    let replace_host = commands("run/nodes.md", "Replace a host", &mut exports);
    let install = &replace_host[replace_host.find("install_node 10.").unwrap()..];
    site.operate(&format!("{exports}{}", install.replace("seat-3", "node-4")));
    // The CLI refuses a token for the address of a running node.
    site.operate(&format!(
        "{exports}check_voters 1 2 4
        (quorate cluster token --ca prod --address 10.0.0.1 || true) 2>&1 | grep 'node 1 runs at 10.0.0.1'"
    ));

    site.operate(&format!("{exports}{CHANGE_THE_FILE}"));
    // This section imports the file into the cluster's replicated list. So `access list` then shows `shop` with the
    // source `cluster`, and lacks the removed client `gone`.
    site.operate(&commands(PAGE, "Clients in the file", &mut exports));
    site.operate(&format!(
        "{exports}quorate access list > list
        grep 'shop.*cluster' list
        if grep gone list; then exit 1; fi"
    ));
}

#[test]
#[ignore = "soak"]
fn snapshot_starts_a_cluster_that_the_others_join_with_tokens() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "", "node");

    site.operate(&commands("run/backup.md", "Save a single snapshot", &mut exports));
    site.operate(&format!("{exports}{LOSE_ALL_DATA}"));
    site.operate(&commands("recovery.md", "Restore a snapshot", &mut exports));
    site.operate(&format!("{exports}{JOIN_RESTORED_NODE}quorate query get key=a | grep before"));
}

#[test]
#[ignore = "soak"]
fn operator_opens_the_seats_after_a_repair() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "--seats 3", "seat");

    site.operate(&format!("{exports}lose_disk 1; lose_disk 2; check_nodes_wait_for_a_repair"));
    site.operate(&commands("recovery.md", "Most nodes are lost", &mut exports));
    site.operate(&commands(PAGE, "Open the seats", &mut exports));
    site.operate(&format!(
        "{exports}check_voters 3 1001 1002; quorate query get key=a | grep before"
    ));
}

#[test]
#[ignore = "soak"]
fn cluster_moves_to_seats_whose_names_change_their_addresses() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "", "node");
    site.operate(&commands(PAGE, "Move to seats", &mut exports));

    // The cluster now refuses tokens. Switch the nodes to host names, point the name of seat 3 to another address, and
    // empty its disk. The seat must come back there as node 1003.
    site.operate(&format!(
        "{exports}check_voters 1 2 3
        (quorate cluster token || true) 2>&1 | grep seats-only
        use_names
        move_name 3 10.0.0.13; lose_disk 3; check_replacement 3 1003
        quorate cluster lead 1003; quorate query get key=a | grep before"
    ));
}
