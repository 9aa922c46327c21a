//! Runs each code block of docs/call/retries.md with a lost response, and checks that its command takes effect once.
//!
//! A block in Rust is a part of a file in `retries/`, beside its test. `interop/generated/repeats.rs` runs the blocks
//! in TypeScript and Python.

mod idempotent;
mod outcome_of;
mod payment_id;

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_client::Client;
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, wait_for, wait_until};

use crate::command_line::assert_fails;
use crate::http::call;
use crate::lossy_proxy;

const PAGE: &str = include_str!("../../docs/call/retries.md");
const NODE: NodeId = NodeId(1);
/// The first value of the counter. It is so large that a proxy can recognise a response by its digits.
const START: u64 = 7_654_321_000;
/// Each block adds 5.
const TOTAL: u64 = START + 5;
/// The time limit of a call, after which its outcome is unknown.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the page's code blocks whose opening fence begins with `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let fenced = PAGE.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    fenced.filter(|(kind, _)| kind.starts_with(language)).map(|(_, code)| code).collect()
}

/// Returns the page's only code block in a language.
pub(crate) fn block(language: &str) -> &'static str {
    let [code] = blocks(language)[..] else { panic!("expected one block in {language}") };
    code
}

/// The state that a test shares with its proxy.
#[derive(Default)]
struct Loss {
    lost_responses: AtomicUsize,
    is_over: AtomicBool,
}

/// A node with the module `counter`, behind a proxy that loses each response with [`TOTAL`] until the loss ends.
pub(crate) struct LossyCounter {
    pub(crate) cluster: Cluster,
    pub(crate) proxy: SocketAddr,
    loss: Arc<Loss>,
}

impl LossyCounter {
    /// `port` returns the node's address to which the proxy leads.
    async fn start(port: fn(&Cluster, NodeId) -> SocketAddr) -> Self {
        let module = "counter".to_owned();
        let settings = Settings { nodes: 1, module, http: true, ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        call(&cluster, 0, "/v1/call/add", "start", &START.to_string()).await;

        let loss = Arc::new(Loss::default());
        let shared = Arc::clone(&loss);
        let proxy = lossy_proxy::start(port(&cluster, NODE), move |bytes| {
            let is_response = String::from_utf8_lossy(bytes).contains(&TOTAL.to_string());
            let is_lost = is_response && !shared.is_over.load(Ordering::SeqCst);
            if is_lost {
                shared.lost_responses.fetch_add(1, Ordering::SeqCst);
            }
            !is_lost
        });
        Self { cluster, proxy, loss }
    }

    pub(crate) async fn over_http() -> Self {
        Self::start(Cluster::http_address).await
    }

    async fn over_zeromq() -> Self {
        let mut counter = Self::start(Cluster::client_address).await;
        let endpoint = counter.endpoint();
        lossy_proxy::advertise(&mut counter.cluster, NODE, &endpoint).await;
        counter
    }

    fn endpoint(&self) -> String {
        format!("tcp://{}", self.proxy)
    }

    async fn connect(&self) -> Client {
        Client::builder([self.endpoint()]).call_timeout(CALL_TIMEOUT).connect().await.unwrap()
    }

    fn has_lost_a_response(&self) -> bool {
        self.loss.lost_responses.load(Ordering::SeqCst) > 0
    }

    fn end_loss(&self) {
        self.loss.is_over.store(true, Ordering::SeqCst);
    }

    /// Checks that the command has taken effect once.
    async fn check_total(&self) {
        // `call` always sends an idempotency key, although a query needs none.
        assert_eq!(call(&self.cluster, 0, "/v1/query", "unused", "").await, TOTAL.to_string());
    }

    /// Runs a block until its response is lost, and then again until it gets the response. `run_block` returns the
    /// response, or `None` if the outcome is unknown.
    pub(crate) async fn check_repeat(&self, run_block: impl AsyncFn() -> Option<u64>) {
        wait_until("a response is lost", async || {
            assert_eq!(run_block().await, None);
            self.has_lost_a_response()
        })
        .await;
        self.check_total().await;

        self.end_loss();
        let response = wait_for("a repeat gets the response", async || run_block().await).await;
        assert_eq!(response.unwrap(), TOTAL);
        self.check_total().await;
    }
}

#[test]
fn each_block_of_the_page_has_a_test() {
    let sources = [
        include_str!("retries/idempotent.rs"),
        include_str!("retries/outcome_of.rs"),
        include_str!("retries/payment_id.rs"),
    ];
    for code in blocks("rust") {
        assert!(sources.iter().any(|source| source.contains(code)), "no test has\n{code}");
    }
    let other_blocks = ["ts", "python", "console", "sh"].map(block);
    assert_eq!(blocks("").len(), sources.len() + other_blocks.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn curl_with_the_same_key_adds_once() {
    let commands = block("console").lines().filter_map(|line| line.strip_prefix("$ "));
    let [first, repeat] = commands.collect::<Vec<_>>()[..] else { panic!("expected two commands") };
    assert_eq!(first, repeat);

    let counter = LossyCounter::over_http().await;
    let command = first.replace("localhost:7450", &counter.proxy.to_string());
    let run_block = async || {
        let output = Command::new("sh").args(["-c", &command]).output().unwrap();
        if !output.status.success() {
            return None;
        }
        Some(String::from_utf8(output.stdout).unwrap().trim().parse().unwrap())
    };
    counter.check_repeat(run_block).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn script_with_its_own_key_adds_once() {
    let arguments: Vec<&str> = block("sh").strip_prefix("quorate ").unwrap().split(' ').collect();
    let counter = LossyCounter::over_zeromq().await;
    let run_block = async || {
        let mut command = counter.cluster.quorate_command(&arguments);
        command.args(["--endpoints", &counter.endpoint(), "--timeout", "4s"]);
        let output = command.output().unwrap();
        if output.status.success() {
            return Some(String::from_utf8(output.stdout).unwrap().trim().parse().unwrap());
        }
        // On a busy machine, the time can pass before the command is sent.
        if counter.has_lost_a_response() {
            assert_fails(&output, 4, "outcome-unknown");
        }
        None
    };
    counter.check_repeat(run_block).await;
}
