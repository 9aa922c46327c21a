//! A damaged `raft.redb` must give the right data, or an error that names the file.
//!
//! The helpers come from `log_test.rs`: `entry(term, index, content_bytes)`, `id(term, index)` and
//! `vote(term)`. With `small(0)`, no durable entry stays in memory, so reads go to the file.
//!
//! The second argument of `append` is a callback for the result of the write. These tests pass `drop` to ignore it.
//!
//! A *commit* is a transaction of redb here. Only the log's `committed` position is meant in the sense of Raft.

use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};
use redb::ReadableTable;

use super::log_test::{NODE, entry, id, small, vote};
use super::*;
use crate::memory_disk::MemoryDisk;

/// Length of redb's header, which says which commit is the newest.
const HEADER_BYTES: usize = 64;
/// Size of redb's page cache.
const CACHE_BYTES: usize = 1 << 20;

/// Random flips skip each piece of this size that has only zeros, because it is probably unused.
const SECTOR_BYTES: usize = 128;

#[derive(Debug, PartialEq)]
struct Contents {
    bounds: LogBounds,
    vote: Option<Vote>,
    committed: Option<LogPosition>,
    entries: Vec<LogEntry>,
}

async fn contents(log: &LogStore) -> Contents {
    let entries = log.read(0..u64::MAX).await.unwrap();
    Contents { bounds: log.bounds(), vote: log.vote(), committed: log.committed(), entries }
}

fn try_open(disk: &MemoryDisk) -> Result<LogStore, Error> {
    LogStore::open(&Driver::simulation(1, 0), disk, &NODE, small(0), None)
}

/// Returns a file that was closed cleanly after all kinds of writes, and the log that it holds.
async fn sample() -> (Vec<u8>, Contents) {
    let disk = MemoryDisk::new();
    let log = try_open(&disk).unwrap();
    for batch in 0..30 {
        let entries = (batch * 10..batch * 10 + 10).map(|index| entry(1, index, 300));
        log.append(entries.collect(), drop).await.unwrap();
        log.save_vote(vote(batch + 1)).await.unwrap();
    }
    // The log purges only up to its floor, the last entry whose effects are durable in the state.
    log.set_purge_floor(45).await.unwrap();
    log.purge(id(1, 45)).await.unwrap();
    log.truncate_after(Some(id(1, 274))).unwrap();
    log.append(vec![entry(2, 275, 9)], drop).await.unwrap();
    log.save_vote(Vote { is_committed: true, ..vote(31) }).await.unwrap();
    log.save_committed(id(2, 275)).unwrap();
    let expected = contents(&log).await;
    log.close().await.unwrap();
    (disk.contents(FILE).unwrap(), expected)
}

/// Opens a file, reads it, writes to it, and opens it again, as a node does. Returns true if the first
/// open fails. Later steps may fail too, but no step may return wrong data. `what` names the case in messages.
async fn is_refused(bytes: Vec<u8>, expected: &Contents, what: &str) -> bool {
    let disk = MemoryDisk::new();
    disk.place(FILE, bytes);
    let log = match try_open(&disk) {
        Ok(log) => log,
        Err(error) => {
            assert_names_file(&error, what);
            return true;
        }
    };
    assert_eq!(&contents(&log).await, expected, "{what}");
    // Write too, because the damage may be in redb's list of free pages.
    write_and_reopen(&disk, &log, expected, what).await;
    false
}

/// Adds three entries and three votes to `log`, and closes it. If the writes succeed and the file opens again, it must
/// have them.
async fn write_and_reopen(disk: &MemoryDisk, log: &LogStore, expected: &Contents, what: &str) {
    let end = log.bounds().end;
    let writes = async {
        for n in 0..3 {
            log.append(vec![entry(2, end + n, 5000)], drop).await?;
            log.save_vote(vote(40 + n)).await?;
        }
        Ok::<_, io::Error>(())
    };
    let has_written = writes.await.is_ok();
    if let Err(error) = log.close().await {
        assert_names_file(&error, what);
    }
    match try_open(disk) {
        Ok(log) if has_written => {
            // Expect the last of the three votes, and the old entries before the three new ones.
            let Contents { vote: found_vote, entries, .. } = contents(&log).await;
            assert_eq!(found_vote, Some(vote(42)), "{what}");
            let old_entries = &expected.entries;
            assert_eq!(entries.len(), old_entries.len() + 3, "{what}");
            assert_eq!(entries[..old_entries.len()], *old_entries, "{what}");
        }
        Ok(_) => {}
        Err(error) => assert_names_file(&error, what),
    }
}

