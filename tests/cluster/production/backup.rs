//! A cluster is backed up to a real S3 server, destroyed, and restored to the moment before a mistake. A second test
//! restores from a directory.
//!
//! The S3 server is SeaweedFS. It runs on server 5, like the backup. `production.rs` describes the simulated servers.
//!
//! A `Site` has these servers and the operator's machine, on which `operate` runs a script in a new shell. `commands`
//! returns the script of a section of the manual, and adds its variables and functions to `exports`, for later scripts.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{TryRecvError, channel};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::Result;
use quorate_tests::{DEADLINE, kv, skipped};
use quorate_toolchain::{cache_dir, process};
use serde_json::Value;

use super::{Site, commands};
use crate::network::connect;

const BACKUP_SERVER: usize = 5;
const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");
/// An empty custom section with the name `x`. It gives a module a different hash.
const CUSTOM_SECTION: &[u8] = b"\0\x02\x01x";

/// Starts SeaweedFS, and creates the bucket.
const START_S3: &str = r#"
chmod +x weed; mkdir s3
echo '{"identities":[{"name":"backup","actions":["Admin"],
    "credentials":[{"accessKey":"backup","secretKey":"secret"}]}]}' > s3.json
./weed server -dir=s3 -ip=10.0.0.5 -master.telemetry=false -master.volumeSizeLimitMB=100 \
    -volume.max=30 -volume.minFreeSpace=100MiB -s3 -s3.config=s3.json > /var/log/quorate-s3.log 2>&1 &
timeout 90 bash -c 'until : > /dev/tcp/10.0.0.5/8333; do sleep 0.2; done' 2> /dev/null
echo 's3.bucket.create -name backups' | timeout 90 ./weed shell -master=10.0.0.5:9333
"#;

/// Kills the leader, writes through its successor, and starts the node again.
const KILL_LEADER: &str = r#"
leader=$(quorate cluster status -o json | jq -r .leader)
ssh "root@10.0.0.$leader" 'kill -9 $(cat /run/quorate.pid)'
quorate call set key=killed value="node $leader" --timeout 90s
ssh "root@10.0.0.$leader" systemctl enable --now quorate
quorate cluster status
"#;

const KILL_NODES: &str = r#"
for n in 1 2 3; do ssh root@10.0.0.$n 'kill -9 $(cat /run/quorate.pid)'; done
"#;

/// Checks that the script in place of `STEPS` fails, and leaves the data directories alone. The script runs in a
/// subshell that stops at its first error, while `set +e` lets the outer shell go on and check the exit code.
const STOPS_EARLY: &str = "
set +e
(set -e
STEPS
)
[ $? != 0 ] || exit 1
set -e
for n in 1 2 3; do ssh root@10.0.0.$n test -e /var/lib/quorate/state.redb; done
";

/// Checks that the restored cluster has the deleted key and takes commands. Exports its data.
const USE_RESTORED: &str = "
quorate query get key=contract --timeout 90s | grep signed
quorate call set key=restored value=yes --timeout 90s
quorate data export values > restored.jsonl
";

/// Runs the nightly verification.
const VERIFY: &str = "
rm /var/log/quorate-backup-verify.log
systemctl start quorate-backup-verify
grep 'can be restored' /var/log/quorate-backup-verify.log
";

/// Finds `weed` on the `PATH`, or installs it from conda-forge in the user's cache directory.
pub(crate) fn seaweedfs() -> Result<PathBuf> {
    let directory = cache_dir()?.with_file_name("quorate-tests").join("seaweedfs-4");
    let installed = directory.join("bin/weed");
    let path = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&path).map(|directory| directory.join("weed"));
    if let Some(found) = on_path.chain([installed.clone()]).find(|weed| weed.exists()) {
        return Ok(found);
    }
    let create = ["create", "--yes", "--channel", "conda-forge", "seaweedfs=4", "--prefix"];
    process::read(Command::new("micromamba").args(create).arg(directory))?;
    Ok(installed)
}

