//! Checks that a command of a generated client takes effect once, although the client must repeat it.
//!
//! `repeats.ts` and `repeats.py` add to a counter through proxies that lose every second result. Each command
//! returns the new total, so every number must be printed exactly once.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;

use quorate_tests::{Cluster, Settings, succeed};

use super::Programs;
use super::project::{Project, program};
use crate::http::call;
use crate::retries::{LossyCounter, block};

/// Number of commands that both programs together send in a *round*. Each byte on a program's standard input starts
/// one round, in which that program sends 45 commands.
const COMMANDS_PER_ROUND: usize = 45 * Programs::COUNT;

/// Starts a proxy, and returns its URL. It cuts a connection in place of a part of a response that `passes` refuses.
fn proxy(node: SocketAddr, passes: impl Fn(&[u8]) -> bool + Clone + Send + 'static) -> String {
    format!("http://{}", crate::lossy_proxy::start(node, passes))
}

/// Starts a proxy that cuts the connection in place of every second result. Returns its URL.
///
/// `results` counts the results that the node has sent.
fn lossy_proxy(node: SocketAddr, results: Arc<AtomicUsize>) -> String {
    proxy(node, move |bytes| {
        !has_result(bytes) || !results.fetch_add(1, Ordering::Relaxed).is_multiple_of(2)
    })
}

/// Returns true if a part of a response proves that a command was applied, alone or in a request with others.
fn has_result(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.contains("quorate-index:") || text.contains(r#""status":200"#)
}

#[tokio::test]
#[ignore = "tools"]
async fn commands_take_effect_once_although_responses_are_lost_and_the_leader_is_killed() {
    let settings = Settings { module: "counter".to_owned(), http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let results = Arc::new(AtomicUsize::new(0));
    let proxy = |node| lossy_proxy(cluster.http_address(node), Arc::clone(&results));
    let urls: Vec<String> = cluster.ids().into_iter().map(proxy).collect();
    let typescript = &program("repeats.ts");
    let python = &program("repeats.py");
    let mut programs = Programs::start(&cluster, &urls, typescript, python);

    // Ask both programs for two rounds, and kill the leader halfway.
    let mut totals: Vec<usize> = Vec::new();
    programs.write(b"++");
    while totals.len() < 2 * COMMANDS_PER_ROUND {
        let (_, line) = programs.line();
        totals.push(line.parse().unwrap());
        if totals.len() == COMMANDS_PER_ROUND {
            // Meanwhile, the programs go on.
            let leader = cluster.wait_for_leader().await.unwrap();
            cluster.kill_node(leader).unwrap();
        }
    }

    // Each command took effect once, and its caller got the response.
    totals.sort_unstable();
    assert!(totals.iter().copied().eq(1..=2 * COMMANDS_PER_ROUND), "{totals:?}");
    // `call` always sends an idempotency key, although a query needs none.
    assert_eq!(call(&cluster, 0, "/v1/query", "unused", "").await, totals.len().to_string());

    // The proxies have really recognised, and so lost, results.
    let results = results.load(Ordering::Relaxed);
    assert!(results >= COMMANDS_PER_ROUND, "the proxies have seen only {results} results");
}

#[tokio::test]
#[ignore = "tools"]
async fn large_response_counts_although_the_error_of_its_repeat_comes_first() {
    const BYTES: usize = 20_000;
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let pair = format!(r#"{{"key":"large","value":"{}"}}"#, "x".repeat(BYTES));
    call(&cluster, 0, "/v1/call/set", "large", &pair).await;
    // Each program's response waits in the proxy until both programs have repeated their commands. It then waits for
    // a moment longer, so that the error arrives first.
    let all_repeated = Arc::new(Barrier::new(2 * Programs::COUNT));
    let repeats = Arc::new(AtomicUsize::new(0));
    let url = proxy(cluster.http_address(cluster.ids()[0]), move |bytes| {
        if has_result(bytes) {
            all_repeated.wait();
            thread::sleep(std::time::Duration::from_millis(300));
        } else if String::from_utf8_lossy(bytes).contains("response-not-kept")
            && repeats.fetch_add(1, Ordering::Relaxed) < Programs::COUNT
        {
            all_repeated.wait();
        }
        true
    });
    let programs =
        Programs::start(&cluster, &[url], &program("overtaken.ts"), &program("overtaken.py"));
    for _ in 0..Programs::COUNT {
        assert_eq!(programs.line().1, BYTES.to_string());
    }
}

/// Runs the blocks of docs/call/retries.md, each time in a new process.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn blocks_of_the_page_about_retries_add_once() {
    const TYPESCRIPT: &str = r#"
count(new Counter(process.argv.slice(2)), 7).then((total) => console.log(String(total ?? "unknown")));
"#;
    const PYTHON: &str = r#"
import sys
print(count(Counter(sys.argv[1], timeout=3), 7) or "unknown")
"#;
    // The page calls its generated files `counter`.
    let typescript = block("ts").replace("./counter", "./client") + TYPESCRIPT;
    let python = block("python").replace("from counter ", "from client ") + PYTHON;

    let counters = [LossyCounter::over_http().await, LossyCounter::over_http().await];
    let project = Project::with_programs(&counters[0].cluster, &typescript, &python);
    for (counter, file) in counters.iter().zip(["main.js", "main.py"]) {
        let run_block = async || {
            let printed = succeed(project.command(file).arg(format!("http://{}", counter.proxy)));
            match printed.trim() {
                "unknown" => None,
                total => Some(total.parse().unwrap()),
            }
        };
        counter.check_repeat(run_block).await;
    }
}
