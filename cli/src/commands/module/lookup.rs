//! Names of stored modules: a version, a name, or the first digits of a hash.

use quorate_admin_api::ModuleOverview;

use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;

/// Shortest prefix of a hash that can name a module.
const HASH_DIGITS_MIN: usize = 4;

/// Finds the hash of a module by its version, its name, or the first digits of its hash. If several
/// modules had the version or name, takes the one that became active last.
pub(super) fn find_module(overview: &ModuleOverview, module: &str) -> Result<String> {
    let newest_first = || overview.history.iter().rev();
    let found = newest_first()
        .find(|activation| activation.version == module)
        .or_else(|| newest_first().find(|activation| activation.name == module));
    if let Some(found) = found {
        return Ok(found.hash.clone());
    }
    let digits = module.to_ascii_lowercase();
    let active = overview.history.iter().map(|activation| &activation.hash);
    let stored = overview.kept.iter().map(|stored| &stored.hash);
    let failed = overview.refused.iter().map(|failed| &failed.hash);
    let mut found: Vec<&String> = active
        .chain(stored)
        .chain(failed)
        .filter(|hash| digits.len() >= HASH_DIGITS_MIN && hash.starts_with(&digits))
        .collect();
    found.sort();
    found.dedup();
    let text = match found[..] {
        [hash] => return Ok(hash.clone()),
        [] => format!("there is no module {module}"),
        _ => format!("several hashes begin with {module}"),
    };
    Err(CliError::new(Exit::REFUSED, Slug::ModuleUnknown, text)
        .hint("`quorate module list` shows versions and hashes"))
}

#[cfg(test)]
pub(super) mod tests {

    use quorate_admin_api::{
        ActivationKindInfo, FailedActivationInfo, KeptModule, KeptReadiness, LineKind,
        ModuleActivation, ModuleLine, ModuleMigration,
    };

    use super::*;

    pub(crate) fn overview() -> ModuleOverview {
        let hash = |n: u8| format!("{n:02x}").repeat(32);
        let activation = |n: u8, index, version: &str, replaced: Option<u8>| ModuleActivation {
            index,
            time: "2024-01-19T16:00:00.123Z".to_owned(),
            hash: hash(n),
            name: "kv".to_owned(),
            version: version.to_owned(),
            state_version: 1,
            activation_kind: ActivationKindInfo::Change,
            replaced: replaced.map(hash),
            kept: n != 9,
        };
        let stored = |n: u8, chunks| KeptModule {
            hash: hash(n),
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
            migration: Some(ModuleMigration {
                hash: hash(0xac),
                step: 7,
                undoing: false,
                steps: None,
            }),
            check: None,
            background: Vec::new(),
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

    #[test]
    fn module_is_found_by_version_or_first_digits_of_its_hash() {
        let overview = overview();
        let find = |module: &str| find_module(&overview, module);
        assert_eq!(find("0.3.0").as_deref(), Ok(&*"cd".repeat(32)));
        assert_eq!(find("ABAB").as_deref(), Ok(&*"ab".repeat(32)));
        assert_eq!(find("1111").as_deref(), Ok(&*"11".repeat(32)));
        for module in ["0.9.0", "ab", "", "ffff"] {
            assert_eq!(find(module).expect_err(module).slug(), Slug::ModuleUnknown);
        }
    }
}