/// Returns the `backup.env` of the manual, for the S3 server of the test.
pub(super) fn variables() -> String {
    let page = include_str!("../../../docs/run/production.md");
    let file = page.split("```ini\n").nth(1).unwrap().split("```").next().unwrap();
    let file = file.replace("_ID=...", "_ID=backup").replace("_KEY=...", "_KEY=secret");
    file + "AWS_ENDPOINT_URL=http://10.0.0.5:8333\n"
}

/// Runs `quorate backup` on the server of the backup, and returns its lines of JSON.
fn backup(site: &Site, arguments: &str) -> Vec<Value> {
    let script = format!(
        "set -a; . /etc/quorate-backup/backup.env; quorate backup {arguments} -o json > output"
    );
    site.run(site.servers.bash(BACKUP_SERVER, &script));
    let output = site.servers.bash(BACKUP_SERVER, "cat output").output().unwrap();
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

/// Parses a log index, which is a string in JSON.
fn index(text: &Value) -> u64 {
    text.as_str().unwrap().parse().unwrap()
}

#[track_caller]
fn wait_until(why: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {why}");
        thread::sleep(Duration::from_millis(500));
    }
}

#[test]
#[ignore = "soak"]
fn destroyed_cluster_returns_from_s3_to_the_entry_before_a_mistake() {
    let weed = match seaweedfs() {
        Ok(weed) => weed,
        Err(error) => return skipped(format!("backup to S3: no SeaweedFS: {error:#}")),
    };
    let Some(site) = Site::create(BACKUP_SERVER) else { return };
    let file = |name| site.folder.path().join(name);
    fs::write(file("backup.env"), variables()).unwrap();
    // `make_mistake_under_load` deploys this second version of the module.
    fs::write(file("kv-2.wasm"), [KV, CUSTOM_SECTION].concat()).unwrap();
    site.operate(&format!("scp '{}' root@10.0.0.{BACKUP_SERVER}:", weed.display()));
    site.run(site.servers.bash(BACKUP_SERVER, START_S3));

    // Start the cluster and its backup as the manual says. This ends with a verification.
    let mut exports = String::new();
    for title in ["Start the cluster", "Back up"] {
        site.operate(&commands("run/production.md", title, &mut exports));
    }
    let operate = |script: &str| site.operate(&format!("{exports}{script}"));
    operate("quorate cluster status");

    let progress = make_mistake_under_load(&site, operate);

    // Destroy the cluster once the archive has caught up.
    // The output of `data list` has the log index at which it has read the data.
    operate("quorate data list -o json > last.json");
    let last: Value = fs::read_to_string(file("last.json")).unwrap().parse().unwrap();
    wait_until("the archive has all commands", || {
        let list = backup(&site, "list").remove(0);
        assert_eq!(list["gaps"], Value::Array(Vec::new()));
        index(&list["spans"][0]["last-index"]) >= index(&last["index"])
    });
    operate(KILL_NODES);

    // Restore to the entry before the mistake.
    let mistake = find_mistake(&site);
    backup(&site, "verify");
    let entry = index(&mistake["index"]);
    // The manual's script takes the moment to restore from the variable `POINT`.
    let restore = commands("recovery.md", "Restore a backup", &mut String::new());
    // First name an entry that the archive lacks. The script must stop at its dry run, before it moves any file.
    operate(&format!("POINT='--entry {}'\n{STOPS_EARLY}", u32::MAX).replace("STEPS", &restore));
    operate(&format!("POINT='--before {entry}'\n{restore}\n{USE_RESTORED}"));

    // The backup has kept its keys and its configuration.
    wait_until("the restored cluster is copied", || {
        // The first snapshot of the restored cluster may be newer than the last write. `history` would not show that
        // write, so write again.
        operate("quorate call set key=restored value=again --timeout 90s");
        !backup(&site, "history values restored").is_empty()
    });
    site.run(site.servers.bash(BACKUP_SERVER, VERIFY));

    check_keys_of_load(&fs::read_to_string(file("restored.jsonl")).unwrap(), &progress);
}

