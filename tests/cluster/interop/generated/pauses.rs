//! Checks how generated clients report paused functions. `pauses.ts` and `pauses.py` have the assertions.

use quorate_tests::{Cluster, Settings, succeed};

use super::project::program;
use super::{Programs, urls};

#[tokio::test]
#[ignore = "tools"]
async fn paused_calls_fail_with_a_request_id_and_live_queries_recover() {
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    for function in ["delete", "range"] {
        succeed(&mut cluster.quorate_command(&["module", "pause", function]));
    }
    let typescript = &program("pauses.ts");
    let python = &program("pauses.py");
    let programs = Programs::start(&cluster, &urls(&cluster), typescript, python);
    for _ in 0..Programs::COUNT {
        assert_eq!(programs.line().1, "paused");
    }

    succeed(&mut cluster.quorate_command(&["module", "resume", "range"]));
    for _ in 0..Programs::COUNT {
        assert_eq!(programs.line().1, "resumed");
    }
}
