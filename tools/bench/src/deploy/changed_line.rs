//! `deploy --changed-line`: measures the time to deploy a module in TypeScript in which one line has changed.
//!
//! Three idle nodes run the module in `bank/`, without data. Each round changes a condition in it, so no node has seen
//! the deployed module before.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_tests::{Cluster, Settings};

use super::{Spread, deploy};
use crate::cluster;
use crate::module_project::{BANK_IN_TYPESCRIPT, ModuleProject};

const CONDITION: &str = "available < amount";

pub(super) async fn run(binary: Option<&Path>, rounds: usize) -> Result<()> {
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
    for round in 1..=rounds {
        let source = BANK_IN_TYPESCRIPT.replace(CONDITION, &format!("{CONDITION} + {round}"));
        let started = Instant::now();
        project.build(&source, &file(round))?;
        let built = started.elapsed();
        let deployed = deploy(&cluster, &file(round)).await?;
        println!("{round:>5}{:>9.2}{:>10.2}", built.as_secs_f64(), deployed.as_secs_f64());
        times.push(deployed);
    }
    println!("median of a deployment: {:.2} s", Spread::of(times.into_iter()).median.as_secs_f64());
    cluster::check_equal(&cluster).await
}
