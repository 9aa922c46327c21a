//! The part `feed`: compares a consumer of the module `ticker` with a consumer of a stream of NATS JetStream.

use anyhow::{Context as _, Result};
use quorate_client::{Client, Follow, Follower};
use quorate_guest::FeedPage;
use quorate_module_ticker::{Tick, TickerCalls as _};
use quorate_tests::{Cluster, Settings};

use super::nats::Nats;
use super::ratios::Line;
use super::results::{Medians, Row, Table};
use super::servers::{ServerGroup as _, Servers};
use super::{Arguments, SystemName};
use crate::driver::Driver;
use crate::feeds::{self, Consumer, EVENT_BYTES, FeedResult, Producer};
use crate::load_program::LoadProgram;
use crate::loops::{Caller, Work};
use crate::{name, output_of};

const MODULE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../modules/prebuilt/ticker.wasm");
/// The JSON of an event of the ticker, without its text.
const EMPTY_EVENT: &str = r#"{"number":123456,"text":""}"#;
const EVENTS_PER_COMMAND: u64 = 500;

pub(super) async fn measure(
    system: SystemName,
    settings: Settings,
    arguments: &Arguments,
) -> Result<Row> {
    let result = if system == SystemName::Nats {
        measure_nats(arguments).await?
    } else {
        let mut cluster =
            Cluster::start_with(Settings { module: MODULE.to_owned(), ..settings }).await?;
        let address = cluster.leader_address().await?;
        let client = <Client as Caller>::connect(&address).await?;
        feeds::measure(TickProducer { address, client }, arguments.events).await?
    };
    let values = vec![
        ("events-per-second", result.events_per_second),
        ("p50-ms", result.p50_ms),
        ("p99-ms", result.p99_ms),
    ];
    Ok(Row::new(Table::Feed, values))
}

async fn measure_nats(arguments: &Arguments) -> Result<FeedResult> {
    let peers = arguments.peers.as_deref().context("--peers is missing")?;
    let program = || LoadProgram::new(peers, name(SystemName::Nats));
    let servers =
        Servers::<Nats>::start(&Driver::Program(program()), arguments.keys, false).await?;
    let mut command = program().command();
    let addresses = servers.client_addresses().join(",");
    command.args([addresses, name(Work::Feed), "1".to_owned(), arguments.events.to_string()]);
    Ok(serde_json::from_str(&output_of(&mut command)?)?)
}

/// Returns the lines of the summary.
pub(super) fn ratios(medians: &Medians) -> Vec<Line> {
    let line = |title: &str, column: &str| -> Option<Line> {
        let of = |system| medians.only(Table::Feed, system, column);
        Some((format!("{title}: quorate / nats"), of(SystemName::Quorate)? / of(SystemName::Nats)?))
    };
    let rate = line("events/s while catching up", "events-per-second");
    let delay = line("time from a command to its event", "p50-ms");
    [rate, delay].into_iter().flatten().collect()
}

struct TickProducer {
    address: String,
    client: Client,
}

impl Producer for TickProducer {
    type Consumer = Follower<FeedPage<Tick>>;

    async fn append(&mut self, mut count: u64) -> Result<()> {
        let text = "a".repeat(EVENT_BYTES - EMPTY_EVENT.len());
        while count > 0 {
            let batch = count.min(EVENTS_PER_COMMAND);
            self.client.publish(Vec::new(), text.as_str(), batch as u32).await?;
            count -= batch;
        }
        Ok(())
    }

    async fn consumer(&self) -> Result<Self::Consumer> {
        let client = <Client as Caller>::connect(&self.address).await?;
        Ok(Follow(&client).ticks(None).await?)
    }
}

impl Consumer for Follower<FeedPage<Tick>> {
    async fn next_number(&mut self) -> Result<u64> {
        Ok(self.next().await?.event.number)
    }
}