fn assert_names_file(error: &dyn std::error::Error, what: &str) {
    let text = error.to_string();
    assert!(text.contains(FILE), "{what}: {text}");
}

/// Returns a copy of a file in which one bit is flipped. `bit` counts from the start of the file.
fn with_flipped_bit(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    damaged[bit / 8] ^= 1 << (bit % 8);
    damaged
}

/// Returns [`FLIPS`] random bits, spread evenly over the sectors that are in use.
fn bits_in_used_sectors(bytes: &[u8], random: &mut ChaCha12Rng) -> Vec<usize> {
    let mut used_sectors = Vec::new();
    for (number, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
        if sector.iter().any(|byte| *byte != 0) {
            used_sectors.push(number);
        }
    }
    let sector_bits = SECTOR_BYTES * 8;
    let mut bits = Vec::new();
    for flip in 0..FLIPS {
        let sector = used_sectors[flip % used_sectors.len()];
        let bit_in_sector = random.next_u64() as usize % sector_bits;
        bits.push(sector * sector_bits + bit_in_sector);
    }
    bits
}

/// Number of flipped bits in the used sectors.
const FLIPS: usize = 600;

#[tokio::test(start_paused = true)]
async fn a_flipped_bit_is_harmless_or_refused() {
    let (bytes, expected) = sample().await;
    assert!(!is_refused(bytes.clone(), &expected, "no flip").await);
    let mut random = ChaCha12Rng::seed_from_u64(68);
    let mut refused = 0;
    let header_bits = 0..HEADER_BYTES * 8;
    for bit in header_bits.chain(bits_in_used_sectors(&bytes, &mut random)) {
        let damaged = with_flipped_bit(&bytes, bit);
        let what = format!("bit {bit}");
        refused += usize::from(is_refused(damaged, &expected, &what).await);
    }
    assert!(refused > 100, "flips hit what the file uses: {refused}");
}

#[tokio::test(start_paused = true)]
async fn truncated_file_is_refused() {
    let (bytes, expected) = sample().await;
    let mut random = ChaCha12Rng::seed_from_u64(69);
    let mut lengths = vec![0, 1, 100, 4096, bytes.len() / 2, bytes.len() - 1];
    lengths.extend((0..500).map(|_| random.next_u64() as usize % bytes.len()));
    for length in lengths {
        let cut = bytes[..length].to_vec();
        let refused = is_refused(cut, &expected, &format!("{length} bytes")).await;
        // The end of the file may be unused.
        let is_used = bytes[length..].iter().any(|byte| *byte != 0);
        assert!(refused || !is_used, "{length} bytes");
    }
}

/// Picks a random bit in a sector that is in use.
fn random_used_bit(image: &[u8], random: &mut ChaCha12Rng) -> usize {
    loop {
        let bit = random.next_u64() as usize % (image.len() * 8);
        let sector_start = bit / 8 / SECTOR_BYTES * SECTOR_BYTES;
        if image[sector_start..][..SECTOR_BYTES].iter().any(|byte| *byte != 0) {
            return bit;
        }
    }
}

