//! nginx with its default settings, in front of all nodes.

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};

use quorate_tests::{Cluster, skipped, wait_for};

pub(super) struct Nginx {
    process: Child,
    address: SocketAddr,
}

impl Nginx {
    /// Returns `None` if nginx is not installed.
    pub(super) async fn start(cluster: &Cluster) -> Option<Self> {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let server = |id| format!("server {};", cluster.http_address(id));
        let servers: String = cluster.ids().into_iter().map(server).collect();
        // Apart from the proxy itself, these only keep nginx in one process and one directory.
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = paths.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let configuration = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}}
             http {{
                 access_log off; {paths}
                 upstream node {{ {servers} }}
                 server {{ listen {address}; location / {{ proxy_pass http://node; }} }}
             }}"
        );
        fs::write(cluster.folder().join("nginx.conf"), configuration).unwrap();
        let mut command = Command::new("nginx");
        command.args(["-c", "nginx.conf", "-e", "nginx.log", "-p"]).arg(cluster.folder());
        let process = command.spawn().inspect_err(|why| skipped(format_args!("nginx: {why}")));
        let nginx = Self { process: process.ok()?, address };
        wait_for("nginx listens", async || TcpStream::connect(address).ok()).await.unwrap();
        Some(nginx)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // Fails if the process has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
