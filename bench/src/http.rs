//! Commands per second over the HTTP API, beside the client library.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_tests::{Cluster, Settings};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::closed_loop::{self, Connection, Phase, Request, VALUE, WARM_UP, random_sets};
use crate::cluster;
use crate::load::{self, LibrarySession};

/// Keys that are set.
const KEYS: u64 = 100_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Commands in flight. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,256")]
    in_flight: Vec<usize>,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    let settings = Settings { http: true, ..cluster::settings(binary) };
    let mut cluster = Cluster::start_with(settings).await?;
    let leader = cluster.wait_for_leader().await?;
    let api = cluster.http_address(leader).to_string();
    let endpoints = cluster.endpoints().join(",");
    println!("in flight   HTTP: ops/s  CPU µs  MiB   client: ops/s  CPU µs   ratio");
    for &in_flight in &arguments.in_flight {
        for _ in 0..arguments.rounds {
            // A connection has one HTTP request in flight.
            let (http, http_cpu) =
                measure::<HttpConnection>(&cluster, &api, in_flight, in_flight, arguments).await?;
            let memory = load::resident(&cluster)? >> 20;
            let (client, client_cpu) =
                measure::<LibrarySession>(&cluster, &endpoints, in_flight, 8, arguments).await?;
            let ratio = http / client;
            println!(
                "{in_flight:>9} {http:>13.0} {http_cpu:>7.0} {memory:>4} {client:>15.0} \
                 {client_cpu:>7.0} {ratio:>7.2}"
            );
        }
    }
    cluster::check_equal(&cluster).await
}

/// Returns the commands per second, and the CPU time of all nodes for each, in microseconds.
async fn measure<C: Connection>(
    cluster: &Cluster,
    address: &str,
    in_flight: usize,
    connections: usize,
    arguments: &Arguments,
) -> Result<(f64, f64)> {
    let phase = Arc::new(Phase::default());
    let sets = |n| random_sets(n, KEYS);
    let load = closed_loop::start::<C, _, _>(address, in_flight, connections, &phase, sets).await?;
    tokio::time::sleep(WARM_UP).await;
    let cpu_before = load::cpu(cluster)?;
    let seconds = phase.run(Duration::ZERO, Duration::from_secs(arguments.seconds)).await;
    let cpu = load::cpu(cluster)? - cpu_before;
    let count = closed_loop::total(load).await?.count();
    Ok((count / seconds, cpu.as_micros() as f64 / count))
}

/// A connection to the HTTP API that is used for one request after the other.
struct HttpConnection {
    stream: BufReader<TcpStream>,
    /// Number of the request, and its text.
    request: (u64, String),
}

impl Connection for HttpConnection {
    async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), request: (0, String::new()) })
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        let (path, body) = match request {
            Request::Set(key) => ("call/set", format!(r#"{{"key":"{key}","value":"{VALUE}"}}"#)),
            Request::Get(key) => ("query/get", format!(r#"{{"key":"{key}"}}"#)),
        };
        let (length, key) = (body.len(), fastrand::u128(..));
        let text = format!(
            "POST /v1/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nIdempotency-Key: {key:x}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        self.request = (number, text);
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        let (number, request) = &self.request;
        self.stream.write_all(request.as_bytes()).await?;
        let mut length = 0;
        let mut status = String::new();
        self.stream.read_line(&mut status).await?;
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            let Some((name, value)) = line.split_once(": ") else { break };
            if name.eq_ignore_ascii_case("content-length") {
                length = value.trim().parse().context("length of a response")?;
            }
        }
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body).await?;
        ensure!(status.contains(" 200 "), "{status}{}", String::from_utf8_lossy(&body));
        Ok(*number)
    }
}
