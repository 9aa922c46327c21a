//! Runs the HTTP clients that `quorate generate` writes, in TypeScript and Python, against real nodes.
//!
//! The programs of the tests are in `client/typescript/tests/` and `client/python/tests/`.
//!
//! The tests in this file stop and kill nodes while the clients count, or watch a key.

mod connections;
mod faults;
mod feeds;
mod live;
mod nginx;
mod partitions;
mod pauses;
mod project;
mod proxies;
mod random;
mod released;
mod repeats;
mod runtimes;
mod splits;
mod values;
mod web;

use std::io::Write as _;
use std::process::Stdio;
use std::rc::Rc;
use std::sync::mpsc;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Process, Settings};

use self::nginx::Nginx;
use self::project::{Project, program};
use crate::http::call;

/// The same program in TypeScript and Python, each with a generated client.
struct Programs {
    processes: Vec<Process>,
    /// Lines that the programs print, with the number of the program: 0 for TypeScript, and 1 for Python.
    lines: mpsc::Receiver<(usize, String)>,
    _project: Rc<Project>,
}

impl Programs {
    const COUNT: usize = 2;

    /// Generates the clients of `cluster`, and starts these two sources with `urls` as their arguments.
    fn start(cluster: &Cluster, urls: &[String], typescript: &str, python: &str) -> Self {
        Self::run(Rc::new(Project::with_programs(cluster, typescript, python)), urls)
    }

    /// Starts the programs of a project from [`Project::with_programs`].
    fn run(project: Rc<Project>, urls: &[String]) -> Self {
        let (sender, lines) = mpsc::channel();
        let start = |(number, file)| {
            let mut program = project.command(file);
            let (process, output) = Process::with_output(program.args(urls).stdin(Stdio::piped()));
            let sender = sender.clone();
            std::thread::spawn(move || {
                for line in output.map_while(Result::ok) {
                    // Fails if the test has ended.
                    let _ = sender.send((number, line));
                }
            });
            process
        };
        let processes = ["main.js", "main.py"].into_iter().enumerate().map(start).collect();
        Self { processes, lines, _project: project }
    }

    /// Writes to the input of each program.
    fn write(&mut self, input: &[u8]) {
        for process in &mut self.processes {
            process.stdin.as_mut().unwrap().write_all(input).unwrap();
        }
    }

    /// Waits for the next line of any program.
    fn line(&self) -> (usize, String) {
        self.lines.recv_timeout(DEADLINE).expect("the programs go on")
    }

    /// Adds each printed number to `totals`, until each program has printed one.
    fn read_totals_until_all_count(&self, totals: &mut Vec<usize>) {
        let mut is_counting = [false; Self::COUNT];
        while is_counting.contains(&false) {
            let (program, line) = self.line();
            is_counting[program] = true;
            totals.push(line.parse().unwrap());
        }
    }
}

