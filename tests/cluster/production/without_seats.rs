//! Runs the manual's commands on clusters whose configurations lack `seat` or `seats-only`.
//!
//! A *seat* is a position in the cluster. A node that loses its disk comes back in its seat with a new id: 3, then 1003.
//!
//! `commands` extracts the script from one section of the manual, and `site.operate` runs a script on the operator's
//! machine. Each script gets a new shell, so it begins with `exports`: the variables and functions defined so far.
//! These include the helpers in `seats.sh`, such as `on 1 COMMAND`, which runs a command on server 1.

use super::seats::initial_exports;
use super::{Site, commands};

/// Stops all nodes, and empties their data directories.
const LOSE_ALL_DATA: &str = r#"
for n in 1 2 3; do on $n "systemctl stop quorate && find /var/lib/quorate -mindepth 1 -delete"; done
"#;

/// Starts node 1 after a restore, and admits the other seats.
const ADMIT_THE_OTHER_SEATS: &str = "
on 1 systemctl restart quorate
quorate cluster status
for n in 2 3; do quorate cluster seat open $n; on $n systemctl restart quorate; done
quorate cluster status
quorate cluster status -o json | jq -e '[.members[] | select(.voter)] | length == 3'
";

/// Starts three nodes as the manual says, and returns the `exports` for later scripts. The configurations lack
/// `seats-only`, and the script `edit` for `sed` changes them further.
fn start_cluster(site: &Site, edit: &str) -> String {
    let mut exports = initial_exports();
    let install = "for n in 1 2 3; do install_node";
    let start = commands("run/production.md", "Start the cluster", &mut exports);
    assert!(start.contains(install));
    let edit = format!("sed -i '/^seats-only/d; {edit}' prod/seat-*/quorate.toml");
    let start = start.replace(install, &format!("{edit}\n{install}"));
    site.operate(&format!("{start}\nquorate cluster status\nquorate call set key=a value=before"));
    exports
}

#[test]
#[ignore = "soak"]
fn operator_opens_the_seats_after_the_restore_of_a_snapshot() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "");

    site.operate(&commands("run/backup.md", "Save a single snapshot", &mut exports));
    site.operate(&format!("{exports}{LOSE_ALL_DATA}"));
    site.operate(&commands("recovery.md", "Restore a snapshot", &mut exports));
    site.operate(&format!("{exports}{ADMIT_THE_OTHER_SEATS}quorate query get key=a | grep before"));
}

#[test]
#[ignore = "soak"]
fn operator_opens_the_seats_after_a_repair() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "");

    site.operate(&format!("{exports}lose_disk 1; lose_disk 2; check_nodes_wait_for_a_repair"));
    site.operate(&commands("recovery.md", "Most nodes are lost", &mut exports));
    site.operate(&format!(
        "{exports}quorate cluster status
        for n in 1 2; do quorate cluster seat open $n; done
        check_voters 3 1001 1002; quorate query get key=a | grep before"
    ));
}

#[test]
#[ignore = "soak"]
fn cluster_moves_to_seats_whose_names_change_their_addresses() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = start_cluster(&site, "s/^seat = /id = /");
    site.operate("for n in 1 2 3; do mv prod/seat-$n prod/node-$n; done");
    site.operate(&commands("run/nodes.md", "Move to seats", &mut exports));

    // Switch the nodes to host names, point the name of seat 3 to another address, and empty its disk. The seat must
    // come back there as node 1003.
    site.operate(&format!(
        "{exports}check_voters 1 2 3
        use_names
        move_name 3 10.0.0.13; lose_disk 3; check_replacement 3 1003
        quorate cluster lead 1003; quorate query get key=a | grep before"
    ));
}
