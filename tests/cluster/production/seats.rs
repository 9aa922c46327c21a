//! Runs the manual's commands for seats on simulated servers, and lets nodes lose their disks in between.
//!
//! A node in a *seat* that starts with an empty disk gets a new id, and replaces its predecessor without an
//! operator. The ids of seat 2 are 2, 1002, 2002 and so on. `seats.sh` has the shell functions that cause the
//! failures and check the results.

use std::sync::Mutex;
use std::sync::mpsc::channel;
use std::thread;

use super::super::network::{connect, write_until};
use super::{Site, commands};

/// Returns the definitions with which each script begins. [`commands`] returns the script of a section of a page, and
/// appends the section's variables and functions to these definitions, for the later scripts.
pub(super) fn initial_exports() -> String {
    include_str!("seats.sh").to_owned()
}

#[test]
#[ignore = "soak"]
fn lost_disk_is_replaced_while_a_client_writes_and_two_wait_for_a_repair() {
    let Some(site) = Site::create(3) else { return };
    let mut exports = initial_exports();
    site.start_cluster(&mut exports);
    // `operate` runs a script on the operator's machine, in a new shell.
    let run = |script: &str| site.operate(&format!("{exports}{script}"));
    run("check_repeated_form; quorate call set key=a value=before");

    // The leader loses its disk and is replaced, while a client writes.
    thread::scope(|scope| {
        // The client writes until `keep_writing` is dropped.
        let (keep_writing, stop) = channel();
        let site = &site;
        let writer = scope.spawn(move || {
            let client = connect(&site.servers, &site.folder.path().join("prod/admin"));
            let longest_command = Mutex::default();
            write_until(&client, &stop, &longest_command);
        });
        run("quorate cluster lead 2; lose_disk 2; check_replacement 2 1002");
        drop(keep_writing);
        writer.join().unwrap();
    });

    // Two lost disks leave no majority. The nodes wait until the operator repairs the cluster.
    run("lose_disk 1; lose_disk 2; check_nodes_wait_for_a_repair");
    site.operate(&commands("recovery.md", "Most nodes are lost", &mut exports.clone()));
    // Node 3 has kept its disk, and the other two seats have opened by themselves. New ids always exceed the
    // earlier ones, such as 1002, so seat 1 gets 2001 instead of 1001.
    run("check_voters 3 2001 2002; quorate query get key=a | grep before");
}

#[test]
#[ignore = "soak"]
fn fourth_seat_joins_and_stays_out_after_its_removal() {
    let Some(site) = Site::create(4) else { return };
    let mut exports = initial_exports();
    site.start_cluster(&mut exports);
    // The fourth node joins without a vote, because four voters would be an even number. After its removal, it cannot
    // come back with an empty disk.
    site.operate(&commands("run/nodes.md", "Add a node", &mut exports));
    site.operate(&format!(
        "{exports}check_voters 1 2 3
        status_says 10.0.0.4:7400,7401
        quorate cluster remove 4 --yes
        lose_disk 4
        wait_until on 4 \"grep -F 'the seat is not open' /var/log/quorate.log\"
        check_voters 1 2 3"
    ));
}
