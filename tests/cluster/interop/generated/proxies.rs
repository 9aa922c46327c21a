//! Runs generated clients behind common proxies (nginx, and Express with compression), and with a node that never
//! answers.
//!
//! Proxies may buffer streams, or replace a refusal with their own. The checks are in `proxies/through.ts` and
//! `proxies/through.py`.

use std::net::TcpListener;

use quorate_tests::{Cluster, Process, Settings};

use super::super::environment::Environment;
use super::nginx::Nginx;
use super::project::{Project, prebuilt, source};
use super::urls;

#[tokio::test]
#[ignore = "soak"]
async fn answers_and_refusals_pass_nginx_and_express_and_calls_pass_a_silent_node() {
    let packages = "express@5 compression@1 http-proxy-middleware@4";
    let environment = Environment::node_with("node-proxy-4", "require('express')", packages);
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.copy(&["proxies/through.ts", "proxies/through.py"]);
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let node = urls(&cluster).remove(0);

    let nginx = Nginx::start(&cluster).await;
    let mut express = environment.command();
    express.arg(source("proxies/express.js")).arg(&node);
    let (_express, mut lines) = Process::with_output(&mut express);
    let express = lines.next().unwrap().unwrap();

    // The silent node takes connections, but never reads from them.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    // Below this path, `express.js` delays each request by five seconds.
    let slow = format!("{express}/slow");
    project.check_and_run("through", &[silent, slow, node, nginx.url(), express]);
}