#[test]
#[ignore = "soak"]
fn restore_from_a_directory_has_the_commands_after_its_dry_run() {
    let Some(site) = Site::create(BACKUP_SERVER) else { return };
    let variables = variables().replace("s3://backups/prod", "/var/lib/quorate-backup");
    fs::write(site.folder.path().join("backup.env"), variables).unwrap();
    let mut exports = String::new();
    for title in ["Start the cluster", "Back up"] {
        site.operate(&commands("run/production.md", title, &mut exports));
    }
    let function = commands("recovery.md", "Restore from a directory", &mut String::new());
    let operate = |script: &str| site.operate(&format!("{exports}{function}\n{script}"));

    let dry_run = "restore $POINT --dry-run";
    operate(&format!("POINT=\n{dry_run}"));
    operate("quorate call set key=contract value=signed --timeout 90s");
    wait_until("the command is copied", || !backup(&site, "history values contract").is_empty());

    let steps = commands("recovery.md", "Restore a backup", &mut String::new());
    let (_, later_steps) = steps.split_once(dry_run).unwrap();
    operate(&format!("POINT=\n{later_steps}\n{USE_RESTORED}"));
}

/// The numbers of commands of the load that were acknowledged right before and right after the mistake.
struct LoadProgress {
    before_mistake: u64,
    after_mistake: u64,
}

/// Kills two leaders and replaces the module. Then makes the mistake: deletes the key `contract`.
///
/// Meanwhile, the load sets `key-1`, `key-2` and so on, one after the other. `operate` runs a script of the operator.
fn make_mistake_under_load(site: &Site, operate: impl Fn(&str)) -> LoadProgress {
    let acknowledged = &AtomicU64::new(0);
    let count = || acknowledged.load(Ordering::Relaxed);
    thread::scope(|scope| {
        // The load stops when `_running` is dropped, at the end of this closure.
        let (_running, stop) = channel::<()>();
        scope.spawn(move || {
            let client = connect(&site.servers, &site.folder.path().join("prod/admin"));
            for number in (1..).take_while(|_| stop.try_recv() == Err(TryRecvError::Empty)) {
                client.call_bytes(kv::set(&format!("key-{number}"), "load")).unwrap();
                acknowledged.store(number, Ordering::Relaxed);
            }
        });

        operate("quorate call set key=contract value=signed --timeout 90s");
        operate(KILL_LEADER);
        operate("quorate module deploy kv-2.wasm --yes --timeout 5m");
        operate(KILL_LEADER);
        let before_mistake = count();
        operate("quorate call delete key=contract --timeout 90s");
        let after_mistake = count();
        wait_until("the load goes on", || count() > after_mistake + 10);
        LoadProgress { before_mistake, after_mistake }
    })
}

/// Returns the deletion among the archived changes of the key `contract`.
fn find_mistake(site: &Site) -> Value {
    let changes = backup(site, "history values contract");
    let [set, mistake] = &changes[..] else { panic!("{changes:?}") };
    assert_eq!(set["value"]["value"], "signed");
    assert_eq!((&mistake["caller"], &mistake["value"]), (&"admin".into(), &Value::Null));
    assert!(mistake["command"].as_str().unwrap().contains("delete"), "{mistake}");
    mistake.clone()
}

/// Checks that an export of the restored data has the keys of the load up to the mistake, without a gap.
fn check_keys_of_load(export: &str, progress: &LoadProgress) {
    let number = |line: &str| {
        line.parse::<Value>().unwrap()["key"].as_str()?.strip_prefix("key-")?.parse().ok()
    };
    let mut numbers: Vec<u64> = export.lines().filter_map(number).collect();
    numbers.sort_unstable();
    let kept = numbers.len() as u64;
    assert!(numbers.into_iter().eq(1..=kept), "a key of the load is missing");
    // The `+ 1` is for a command that was applied before the mistake, but not yet counted as acknowledged.
    let possible = progress.before_mistake..=progress.after_mistake + 1;
    assert!(progress.before_mistake > 0 && possible.contains(&kept), "{kept}");
}
