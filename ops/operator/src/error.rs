//! Errors as the command line and the console report them: a stable slug, a message, a hint and a kind.
//!
//! A *slug* is the name of an error, such as `no-leader`. Scripts can rely on it, and it has a page in docs/errors.

use quorate_admin_api::{ApiError, ErrorBody, ErrorCode, Objection};
use quorate_layout::place::partition_of_hash;
use quorate_protocol::SessionId;

use crate::compat::is_too_old;
use crate::escape::escape_controls;
use crate::slug::is_admission_rule;
use crate::{Exit, Slug};

pub type Result<T, E = CliError> = std::result::Result<T, E>;

/// Error of a command. It can have several messages, such as one for each mistake in a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError(Box<Details>);

/// Code decides by the kind of an error. The exit code follows from it, and is only for the end of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// No node or no leader was reached in time. Another attempt may succeed.
    Unreachable,
    /// The request was refused, and nothing has changed.
    Refused,
    /// A request was sent, and may have taken effect.
    Unknown,
    /// A mistake on the command line or in the configuration.
    Usage,
    Unhealthy,
    ModuleRejected,
    /// A node would fail the same way at every start, until an operator acts.
    NeedsOperator,
    /// The reader of the output has gone.
    OutputClosed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
    kind: ErrorKind,
    /// The slug of the whole error, by which code and scripts decide. A terminal shows the slug of each message.
    slug: Slug,
    messages: Vec<Message>,
    /// Set if a split has moved the row of a call. It is the hash of the row's *owner*, the partition key to which the
    /// row belongs, and so says which partition has the row now.
    owner_hash: Option<u32>,
    /// The objections to a deployment or correction that nobody has accepted.
    objections: Vec<Objection>,
    /// The text that finds the lines of a failed call in the module's log.
    log_search: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Message {
    slug: Slug,
    text: String,
    /// Shows where the mistake is in a file.
    location: Option<String>,
    hint: Option<String>,
}

impl CliError {
    pub fn new(kind: ErrorKind, slug: Slug, text: impl Into<String>) -> Self {
        let message = Message { slug, text: text.into(), location: None, hint: None };
        Self(Box::new(Details {
            kind,
            slug,
            messages: vec![message],
            owner_hash: None,
            objections: Vec::new(),
            log_search: None,
        }))
    }

    pub fn refused(slug: Slug, text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, slug, text)
    }

    /// Ends the command without a message and with exit code 0, because nobody reads its output any
    /// more. An example is `| head -1`.
    pub fn output_closed() -> Self {
        Self(Box::new(Details {
            kind: ErrorKind::OutputClosed,
            slug: Slug::HostError,
            messages: Vec::new(),
            owner_hash: None,
            objections: Vec::new(),
            log_search: None,
        }))
    }

    /// A failure of this machine, not of the cluster.
    pub fn host(text: impl Into<String>) -> Self {
        Self::refused(Slug::HostError, text)
    }

    /// The user gave something invalid.
    pub fn input(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, Slug::InvalidInput, text)
    }

    /// No node was reached. Another attempt may succeed.
    pub fn unreachable(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unreachable, Slug::Unreachable, text)
    }

    /// Adds advice to the last message. It may have several lines.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        if let Some(message) = self.0.messages.last_mut() {
            message.hint = Some(hint.into());
        }
        self
    }

    /// Shows, below the last message, where the mistake is in a file.
    pub fn located(mut self, location: String) -> Self {
        if let Some(message) = self.0.messages.last_mut() {
            message.location = Some(location);
        }
        self
    }

    /// Adds a line to the hint, with the search for the log lines of a failed call. The ids of commands repeat in each
    /// session, so they need `session`.
    pub(crate) fn in_request(mut self, session: Option<SessionId>, request: u64) -> Self {
        let search = match session {
            Some(session) => format!("session={session} request={request}"),
            None => format!("request={request}"),
        };
        let text = if session.is_some() { format!("\"{search}\"") } else { search.clone() };
        self.0.log_search = Some(search);
        if let Some(message) = self.0.messages.last_mut() {
            let advice = message.hint.take().map(|hint| hint + "\n").unwrap_or_default();
            message.hint = Some(format!("{advice}details: quorate module logs --search {text}"));
        }
        self
    }

    /// Puts `subject` in front of the first message, as in `bank 2 of 4: no node leads`.
    pub fn about(mut self, subject: &str) -> Self {
        if let Some(message) = self.0.messages.first_mut() {
            message.text = format!("{subject}: {}", message.text);
        }
        self
    }

    /// Appends the messages of another error. Keeps the kind and the slug of `self`.
    pub fn and(mut self, other: Self) -> Self {
        self.0.messages.extend(other.0.messages);
        self.0.objections.extend(other.0.objections);
        self
    }

    pub fn with_kind(mut self, kind: ErrorKind) -> Self {
        self.0.kind = kind;
        self
    }

    /// Notes that a split has moved the row of a call to the partition of this hash.
    pub(crate) fn moved_to(mut self, owner_hash: u32) -> Self {
        self.0.owner_hash = Some(owner_hash);
        self
    }

    /// If a split has moved the row of a call, returns the index, from 0, of the partition to which the call must be
    /// sent instead. `count` is the number of partitions that the caller knows. Returns `None` for any other error,
    /// and if the caller knows no second partition.
    pub(crate) fn index_of_owner(&self, count: usize) -> Option<usize> {
        let hash = self.0.owner_hash?;
        if count > 1 { Some(partition_of_hash(hash, count as u32) as usize - 1) } else { None }
    }

    pub fn slug(&self) -> Slug {
        self.0.slug
    }

    pub fn objections(&self) -> &[Objection] {
        &self.0.objections
    }

    /// Returns the text that finds the lines of a failed call in the module's log.
    pub fn log_search(&self) -> Option<&str> {
        self.0.log_search.as_deref()
    }

    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    pub fn is_unreachable(&self) -> bool {
        self.0.kind == ErrorKind::Unreachable
    }

    pub fn exit(&self) -> Exit {
        match self.0.kind {
            ErrorKind::Unreachable => Exit::UNREACHABLE,
            ErrorKind::Refused => Exit::REFUSED,
            ErrorKind::Unknown => Exit::UNKNOWN,
            ErrorKind::Usage => Exit::USAGE,
            ErrorKind::Unhealthy => Exit::UNHEALTHY,
            ErrorKind::ModuleRejected => Exit::MODULE_REJECTED,
            ErrorKind::NeedsOperator => Exit::NEEDS_OPERATOR,
            ErrorKind::OutputClosed => Exit::OK,
        }
    }

    /// Returns true if there is nothing to report.
    pub fn is_silent(&self) -> bool {
        self.0.messages.is_empty()
    }

    /// Returns the messages without slugs and hints.
    pub fn message(&self) -> String {
        let texts: Vec<_> = self.0.messages.iter().map(|message| message.text.as_str()).collect();
        texts.join("\n")
    }

    /// Formats the error for a terminal.
    pub fn text(&self, colored: bool) -> String {
        let bold_red = if colored { "\x1b[1;31m" } else { "" };
        let plain = if colored { "\x1b[0m" } else { "" };
        let mut shown = String::new();
        for message in &self.0.messages {
            let slug = message.slug.text();
            let text = escape_controls(&message.text);
            shown += &format!("{bold_red}error[{slug}]{plain}: {text}\n");
            if let Some(location) = &message.location {
                shown += &format!("{location}\n");
            }
            if let Some(hint) = &message.hint {
                shown += &format!("  hint: {}\n", hint.replace('\n', "\n        "));
            }
        }
        shown
    }

    /// Formats the error in the JSON of the admin API. That has room for one message and one hint, so the messages are
    /// joined, and only the first hint is kept.
    pub fn json(&self) -> String {
        let with_location = |message: &Message| match &message.location {
            Some(location) => format!("{}\n{location}", message.text),
            None => message.text.clone(),
        };
        let messages: Vec<_> = self.0.messages.iter().map(with_location).collect();
        let error = ErrorBody {
            code: self.0.slug.text().to_owned(),
            message: messages.join("\n"),
            hint: self.0.messages.iter().find_map(|message| message.hint.clone()),
            leader: None,
            objections: self.0.objections.clone(),
        };
        let json = serde_json::to_string(&ApiError { error });
        escape_controls(&json.expect("strings can be written as JSON"))
    }
}

