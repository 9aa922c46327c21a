//! Tests with a failing disk, a power loss or a damaged file.

use quorate_core::state::{Order, StateView, Visit};

use super::file_header::PairSummary;
use super::fixture::{
    GateLog, Model, apply, at, contents, on_request, open, open_with, put, simulate, value_of,
};
use super::*;
use crate::memory_disk::{Fault as DiskFault, MemoryDisk};

#[test]
fn a_failed_transaction_fails_the_store_and_changes_nothing() {
    for change in 0..12 {
        simulate(async {
            let disk = MemoryDisk::new();
            let store = open(&disk).unwrap();
            store.commit(at(1), put(&[("a", "1")]), None);
            store.flush_memtable().await.unwrap();
            store.commit(at(2), put(&[("a", "2"), ("b", "2")]), None);
            disk.arm(Some(DiskFault::Change(change)));
            let failed = store.flush_memtable().await.is_err();
            let fault = store.failed().borrow().clone();
            assert_eq!(fault.is_some(), failed);
            assert!(fault.is_none_or(|fault| !fault.message.contains("damaged")));
            assert_eq!(value_of(&*store.view(), "a").as_deref(), Some("2"));
            store.close().await;
            disk.lose_power(&mut |_| 0);
            let store = open(&disk).unwrap();
            let applied = store.applied().unwrap();
            let expected = match applied.index {
                1 => put(&[("a", "1")]),
                _ => put(&[("a", "2"), ("b", "2")]),
            };
            let mut model = Model::new();
            apply(&mut model, &expected);
            assert_eq!(contents(&*store.view()), model);
            assert!(failed || applied == at(2), "what was answered is durable");
        });
    }
}

/// A later flush gives the damaged page a new and correct checksum. So the store must remember the
/// damage.
#[test]
fn damage_found_by_a_reader_stops_this_store_and_later_ones() {
    simulate(async {
        let disk = MemoryDisk::new();
        let options = Options { cache_bytes: 0, ..on_request() };
        let store = open_with(&disk, GateLog::new(), options).unwrap();
        let value = "x".repeat(500);
        store.commit(at(1), put(&[("a", "1"), ("b", &value)]), None);
        store.flush_memtable().await.unwrap();
        disk.damage("state.redb", |file| {
            let windows = file.windows(500).enumerate();
            let found = windows.filter(|(_, window)| *window == [b'x'; 500]);
            let places: Vec<_> = found.map(|(place, _)| place).collect();
            places.into_iter().for_each(|place| file[place] ^= 1);
        });
        store.commit(at(2), put(&[("a", "2")]), None);
        store.flush_memtable().await.unwrap();
        assert_eq!(*store.failed().borrow(), None);

        let fault = store.view().get(b"b").unwrap_err();
        assert!(fault.message.contains("damaged: the value under key \"b\""), "{fault}");
        assert_eq!(store.failed().borrow().as_ref(), Some(&fault));
        let later = store.view().get(b"b").unwrap_err();
        assert_eq!(later, fault, "still");
        store.commit(at(3), put(&[("a", "3")]), None);
        assert_eq!(store.flush_memtable().await, Err(fault));
        assert_eq!(store.durable_applied(), Some(at(2)), "nothing more is written");
        store.close().await;

        let error = open(&disk).unwrap_err().to_string();
        assert!(error.starts_with("state.redb is damaged: "), "{error}");
        assert!(error.contains("the value under key \"b\""), "{error}");
        disk.remove("state.damaged").unwrap();
        open(&disk).expect("redb sees nothing of it");
    });
}

/// The process that found the damage may have had a memory error.
#[test]
fn sound_file_is_used_despite_its_damage_marker() {
    simulate(async {
        let disk = MemoryDisk::new();
        let store = open(&disk).unwrap();
        store.commit(at(1), put(&[("a", "1")]), None);
        store.flush_memtable().await.unwrap();
        store.shared.base().damage("a cosmic ray");
        assert!(disk.exists("state.damaged").unwrap());
        assert!(store.flush_memtable().await.is_ok(), "there is nothing to write");
        store.commit(at(2), put(&[("a", "2")]), None);
        let fault = store.flush_memtable().await.unwrap_err();
        assert!(fault.message.ends_with("a cosmic ray"), "{fault}");
        store.close().await;
        let store = open(&disk).unwrap();
        assert!(!disk.exists("state.damaged").unwrap());
        assert_eq!(value_of(&*store.view(), "a").as_deref(), Some("1"));
    });
}

/// A reader does not notice a hidden key. The file header has the number of keys.
#[test]
fn scrub_finds_missing_keys() {
    simulate(async {
        let store = open(&MemoryDisk::new()).unwrap();
        store.commit(at(1), put(&[("a", "1"), ("b", "2")]), None);
        store.flush_memtable().await.unwrap();
        assert_eq!(store.scrub().await, Ok(()));
        let base = store.shared.base();
        let mut contents = base.contents;
        let share = |checksum| Some(PairSummary { checksum, bytes: 1 });
        contents.replace(share(7), share(8));
        let header = base.header.clone();
        let database = base.database().unwrap();
        let written = database.write(contents, &header, &mut ScrubProgress::default(), |_| Ok(()));
        drop(store.shared.inner().finish_flush(Arc::new(written.unwrap())));
        let fault = store.scrub().await.unwrap_err();
        assert!(fault.message.starts_with("state.redb: damaged"), "{fault}");
    });
}