async fn start(module: &str) -> Cluster {
    let settings =
        Settings { nodes: 5, module: module.to_owned(), http: true, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

fn urls(cluster: &Cluster) -> Vec<String> {
    cluster.ids().iter().map(|id| format!("http://{}", cluster.http_address(*id))).collect()
}

#[tokio::test]
#[ignore = "soak"]
async fn generated_clients_count_to_1000_through_nginx_while_nodes_restart_and_leaders_die() {
    const STEPS: usize = 10;
    const COMMANDS: usize = 1000 / STEPS;
    let settings = Settings { module: "counter".to_owned(), http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let nginx = Nginx::start(&cluster).await;
    let typescript = &program("count.ts");
    let python = &program("count.py");
    let mut programs = Programs::start(&cluster, &[nginx.url()], typescript, python);
    let ids = cluster.ids();
    let mut totals: Vec<usize> = Vec::new();
    let mut node = ids[0];
    // An even step takes a node down, and the next step starts it again. Steps 0, 2 and 4 stop each of the three nodes
    // in turn. Steps 6 and 8 kill the leader.
    for step in 0..STEPS {
        let is_restart = step % 2 == 1;
        let is_graceful = step / 2 < ids.len();
        if !is_restart {
            let leader = cluster.wait_for_leader().await.unwrap();
            node = if is_graceful { ids[step / 2] } else { leader };
        }
        // A program sends one command for each `+`, and prints the new total.
        programs.write(&[b'+'; COMMANDS / Programs::COUNT]);
        // The step happens once both programs are counting.
        programs.read_totals_until_all_count(&mut totals);
        if is_restart {
            cluster.restart_node(node).unwrap();
            cluster.wait_until_ready(node).await.unwrap();
        } else if is_graceful {
            assert!(cluster.stop_node(node).await.unwrap().success());
        } else {
            cluster.kill_node(node).unwrap();
        }
        while totals.len() < (step + 1) * COMMANDS {
            totals.push(programs.line().1.parse().unwrap());
        }
    }
    // Each command took effect once, and its caller got the response.
    totals.sort_unstable();
    assert!(totals.iter().copied().eq(1..=1000), "{totals:?}");
    // `call` always sends an idempotency key, although a query needs none.
    assert_eq!(call(&cluster, 0, "/v1/query", "unused", "").await, "1000");
}

#[tokio::test]
#[ignore = "soak"]
async fn streams_of_generated_clients_deliver_each_change_once_while_nodes_are_killed() {
    const PYTHON: &str = r#"
import sys
from client import Kv

kv = Kv(*sys.argv[1:])
for change in kv.stream({"watch": {"key": "a"}}):
    if "value" in change:
        print(change["value"]["value"], flush=True)
"#;
    let cluster = start("kv").await;
    let urls = urls(&cluster);
    watch(cluster, &urls, PYTHON).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn streams_through_nginx_deliver_each_change_once_while_nodes_are_killed() {
    const PYTHON: &str = r#"
import asyncio
import sys
from client import AsyncKv

async def main() -> None:
    async for change in AsyncKv(*sys.argv[1:]).stream({"watch": {"key": "a"}}):
        if "value" in change:
            print(change["value"]["value"], flush=True)

asyncio.run(main())
"#;
    let cluster = start("kv").await;
    let nginx = Nginx::start(&cluster).await;
    watch(cluster, &[nginx.url()], PYTHON).await;
}

/// Changes a key and kills two nodes, while programs watch the key. `cluster` needs five nodes to survive this.
async fn watch(mut cluster: Cluster, urls: &[String], python: &str) {
    const TYPESCRIPT: &str = r#"
import { Kv } from "./client";

async function main(): Promise<void> {
  const kv = new Kv(process.argv.slice(2));
  for await (const change of kv.stream({ watch: { key: "a" } })) {
    if ("value" in change) console.log(change.value.value);
  }
}
main();
"#;
    set(&cluster, 0).await;
    let programs = Programs::start(&cluster, urls, TYPESCRIPT, python);
    // The value that each program must print next. A watch begins with the current value.
    let mut next = [0; Programs::COUNT];
    for value in 0..=60 {
        if value > 0 {
            set(&cluster, value).await;
        }
        // At the values 19, 39 and 59, do not wait for the newest events. So one may still be on its way when a node is
        // killed, at 19 and 39.
        let awaited = if value % 20 == 19 { value - 5 } else { value };
        while next.iter().any(|next| *next <= awaited) {
            let (program, line) = programs.line();
            assert_eq!(line, next[program].to_string(), "program {program}");
            next[program] += 1;
        }
        match value {
            // The first node serves the streams.
            19 => cluster.kill_node(NodeId(1)).unwrap(),
            39 => {
                let leader = cluster.wait_for_leader().await.unwrap();
                cluster.kill_node(leader).unwrap();
            }
            _ => {}
        }
    }
}

/// Sets the key `a`.
async fn set(cluster: &Cluster, value: usize) {
    let body = format!(r#"{{"key":"a","value":"{value}"}}"#);
    let key = format!("set-{value}");
    // The value also chooses the first node to try, so that the nodes take turns.
    assert_eq!(call(cluster, value, "/v1/call/set", &key, &body).await, "\"done\"");
}