/// Converts an error that a node has sent through the admin API.
impl From<ErrorBody> for CliError {
    fn from(error: ErrorBody) -> Self {
        if is_too_old(&error) {
            let text = format!("the node is too old for this command: {}", error.message);
            return Self::refused(Slug::NodeTooOld, text)
                .hint("upgrade the nodes, or use the `quorate` of their release");
        }
        let slug = slug_of(&error);
        let kind = match slug {
            Slug::ModuleRejected | Slug::ModuleDataUnreadable | Slug::ModuleLosesData => {
                ErrorKind::ModuleRejected
            }
            Slug::NoLeader => ErrorKind::Unreachable,
            Slug::NodeError | Slug::OutcomeUnknown => ErrorKind::Unknown,
            _ => ErrorKind::Refused,
        };
        let text = match slug {
            // This slug stands for many codes, so the message shows the one that the node has sent.
            Slug::NodeError => format!("{} ({})", error.message, error.code),
            _ => error.message,
        };
        let mut failure = Self::new(kind, slug, text);
        failure.0.objections = error.objections;
        match error.hint {
            Some(hint) => failure.hint(hint),
            // A later release can add imports and exports.
            None if matches!(error.code.as_str(), "module-import" | "module-export") => failure
                .hint("if `quorate module check` admits this module, upgrade the nodes first"),
            None => failure,
        }
    }
}

/// Returns the slug for the error code of a node.
///
/// Only a code that is known as a refusal proves that nothing was applied. A timeout, or a code of a later release,
/// becomes `NodeError`, whose kind says that the outcome is unknown.
fn slug_of(error: &ErrorBody) -> Slug {
    use ErrorCode::*;
    // Many codes are slugs themselves.
    if let Some(slug) = Slug::of(&error.code) {
        return slug;
    }
    match error.known_code() {
        Some(LimitInvalid | LimitUnknown) => Slug::LimitsRefused,
        Some(CannotLead | MajorityLost | NodeUnknown | NotFormed | SeatTaken | TooManyNodes) => {
            Slug::MembersRefused
        }
        Some(code) if code.is_refusal() => Slug::NotApplied,
        // If a node does not admit a module, the code is the name of the broken rule, such as `module-import`.
        None if is_admission_rule(&error.code) => Slug::ModuleRejected,
        _ => Slug::NodeError,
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
            let body = ErrorBody {
                code: code.to_owned(),
                message: "why".into(),
                hint: None,
                leader: None,
                objections: Vec::new(),
            };
            let error = CliError::from(body);
            assert_eq!((error.slug(), error.exit()), (slug, exit), "{code}");
            assert_eq!(error.text(false).contains("upgrade the nodes"), code == "module-import");
        }
    }
}
