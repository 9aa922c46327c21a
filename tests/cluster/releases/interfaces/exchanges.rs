//! Repeats the recorded requests of each release at real nodes.
//!
//! A *recording* is a file with CLI commands and HTTP requests, and the results that a release gave. The current code
//! must give compatible results. The commits ed451dc and 386b63d are 0.1.0 and 0.1.1. Later releases are *frozen*: each
//! has a directory in `tests/releases/`.

use quorate_tests::release::{self, Replay};

use super::path;

async fn replay(release: &str, recording: &str) {
    // The directory with the modules of the release.
    let modules = path(release, "counter-c.wasm").with_file_name("");
    Replay::check_all(&path(release, recording), &modules).await;
}

/// Declares tests, each for one release and one recording.
macro_rules! replays {
    ($($name:ident: $release:literal, $recording:literal;)+) => {
        $(#[tokio::test]
        async fn $name() {
            replay($release, $recording).await;
        })+
    };
}

replays! {
    calls_and_sessions_of_386b63d_work: "386b63d", "kv.jsonl";
    module_commands_of_386b63d_work: "386b63d", "modules.jsonl";
    cluster_commands_of_386b63d_work: "386b63d", "members.jsonl";
    worker_of_386b63d_works: "386b63d", "work.jsonl";
    calls_and_sessions_of_ed451dc_work: "ed451dc", "kv.jsonl";
    module_commands_of_ed451dc_work: "ed451dc", "modules.jsonl";
    cluster_commands_of_ed451dc_work: "ed451dc", "members.jsonl";
    worker_works_with_the_module_of_ed451dc: "ed451dc", "work.jsonl";
}

/// Declares a test for each file of `tests/freeze/recordings/`, which runs it for all frozen releases.
macro_rules! frozen {
    ($($name:ident: $recording:literal;)+) => {
        $(#[tokio::test]
        async fn $name() {
            let mut releases = release::versions();
            releases.retain(|release| path(release, $recording).exists());
            assert!(!releases.is_empty());
            for release in releases {
                replay(&release, $recording).await;
            }
        })+

        #[test]
        fn each_frozen_recording_has_a_test() {
            for file in release::versions().iter().flat_map(|version| path(version, "").read_dir().unwrap()) {
                let name = file.unwrap().file_name().into_string().unwrap();
                let is_recording = name.ends_with(".jsonl") && name != "examples.jsonl";
                assert!(!is_recording || [$($recording),+].contains(&&*name), "{name}");
            }
        }
    };
}

frozen! {
    released_calls_sessions_and_live_queries_work: "kv.jsonl";
    released_module_commands_work: "modules.jsonl";
    released_cluster_commands_work: "members.jsonl";
    released_worker_works: "work.jsonl";
    released_mistakes_keep_their_exit_codes: "mistakes.jsonl";
    released_modules_keep_their_results_and_fuel: "scripts.jsonl";
    released_data_snapshot_and_archive_are_whole: "data.jsonl";
    released_data_of_users_is_whole: "users.jsonl";
    released_seats_list_of_clients_and_encrypted_archive_are_whole: "seats.jsonl";
    released_partitions_keep_their_messages_and_jobs: "services.jsonl";
}