/// After a crash, redb cannot tell whether a last commit with a wrong checksum was interrupted or damaged, and goes
/// back to the commit before. It must never lose more than that one commit. Nor may it lose a new vote: the log writes
/// a vote with redb's two-phase commit, which redb does not drop in this way.
#[tokio::test(start_paused = true)]
async fn damage_after_a_crash_undoes_at_most_one_commit_and_no_vote() {
    let disk = MemoryDisk::new();
    let log = try_open(&disk).unwrap();
    let commit = async |log: &LogStore, index| {
        log.append(vec![entry(1, index, 300)], drop).await.unwrap();
        log.wait_durable(log.newest_sequence()).await.unwrap();
        disk.contents(FILE).unwrap()
    };
    for index in 0..20 {
        commit(&log, index).await;
    }
    log.save_vote(vote(3)).await.unwrap();
    let after_vote = disk.contents(FILE).unwrap();
    let after_append = commit(&log, 20).await;
    let mut random = ChaCha12Rng::seed_from_u64(78);
    // Each case has the file as a crash leaves it, and the numbers of entries that may survive. In the first, the last
    // commit is the vote, so nothing may be lost. In the second, it is the append of the 21st entry.
    for (image, entry_counts) in [(after_vote, 20..=20), (after_append, 20..=21)] {
        let (mut refused, mut shorter) = (0, 0);
        for _ in 0..300 {
            let bit = random_used_bit(&image, &mut random);
            let disk = MemoryDisk::new();
            disk.place(FILE, with_flipped_bit(&image, bit));
            let log = match try_open(&disk) {
                Ok(log) => log,
                Err(error) => {
                    assert!(error.to_string().contains(FILE), "bit {bit}: {error}");
                    refused += 1;
                    continue;
                }
            };
            let Contents { vote: voted, entries: found, .. } = contents(&log).await;
            assert_eq!(voted, Some(vote(3)), "bit {bit}");
            assert!(entry_counts.contains(&(found.len() as u64)), "bit {bit}: {}", found.len());
            shorter += u32::from(found.len() as u64 != *entry_counts.end());
            for (index, survivor) in (0..).zip(found) {
                assert_eq!(survivor, entry(1, index, 300), "bit {bit}");
            }
        }
        println!("{refused} refused, {shorter} went back a commit");
    }
}

/// After a crash, redb silently drops the last commit if it is damaged. The log notices, because the file `raft.end`
/// says how far it has acknowledged entries. Without that file, the log opens, and lacks the last entry.
#[tokio::test(start_paused = true)]
async fn acknowledged_commit_that_is_damaged_after_a_crash_is_refused() {
    let disk = MemoryDisk::new();
    let log = try_open(&disk).unwrap();
    for index in 0..5 {
        log.append(vec![entry(1, index, 300)], drop).await.unwrap();
        log.wait_durable(log.newest_sequence()).await.unwrap();
    }
    let before = disk.contents(FILE).unwrap();
    log.append(vec![entry(1, 5, 300)], drop).await.unwrap();
    log.wait_durable(log.newest_sequence()).await.unwrap();
    let after = disk.contents(FILE).unwrap();
    let changed = (HEADER_BYTES..after.len()).filter(|at| before.get(*at) != Some(&after[*at]));
    let mut refused = 0;
    // Damage a sample of the bytes that the last commit has written.
    for at in changed.step_by(23) {
        let crashed = disk.copy();
        crashed.damage(FILE, |bytes| bytes[at] ^= 1);
        match try_open(&crashed) {
            Ok(log) => assert_eq!(log.bounds().end, 6, "byte {at}"),
            Err(error) if error.to_string().contains("acknowledged entries from 5 to 5") => {
                refused += 1;
                assert!(try_open(&crashed).is_err(), "a restart does not hide the loss");
                crashed.remove(end_marker::END_FILE).unwrap();
                assert_eq!(try_open(&crashed).unwrap().bounds().end, 5);
            }
            Err(error) => assert!(error.to_string().contains(FILE), "byte {at}: {error}"),
        }
    }
    assert!(refused > 5, "{refused}");
}

#[test]
fn redb_panic_is_reported_as_damage() {
    let error = file::guarded(|| -> Result<(), Error> { panic!("index out of bounds") });
    let text = error.unwrap_err().to_string();
    assert_eq!(text, "raft.redb is damaged: index out of bounds");
}

/// A damaged key in the table `meta` makes its field look absent. The log must notice that: for example, a node whose
/// vote has vanished could vote twice in one term.
#[tokio::test(start_paused = true)]
async fn missing_meta_field_is_noticed() {
    let (bytes, expected) = sample().await;
    let mut refused = 0;
    for name in [&b"vote"[..], b"purged", b"committed", b"newest"] {
        let occurrences = bytes.windows(name.len()).enumerate();
        let occurrences = occurrences.filter(|(_, window)| *window == name);
        for (at, _) in occurrences {
            for bit in 0..name.len() * 8 {
                let damaged = with_flipped_bit(&bytes, at * 8 + bit);
                let what = format!("bit {bit} of a name at {at}");
                refused += u32::from(is_refused(damaged, &expected, &what).await);
            }
        }
    }
    // The four names have 25 bytes together. Each is a key in use at one place, where a flip of any of its bits must be
    // refused. Flips in other occurrences of a name may be harmless.
    assert!(refused >= 25 * 8, "{refused}");
}