/// After a crash, a commit in one phase would need a check of the whole file.
#[test]
fn flush_is_committed_in_two_phases() {
    simulate(async {
        let disk = MemoryDisk::new();
        let store = open(&disk).unwrap();
        store.commit(at(1), put(&[("a", "1")]), None);
        // The first sync of this write succeeds, and the second one fails.
        disk.arm(Some(DiskFault::Sync(1)));
        assert!(store.flush_memtable().await.is_err());
    });
}

#[test]
fn power_loss_leaves_the_state_at_exactly_one_position() {
    for seed in 0..40u64 {
        simulate(async {
            let disk = MemoryDisk::new();
            let store = open(&disk).unwrap();
            let mut history = vec![Model::new()];
            let mut durable = 0;
            for index in 1..=4u64 {
                let value = format!("{index}").repeat(60);
                let keys: Vec<String> = (0..60).map(|key| format!("{}", key * index)).collect();
                let pairs: Vec<_> = keys.iter().map(|key| (key.as_str(), &*value)).collect();
                let writes = put(&pairs);
                let mut model = history.last().unwrap().clone();
                apply(&mut model, &writes);
                history.push(model);
                store.commit(at(index), writes, None);
                if index == 4 {
                    disk.arm(Some(DiskFault::Change(seed)));
                }
                if store.flush_memtable().await.is_ok() {
                    durable = index;
                }
            }
            store.close().await;
            let mut state = seed;
            disk.lose_power(&mut |below| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(99);
                (state >> 33) as usize % below
            });
            let store = open(&disk).unwrap();
            let applied = store.applied().unwrap().index;
            assert!(applied >= durable, "seed {seed}: {applied} after {durable}");
            assert_eq!(contents(&*store.view()), history[applied as usize], "seed {seed}");
        });
    }
}

/// Opens a file, reads it and scrubs it, as a node does. Returns the state, or `None` if damage was
/// found. `is_marked` tells if an earlier process found damage.
async fn use_file(image: Vec<u8>, is_marked: bool) -> Option<(Option<LogPosition>, Model)> {
    let disk = MemoryDisk::new();
    disk.place("state.redb", image);
    if is_marked {
        disk.place("state.damaged", b"damaged".to_vec());
    }
    let store = match open(&disk) {
        Ok(store) => store,
        Err(error) => {
            assert!(error.to_string().contains("state.redb"), "{error}");
            return None;
        }
    };
    let view = store.view();
    let mut model = Model::new();
    let read = view.scan(b"", None, Order::Ascending, &mut |key, value| {
        model.insert(key.to_vec(), value.to_vec());
        Visit::More
    });
    let outcome = match read {
        Ok(()) => store.scrub().await,
        Err(fault) => Err(fault),
    };
    if let Err(fault) = outcome {
        assert!(fault.message.starts_with("state.redb: "), "{fault}");
        return None;
    }
    let applied = store.applied();
    // The damage may be in redb's list of free pages, so that a write could overwrite data.
    let after = put(&[("after", "v"), ("again", &"w".repeat(9000))]);
    let mut expected = model.clone();
    apply(&mut expected, &after);
    store.commit(at(900), after, None);
    let is_flushed = store.flush_memtable().await.is_ok();
    drop(view);
    store.close().await;
    match open(&disk) {
        Ok(store) if is_flushed => {
            let view = store.view();
            let mut found = Model::new();
            let read = view.scan(b"", None, Order::Ascending, &mut |key, value| {
                found.insert(key.to_vec(), value.to_vec());
                Visit::More
            });
            match read {
                Ok(()) if found == expected => {}
                Ok(()) => assert!(store.scrub().await.is_err(), "wrong data, unnoticed"),
                Err(fault) => assert!(fault.message.starts_with("state.redb: "), "{fault}"),
            }
        }
        Ok(_) => {}
        Err(error) => assert!(error.to_string().contains("state.redb"), "{error}"),
    }
    Some((applied, model))
}

#[test]
#[ignore = "soak"]
fn a_damaged_file_is_refused_or_shows_the_right_state() {
    let (image, history) = simulate(async {
        let disk = MemoryDisk::new();
        let store = open(&disk).unwrap();
        let mut history = vec![Model::new()];
        for index in 1..=3u64 {
            let keys: Vec<String> = (0..200).map(|key| format!("{}", key * index)).collect();
            let value = format!("value {index}").repeat(4);
            let pairs: Vec<_> = keys.iter().map(|key| (key.as_str(), &*value)).collect();
            let writes = put(&pairs);
            let mut model = history.last().unwrap().clone();
            apply(&mut model, &writes);
            history.push(model);
            store.commit(at(index), writes, None);
            store.flush_memtable().await.unwrap();
        }
        store.close().await;
        (disk.contents("state.redb").unwrap(), history)
    });
    let mut refused = 0;
    let mut judge = |image: Vec<u8>, marked, what: &str| match simulate(use_file(image, marked)) {
        None => refused += 1,
        Some((applied, model)) => {
            let index = applied.map_or(0, |position| position.index);
            assert_eq!(model, history[index as usize], "{what}");
        }
    };
    let lengths = (1..500).map(|n| n * 7919 * 512 % image.len());
    for length in [0, image.len() / 2, image.len() - 1].into_iter().chain(lengths) {
        for is_marked in [false, true] {
            let what = format!("cut to {length} bytes, marked: {is_marked}");
            judge(image[..length].to_vec(), is_marked, &what);
        }
    }
    let used = image.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    for flip in 0..600usize {
        // Flip more bits in the headers than in the rest of the used part.
        let bit = if flip < 200 { flip * 13 } else { flip * 9973 % (used * 8) };
        for is_marked in [false, true] {
            let mut damaged = image.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            judge(damaged, is_marked, &format!("bit {bit}, marked: {is_marked}"));
        }
    }
    assert!(refused > 20, "{refused} refused");
}
