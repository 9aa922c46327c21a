//! The JSON of `/v1/split`.
//!
//! A split doubles the partitions of a service. Each running cluster is the *source* of a new cluster, its *target*,
//! and sends half of its data there in *parcels*. Ids, digests and hashes are hexadecimal.
//!
//! Each *step* copies some keys, while commands run. When little is left, the source *freezes*, so that commands wait.
//! It is then *sealed*, which ends its sessions, and becomes *ready*. With the *switch*, each cluster serves its half.
//! A *thaw* ends a freeze without a switch. Each freeze is a new *attempt*, with a higher number.
//!
//! # Routes
//!
//! `quorate service split` drives a split with these routes. All but the first must go to the leader.
//!
//! - `GET /v1/split[?stale=true]` returns the [`SplitInfo`].
//! - `POST /v1/split/check` takes a [`PlanInfo`], and answers `{}` if this cluster could begin the split as a source.
//!   It changes nothing.
//! - `POST /v1/split` takes a [`SplitRequest`], such as
//!   `{"id":"...","action":"freeze","attempt":1,"milliseconds":20000}`.
//! - `GET /v1/split/parcel` returns the bytes of the source's last parcel, or 404.
//! - `POST /v1/split/parcel?id=ID` adds the parcel in its body to the target.
//!
//! An action or a parcel is answered with a [`SplitReply`], and is safe to repeat. But a node does not check the other
//! partitions, so a `switch` or `thaw` loses data unless it comes in the order in which the CLI sends them.
//!
//! After `split-step-too-large`, try fewer keys. `split-refused` names a cause that will not go away by itself, and
//! `no-room` means that the disks are nearly full. Until the split has ended, activations, their checks, dry runs and
//! changes of the limits fail with `splitting`.

// The types of this file mirror those of `quorate_core::split`.

use quorate_core::module::ModuleHash;
use quorate_core::split::{
    self, PastSplit, Phase, STEP_KEYS_MAX, Split, SplitAction, SplitOperation, SplitPlan,
    SplitStatus,
};
use serde::{Deserialize, Serialize};

use crate::text;

/// The longest freeze that a request may ask for. Commands wait during a freeze.
pub const FREEZE_MILLISECONDS_MAX: u32 = 60_000;
/// Limits for the URLs of a target. They are small because an error for a client can contain all these URLs.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 512;

/// The running split of a cluster, and its completed ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SplitInfo {
    pub split: Option<RunningSplitInfo>,
    /// The oldest comes first.
    pub past: Vec<PastSplitInfo>,
    /// Keys that have changed since they were copied. The count stops at 100,000.
    pub changed_keys: u32,
    pub sessions: u64,
    /// True if the module has sent messages that the relay has not carried yet.
    pub has_waiting_messages: bool,
    /// The cluster's core level. A target must have at least the level of its source. Nodes of 0.2.0 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
}

/// A running split. It lacks the *cursor*, the key at which the next step begins, because operators who may only view
/// the status must not see a key of the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RunningSplitInfo {
    pub plan: PlanInfo,
    pub role: SplitRole,
    pub phase: SplitPhase,
    /// The number of the last freeze, or 0 before the first.
    pub attempt: u32,
    /// The number of parcels that the cluster has made or taken.
    pub parcels: u64,
    /// The hash of the last parcel.
    pub digest: String,
    pub copied_keys: u64,
    /// True once the steps have taken every key at least once.
    pub is_pass_complete: bool,
    /// The replicated time of the split's last operation.
    pub touched_us: u64,
    /// The replicated time since which commands wait, or 0.
    pub frozen_us: u64,
    /// The deadline of the freeze, or 0.
    pub thaws_us: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastSplitInfo {
    pub plan: PlanInfo,
    pub role: SplitRole,
    /// The log entry of the switch.
    #[serde(with = "text")]
    pub index: u64,
    /// The attempt that has ended with the switch.
    pub attempt: u32,
}

