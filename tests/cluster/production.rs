//! Installs the Debian package on simulated servers, and runs the commands of the pages in docs/run/ as an operator
//! would.
//!
//! The servers are Linux namespaces with the addresses 10.0.0.1, 10.0.0.2 and so on (`quorate_tests::Servers`).
//! Scripts in `production/` stand in for `ssh`, `scp` and `systemctl`. The tests need root, and are skipped without
//! it.

pub(crate) mod backup;
mod kubernetes;
mod packages;
mod seats;
mod without_seats;
mod workflows;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::channel;
use std::thread;

use quorate_tests::{Servers, quorate_binary, skipped};
use tempfile::TempDir;

use super::network::{connect, write_until};

/// Programs that the tests need, besides those of every Debian system.
const TOOLS: [&str; 4] = ["dpkg-gencontrol", "jq", "man", "systemd-analyze"];
/// The versions of the two packages. The second one is for upgrades.
const VERSIONS: [&str; 2] = [env!("CARGO_PKG_VERSION"), "9.0.0"];

/// Servers, and the machine of their operator.
struct Site {
    servers: Servers,
    /// The operator's working directory, with two versions of the package. Both contain the same program.
    folder: TempDir,
}

/// A shell function that wraps the CLI. `quorate cluster status` fails while the cluster recovers from a change, so it
/// is repeated, and ends the script after 90 attempts. All other commands run once.
const REPEAT_STATUS: &str = r#"
quorate() {
    for _ in {1..90}; do
        command quorate "$@" && return
        [ "$*" = "cluster status" ] || return
        sleep 1
    done
    exit 1
}
"#;

/// A shell function that ends the script if its loops have waited for ten minutes in all.
const LIMIT_SLEEP: &str = r#"
slept=0
sleep() {
    slept=$((slept + $1))
    [ $slept -lt 600 ] || exit 1
    command sleep "$1"
}
"#;

impl Site {
    /// Creates `count` servers, and builds the packages. Returns `None` if this machine cannot run the test.
    fn create(count: usize) -> Option<Self> {
        let is_missing = |tool: &&str| Command::new(*tool).arg("--version").output().is_err();
        if let Some(tool) = TOOLS.into_iter().find(is_missing) {
            skipped(format!("the Debian package: {tool} is not installed"));
            return None;
        }
        let servers = match Servers::create(count) {
            Ok(servers) => servers,
            Err(error) => {
                skipped(format!("the Debian package: {error:#}"));
                return None;
            }
        };

        let program = quorate_binary();
        let folder = tempfile::tempdir().unwrap();
        for version in VERSIONS {
            build_package(&program, version, folder.path());
        }
        link_programs(&program, &folder.path().join("bin"));

        // Give each server `systemctl`.
        let site = Self { servers, folder };
        for server in 1..=count {
            let script = format!(
                "cat > /usr/bin/systemctl <<'END'\n{}END\nmkdir -p /run/systemd/system",
                include_str!("production/systemctl")
            );
            site.run(site.servers.bash(server, &script));
        }
        Some(site)
    }

    /// Runs a script on the machine of the operator.
    fn operate(&self, script: &str) {
        let mut command =
            self.servers.bash_outside(&format!("{REPEAT_STATUS}{LIMIT_SLEEP}{script}"));
        let programs = self.folder.path().join("bin");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        command.current_dir(&self.folder).env("PATH", path);
        self.run(command);
    }

    /// Starts the cluster of production.md, and waits until it is healthy. See [`commands`] for `exports`.
    fn start_cluster(&self, exports: &mut String) {
        let start = commands("run/production.md", "Start the cluster", exports);
        self.operate(&format!("{start}\nquorate cluster status"));
    }

    /// Runs a command. If it fails, panics with the logs of all servers.
    fn run(&self, mut command: Command) {
        let output = command.output().unwrap();
        if !output.status.success() {
            // The variables `SERVER_1`, `SERVER_2` and so on each hold the prefix that runs a command on that server.
            let log = "for server in ${!SERVER_*}; do
                echo \"--- logs of $server\"; ${!server} sh -c 'tail -n 40 /var/log/quorate*.log'
            done 2>&1 || true";
            let log = self.servers.bash_outside(log).output().unwrap();
            let [stdout, stderr, log] = [output.stdout, output.stderr, log.stdout]
                .map(|text| String::from_utf8_lossy(&text).into_owned());
            panic!("{command:?}\n{stdout}\n{stderr}\n{log}");
        }
    }
}

/// Builds the Debian package of `program` in `folder`, under the name that the manual uses.
fn build_package(program: &Path, version: &str, folder: &Path) {
    let built = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/debian/build"))
        .args([program, version.as_ref(), folder])
        // Compressing a debug build takes a minute.
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    assert!(built.status.success());
    // The script prints the path of the package.
    let package = String::from_utf8(built.stdout).unwrap();
    fs::rename(package.trim_end(), folder.join(format!("quorate_{version}_amd64.deb"))).unwrap();
}

