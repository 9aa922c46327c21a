//! Installs each package outside the repository and without Rust, and runs the commands of
//! README.md, docs/start/install.md and docs/run/containers.md.
//!
//! The last two tests check `.github/try-package`, and the packages for other CPUs and for macOS. The Debian package is
//! installed in `production.rs`. Shell functions such as `start_dev` and `check_licenses` are in `packages.sh`, and
//! those for the image in `containers.sh`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use quorate_tests::{quorate_binary, skipped};
use tempfile::TempDir;

use super::{REPEAT_STATUS, commands};
use crate::interop::environment::Environment;

/// Runs a script in namespaces of its own. So the default ports are free, and all its processes end with it.
const UNSHARE: [&str; 6] = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// The page that shows the first call of the built-in counter.
const INSTALL_PAGE: &str = "docs/start/install.md";

/// The machine of a user, who has downloaded one package.
struct Machine {
    directory: TempDir,
}

impl Machine {
    /// Builds a package with `packaging/KIND/build`. Returns `None` if the test cannot run here, for example because
    /// one of the `tools` is missing.
    fn with_package(kind: &str, tools: &[&str]) -> Option<Self> {
        let machine = Self { directory: TempDir::with_prefix("quorate-package-").unwrap() };
        let programs = machine.link_programs_except_rust();
        let mut tools = ["curl", "ip", "jq", "readelf"].iter().chain(tools);
        if let Some(tool) = tools.find(|tool| !programs.join(tool).exists()) {
            skipped(format!("the package {kind}: {tool} is not installed"));
            return None;
        }
        let unshare = Command::new(UNSHARE[0]).args(&UNSHARE[1..]).arg("true").output();
        if !unshare.is_ok_and(|output| output.status.success()) {
            skipped(format!("the package {kind}: namespaces need root"));
            return None;
        }
        let script = format!("{}/../packaging/{kind}/build", env!("CARGO_MANIFEST_DIR"));
        let mut build = Command::new(script);
        build.arg(quorate_binary()).arg(env!("CARGO_PKG_VERSION"));
        // The lowest level of compression is the fastest.
        succeed(build.arg(machine.directory.path()).env("COMPRESSION_LEVEL", "1"));
        Some(machine)
    }

    /// Creates a directory with links to all programs on our `PATH`, except those of Rust and Quorate, and returns it.
    /// The scripts get it in place of our `PATH`.
    fn link_programs_except_rust(&self) -> PathBuf {
        let programs = self.directory.path().join("programs");
        fs::create_dir(&programs).unwrap();
        let path = env::var_os("PATH").unwrap();
        for file in env::split_paths(&path).flat_map(fs::read_dir).flatten().flatten() {
            let name = file.file_name().to_string_lossy().into_owned();
            let is_hidden =
                ["cargo", "rust", "quorate"].iter().any(|prefix| name.starts_with(prefix));
            // If two directories have a program of this name, the first one wins, as on the `PATH`.
            if !is_hidden && !programs.join(&name).is_symlink() {
                symlink(file.path(), programs.join(name)).unwrap();
            }
        }
        programs
    }

    /// Runs two shell scripts. The first, `install`, can reach package registries. The second, `run`, has a network of
    /// its own, and can use the shell functions of `packages.sh`. Neither sees the variables of Rust or Quorate.
    fn run(&self, install: &str, run: &str) {
        let directory = self.directory.path();
        let functions = include_str!("packages.sh");
        fs::write(directory.join("run.sh"), format!("{functions}\nip link set lo up\n{run}"))
            .unwrap();
        let unshare = UNSHARE.join(" ");
        let script = format!(
            "{install}\nexec {unshare} bash -xeuo pipefail '{}/run.sh'",
            directory.display()
        );
        let mut bash = Command::new("bash");
        bash.args(["-xeuo", "pipefail", "-c", &script]).current_dir(directory);
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if ["CARGO", "RUST", "QUORATE"].iter().any(|prefix| text.starts_with(prefix)) {
                bash.env_remove(&name);
            }
        }
        // `npm install --global` installs into `npm/`, so the scripts find its programs first.
        let path = [directory.join("npm/bin"), directory.join("programs")];
        bash.env("PATH", env::join_paths(path).unwrap())
            .env("npm_config_prefix", directory.join("npm"))
            .env("TMPDIR", directory);
        succeed(&mut bash);
    }
}

fn succeed(command: &mut Command) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{}\n{stdout}\n{stderr}", output.status);
}

/// Returns the shell commands in a section of a page in docs/.
fn section(page: &str, title: &str) -> String {
    commands(page, title, &mut String::new())
}