/// A source and its target begin with the same plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanInfo {
    pub id: String,
    pub service: String,
    /// Before the split, the source is this partition of `count`.
    pub partition: u32,
    pub count: u32,
    /// The hash of the source's active module.
    pub module: String,
    /// The URLs of the target's HTTP API.
    #[serde(default)]
    pub http: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SplitRole {
    Source,
    Target,
    #[serde(untagged)]
    Unknown(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SplitPhase {
    Copying,
    Frozen,
    Sealed,
    Ready,
    /// The source has switched, and moves its half to the usual range of the state.
    Settling,
    /// The split was cancelled, and the cluster deletes its half.
    Discarding,
    #[serde(untagged)]
    Unknown(String),
}

/// The body of `POST /v1/split`. `id` names the split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", deny_unknown_fields)]
pub enum SplitRequest {
    /// Makes the cluster a source.
    Begin { id: String, plan: PlanInfo },
    /// Makes an empty cluster a target. Upload the module first. The request waits up to 20 s for its compilation, and
    /// then fails with `module-not-ready`.
    Expect { id: String, plan: PlanInfo },
    /// Copies up to 4096 `keys`, and leaves a parcel. `carried` is the digest of the last parcel that the target has
    /// taken. The step applies only if that is also the last parcel that the source has made.
    Step { id: String, carried: String, keys: u32 },
    /// Makes commands wait, for at most 60 s.
    Freeze { id: String, attempt: u32, milliseconds: u32 },
    /// Ends the sessions.
    Seal { id: String, attempt: u32 },
    /// Confirms that the cluster's half is complete. From then on, the freeze has no deadline.
    Ready { id: String, attempt: u32, carried: String },
    /// Ends the freeze without a switch.
    Thaw { id: String, attempt: u32 },
    /// Lets the cluster serve its half.
    Switch { id: String, attempt: u32 },
    /// Gives the split up, and deletes the half that the cluster has built.
    Cancel { id: String },
    /// Replaces the URLs that a source names to its clients for the target. This also works after the split.
    Announce { id: String, http: Vec<String> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitReply {
    /// False for a request that was repeated, late, or for a different split. It has changed nothing.
    pub applied: bool,
    /// The status after the request.
    pub status: SplitInfo,
}

impl From<&SplitStatus> for SplitInfo {
    fn from(status: &SplitStatus) -> Self {
        Self {
            split: status.split.as_ref().map(RunningSplitInfo::from),
            past: status.past.iter().map(PastSplitInfo::from).collect(),
            changed_keys: status.changed_keys,
            sessions: status.sessions,
            has_waiting_messages: status.has_waiting_messages,
            level: None,
        }
    }
}

impl SplitInfo {
    /// Returns the status with an empty cursor. Returns `None` if a value is malformed, or of a later release.
    pub fn to_status(&self) -> Option<SplitStatus> {
        let split = match &self.split {
            Some(running) => Some(running.to_split()?),
            None => None,
        };
        Some(SplitStatus {
            split,
            past: self.past.iter().map(PastSplitInfo::to_past_split).collect::<Option<_>>()?,
            changed_keys: self.changed_keys,
            sessions: self.sessions,
            has_waiting_messages: self.has_waiting_messages,
        })
    }
}

impl From<&Split> for RunningSplitInfo {
    fn from(split: &Split) -> Self {
        Self {
            plan: PlanInfo::from(&split.plan),
            role: split.role.into(),
            phase: split.phase.into(),
            attempt: split.attempt,
            parcels: split.parcels,
            digest: hex::encode(split.digest),
            copied_keys: split.copied_keys,
            is_pass_complete: split.is_pass_complete,
            touched_us: split.touched_us,
            frozen_us: split.frozen_us,
            thaws_us: split.thaws_us,
        }
    }
}

impl RunningSplitInfo {
    fn to_split(&self) -> Option<Split> {
        Some(Split {
            plan: self.plan.to_plan().ok()?,
            role: self.role.to_role()?,
            phase: self.phase.to_phase()?,
            attempt: self.attempt,
            parcels: self.parcels,
            digest: read_hex("digest", &self.digest).ok()?,
            copied_keys: self.copied_keys,
            is_pass_complete: self.is_pass_complete,
            cursor: Vec::new(),
            touched_us: self.touched_us,
            frozen_us: self.frozen_us,
            thaws_us: self.thaws_us,
        })
    }
}

impl From<&PastSplit> for PastSplitInfo {
    fn from(past: &PastSplit) -> Self {
        Self {
            plan: PlanInfo::from(&past.plan),
            role: past.role.into(),
            index: past.index,
            attempt: past.attempt,
        }
    }
}

impl PastSplitInfo {
    fn to_past_split(&self) -> Option<PastSplit> {
        let plan = self.plan.to_plan().ok()?;
        let role = self.role.to_role()?;
        Some(PastSplit { plan, role, index: self.index, attempt: self.attempt })
    }
}

impl From<&SplitPlan> for PlanInfo {
    fn from(plan: &SplitPlan) -> Self {
        Self {
            id: hex::encode(plan.id),
            service: plan.service.clone(),
            partition: plan.partition,
            count: plan.count,
            module: plan.module.to_string(),
            http: plan.http.clone(),
        }
    }
}

impl PlanInfo {
    /// # Errors
    /// A sentence that names the malformed field.
    pub fn to_plan(&self) -> Result<SplitPlan, String> {
        Ok(SplitPlan {
            id: read_hex("id", &self.id)?,
            service: self.service.clone(),
            partition: self.partition,
            count: self.count,
            module: ModuleHash(read_hex("module", &self.module)?),
            http: read_urls(&self.http)?,
        })
    }
}

impl From<split::Role> for SplitRole {
    fn from(role: split::Role) -> Self {
        match role {
            split::Role::Source => Self::Source,
            split::Role::Target => Self::Target,
        }
    }
}

impl SplitRole {
    fn to_role(&self) -> Option<split::Role> {
        match self {
            Self::Source => Some(split::Role::Source),
            Self::Target => Some(split::Role::Target),
            Self::Unknown(_) => None,
        }
    }
}

impl From<Phase> for SplitPhase {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Copying => Self::Copying,
            Phase::Frozen => Self::Frozen,
            Phase::Sealed => Self::Sealed,
            Phase::Ready => Self::Ready,
            Phase::Settling => Self::Settling,
            Phase::Discarding => Self::Discarding,
        }
    }
}

impl SplitPhase {
    fn to_phase(&self) -> Option<Phase> {
        match self {
            Self::Copying => Some(Phase::Copying),
            Self::Frozen => Some(Phase::Frozen),
            Self::Sealed => Some(Phase::Sealed),
            Self::Ready => Some(Phase::Ready),
            Self::Settling => Some(Phase::Settling),
            Self::Discarding => Some(Phase::Discarding),
            Self::Unknown(_) => None,
        }
    }
}

impl SplitRequest {
    /// Returns `None` for `Take`, whose parcel goes to a separate route, and for the actions that only a leader
    /// proposes.
    pub fn of(operation: &SplitOperation) -> Option<Self> {
        let id = hex::encode(operation.id);
        Some(match operation.action {
            SplitAction::Begin(ref plan) => Self::Begin { id, plan: plan.into() },
            SplitAction::Expect(ref plan) => Self::Expect { id, plan: plan.into() },
            SplitAction::Step { carried, keys } => {
                Self::Step { id, carried: hex::encode(carried), keys }
            }
            SplitAction::Freeze { attempt, milliseconds } => {
                Self::Freeze { id, attempt, milliseconds }
            }
            SplitAction::Seal { attempt } => Self::Seal { id, attempt },
            SplitAction::Ready { attempt, carried } => {
                Self::Ready { id, attempt, carried: hex::encode(carried) }
            }
            SplitAction::Thaw { attempt } => Self::Thaw { id, attempt },
            SplitAction::Switch { attempt } => Self::Switch { id, attempt },
            SplitAction::Cancel => Self::Cancel { id },
            SplitAction::Announce { ref http } => Self::Announce { id, http: http.clone() },
            SplitAction::Take { .. } | SplitAction::Expire { .. } | SplitAction::Tidy => {
                return None;
            }
        })
    }

    /// # Errors
    /// A sentence that names the field which is malformed or out of range.
    pub fn to_operation(&self) -> Result<SplitOperation, String> {
        let action = match *self {
            Self::Begin { ref plan, .. } => SplitAction::Begin(self.read_own_plan(plan)?),
            Self::Expect { ref plan, .. } => SplitAction::Expect(self.read_own_plan(plan)?),
            Self::Step { ref carried, keys, .. } => SplitAction::Step {
                carried: read_hex("carried", carried)?,
                keys: within_limit("keys", keys, STEP_KEYS_MAX)?,
            },
            Self::Freeze { attempt, milliseconds, .. } => SplitAction::Freeze {
                attempt,
                milliseconds: within_limit("milliseconds", milliseconds, FREEZE_MILLISECONDS_MAX)?,
            },
            Self::Seal { attempt, .. } => SplitAction::Seal { attempt },
            Self::Ready { attempt, ref carried, .. } => {
                SplitAction::Ready { attempt, carried: read_hex("carried", carried)? }
            }
            Self::Thaw { attempt, .. } => SplitAction::Thaw { attempt },
            Self::Switch { attempt, .. } => SplitAction::Switch { attempt },
            Self::Cancel { .. } => SplitAction::Cancel,
            Self::Announce { ref http, .. } => SplitAction::Announce { http: read_urls(http)? },
        };
        Ok(SplitOperation { id: read_hex("id", self.id())?, action })
    }

    /// Returns the value of the field `action`.
    pub fn action_name(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "begin",
            Self::Expect { .. } => "expect",
            Self::Step { .. } => "step",
            Self::Freeze { .. } => "freeze",
            Self::Seal { .. } => "seal",
            Self::Ready { .. } => "ready",
            Self::Thaw { .. } => "thaw",
            Self::Switch { .. } => "switch",
            Self::Cancel { .. } => "cancel",
            Self::Announce { .. } => "announce",
        }
    }

    fn id(&self) -> &str {
        match self {
            Self::Begin { id, .. }
            | Self::Expect { id, .. }
            | Self::Step { id, .. }
            | Self::Freeze { id, .. }
            | Self::Seal { id, .. }
            | Self::Ready { id, .. }
            | Self::Thaw { id, .. }
            | Self::Switch { id, .. }
            | Self::Cancel { id }
            | Self::Announce { id, .. } => id,
        }
    }

    /// Converts the plan in this request, and checks that the plan and the request name the same split.
    fn read_own_plan(&self, plan: &PlanInfo) -> Result<SplitPlan, String> {
        if plan.id != self.id() {
            return Err("the plan has a different `id` from the request".to_owned());
        }
        plan.to_plan()
    }
}

/// Reads the id of a split from the parameter of a path.
///
/// # Errors
/// A sentence that says how an id is written.
pub fn read_split_id(text: &str) -> Result<split::SplitId, String> {
    read_hex("id", text)
}

fn read_hex<const BYTES: usize>(field: &str, text: &str) -> Result<[u8; BYTES], String> {
    let mut bytes = [0; BYTES];
    match hex::decode_to_slice(text, &mut bytes) {
        Ok(()) => Ok(bytes),
        Err(_) => Err(format!("`{field}` must have {} hexadecimal digits", 2 * BYTES)),
    }
}

fn read_urls(http: &[String]) -> Result<Vec<String>, String> {
    if http.len() > URLS_MAX || http.iter().any(|url| url.len() > URL_BYTES_MAX) {
        return Err(format!(
            "`http` may have at most {URLS_MAX} URLs of {URL_BYTES_MAX} bytes each"
        ));
    }
    Ok(http.to_vec())
}

fn within_limit(field: &str, value: u32, limit: u32) -> Result<u32, String> {
    if !(1..=limit).contains(&value) {
        return Err(format!("`{field}` must be between 1 and {limit}"));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const ID: [u8; 16] = [1; 16];

    fn plan() -> SplitPlan {
        SplitPlan {
            id: ID,
            service: "bank".to_owned(),
            partition: 1,
            count: 2,
            module: ModuleHash([2; 32]),
            http: vec!["https://bank-3.example".to_owned()],
        }
    }

    fn read_request(request: Value) -> Result<SplitOperation, String> {
        from_value::<SplitRequest>(request).map_err(|error| error.to_string())?.to_operation()
    }

    #[test]
    fn operation_survives_its_json() {
        for action in [
            SplitAction::Begin(plan()),
            SplitAction::Expect(plan()),
            SplitAction::Step { carried: [3; 16], keys: 64 },
            SplitAction::Freeze { attempt: 4, milliseconds: 20_000 },
            SplitAction::Seal { attempt: 4 },
            SplitAction::Ready { attempt: 4, carried: [3; 16] },
            SplitAction::Thaw { attempt: 4 },
            SplitAction::Switch { attempt: 4 },
            SplitAction::Cancel,
            SplitAction::Announce { http: plan().http },
        ] {
            let operation = SplitOperation { id: ID, action };
            let request = SplitRequest::of(&operation).unwrap();
            assert_eq!(json!(request)["action"], request.action_name());
            assert_eq!(read_request(json!(request)), Ok(operation));
        }
    }

    #[test]
    fn wrong_request_names_its_cause() {
        let id = hex::encode(ID);
        // The last case has a plan whose id differs from that of its request.
        let other_id = hex::encode([9; 16]);
        for (request, cause) in [
            (json!({ "id": "01", "action": "cancel" }), "`id`"),
            (json!({ "id": id, "action": "tidy" }), "`tidy`"),
            (json!({ "id": id, "action": "announce", "http": ["u".repeat(513)] }), "`http`"),
            (json!({ "id": id, "action": "cancel", "force": true }), "`force`"),
            (json!({ "id": id, "action": "step", "carried": id, "keys": 0 }), "`keys`"),
            (
                json!({ "id": id, "action": "freeze", "attempt": 1, "milliseconds": 60_001 }),
                "60000",
            ),
            (json!({ "id": other_id, "action": "begin", "plan": PlanInfo::from(&plan()) }), "plan"),
        ] {
            let error = read_request(request).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn status_survives_its_json_without_the_cursor() {
        let status = |cursor: &[u8]| SplitStatus {
            split: Some(Split {
                plan: plan(),
                role: split::Role::Source,
                phase: Phase::Sealed,
                attempt: 1,
                parcels: 2,
                digest: [3; 16],
                copied_keys: 4,
                is_pass_complete: true,
                cursor: cursor.to_vec(),
                touched_us: 5,
                frozen_us: 6,
                thaws_us: 7,
            }),
            past: vec![PastSplit { plan: plan(), role: split::Role::Target, index: 8, attempt: 2 }],
            changed_keys: 9,
            sessions: 10,
            has_waiting_messages: true,
        };
        let read = |info: Value| from_value::<SplitInfo>(info).unwrap().to_status();
        let mut info = json!(SplitInfo::from(&status(b"secret")));
        assert_eq!(read(info.clone()), Some(status(b"")));
        info["split"]["phase"] = json!("of-a-later-release");
        assert_eq!(read(info), None);
    }
}
