//! Recorded answers that were wrong, and recorded steps that need a step of the upgrade. The frozen files never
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

const CORRECTIONS: &[Correction] = &[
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
