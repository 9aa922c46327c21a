//! Starts nginx with its default settings, as a load balancer in front of the HTTP API of all nodes.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use quorate_tests::{Cluster, Process, free_ports, wait_for};

pub(super) struct Nginx {
    _process: Process,
    address: SocketAddr,
}

impl Nginx {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], free_ports()));
        let server = |id| format!("server {};", cluster.http_address(id));
        let servers: String = cluster.ids().into_iter().map(server).collect();
        // Apart from `upstream` and `server`, the settings only keep nginx in one process and one directory.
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
        let nginx = Self { _process: Process::spawn(&mut command), address };
        wait_for("nginx listens", async || TcpStream::connect(address).ok()).await.unwrap();
        nginx
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}
