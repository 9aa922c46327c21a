//! Tests how the generated clients route calls to the partitions of a service.
//!
//! A client hashes the key of a call to choose a partition, and names the partition that it expects in the
//! header `Quorate-Place`, as in `2 of 3`. The checks are in the programs in `partitions/`, for TypeScript and Python.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use quorate_tests::{Cluster, Settings};

use super::project::Project;
use super::urls;
use crate::http::call;
use crate::typescript::project::Project as ModuleProject;

/// Keys with their partitions, on which all languages must agree.
const GOLDEN: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../guest-sdk/tests/golden/partitions.json");

/// Plays a node: answers one call with the first part of its path, and its header `Quorate-Place`. For example, the
/// answer for `/p2/v1/query/text` is `"p2: 2 of 3"`.
fn tell_route(mut stream: &TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> =
        lines.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()).collect();
    let header = |name| head.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    reader.read_exact(&mut vec![0; header("content-length: ").parse().unwrap_or_default()])?;

    let (prefix, path) = header("post /").split_once('/').unwrap_or_default();
    // Refuse batches, so that the clients send each call alone.
    let status = if path.starts_with("v1/calls") { "404 Not Found" } else { "200 OK" };
    let body = format!("\"{prefix}: {}\"", header("quorate-place: "));
    let length = body.len();
    let head = format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}");
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())
}

#[test]
#[ignore = "soak"]
fn clients_route_the_golden_keys_to_their_partitions() {
    let project = Project::new();

    // Generate clients from a schema with keys of several types. The module itself never runs.
    project.copy(&["partitions/keys.json", "partitions/golden.ts", "partitions/golden.py"]);
    let module = include_str!("echo.wat").replace("NAME", "keys");
    project.write("keys.wasm", wat::parse_str(module).unwrap());
    project.quorate(&["module", "schema", "keys.wasm", "--from", "keys.json"]);
    project.generate("keys", "keys.wasm", &[]);

    // One server plays all partitions, each below a path of its own.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // A client may open a connection that it does not use.
            std::thread::spawn(move || tell_route(&stream));
        }
    });
    project.check_and_run("golden", &[url, GOLDEN.to_owned()]);
}

#[tokio::test]
#[ignore = "soak"]
async fn clients_reach_the_right_partition_and_a_wrong_list_is_refused() {
    let source = ModuleProject::of_template("partitioned");
    let module = source.build();
    let project = Project::new();
    project.copy(&["partitions/real.ts", "partitions/real.py"]);
    project.generate("bank", &module, &[]);

    // Start three clusters, and tell each which partition it is, as a deployment would.
    let mut clusters = Vec::new();
    for partition in 1..=3 {
        let settings =
            Settings { nodes: 1, module: module.clone(), http: true, ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        let place = format!(r#"{{"service":"bank","partition":{partition},"count":3}}"#);
        // 0 chooses the cluster's first node, and "place" is the idempotency key.
        assert_eq!(call(&cluster, 0, "/v1/call/quorate.place", "place", &place).await, "null");
        clusters.push(cluster);
    }
    project.check_and_run("real", &Vec::from_iter(clusters.iter().flat_map(urls)));
}