/// Changes the content of a file through redb, so that redb's own checksums are right.
fn rewritten(bytes: &[u8], rewrite: impl FnOnce(&redb::WriteTransaction)) -> Vec<u8> {
    let disk = MemoryDisk::new();
    disk.place(FILE, bytes.to_vec());
    let (database, _) = file::open(&disk, &NODE, CACHE_BYTES).unwrap();
    let transaction = database.begin_write().unwrap();
    rewrite(&transaction);
    transaction.commit().unwrap();
    drop(database);
    disk.contents(FILE).unwrap()
}

fn flipped(value: &[u8]) -> Vec<u8> {
    let mut value = value.to_vec();
    let middle = value.len() / 2;
    value[middle] ^= 1;
    value
}

/// redb's checksums do not find values that were wrong before redb wrote them.
#[tokio::test(start_paused = true)]
async fn damage_that_redb_cannot_see_is_found_by_our_checksums() {
    let (bytes, expected) = sample().await;
    for mark in ["identity", "vote", "purged", "committed", "newest"] {
        let damaged = rewritten(&bytes, |transaction| {
            let mut meta = transaction.open_table(file::META).unwrap();
            let value = flipped(meta.get(mark).unwrap().unwrap().value());
            meta.insert(mark, value.as_slice()).unwrap();
        });
        assert!(is_refused(damaged, &expected, mark).await, "{mark}");
    }
    let damaged = rewritten(&bytes, |transaction| {
        // A frame is a run of entries. Its key is the index of the first one. In the sample, a frame begins at 100.
        let mut frames = transaction.open_table(file::FRAMES).unwrap();
        let value = flipped(frames.get(100).unwrap().unwrap().value());
        frames.insert(100, value.as_slice()).unwrap();
    });
    assert!(is_refused(damaged, &expected, "a frame").await);
}

#[tokio::test(start_paused = true)]
async fn a_newer_format_is_refused() {
    let disk = MemoryDisk::new();
    let (database, _) = file::open(&disk, &NODE, CACHE_BYTES).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut meta = transaction.open_table(file::META).unwrap();
    let newer = file::FORMAT + 1;
    file::put_meta(&mut meta, "format", |out| {
        out.u32(newer);
    })
    .unwrap();
    drop(meta);
    transaction.commit().unwrap();
    drop(database);
    let text = try_open(&disk).unwrap_err().to_string();
    assert_eq!(text, "raft.redb has format 3, this binary reads 2");
}

#[tokio::test(start_paused = true)]
async fn format_1_is_read_and_converted_by_the_first_commit() {
    let disk = MemoryDisk::new();
    let log = try_open(&disk).unwrap();
    // Format 2 keeps the last small entries in the field `newest` of the table `meta`. A large entry goes to the table
    // `frames` at once, as all entries did in format 1. So only the number of the format must be changed below.
    log.append(vec![entry(1, 0, 5000)], drop).await.unwrap();
    let expected = contents(&log).await;
    log.close().await.unwrap();
    let old = rewritten(&disk.contents(FILE).unwrap(), |transaction| {
        let mut meta = transaction.open_table(file::META).unwrap();
        assert!(meta.get("newest").unwrap().is_none());
        file::put_meta(&mut meta, "format", |out| _ = out.u32(1)).unwrap();
    });
    assert!(!is_refused(old.clone(), &expected, "format 1").await);
    disk.place(FILE, old);
    // `rewritten` serves only to read the file here. Its result is dropped.
    let assert_format = |format: u32| {
        rewritten(&disk.contents(FILE).unwrap(), |transaction| {
            let meta = transaction.open_table(file::META).unwrap();
            assert_eq!(meta.get("format").unwrap().unwrap().value()[..4], format.to_be_bytes());
        });
    };
    try_open(&disk).unwrap().close().await.unwrap();
    assert_format(1);
    let log = try_open(&disk).unwrap();
    log.save_vote(vote(1)).await.unwrap();
    log.close().await.unwrap();
    assert_format(file::FORMAT);
}
