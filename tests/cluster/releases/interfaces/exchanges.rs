//! Repeats the recorded requests of releases at real nodes.
//!
//! A *recording* is a file with CLI commands and HTTP requests, and the results that a release gave. The current code
//! must give compatible results.

use quorate_tests::release::{self, Replay};

/// These files have JSON lines too, but other tests read them.
const NOT_RECORDINGS: [&str; 2] = ["examples.jsonl", "idempotency.jsonl"];

/// Declares a test for each file of `tests/freeze/recordings/`, which runs it for all releases that have it. Only
/// the last release has the recordings without data. The tests need `tar` and `xz` for the modules and the data.
macro_rules! frozen {
    ($($name:ident: $recording:literal;)+) => {
        $(#[tokio::test]
        #[ignore = "tools"]
        async fn $name() {
            for version in release::versions_with($recording) {
                Replay::check_all(&release::directory(&version).join($recording)).await;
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
    released_data_snapshot_and_archive_are_whole: "data.jsonl";
    released_data_of_users_is_whole: "users.jsonl";
    released_seats_list_of_clients_and_encrypted_archive_are_whole: "seats.jsonl";
    released_members_that_joined_by_a_token_stay_members: "joined.jsonl";
    released_partitions_keep_their_messages_and_jobs: "services.jsonl";
    released_split_service_is_whole_and_splits_again: "split.jsonl";
    released_saved_calls_replay_and_failed_hooks_and_jobs_go_on: "calls.jsonl";
    released_unfinished_migration_is_undone: "migration.jsonl";
    released_mirror_is_continued_without_a_load: "mirror.jsonl";
}
