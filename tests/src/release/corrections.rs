//! Recorded answers that were wrong. The frozen files never change, so a replay corrects them when it reads them.

/// A wrong part of a recorded answer.
struct Correction {
    /// A part of the command or request that identifies its step.
    step: &'static str,
    wrong: &'static str,
    right: &'static str,
}

/// The step in `0.1.3/seats.jsonl` that restores a backup. The client alice was revoked after the restored entry, and
/// that release wrongly admitted her again. The right answer has her among the revoked clients instead.
const RESTORE_OF_SEATS: &str = "backup restore --from archive --key archive.key --entry $LAST";

/// The step in `0.1.4/split.jsonl` that lists the service. Partition 1 has stored the address that partition 2 had
/// during the recording. A replay uses other ports, so that address leads nowhere, and the service is not healthy.
const LIST_OF_SPLIT: &str =
    r#"{"answer":{"clusters":[{"cluster-id":"37c857e87ae8cd28a8514e4952c45b01""#;

const CORRECTIONS: [Correction; 3] = [
    Correction {
        step: LIST_OF_SPLIT,
        wrong: r#""healthy":true},"code":0"#,
        right: r#""healthy":false},"code":5"#,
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
];

/// Returns a line of a recording, with the answer that is right.
pub(super) fn correct(line: &str) -> String {
    let corrections = CORRECTIONS.iter().filter(|correction| line.contains(correction.step));
    corrections
        .fold(line.to_owned(), |line, correction| line.replace(correction.wrong, correction.right))
}