/// Returns the text of a document, given its path in the repository.
fn document(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Returns a script that starts a cluster with the command line `dev`, and makes the first call that the document
/// `page` shows. The answer must be the page's next line. Then the script runs the commands `check`, and stops the
/// cluster with Ctrl-C.
fn first_call(page: &str, dev: &str, check: &str) -> String {
    let text = document(page);
    let mut console = text.split_once("```console\n$ ").unwrap().1.lines();
    // The README calls the program of a clone.
    let call = console.next().unwrap().replace("cargo run -q --", "quorate");
    let answer = console.next().unwrap();
    format!("start_dev {dev}\n[ \"$({call})\" = '{answer}' ]\n{check}\ninterrupt_dev\n")
}

/// Installs a package as the section `title` of install.md says, and tries it. `licenses` is the directory in which the
/// package must install the licence texts.
fn package_works(kind: &str, tools: &[&str], title: &str, licenses: &str) {
    let Some(machine) = Machine::with_package(kind, tools) else { return };
    let dev = section("start/install.md", "Try it");
    // `check_no_wrapper` checks that the installed `quorate` is the program itself, not a script that starts it.
    let first_call = first_call(INSTALL_PAGE, &dev, "check_no_wrapper");
    machine.run(
        &section("start/install.md", title),
        &format!("{first_call}check_licenses {licenses}"),
    );
}

#[test]
#[ignore = "soak"]
fn tarball_runs_the_first_commands() {
    package_works("tarball", &[], "From the tarball", "quorate-*/");
}

#[test]
#[ignore = "soak"]
fn wheel_runs_the_first_commands() {
    let licenses = "quorate-venv/lib/*/site-packages/quorate-*.dist-info/licenses";
    package_works("wheel", &["python3", "zip"], "With pip", licenses);
}

#[test]
#[ignore = "soak"]
fn npm_package_runs_the_first_commands() {
    package_works("npm", &["npm"], "With npm", "npm/lib/node_modules/quorate-cli");
}

#[test]
#[ignore = "soak"]
fn npm_package_leads_to_a_typescript_service_without_rust() {
    let Some(machine) = Machine::with_package("npm", &["npm"]) else { return };
    let readme = document("README.md");
    let block = readme.split_once("```bash\n").unwrap().1.split_once("\n```").unwrap().0;
    // Split the commands, because `bash -e` ignores a failure before `&&`.
    let block = block.replace(" && ", "\n");
    // The last command starts the cluster. The others create the project, and need the registry of npm.
    let (project, dev) = block.rsplit_once('\n').unwrap();
    let install = format!("{}\n{project}", section("start/install.md", "With npm"));
    machine.run(&install, &first_call("README.md", dev, ""));
}

#[test]
#[ignore = "soak"]
fn image_runs_the_first_commands_and_a_cluster_that_survives_a_lost_volume() {
    let tools = ["podman", "runc", "dpkg-query"];
    let Some(machine) = Machine::with_package("image", &tools) else { return };
    // The page also needs the CLI outside the containers.
    let cli = machine.directory.path().join("programs/quorate");
    symlink(quorate_binary(), cli).unwrap();
    let page = |title| section("run/containers.md", title);
    let try_image = page("Try the image");
    // The section has two commands: the first loads the image, and the second runs `quorate dev` in it.
    let (load, dev) = try_image.split_once('\n').unwrap();
    let script = [
        include_str!("containers.sh"),
        load,
        &first_call(INSTALL_PAGE, dev, ""),
        "check_image_files",
        // From here on, `quorate cluster status` is repeated until the cluster is healthy.
        REPEAT_STATUS,
        &page("Start the cluster"),
        "quorate call set key=a value=before",
        &page("Probes"),
        "check_no_rights",
        "check_probe_without_majority",
        &page("Restart or upgrade a node"),
        "write_without_node_3",
        &page("Replace a lost volume"),
        // The node that replaces node 3 gets the id 1003.
        "check_data_of_node_1003",
    ];
    machine.run("", &script.join("\n"));
}

/// The release workflow tries each package with `.github/try-package`. The broken tarball has `true` as its program.
#[test]
#[ignore = "soak"]
fn release_script_accepts_the_tarball_and_refuses_a_broken_one() {
    let Some(machine) = Machine::with_package("tarball", &[]) else { return };
    let script = format!(
        "try='{}/../.github/try-package'
        \"$try\" quorate-*.tar.gz
        tar -xf quorate-*.tar.gz
        cp /bin/true quorate-*/bin/quorate
        tar -czf broken.tar.gz quorate-*/
        if \"$try\" broken.tar.gz; then exit 1; fi",
        env!("CARGO_MANIFEST_DIR")
    );
    machine.run("", &script);
}

#[test]
#[ignore = "soak"]
fn installers_accept_the_packages_for_other_systems() {
    let is_missing = |tool: &&str| Command::new(*tool).arg("--version").output().is_err();
    let tools = ["dpkg-gencontrol", "npm", "qemu-aarch64-static", "skopeo", "zip"];
    if let Some(tool) = tools.into_iter().find(is_missing) {
        skipped(format!("packages for other systems: {tool} is not installed"));
        return;
    }
    let directory = TempDir::with_prefix("quorate-package-").unwrap();
    let mut bash = Command::new("bash");
    bash.args(["-xeuo", "pipefail", "-c", include_str!("other_systems.sh")])
        .current_dir(directory.path())
        .env("PACKAGING", concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging"))
        // This Python has the package ziglang, with which the script compiles a small C program for each system.
        .env("PYTHON", Environment::zig().file("bin/python"));
    succeed(&mut bash);
}
