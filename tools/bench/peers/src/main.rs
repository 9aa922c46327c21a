//! The load program with which `quorate-bench compare` calls etcd, ZooKeeper and NATS.
//!
//! It is a package of its own, so that their client libraries stay out of the workspace. It shares the source of the
//! loops with the benchmark. `../../src/load_program.rs` describes its arguments and reports.

mod etcd;
#[path = "../../src/feeds.rs"]
mod feeds;
#[path = "../../src/loops.rs"]
mod loops;
mod nats;
mod nats_feed;
#[path = "../../src/requests.rs"]
mod requests;
#[path = "../../src/transfers.rs"]
mod transfers;
mod zookeeper;

use std::io;

use anyhow::{Result, bail};
use clap::{Parser, ValueEnum};

use loops::{Job, Work};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
struct Arguments {
    system: System,
    address: String,
    work: Work,
    // The number of loops that call at the same time.
    in_flight: usize,
    // The number of keys, accounts or events.
    size: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum System {
    Etcd,
    Zookeeper,
    Nats,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { system, address, work, in_flight, size } = Arguments::parse();
    let start = match (system, work) {
        (System::Nats, Work::Feed) => {
            let result =
                feeds::measure(nats_feed::NatsProducer::create(&address).await?, size).await?;
            println!("{}", serde_json::to_string(&result)?);
            return Ok(());
        }
        (System::Etcd, Work::Transfers) => transfers::start::<etcd::Etcd>,
        (System::Etcd, _) => loops::start::<etcd::Etcd>,
        (System::Zookeeper, Work::Transfers) => transfers::start::<zookeeper::ZooKeeper>,
        (System::Zookeeper, _) => loops::start::<zookeeper::ZooKeeper>,
        (System::Nats, Work::Transfers) => bail!("NATS has no transactions"),
        (System::Nats, _) => loops::start::<nats::Nats>,
    };
    let loops = start(Job { address, work, in_flight, size });

    // Answer each line of input with the calls since the last one. The loops run on other threads, so this one may
    // block.
    for line in io::stdin().lines() {
        line?;
        if loops.has_ended() {
            break;
        }
        println!("{}", serde_json::to_string(&loops.take())?);
    }
    loops.finish().await
}
