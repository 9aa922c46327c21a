//! The modules of a sample cluster, for the tests of `list` and `show`. Each hash repeats one byte.

use quorate_admin_api::{
    ActivationKindInfo, FailedActivationInfo, KeptModule, KeptReadiness, LineKind,
    ModuleActivation, ModuleLine, ModuleMigration, ModuleOverview,
};

/// The history is 0.1.0, 0.2.0, 0.3.0, and a rollback to 0.2.0. A migration is running, and an earlier attempt at it
/// has failed.
pub(super) fn overview() -> ModuleOverview {
    let hash = |byte: u8| format!("{byte:02x}").repeat(32);
    // The arguments are the byte of the hash, the log index, the version, and the byte of the replaced module.
    let activation = |byte: u8, index, version: &str, replaced: Option<u8>| ModuleActivation {
        rollback: None,
        by: None,
        index,
        time: "2024-01-19T16:00:00.123Z".to_owned(),
        hash: hash(byte),
        name: "kv".to_owned(),
        version: version.to_owned(),
        state_version: 1,
        activation_kind: ActivationKindInfo::Change,
        replaced: replaced.map(hash),
        // The code of the first module has been removed.
        kept: byte != 9,
    };
    // `chunks` is the number of uploaded chunks, out of 3.
    let stored = |byte: u8, chunks| KeptModule {
        hash: hash(byte),
        name: None,
        version: None,
        state_version: None,
        bytes: 700_000,
        chunks,
        chunks_total: 3,
        readiness: KeptReadiness::Ready,
    };
    ModuleOverview {
        applied_index: 70,
        active: Some(hash(0xab)),
        previous: Some(hash(0xcd)),
        migration: Some(ModuleMigration { hash: hash(0xac), step: 7, undoing: false, steps: None }),
        check: None,
        background: Vec::new(),
        withdrawn: Vec::new(),
        history: vec![
            activation(9, 5, "0.1.0", None),
            activation(0xab, 20, "0.2.0", Some(9)),
            activation(0xcd, 30, "0.3.0", Some(0xab)),
            activation(0xab, 60, "0.2.0", Some(0xcd)),
        ],
        kept: vec![stored(0x11, 1), stored(0xab, 3), stored(0xac, 3), stored(0xcd, 3)],
        refused: vec![FailedActivationInfo {
            index: 50,
            hash: hash(0xac),
            code: "module-migration-failed".to_owned(),
            message: "its migration trapped: panicked".to_owned(),
            lines: vec![ModuleLine {
                number: 3,
                time: "2024-01-19T16:00:00.123Z".to_owned(),
                module: hash(0xac),
                kind: LineKind::Panic,
                text: "no such field".to_owned(),
                file: Some("src/lib.rs".to_owned()),
                line: Some(17),
                ..ModuleLine::default()
            }],
        }],
    }
}
