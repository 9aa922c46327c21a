//! Repeats the recorded requests of each release at real nodes.
//!
//! A *recording* is a file with CLI commands and HTTP requests, and the results that a release gave. The current code
//! must give compatible results.

use quorate_tests::release::{self, Replay};

/// These files have JSON lines too, but other tests read them.
const NOT_RECORDINGS: [&str; 2] = ["examples.jsonl", "idempotency.jsonl"];

/// Declares a test for each file of `tests/freeze/recordings/`, which runs it for all releases that have it.
macro_rules! frozen {
    ($($(#[$attribute:meta])* $name:ident: $recording:literal;)+) => {
        $(#[tokio::test]
        $(#[$attribute])*
        async fn $name() {
            for version in release::versions_with($recording) {
                let directory = release::directory(&version);
                Replay::check_all(&directory.join($recording), &directory.join("modules")).await;
            }
        })+

        #[test]
        fn each_frozen_recording_has_a_test() {
            for version in release::versions() {
                for file in release::directory(&version).read_dir().unwrap() {
                    let name = file.unwrap().file_name().into_string().unwrap();
                    let is_recording = name.ends_with(".jsonl") && !NOT_RECORDINGS.contains(&&*name);
                    assert!(!is_recording || [$($recording),+].contains(&&*name), "{name}");
                }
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
    #[ignore = "tools"]
    released_data_snapshot_and_archive_are_whole: "data.jsonl";
    #[ignore = "tools"]
    released_data_of_users_is_whole: "users.jsonl";
    #[ignore = "tools"]
    released_seats_list_of_clients_and_encrypted_archive_are_whole: "seats.jsonl";
    #[ignore = "tools"]
    released_partitions_keep_their_messages_and_jobs: "services.jsonl";
    #[ignore = "tools"]
    released_split_service_is_whole_and_splits_again: "split.jsonl";
}
