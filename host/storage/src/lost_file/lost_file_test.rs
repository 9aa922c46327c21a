use quorate_runtime::drive::Driver;
use tempfile::TempDir;

use super::*;
use crate::disk::Disk;
use crate::file_disk::FileDisk;
use crate::log::{Config, ExpectedIdentity, LogStore};

/// Returns a directory, and the disk in its subdirectory `data`.
fn new_disk() -> (TempDir, FileDisk) {
    let directory = tempfile::tempdir().unwrap();
    let disk = FileDisk::open(directory.path().join("data")).unwrap();
    (directory, disk)
}

fn open_log(disk: &FileDisk) -> LogStore {
    let expected = ExpectedIdentity::Node { node: 1, new_incarnation: [1; 16] };
    LogStore::open(&Driver::simulation(1, 0), disk, &expected, Config::default(), None).unwrap()
}

fn replace_with_copy(file: &Path) {
    let copy = file.with_extension("copy");
    fs::copy(file, &copy).unwrap();
    fs::rename(copy, file).unwrap();
}

#[test]
fn each_way_to_lose_a_file_is_noticed() {
    let ways: [fn(&Path); 5] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::rename(file, file.with_extension("old")).unwrap(),
        |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
        |file| {
            fs::rename(file.parent().unwrap(), file.parent().unwrap().with_extension("old"))
                .unwrap()
        },
        replace_with_copy,
    ];
    for name in NEEDED_FILES {
        for lose in ways {
            let (_directory, disk) = new_disk();
            let _open = disk.open_database(name).unwrap();
            assert_eq!(disk.open_databases().check(), Ok(()));

            let path = disk.path().join(name);
            lose(&path);
            assert_eq!(disk.open_databases().check(), Err(LostFile { path: path.clone() }));
            assert_eq!(disk.open_databases().lost(), Some(LostFile { path }));
        }
    }
}

#[test]
fn changes_by_the_node_itself_lose_nothing() {
    let (_directory, disk) = new_disk();
    let _old = disk.open_database(state::FILE).unwrap();
    let _received = disk.open_database("received").unwrap();
    disk.rename("received", state::FILE).unwrap();
    assert_eq!(disk.open_databases().check(), Ok(()));

    // The received file is watched under its new name.
    replace_with_copy(&disk.path().join(state::FILE));
    assert!(disk.open_databases().check().is_err());

    disk.remove(state::FILE).unwrap();
    assert_eq!(disk.open_databases().check(), Ok(()));
}

#[tokio::test]
async fn write_to_a_deleted_log_is_not_acknowledged() {
    let (_directory, disk) = new_disk();
    let log = open_log(&disk);
    fs::remove_file(disk.path().join(log::FILE)).unwrap();
    let error = log.set_cluster([2; 16]).await.unwrap_err();
    assert!(error.to_string().contains("raft.redb was deleted"), "{error}");
}

#[tokio::test]
async fn write_to_an_overwritten_log_is_not_acknowledged() {
    let (_directory, disk) = new_disk();
    let log = open_log(&disk);
    let path = disk.path().join(log::FILE);
    let old_copy = fs::read(&path).unwrap();
    log.set_cluster([2; 16]).await.unwrap();

    // `cp` writes into the file that exists, so the inode stays.
    fs::write(&path, old_copy).unwrap();
    let error =
        log.save_vote(log::Vote { term: 1, node: 1, is_committed: false }).await.unwrap_err();
    assert!(error.to_string().contains("another program has overwritten"), "{error}");
}

/// `Inode::at` can use two system calls, which must agree.
#[test]
fn inode_has_the_numbers_of_the_metadata() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let metadata = fs::metadata(file.path()).unwrap();
    let expected = Inode { device: metadata.dev(), number: metadata.ino() };
    assert_eq!(Inode::at(file.path()).unwrap(), expected);
}
