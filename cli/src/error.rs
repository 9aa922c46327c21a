//! Errors for users: a stable slug, a message, the place of the mistake, and a hint.

use std::io::{self, Write as _};

use quorate_node::admin::{ApiError, ErrorBody, ErrorCode};
use quorate_node::config;

use crate::args::Format;
use crate::commands::explain;
use crate::terminal::output::{Exit, escape_controls};

/// Error of a command. It can have several messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CliError {
    exit: Exit,
    slug: Slug,
    messages: Vec<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Message {
    slug: Slug,
    text: String,
    place: Option<String>,
    hint: Option<String>,
}

macro_rules! slugs {
    ($($name:ident = $text:literal,)*) => {
        /// Stable names of errors. Each has a page in docs/errors.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Slug {
            $($name,)*
        }

        impl Slug {
            /// All slugs with their pages.
            pub(crate) const PAGES: &[(Self, &str)] = &[
                $((Self::$name, include_str!(concat!("../../docs/errors/", $text, ".md"))),)*
            ];

            pub(crate) fn of(text: &str) -> Option<Self> {
                let mut pages = Self::PAGES.iter();
                pages.find(|(slug, _)| slug.text() == text).map(|(slug, _)| *slug)
            }

            pub(crate) fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

slugs! {
    ApplicationError = "application-error",
    ApplyPanicked = "apply-panicked",
    BreaksClients = "breaks-clients",
    BuildFailed = "build-failed",
    CannotListen = "cannot-listen",
    ClientOutdated = "client-outdated",
    ClusterUnhealthy = "cluster-unhealthy",
    ConfigInvalid = "config-invalid",
    DirectoryNotEmpty = "directory-not-empty",
    DoctorFailed = "doctor-failed",
    HashIncomplete = "hash-incomplete",
    HostError = "host-error",
    IdentityExists = "identity-exists",
    InvalidInput = "invalid-input",
    NoJson = "no-json",
    LimitsRefused = "limits-refused",
    MembersRefused = "members-refused",
    ModuleInitFailed = "module-init-failed",
    ModuleDataTooLarge = "module-data-too-large",
    ModuleDataUnreadable = "module-data-unreadable",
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
    ModuleRejected = "module-rejected",
    ModuleStateVersion = "module-state-version",
    ModuleSuperseded = "module-superseded",
    ModuleTrapped = "module-trapped",
    ModuleUnknown = "module-unknown",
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
    ScriptFailed = "script-failed",
    SessionEnded = "session-ended",
    SessionRefused = "session-refused",
    SkipRefused = "skip-refused",
    StateHashMismatch = "state-hash-mismatch",
    ToolchainMissing = "toolchain-missing",
    NotAnError = "unknown-slug",
    Unreachable = "unreachable",
}

impl CliError {
    pub(crate) fn new(exit: Exit, slug: Slug, text: impl Into<String>) -> Box<Self> {
        let message = Message { slug, text: text.into(), place: None, hint: None };
        Box::new(Self { exit, slug, messages: vec![message] })
    }

    /// Ends the command without a message and with exit code 0, because nobody reads its output any
    /// more. An example is `| head -1`.
    pub(crate) fn output_closed() -> Box<Self> {
        Box::new(Self { exit: Exit::OK, slug: Slug::HostError, messages: Vec::new() })
    }

    /// A failure of this computer, not of the cluster.
    pub(crate) fn host(text: impl Into<String>) -> Box<Self> {
        Self::new(Exit::REFUSED, Slug::HostError, text)
    }

    /// The user gave something invalid.
    pub(crate) fn input(text: impl Into<String>) -> Box<Self> {
        Self::new(Exit::USAGE, Slug::InvalidInput, text)
    }

    /// Adds advice to the last message. It may have several lines.
    pub(crate) fn hint(mut self: Box<Self>, hint: impl Into<String>) -> Box<Self> {
        if let Some(message) = self.messages.last_mut() {
            message.hint = Some(hint.into());
        }
        self
    }

    /// Appends the messages of another error. The exit code and the slug stay.
    pub(crate) fn and(mut self: Box<Self>, other: Self) -> Box<Self> {
        self.messages.extend(other.messages);
        self
    }

    /// Returns the messages without slugs and hints.
    pub(crate) fn message(&self) -> String {
        let messages: Vec<_> = self.messages.iter().map(|it| it.text.as_str()).collect();
        messages.join("\n")
    }

    pub(crate) fn slug(&self) -> Slug {
        self.slug
    }

    /// Changes the exit code.
    pub(crate) fn with_exit(mut self: Box<Self>, exit: Exit) -> Box<Self> {
        self.exit = exit;
        self
    }

    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }

    pub(crate) fn text(&self, colored: bool) -> String {
        let (bold_red, plain) = if colored { ("\x1b[1;31m", "\x1b[0m") } else { ("", "") };
        let mut shown = String::new();
        for message in &self.messages {
            let slug = message.slug.text();
            shown +=
                &format!("{bold_red}error[{slug}]{plain}: {}\n", escape_controls(&message.text));
            if let Some(place) = &message.place {
                shown += &format!("{place}\n");
            }
            if let Some(hint) = &message.hint {
                shown += &format!("  hint: {}\n", hint.replace('\n', "\n        "));
            }
        }
        shown
    }

    pub(crate) fn json(&self) -> String {
        let with_place = |message: &Message| match &message.place {
            Some(place) => format!("{}\n{place}", message.text),
            None => message.text.clone(),
        };
        let messages: Vec<_> = self.messages.iter().map(with_place).collect();
        let error = ErrorBody {
            code: self.slug.text().to_owned(),
            message: messages.join("\n"),
            hint: self.messages.iter().find_map(|message| message.hint.clone()),
            leader: None,
        };
        let json = serde_json::to_string(&ApiError { error });
        escape_controls(&json.expect("texts have no trouble in JSON"))
    }

    /// Writes the error to standard error.
    pub(crate) fn report(&self, format: Format, colored: bool) {
        if self.messages.is_empty() {
            return;
        }
        let text = match format {
            Format::Text => self.text(colored),
            Format::Json => self.json() + "\n",
        };
        // If this fails, only the exit code reports the error.
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

impl From<config::Error> for Box<CliError> {
    fn from(error: config::Error) -> Self {
        let messages = error.problems().iter().map(|problem| Message {
            slug: Slug::ConfigInvalid,
            text: problem.message.clone(),
            place: problem.place.clone(),
            hint: problem.hint.clone(),
        });
        let messages = messages.collect();
        Self::new(CliError { exit: Exit::USAGE, slug: Slug::ConfigInvalid, messages })
    }
}

/// Returns true if a node does not know the path, a field or a value of a request from this program.
/// Released nodes say the last two only in the words of serde.
pub(crate) fn is_too_old(error: &ErrorBody) -> bool {
    match error.known_code() {
        Some(ErrorCode::NotFound | ErrorCode::MethodNotAllowed) => true,
        Some(ErrorCode::InvalidRequest) => {
            ["unknown field `", "unknown variant `"].iter().any(|text| error.message.contains(text))
        }
        _ => false,
    }
}

/// Returns the slug for an error of a node. Only a known refusal means that nothing was applied.
fn slug_of(error: &ErrorBody) -> Slug {
    use ErrorCode::*;
    Slug::of(&error.code).unwrap_or_else(|| match error.known_code() {
        Some(LimitInvalid | LimitUnknown) => Slug::LimitsRefused,
        Some(CannotLead | MajorityLost | NodeUnknown | TooManyNodes) => Slug::MembersRefused,
        Some(code) if code.is_refusal() => Slug::NotApplied,
        // An activation fails with the name of the admission rule that the module breaks.
        None if explain::page_of_rule(&error.code).is_some() => Slug::ModuleRejected,
        _ => Slug::NodeError,
    })
}

impl From<ErrorBody> for Box<CliError> {
    fn from(error: ErrorBody) -> Self {
        if is_too_old(&error) {
            let text = format!("the node is too old for this command: {}", error.message);
            return CliError::new(Exit::REFUSED, Slug::NodeTooOld, text)
                .hint("upgrade the nodes, or use the `quorate` of their release");
        }
        let slug = slug_of(&error);
        let exit = match slug {
            Slug::ModuleRejected => Exit::MODULE_REJECTED,
            Slug::NoLeader => Exit::UNREACHABLE,
            Slug::NodeError | Slug::OutcomeUnknown => Exit::UNKNOWN,
            _ => Exit::REFUSED,
        };
        let text = match slug {
            Slug::NodeError => format!("{} ({})", error.message, error.code),
            _ => error.message,
        };
        let failure = CliError::new(exit, slug, text);
        match error.hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_refusal_says_that_nothing_was_applied() {
        for (code, slug, exit) in [
            ("busy", Slug::NotApplied, Exit::REFUSED),
            ("majority-lost", Slug::MembersRefused, Exit::REFUSED),
            ("module-name", Slug::ModuleName, Exit::REFUSED),
            ("module-import", Slug::ModuleRejected, Exit::MODULE_REJECTED),
            ("outcome-unknown", Slug::OutcomeUnknown, Exit::UNKNOWN),
            ("fault", Slug::NodeError, Exit::UNKNOWN),
            ("timeout", Slug::NodeError, Exit::UNKNOWN),
            ("of-a-later-release", Slug::NodeError, Exit::UNKNOWN),
        ] {
            let (code, message) = (code.to_owned(), "why".to_owned());
            let body = ErrorBody { code: code.clone(), message, hint: None, leader: None };
            let error = Box::<CliError>::from(body);
            assert_eq!((error.slug(), error.exit()), (slug, exit), "{code}");
        }
    }
}
