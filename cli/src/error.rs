//! Errors for users: a stable slug, a message, the place of the mistake, and a hint.

#[path = "../operator/src/slug.rs"]
mod slug;

use std::io::{self, Write as _};

use quorate_admin_api::{ApiError, ErrorBody, ErrorCode};
use quorate_node::config;

pub(crate) use self::slug::{Slug, page_of, page_of_rule};
use crate::exit_code::Exit;
use crate::options::Format;
use crate::terminal::escape::escape_controls;

/// Result of a command, or of a part of one.
pub(crate) type Result<T = Exit, E = CliError> = std::result::Result<T, E>;

/// Error of a command. It can have several messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CliError(Box<Details>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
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

impl CliError {
    pub(crate) fn new(exit: Exit, slug: Slug, text: impl Into<String>) -> Self {
        let message = Message { slug, text: text.into(), place: None, hint: None };
        Self(Box::new(Details { exit, slug, messages: vec![message] }))
    }

    /// Ends the command without a message and with exit code 0, because nobody reads its output any
    /// more. An example is `| head -1`.
    pub(crate) fn output_closed() -> Self {
        Self(Box::new(Details { exit: Exit::OK, slug: Slug::HostError, messages: Vec::new() }))
    }

    /// A failure of this computer, not of the cluster.
    pub(crate) fn host(text: impl Into<String>) -> Self {
        Self::new(Exit::REFUSED, Slug::HostError, text)
    }

    /// The user gave something invalid.
    pub(crate) fn input(text: impl Into<String>) -> Self {
        Self::new(Exit::USAGE, Slug::InvalidInput, text)
    }

    /// Adds advice to the last message. It may have several lines.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        if let Some(message) = self.0.messages.last_mut() {
            message.hint = Some(hint.into());
        }
        self
    }

    /// Begins the first message with its subject, such as a partition.
    pub(crate) fn about(mut self, subject: &str) -> Self {
        if let Some(message) = self.0.messages.first_mut() {
            message.text = format!("{subject}: {}", message.text);
        }
        self
    }

    /// Appends the messages of another error. The exit code and the slug stay.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.messages.extend(other.0.messages);
        self
    }

    /// Returns the messages without slugs and hints.
    pub(crate) fn message(&self) -> String {
        let messages: Vec<_> = self.0.messages.iter().map(|it| it.text.as_str()).collect();
        messages.join("\n")
    }

    pub(crate) fn slug(&self) -> Slug {
        self.0.slug
    }

    /// Changes the exit code.
    pub(crate) fn with_exit(mut self, exit: Exit) -> Self {
        self.0.exit = exit;
        self
    }

    pub(crate) fn exit(&self) -> Exit {
        self.0.exit
    }

    pub(crate) fn text(&self, colored: bool) -> String {
        let (bold_red, plain) = if colored { ("\x1b[1;31m", "\x1b[0m") } else { ("", "") };
        let mut shown = String::new();
        for message in &self.0.messages {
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
        let messages: Vec<_> = self.0.messages.iter().map(with_place).collect();
        let error = ErrorBody {
            code: self.0.slug.text().to_owned(),
            message: messages.join("\n"),
            hint: self.0.messages.iter().find_map(|message| message.hint.clone()),
            leader: None,
        };
        let json = serde_json::to_string(&ApiError { error });
        escape_controls(&json.expect("texts have no trouble in JSON"))
    }

    /// Writes the error to standard error.
    pub(crate) fn report(&self, format: Format, colored: bool) {
        if self.0.messages.is_empty() {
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

impl From<config::Error> for CliError {
    fn from(error: config::Error) -> Self {
        let messages = error.problems().iter().map(|problem| Message {
            slug: Slug::ConfigInvalid,
            text: problem.message.clone(),
            place: problem.place.clone(),
            hint: problem.hint.clone(),
        });
        let messages = messages.collect();
        Self(Box::new(Details { exit: Exit::USAGE, slug: Slug::ConfigInvalid, messages }))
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
        Some(CannotLead | MajorityLost | NodeUnknown | NotFormed | SeatTaken | TooManyNodes) => {
            Slug::MembersRefused
        }
        Some(code) if code.is_refusal() => Slug::NotApplied,
        // An activation fails with the name of the admission rule that the module breaks.
        None if page_of_rule(&error.code).is_some() => Slug::ModuleRejected,
        _ => Slug::NodeError,
    })
}

impl From<ErrorBody> for CliError {
    fn from(error: ErrorBody) -> Self {
        if is_too_old(&error) {
            let text = format!("the node is too old for this command: {}", error.message);
            return CliError::new(Exit::REFUSED, Slug::NodeTooOld, text)
                .hint("upgrade the nodes, or use the `quorate` of their release");
        }
        let slug = slug_of(&error);
        let exit = match slug {
            Slug::ModuleRejected | Slug::ModuleDataUnreadable | Slug::ModuleLosesData => {
                Exit::MODULE_REJECTED
            }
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
            let error = CliError::from(body);
            assert_eq!((error.slug(), error.exit()), (slug, exit), "{code}");
        }
    }
}
