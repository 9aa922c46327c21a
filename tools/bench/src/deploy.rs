//! `deploy`: measures the time to deploy a module in TypeScript in which one line has changed.
//!
//! Three idle nodes run the module in `bank/`, without data. Each round changes a condition in it, so no node has seen
//! the deployed module before.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_tests::{Cluster, Settings};

use crate::cluster;
use crate::module_project::{BANK_IN_TYPESCRIPT, ModuleProject};

const CONDITION: &str = "available < amount";
const DEPLOY_TIMEOUT: &str = "60s";

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of deployments
    #[arg(long, value_parser = crate::at_least(1), default_value_t = 5)]
    rounds: usize,
}

pub(crate) async fn run(binary: Option<&Path>, arguments: &Arguments) -> Result<()> {
    ensure!(
        BANK_IN_TYPESCRIPT.contains(CONDITION),
        "the module lacks the line that is to be changed"
    );
    let project = ModuleProject::typescript(&cluster::program(binary)?, "bank")?;
    let directory = tempfile::tempdir()?;
    let file = |version: usize| directory.path().join(format!("{version}.wasm"));
    project.build(BANK_IN_TYPESCRIPT, &file(0))?;
    let module = file(0).display().to_string();
    let cluster = Cluster::start_with(Settings { module, ..cluster::settings(binary)? }).await?;

    println!("round  build s  deploy s");
    let mut times = Vec::new();
    for round in 1..=arguments.rounds {
        let source = BANK_IN_TYPESCRIPT.replace(CONDITION, &format!("{CONDITION} + {round}"));
        let started = Instant::now();
        project.build(&source, &file(round))?;
        let built = started.elapsed();
        let deployed = deploy(&cluster, &file(round)).await?;
        println!("{round:>5}{:>9.2}{:>10.2}", built.as_secs_f64(), deployed.as_secs_f64());
        times.push(deployed);
    }
    times.sort_unstable();
    println!("median of a deployment: {:.2} s", times[times.len() / 2].as_secs_f64());
    cluster::check_equal(&cluster).await
}

/// Runs `quorate module deploy`, and returns the time that it took.
async fn deploy(cluster: &Cluster, file: &Path) -> Result<Duration> {
    let file = file.to_str().context("the path is not UTF-8")?;
    let mut command =
        cluster.quorate_command(&["module", "deploy", file, "--timeout", DEPLOY_TIMEOUT]);
    let started = Instant::now();
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    let took = started.elapsed();
    // The CLI also succeeds if the module is "already active", but then there was nothing to measure.
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success() && !text.contains("already"),
        "not deployed: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(took)
}
