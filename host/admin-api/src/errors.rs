//! The body of an error response, and its codes.

use serde::{Deserialize, Serialize};

/// The JSON of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    pub error: ErrorBody,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// A stable slug. docs/errors explains some of them.
    pub code: String,
    pub message: String,
    /// Advice for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Admin address of the leader, if the request must go there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

impl ErrorBody {
    /// Returns `None` for the code of a module error, and for a code of a later release.
    pub fn known_code(&self) -> Option<ErrorCode> {
        ErrorCode::parse(&self.code)
    }
}

macro_rules! codes {
    (refusals { $($refusal:ident = $refusal_text:literal,)* }
     uncertain { $($uncertain:ident = $uncertain_text:literal,)* }) => {
        /// The stable name of an error. Errors of modules have their own codes: see
        /// `modules::Error::code` of the node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ErrorCode {
            $($refusal,)*
            $($uncertain,)*
        }

        impl ErrorCode {
            /// Returns `None` for a code that this release does not know.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($refusal_text => Some(Self::$refusal),)*
                    $($uncertain_text => Some(Self::$uncertain),)*
                    _ => None,
                }
            }

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$refusal => $refusal_text,)*
                    $(Self::$uncertain => $uncertain_text,)*
                }
            }

            /// Returns true if a request with this error has certainly changed nothing.
            pub fn is_refusal(self) -> bool {
                matches!(self, $(Self::$refusal)|*)
            }
        }
    };
}

codes! {
    refusals {
        AccessRefused = "access-refused",
        AccessSuperseded = "access-superseded",
        Behind = "behind",
        Busy = "busy",
        CannotLead = "cannot-lead",
        ForeignHost = "foreign-host",
        ForeignPage = "foreign-page",
        HashForgotten = "hash-forgotten",
        InvalidRequest = "invalid-request",
        LimitInvalid = "limit-invalid",
        LimitUnknown = "limit-unknown",
        LimitsRefused = "limits-refused",
        LogPurged = "log-purged",
        MajorityLost = "majority-lost",
        MethodNotAllowed = "method-not-allowed",
        Migrating = "migrating",
        ModuleForgotten = "module-forgotten",
        ModuleRejected = "module-rejected",
        NoChunk = "no-chunk",
        NoJson = "no-json",
        NoLeader = "no-leader",
        NoModule = "no-module",
        NoRoom = "no-room",
        NoSchema = "no-schema",
        NoSession = "no-session",
        NodeBehind = "node-behind",
        NodeTooOld = "node-too-old",
        NodeUnknown = "node-unknown",
        NotAllowed = "not-allowed",
        NotAppliedYet = "not-applied-yet",
        NotFormed = "not-formed",
        NotFound = "not-found",
        NotLeader = "not-leader",
        NotPoisoned = "not-poisoned",
        NotRunning = "not-running",
        OtherCluster = "other-cluster",
        SeatTaken = "seat-taken",
        SessionContinued = "session-continued",
        SnapshotGone = "snapshot-gone",
        SnapshotWriting = "snapshot-writing",
        TooLarge = "too-large",
        TooManyNodes = "too-many-nodes",
        ViewRefused = "view-refused",
    }
    uncertain {
        Fault = "fault",
        OutcomeUnknown = "outcome-unknown",
        Timeout = "timeout",
    }
}
