//! The body of an error response, and its codes.

use serde::{Deserialize, Serialize};

use crate::Objection;

/// The JSON of an error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    pub error: ErrorBody,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// A stable name, such as `not-leader`. docs/errors explains some of them.
    pub code: String,
    pub message: String,
    /// Advice for the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Admin address of the leader, if the request must go there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The objections to a deployment, rollback or correction that the request has not accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objections: Vec<Objection>,
}

impl ErrorBody {
    /// Returns `None` for the code of a failed upload or activation, such as `module-not-ready`, and for a code of a
    /// later release.
    pub fn known_code(&self) -> Option<ErrorCode> {
        ErrorCode::parse(&self.code)
    }
}

/// Defines [`ErrorCode`]. After one of the `refusals`, the request has changed nothing. After an `uncertain` error, it
/// may have taken effect.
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
        // A change of the list of clients was refused.
        AccessRefused = "access-refused",
        // The list of clients has changed since the version that the request names.
        AccessSuperseded = "access-superseded",
        // The node has not applied the log entry whose payload it should convert to or from JSON.
        Behind = "behind",
        Busy = "busy",
        // The node that should take over as the leader cannot do so.
        CannotLead = "cannot-lead",
        CorrectionRefused = "correction-refused",
        // The header `Host` is not a name of this node.
        ForeignHost = "foreign-host",
        // The request comes from a web page.
        ForeignPage = "foreign-page",
        // The hash of the state at this index has been dropped.
        HashForgotten = "hash-forgotten",
        InvalidRequest = "invalid-request",
        // The value for a limit is not allowed.
        LimitInvalid = "limit-invalid",
        LimitUnknown = "limit-unknown",
        // The active module does not meet the new limits.
        LimitsRefused = "limits-refused",
        LogPurged = "log-purged",
        // Removing the node would leave no voter, or no majority of voters that answer.
        MajorityLost = "majority-lost",
        MethodNotAllowed = "method-not-allowed",
        Migrating = "migrating",
        // The module that should convert a payload has been deleted.
        ModuleForgotten = "module-forgotten",
        ModuleRejected = "module-rejected",
        // The active module does not know corrections.
        ModuleTooOld = "module-too-old",
        // The snapshot has no such chunk.
        NoChunk = "no-chunk",
        // The module cannot convert payloads to or from JSON.
        NoJson = "no-json",
        NoLeader = "no-leader",
        NoModule = "no-module",
        // The disk has no room for a snapshot.
        NoRoom = "no-room",
        NoSchema = "no-schema",
        NoSession = "no-session",
        NodeBehind = "node-behind",
        NodeTooOld = "node-too-old",
        NodeUnknown = "node-unknown",
        // The caller lacks the right for this route.
        NotAllowed = "not-allowed",
        // The node has not applied the entry whose log or hash was requested.
        NotAppliedYet = "not-applied-yet",
        // The nodes could not form a cluster.
        NotFormed = "not-formed",
        NotFound = "not-found",
        NotLeader = "not-leader",
        NotRunning = "not-running",
        OtherCluster = "other-cluster",
        // The seat to open already has a member. A seat is a stable position in the cluster, which one node holds at a
        // time.
        SeatTaken = "seat-taken",
        // The session was not closed, because its client has just resumed it.
        SessionContinued = "session-continued",
        SnapshotGone = "snapshot-gone",
        SnapshotWriting = "snapshot-writing",
        // The cluster or its module cannot do this part of a split.
        SplitRefused = "split-refused",
        // A step of a split may succeed with fewer keys.
        SplitStepTooLarge = "split-step-too-large",
        // The request must wait until a split has ended.
        Splitting = "splitting",
        TooLarge = "too-large",
        TooManyNodes = "too-many-nodes",
        // A correction has found a row or job that is not as the operator has seen it.
        ValueChanged = "value-changed",
        // The module has failed to convert a payload.
        ViewRefused = "view-refused",
    }
    uncertain {
        // An internal error of the node.
        Fault = "fault",
        OutcomeUnknown = "outcome-unknown",
        Timeout = "timeout",
    }
}