/// Creates a directory with the operator's programs: the CLI, and the stand-ins for `ssh` and `scp`.
fn link_programs(cli: &Path, directory: &Path) {
    fs::create_dir(directory).unwrap();
    symlink(cli, directory.join("quorate")).unwrap();
    let stand_ins = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/production");
    for name in ["ssh", "scp"] {
        symlink(stand_ins.join(name), directory.join(name)).unwrap();
    }
}

#[test]
#[ignore = "soak"]
fn debian_package_keeps_configuration_and_data() {
    let Some(site) = Site::create(1) else { return };
    site.operate("scp *.deb root@10.0.0.1:");
    let script = format!("{REPEAT_STATUS}{}", include_str!("production/package.sh"));
    site.run(site.servers.bash(1, &script));
}

/// Returns a script with the shell commands of one section of a page in docs/. A code block with `file=NAME`
/// becomes a command that writes this file.
///
/// A reader would type all sections into one shell, but here each gets a new one. `exports` carries the exported
/// variables and the functions over: the script starts with it, and this section's definitions are added to it.
fn commands(page: &str, title: &str, exports: &mut String) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once(&format!("\n## {title}\n")).unwrap();
    let section = section.split("\n## ").next().unwrap();
    // Every second part between fences is a code block.
    let blocks = section.split("\n```").skip(1).step_by(2).filter_map(|block| {
        // The first line is what follows the opening fence, such as `sh` or `toml file=quorate.toml`.
        let (kind, text) = block.split_once('\n')?;
        match kind.split_once(" file=") {
            Some((_, file)) => Some(format!("cat > {file} <<'END'\n{text}\nEND")),
            None if kind == "sh" => Some(text.to_owned()),
            None => None,
        }
    });
    let commands = blocks.collect::<Vec<_>>().join("\n");
    assert!(!commands.is_empty(), "{title} has no commands");

    let script = format!("{exports}{commands}");
    let mut is_in_function = false;
    for line in commands.lines() {
        is_in_function |= line.contains("() {");
        if is_in_function || line.starts_with("export ") {
            *exports += &format!("{line}\n");
        }
        is_in_function &= !line.ends_with('}');
    }
    script
}

#[test]
#[ignore = "soak"]
fn commands_of_the_pages_keep_a_secure_cluster_in_service() {
    let Some(site) = Site::create(4) else { return };
    let mut exports = String::new();
    site.start_cluster(&mut exports);
    // "Upgrade the nodes" installs the package that this variable names.
    exports += &format!("PACKAGE=quorate_{}_amd64.deb\n", VERSIONS[1]);
    let mut run_section = |page, title| site.operate(&commands(page, title, &mut exports));

    // A client writes during all other sections. None of its commands may fail.
    thread::scope(|scope| {
        let (running, stop) = channel();
        let site = &site;
        let writer = scope.spawn(move || {
            let client = connect(&site.servers, &site.folder.path().join("prod/admin"));
            write_until(&client, &stop, &Mutex::default());
        });
        run_section("run/backup.md", "Save a single snapshot");
        run_section("run/upgrade.md", "Upgrade the nodes");

        // Cut off server 3, and move its *seat*, its position in the cluster, to server 4. The node there gets a new
        // id, so "Renew certificates" below must handle a node whose id differs from its seat.
        site.run(site.servers.bash(3, "ip link set eth0 down"));
        run_section("run/nodes.md", "Replace a host");

        for title in [
            "Add a client",
            "Add an operator",
            "Rotate keys",
            "Revoke access",
            "Renew certificates",
        ] {
            run_section("run/security.md", title);
        }
        // Server 4 has received the renewed certificate of seat 3.
        site.operate("ssh root@10.0.0.4 cat /etc/quorate/tls.crt | cmp - prod/seat-3/tls.crt");
        // This stops the client.
        drop(running);
        writer.join().unwrap();
    });
}

#[test]
#[ignore = "soak"]
fn bank_in_typescript_serves_a_user_through_nginx_after_a_backup() {
    let Some(site) = Site::create(6) else { return };
    let variables = backup::variables() + "QUORATE_ARCHIVE=/var/lib/quorate-backup\n";
    fs::write(site.folder.path().join("backup.env"), variables).unwrap();

    // Create the project and install its packages here, because the servers' network reaches no registry.
    let new = "bin/quorate new bank --template ledger --language ts
        npm --prefix bank install; npm --prefix bank/web install";
    let mut create = Command::new("bash");
    create.args(["-ec", new]).current_dir(&site.folder);
    site.run(create);

    // Run the sections of both pages in one script, between the preparations and the checks of `bank.sh`.
    let sections = [
        ("run/production.md", "Start the cluster"),
        ("run/production.md", "Back up"),
        ("run/production.md", "Deploy the module"),
        ("run/web-proxy.md", "Let users sign in"),
        ("run/web-proxy.md", "Publish the page"),
    ];
    let steps = sections.map(|(page, title)| commands(page, title, &mut String::new()) + "\n");
    let steps = steps
        .concat()
        // There is no real login provider, so the nodes read its keys from a file.
        .replace("[users]\n", "[users]\nkeys = \"/jwks.json\"\n")
        // A debug build compiles slowly.
        .replace("module deploy ", "module deploy --wait 4m --timeout 10m ");
    site.operate(&format!("{}{steps}check_bank", include_str!("production/bank.sh")));
}
