//! The stable names of errors (*slugs*), such as `no-leader`, and their pages in docs/errors. `quorate explain` prints
//! these pages.

macro_rules! slugs {
    ($($name:ident = $text:literal,)*) => {
        /// Stable names of errors. Each has a page in docs/errors.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Slug {
            $($name,)*
        }

        impl Slug {
            /// All slugs with their pages.
            pub const PAGES: &[(Self, &str)] = &[
                $((Self::$name, include_str!(concat!("../../../docs/errors/", $text, ".md"))),)*
            ];

            pub fn of(text: &str) -> Option<Self> {
                let mut pages = Self::PAGES.iter();
                pages.find(|(slug, _)| slug.text() == text).map(|(slug, _)| *slug)
            }

            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

slugs! {
    AccessRefused = "access-refused",
    AccessUnconfirmed = "access-unconfirmed",
    ApplicationError = "application-error",
    ApplyPanicked = "apply-panicked",
    ArchiveDamaged = "archive-damaged",
    ArchiveIncomplete = "archive-incomplete",
    ArchiveUnreachable = "archive-unreachable",
    BreaksClients = "breaks-clients",
    BuildFailed = "build-failed",
    CannotListen = "cannot-listen",
    ClientOutdated = "client-outdated",
    ClusterBusy = "cluster-busy",
    ClusterUnhealthy = "cluster-unhealthy",
    ConfigInvalid = "config-invalid",
    CorrectionRefused = "correction-refused",
    DirectoryNotEmpty = "directory-not-empty",
    DoctorFailed = "doctor-failed",
    FeedOtherHistory = "feed-other-history",
    FeedTrimmed = "feed-trimmed",
    FunctionPaused = "function-paused",
    HashIncomplete = "hash-incomplete",
    HostError = "host-error",
    IdentityExists = "identity-exists",
    InvalidInput = "invalid-input",
    InvariantBroken = "invariant-broken",
    InvariantsUnchecked = "invariants-unchecked",
    NoJson = "no-json",
    KeyUsed = "key-used",
    LimitsRefused = "limits-refused",
    MembersRefused = "members-refused",
    MirrorRefused = "mirror-refused",
    ModuleInitFailed = "module-init-failed",
    ModuleDataTooLarge = "module-data-too-large",
    ModuleDataUnreadable = "module-data-unreadable",
    ModuleLosesData = "module-loses-data",
    ModuleIncomplete = "module-incomplete",
    ModuleAnswersDiffer = "module-answers-differ",
    ModuleMigrationAborted = "module-migration-aborted",
    ModuleMigrating = "module-migrating",
    ModuleMigrationFailed = "module-migration-failed",
    ModuleName = "module-name",
    ModuleNoRoom = "module-no-room",
    ModuleNotEmpty = "module-not-empty",
    ModuleNotEverywhere = "module-not-everywhere",
    ModuleNotReady = "module-not-ready",
    ModuleDryRunUnfinished = "module-dry-run-unfinished",
    ModuleCheckUnfinished = "module-check-unfinished",
    ModuleOutdated = "module-outdated",
    ModulePauseTooLong = "module-pause-too-long",
    ModuleRejected = "module-rejected",
    ModuleStateVersion = "module-state-version",
    ModuleSuperseded = "module-superseded",
    ModuleTrapped = "module-trapped",
    ModuleUnknown = "module-unknown",
    NoKey = "no-key",
    NoLeader = "no-leader",
    NoModule = "no-module",
    NoModuleCrate = "no-module-crate",
    NoSchema = "no-schema",
    NoSession = "no-session",
    NotAllowed = "not-allowed",
    NotApplied = "not-applied",
    NodeError = "node-error",
    NodeStopped = "node-stopped",
    NodeTooOld = "node-too-old",
    OutcomeUnknown = "outcome-unknown",
    RecoveryRefused = "recovery-refused",
    ResponseNotKept = "response-not-kept",
    RowsSkipped = "rows-skipped",
    ScriptFailed = "script-failed",
    ServicesInvalid = "services-invalid",
    SessionEnded = "session-ended",
    SessionRefused = "session-refused",
    SkipRefused = "skip-refused",
    SnapshotUnreadable = "snapshot-unreadable",
    SplitRefused = "split-refused",
    SplitUnfinished = "split-unfinished",
    Splitting = "splitting",
    StateHashMismatch = "state-hash-mismatch",
    ToolchainMissing = "toolchain-missing",
    NotAnError = "unknown-slug",
    Unreachable = "unreachable",
    ValueChanged = "value-changed",
    WrongPlace = "wrong-place",
}

/// The rules of admission, the check of a module before it can run. When a node refuses a module, the error code is
/// the name of the broken rule.
const ADMISSION_RULES: &[&str] = &[
    "module-abi",
    "module-ambiguous-key",
    "module-component",
    "module-empty",
    "module-export",
    "module-feature",
    "module-import",
    "module-invalid",
    "module-limit",
    "module-manifest",
    "module-memory",
    "module-not-wasm",
    "module-segment",
    "module-stack",
    "module-start",
    "module-table",
    "module-text",
    "module-too-large",
    "module-truncated",
];

pub(crate) fn is_admission_rule(name: &str) -> bool {
    ADMISSION_RULES.contains(&name)
}

pub fn page_of(slug: Slug) -> Option<&'static str> {
    Slug::PAGES.iter().find(|(other, _)| *other == slug).map(|(_, page)| *page)
}

/// Returns the page for an admission rule, such as `module-import`. They share the page of `module-rejected`.
pub fn page_of_rule(name: &str) -> Option<&'static str> {
    if is_admission_rule(name) { page_of(Slug::ModuleRejected) } else { None }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn page_of_rejected_modules_lists_exactly_the_admission_rules() {
        let page = page_of(Slug::ModuleRejected).unwrap();
        let listed: BTreeSet<_> =
            page.split('`').filter(|part| part.starts_with("module-")).collect();
        assert_eq!(listed, ADMISSION_RULES.iter().copied().collect());
    }
}
