//! Simulates several machines for tests of installations. Each has its own network and files, made of Linux namespaces.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;

/// Servers with the addresses 10.0.0.1, 10.0.0.2 and so on, connected by a bridge.
///
/// Each server begins with the files of this machine, and keeps its changes to itself. Servers
/// share neither processes nor loopback addresses, and cannot reach any other network. The command
/// `ip link set eth0 down` disconnects a server.
///
/// Dropping this kills all processes on the servers, and deletes their files.
#[derive(Debug)]
pub struct Servers {
    servers: Vec<Namespaces>,
    /// The network namespace with the bridge.
    bridge: Namespaces,
}

impl Servers {
    /// Creates servers on which no process runs yet.
    ///
    /// # Errors
    /// Returns an error if this process is not root, or if the system lacks a feature, such as
    /// overlays in the directory for temporary files.
    pub fn create(count: usize) -> Result<Self> {
        let bridge = Namespaces::create(&["--net"], "")?;
        bridge.ip("link add bridge type bridge")?;
        bridge.ip("address add 10.0.0.254/24 dev bridge")?;
        bridge.ip("link set bridge up")?;
        let mut servers = Vec::new();
        for number in 1..=count {
            // The server's root directory is an overlay: it shows this machine's files, and writes go to `upper`.
            let server = Namespaces::create(
                &["--net", "--mount", "--pid", "--fork"],
                "mkdir upper work root
                mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work overlay root
                mount -t proc proc root/proc
                mount --rbind /dev root/dev",
            )?;

            // A veth pair is a virtual cable from the bridge to the server. `ip` names a namespace by a process in it.
            let network = server.holder.id();
            let port = format!("server{number}");
            bridge.ip(&format!("link add {port} type veth peer name eth0 netns {network}"))?;
            bridge.ip(&format!("link set {port} master bridge up"))?;
            server.ip(&format!("address add 10.0.0.{number}/24 dev eth0"))?;
            server.ip("link set eth0 up")?;
            server.ip("link set lo up")?;
            servers.push(server);
        }
        Ok(Self { servers, bridge })
    }

    /// Returns a command that runs a bash script on a server, as root in `/root`. The script ends
    /// at the first command that fails. Killing the command does not kill the script.
    ///
    /// # Panics
    /// Panics if there is no such server. The first one has the number 1.
    #[must_use]
    pub fn bash(&self, server: usize, script: &str) -> Command {
        let mut enter = self.servers[server - 1].enter().into_iter();
        let mut command = Command::new(enter.next().unwrap_or_default());
        command
            .args(enter)
            .args(["bash", "-euo", "pipefail", "-c", &format!("cd\n{script}")])
            .env_clear()
            .env("HOME", "/root")
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .stdin(Stdio::null());
        command
    }

    /// Returns a command that runs a bash script on this machine, in the network of the servers. The
    /// script ends at the first command that fails. The variables `SERVER_1`, `SERVER_2` and so on
    /// contain the start of a command line that runs on this server.
    #[must_use]
    pub fn bash_outside(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/proc/{}/ns/net", self.bridge.holder.id()))
            .args(["bash", "-euo", "pipefail", "-c", script])
            .stdin(Stdio::null());
        for (number, server) in (1..).zip(&self.servers) {
            command.env(format!("SERVER_{number}"), server.enter().join(" "));
        }
        command
    }

    /// Moves this thread to the network of the servers, so that it can connect to them. It stays
    /// there until it ends. Threads that it starts are there too.
    ///
    /// # Errors
    /// Returns an error if the system refuses.
    pub fn enter_network(&self) -> Result<()> {
        let network = File::open(format!("/proc/{}/ns/net", self.bridge.holder.id()))?;
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(())
    }
}

/// Namespaces that exist until their holder ends.
#[derive(Debug)]
struct Namespaces {
    /// `unshare`, which runs the first process in the namespaces.
    holder: Child,
    folder: TempDir,
}

impl Namespaces {
    /// Creates namespaces, and runs a script in them. `kinds` are the flags for `unshare`.
    fn create(kinds: &[&str], script: &str) -> Result<Self> {
        let folder = TempDir::with_prefix("quorate-server-")?;
        // The script ends when its standard input is closed. That happens at the latest when this process ends.
        let script = format!("set -e\n{script}\necho ready\nread -r || true");
        let mut holder = Command::new("unshare")
            .args(kinds)
            .args(["bash", "-c", &script])
            .current_dir(&folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("start unshare")?;
        let output = holder.stdout.take().context("the output is a pipe")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        if line.is_empty() {
            bail!("cannot create namespaces: {}", errors(&holder.wait_with_output()?));
        }
        Ok(Self { holder, folder })
    }

    /// Returns the start of a command line that runs on this server.
    fn enter(&self) -> Vec<String> {
        let process = self.holder.id();
        vec![
            "nsenter".to_owned(),
            format!("--target={process}"),
            "--net".to_owned(),
            "--mount".to_owned(),
            format!("--pid=/proc/{process}/ns/pid_for_children"),
            "chroot".to_owned(),
            self.folder.path().join("root").display().to_string(),
        ]
    }

    /// Runs the program `ip` in the network namespace.
    fn ip(&self, arguments: &str) -> Result<()> {
        let output = Command::new("nsenter")
            .arg(format!("--net=/proc/{}/ns/net", self.holder.id()))
            .arg("ip")
            .args(arguments.split(' '))
            .output()?;
        ensure!(output.status.success(), "ip {arguments}: {}", errors(&output));
        Ok(())
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // `wait` closes the holder's standard input, which ends its script. That script is the first process of the
        // server, so the kernel then kills all the others.
        let _ = self.holder.wait();
    }
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim_end().to_owned()
}
