//! Measures the state store on a real disk: commits, views, reads, flushes, a snapshot.
//!
//! `cargo run --release -p quorate-storage --example flush -- [KEYS] [ENTRIES] [PUTS_PER_ENTRY]`
//!
//! It first fills the store with `KEYS` keys, and then commits `ENTRIES` log entries that overwrite them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context as _;
use quorate_core::state::StateView as _;
use quorate_runtime::drive::Driver;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::state::{Options, StateStore};
use quorate_storage::{Identity, LogPosition, NoLog};

/// Returns a key of 16 bytes. The multiplication scatters consecutive numbers over the key space.
fn key(number: u64) -> Vec<u8> {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed.to_be_bytes().repeat(2)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut numbers = std::env::args().skip(1).map(|word| word.parse::<u64>());
    let mut next_argument_or = |default| numbers.next().unwrap_or(Ok(default));
    let keys = next_argument_or(1_000_000)?;
    let entries = next_argument_or(2_000)?;
    let puts = next_argument_or(100)?;
    let directory = tempfile::tempdir()?;
    let disk = Arc::new(FileDisk::open(directory.path())?);
    let driver = Driver::node()?;
    let identity = Identity { cluster: [1; 16], node: 1, incarnation: [1; 16] };
    let options = Options::default();
    // A node's flush waits until its entries are in the log on disk. With `NoLog`, it does not wait for that.
    let store = StateStore::open(disk, driver.clone(), Arc::new(NoLog), identity, options)?;
    let value: Arc<[u8]> = vec![7; 128].into();
    let writes_of_entry = |index: u64| -> BTreeMap<_, _> {
        let numbers = (0..puts).map(|put| (index.wrapping_mul(puts) + put) % keys);
        let write = |number| (key(number), Some(value.clone()));
        numbers.map(write).collect()
    };

    // Write all keys, and then overwrite them. Each phase ends with a flush.
    for (name, count) in [("fill", keys.div_ceil(puts)), ("overwrite", entries)] {
        let started = driver.now();
        let mut in_commit = std::time::Duration::ZERO;
        for index in 0..count {
            store.wait_for_capacity().await?;
            let writes = writes_of_entry(index);
            let position = LogPosition { term: 1, index };
            let before = driver.now();
            // `None` means that the entry does not change the membership.
            store.commit(position, writes, None);
            in_commit += driver.now() - before;
        }
        let applied = driver.now() - started;
        store.flush_memtable().await?;
        let flushed = driver.now() - started;
        let per_put = flushed.as_nanos() / u128::from(count * puts);
        let commit = in_commit.as_nanos() / u128::from(count * puts);
        println!("{name}: {count} entries applied in {applied:?}, durable in {flushed:?}");
        println!("  {per_put} ns per put, {commit} ns of it in commit");
    }

    // Open views, and read single keys. After the flush, all keys are in the file.
    let started = driver.now();
    for _ in 0..1_000_000 {
        std::hint::black_box(store.view());
    }
    println!("view: {} ns", (driver.now() - started).as_nanos() / 1_000_000);
    let view = store.view();
    let started = driver.now();
    for number in 0..100_000 {
        // The prime makes the order of the reads differ from that of the writes.
        view.get(&key(number * 7919 % keys))?;
    }
    println!("get from the file: {} ns", (driver.now() - started).as_nanos() / 100_000);

    // The store receives and installs its own snapshot, as a follower would the leader's.
    let started = driver.now();
    let snapshot = store.build_snapshot().await?.context("nothing was applied")?;
    let reader = snapshot.open().await?;
    let mut receiver = store.receive().await?;
    for number in 0..reader.chunks() {
        let chunk = reader.chunk(number).await?.context("a chunk is missing")?;
        receiver.accept(number, chunk).await?;
    }
    println!(
        "snapshot of {} bytes spooled and sent in {:?}",
        reader.bytes(),
        driver.now() - started
    );
    reader.finish();
    let started = driver.now();
    let received = receiver.finish().await?;
    println!("checked and built in {:?}", driver.now() - started);
    let started = driver.now();
    store.install(received).await?;
    println!("installed in {:?}", driver.now() - started);
    store.close().await;
    Ok(())
}
