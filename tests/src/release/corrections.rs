//! Recorded answers that were wrong, and recorded steps that need an upgrade step of the changelog. The frozen files never
//! change, so a replay corrects them when it reads them.

/// A wrong part of a recorded step or its answer.
struct Correction {
    /// A part of the command or request that identifies its step.
    step: &'static str,
    wrong: &'static str,
    right: &'static str,
}

/// The step in `0.1.3/seats.jsonl` that restores a backup. The client alice was revoked after the restored entry, and
/// that release wrongly admitted her again. The right answer has her among the revoked clients instead.
const RESTORE_OF_SEATS: &str = "backup restore --from archive --key archive.key --entry $LAST";

/// The end of a command for the work queue of 0.1.0, which traps unless the caller names a session.
const SUBMIT_OF_0_1_0: &str = r#"\"version\":\"v1\",\"payload\":\"a\"}}"#;

const CORRECTIONS: &[Correction] = &[
    Correction {
        step: SUBMIT_OF_0_1_0,
        wrong: r#"}}","code""#,
        right: r#"}} --session $SESSION:$SECRET","code""#,
    },
    Correction {
        step: RESTORE_OF_SEATS,
        wrong: r#"{"added-by":"admin","from":"cluster","name":"alice","public-key":"","rights":"viewer"},"#,
        right: "",
    },
    Correction {
        step: RESTORE_OF_SEATS,
        wrong: r#""revoked":["gone","#,
        right: r#""revoked":["alice","gone","#,
    },
    Correction {
        step: r#""work --capability resize=v1""#,
        wrong: "work --capability",
        right: "work --print-and-finish --capability",
    },
    Correction { step: "identity new strangers", wrong: "--node", right: "--host" },
    // A frozen archive is as old as its release.
    Correction {
        step: "backup verify",
        wrong: "verify --all",
        right: "verify --max-age 100y --all",
    },
    Correction {
        step: "backup verify",
        wrong: "verify --from",
        right: "verify --max-age 100y --from",
    },
    Correction {
        step: "backup verify",
        wrong: "verify --no-replay",
        right: "verify --max-age 100y --no-replay",
    },
    // The targets of a split begin without data.
    Correction {
        step: r#""write":"shop-"#,
        wrong: r#"\"\n[cluster.peers]"#,
        right: r#"\"\nform = true\n[cluster.peers]"#,
    },
];

/// Returns a line of a recording, with the answer that is right.
pub(super) fn correct(line: &str) -> String {
    let corrections = CORRECTIONS.iter().filter(|correction| line.contains(correction.step));
    corrections
        .fold(line.to_owned(), |line, correction| line.replace(correction.wrong, correction.right))
}

/// Returns the step that the correction of `line` needs before it, if any.
pub(super) fn step_before(line: &str) -> Option<&'static str> {
    const NEW_SESSION: &str =
        r#"{"run":"session new","save":{"SESSION":"/id","SECRET":"/secret"},"code":0,"answer":{}}"#;
    if line.contains(SUBMIT_OF_0_1_0) { Some(NEW_SESSION) } else { None }
}
