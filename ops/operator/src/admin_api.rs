//! The client of the admin API, with one method for each route. docs/internals/admin.md describes the routes.
//!
//! With `stale`, a node answers from its own data, without a majority confirming that this data is current.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use quorate_admin_api::{
    AccessInfo, AccessRequest, ActivatedModuleInfo, ActivationOptions, ArchiveInfo, BackupReport,
    CheckReport, ClosedSession, Collections, ConversionRequest, ConversionResponse, Corrected,
    CorrectionRequest, DataAt, DiskComparison, Done, Drain, DryRunReport, Entries, EntrySelection,
    Formed, Founders, HashAt, JobPage, LimitChanges, LimitsInfo, Matches, MemberStatus,
    ModuleLines, ModuleOverview, OpenSeat, PauseChange, PauseList, PlanInfo, ReadinessInfo,
    RowSelection, ServiceInfo, SessionInfo, SessionPage, SizePage, SizeSelection, SnapshotInfo,
    SplitInfo, SplitReply, SplitRequest, Status, UploadedModuleInfo,
};
use quorate_core::split::SplitId;
use quorate_protocol::SessionId;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::Instant;

use crate::http::{Connector, RequestError};
use crate::waiting::Wait;

type Result<T> = std::result::Result<T, RequestError>;

/// A node that is asked for the hash at a log index waits until it has applied that entry. It is told to give up this
/// long before the deadline, so that its answer still arrives in time.
const HASH_ANSWER_TIME: Duration = Duration::from_millis(200);

/// Sends requests to one node, without retries. `leader.rs` and `any_node.rs` choose the node.
#[derive(Debug, Clone)]
pub struct AdminClient {
    connector: Connector,
    pub(crate) address: String,
    pub(crate) deadline: Instant,
}

/// Selects lines of the module log.
#[derive(Debug)]
pub struct LogFilter {
    /// The time of the oldest line, in microseconds since the Unix epoch.
    pub since_us: u64,
    /// Hash of the module. `None` for all modules.
    pub module: Option<String>,
    pub search: Option<String>,
}

impl AdminClient {
    pub(crate) fn new(connector: Connector, address: &str, deadline: Instant) -> Self {
        Self { connector, address: address.to_owned(), deadline }
    }

    /// Returns a client of the same node with a different deadline.
    pub fn until(&self, deadline: Instant) -> Self {
        Self { deadline, ..self.clone() }
    }

    pub async fn status(&self) -> Result<Status> {
        self.get("/v1/status").await
    }

    /// Checks only that the process answers.
    pub(crate) async fn ping(&self) -> Result<()> {
        self.request(Method::GET, "/livez", Bytes::new()).await.map(drop)
    }

    /// Has the node run the checks of `/readyz`.
    pub(crate) async fn readiness(&self) -> Result<ReadinessInfo> {
        self.get("/v1/status/readiness").await
    }

    /// Gets the hash of the node's data: the newest one, or the one at the log index `index`. The node waits until it
    /// has applied that entry.
    pub async fn hash(&self, index: Option<u64>) -> Result<HashAt> {
        let Some(index) = index else { return self.get("/v1/hash").await };
        self.get(&format!("/v1/hash?index={index}&wait-ms={}", self.hash_wait_ms())).await
    }

    /// Has the leader compare the next range of the stored data, after that of the log entry `after`.
    pub(crate) async fn compare_disks(&self, after: Option<u64>) -> Result<DiskComparison> {
        let after = after.map_or_else(String::new, |after| format!("&after={after}"));
        self.post(&format!("/v1/hash/disks?wait-ms={}{after}", self.hash_wait_ms()), &()).await
    }

    fn hash_wait_ms(&self) -> u128 {
        let time_left = self.deadline.saturating_duration_since(Instant::now());
        time_left.saturating_sub(HASH_ANSWER_TIME).as_millis()
    }

    /// Converts a payload to JSON or back.
    pub async fn convert(&self, request: &ConversionRequest) -> Result<ConversionResponse> {
        self.post("/v1/payloads/convert", request).await
    }

    pub async fn sessions(&self, limit: usize, after: Option<&str>) -> Result<SessionPage> {
        let after = after.map_or_else(String::new, |after| format!("&after={after}"));
        self.get(&format!("/v1/sessions?limit={limit}{after}")).await
    }

    pub async fn session(&self, id: SessionId) -> Result<SessionInfo> {
        self.get(&format!("/v1/sessions/{id}")).await
    }

    pub async fn close_session(&self, id: SessionId) -> Result<ClosedSession> {
        self.post(&format!("/v1/sessions/{id}/close"), &()).await
    }

    pub async fn collections(&self, stale: bool) -> Result<DataAt<Collections>> {
        self.get(&format!("/v1/data?stale={stale}")).await
    }

    pub(crate) async fn sizes(&self, selection: &SizeSelection) -> Result<DataAt<SizePage>> {
        let query = serde_urlencoded::to_string(selection).expect("the selection is flat");
        self.get(&format!("/v1/data/sizes?{query}")).await
    }

    /// Gets keys and values of the module's data.
    pub async fn entries(&self, selection: &EntrySelection) -> Result<DataAt<Entries>> {
        let query = serde_urlencoded::to_string(selection).expect("the selection is flat");
        self.get(&format!("/v1/data/entries?{query}")).await
    }

    /// Gets a page of the selected rows, or counts them.
    pub async fn search(&self, selection: &RowSelection) -> Result<DataAt<Matches>> {
        let query = serde_urlencoded::to_string(selection).expect("the selection is flat");
        self.get(&format!("/v1/data/search?{query}")).await
    }

    pub(crate) async fn failed_jobs(
        &self,
        collection: &str,
        after: Option<&str>,
    ) -> Result<JobPage> {
        let selection =
            [("collection", Some(collection)), ("state", Some("failed")), ("after", after)];
        let query = serde_urlencoded::to_string(selection).expect("the selection is flat");
        self.get(&format!("/v1/data/jobs?{query}")).await
    }

    /// Sends one attempt at a correction. [`Cluster::correct`](crate::Cluster::correct) has the retries.
    pub(crate) async fn correct(&self, request: &CorrectionRequest) -> Result<Corrected> {
        self.post("/v1/data/corrections", request).await
    }

    /// Gets the admitted and the revoked public keys.
    pub async fn access(&self, stale: bool) -> Result<AccessInfo> {
        self.get(&format!("/v1/access?stale={stale}")).await
    }

    pub async fn change_access(&self, request: &AccessRequest) -> Result<AccessInfo> {
        self.post("/v1/access", request).await
    }

    /// Gets which partition of which service this cluster is, and which of its messages to other clusters are stuck.
    pub async fn service(&self) -> Result<ServiceInfo> {
        self.get("/v1/service").await
    }

    /// Waits until the node has applied everything that the cluster has acknowledged.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        // This route waits for a ReadIndex, is cheap, and is open to each role.
        self.service().await.map(drop)
    }

    pub(crate) async fn split_status(&self) -> Result<SplitInfo> {
        self.get("/v1/split").await
    }

    /// Fails if the cluster would not begin a split with this plan.
    pub(crate) async fn check_split(&self, plan: &PlanInfo) -> Result<()> {
        self.post::<IgnoredAny>("/v1/split/check", plan).await.map(drop)
    }

    pub(crate) async fn propose_split(&self, request: &SplitRequest) -> Result<SplitReply> {
        self.post("/v1/split", request).await
    }

    /// Gets the *parcel*: the rows that the last step of a split has left for the new cluster.
    pub(crate) async fn split_parcel(&self) -> Result<Bytes> {
        self.request(Method::GET, "/v1/split/parcel", Bytes::new()).await
    }

    /// Hands a parcel to the new cluster of the split `id`.
    pub(crate) async fn take_parcel(&self, id: SplitId, parcel: Bytes) -> Result<SplitReply> {
        let path = format!("/v1/split/parcel?id={}", hex::encode(id));
        from_json(&self.request(Method::POST, &path, parcel).await?)
    }

    pub(crate) async fn module_code(&self, hash: &str) -> Result<Bytes> {
        self.request(Method::GET, &format!("/v1/modules/{hash}/code"), Bytes::new()).await
    }

    pub async fn limits(&self) -> Result<LimitsInfo> {
        self.get("/v1/limits").await
    }

    pub async fn set_limits(&self, changes: &LimitChanges) -> Result<LimitsInfo> {
        self.post("/v1/limits", changes).await
    }

    pub async fn change_pause(&self, change: &PauseChange) -> Result<PauseList> {
        self.post("/v1/pauses", change).await
    }

    pub async fn members(&self) -> Result<Vec<MemberStatus>> {
        self.get("/v1/members").await
    }

    /// Lets a node without data take a *seat*: a numbered position in the cluster. The seat stays when its node loses
    /// its data, and the next node in it gets a new id.
    pub async fn open_seat(&self, seat: u64) -> Result<OpenSeat> {
        self.post(&format!("/v1/seats/{seat}/open"), &()).await
    }

    /// Gets the nodes that [`Self::form`] would make members.
    pub(crate) async fn founders(&self) -> Result<Founders> {
        self.get("/v1/form").await
    }

    /// Forms a new cluster of the nodes that wait for it.
    pub async fn form(&self) -> Result<Formed> {
        self.post("/v1/form", &()).await
    }

    pub async fn remove_member(&self, node: u64) -> Result<Done> {
        self.post(&format!("/v1/members/{node}/remove"), &()).await
    }

    pub async fn transfer_leadership(&self, node: u64) -> Result<Done> {
        self.post(&format!("/v1/members/{node}/lead"), &()).await
    }

    /// Keeps this node from leading, or lets it lead again.
    pub async fn drain(&self, drain: &Drain) -> Result<Drain> {
        self.post("/v1/drain", drain).await
    }

    pub async fn modules(&self) -> Result<ModuleOverview> {
        self.get("/v1/modules").await
    }

    pub async fn upload_module(&self, code: Bytes) -> Result<UploadedModuleInfo> {
        from_json(&self.request(Method::POST, "/v1/modules", code).await?)
    }

    /// Tries a module on copies of the data. `argument` is for its migration or `init` function. The check of the
    /// data may take `check_time`.
    pub async fn dry_run(
        &self,
        code: &[u8],
        options: &ActivationOptions,
        argument: &[u8],
        check_time: Duration,
    ) -> Result<DryRunReport> {
        let mode = serde_json::to_value(options.mode).expect("a mode is a word");
        let mode = mode.as_str().unwrap_or_default();
        // The body has the code and then the argument. The node splits it by the length of the argument.
        let bytes = argument.len();
        let wait_ms = check_time.as_millis();
        let mut path =
            format!("/v1/modules/dry-run?mode={mode}&argument-bytes={bytes}&wait-ms={wait_ms}");
        if options.deployment {
            path += "&deployment=true";
        }
        if let Some(limit) = options.max_pause_ms {
            path += &format!("&max-pause-ms={limit}");
        }
        from_json(&self.request(Method::POST, &path, [code, argument].concat().into()).await?)
    }

    /// Gets the verdict on the activation of an uploaded module with these options.
    pub async fn check_module(
        &self,
        hash: &str,
        options: &ActivationOptions,
    ) -> Result<CheckReport> {
        self.post(&format!("/v1/modules/{hash}/check"), options).await
    }

    pub async fn activate_module(
        &self,
        hash: &str,
        options: &ActivationOptions,
    ) -> Result<ActivatedModuleInfo> {
        self.post(&format!("/v1/modules/{hash}/activate"), options).await
    }

    /// Gets the JSON Schema of a stored module. `None` stands for the active module.
    pub async fn module_schema(&self, hash: Option<&str>) -> Result<Bytes> {
        let path = format!("/v1/modules/{}/schema", hash.unwrap_or("active"));
        self.request(Method::GET, &path, Bytes::new()).await
    }

    /// Gets the lines that modules have logged on this node, and whose numbers are greater than `after`. If there are
    /// none, the node waits up to `wait`.
    pub async fn module_log(
        &self,
        filter: &LogFilter,
        after: u64,
        wait: Duration,
    ) -> Result<ModuleLines> {
        let since_us = filter.since_us;
        let wait_ms = wait.as_millis();
        let mut path =
            format!("/v1/modules/log?since-us={since_us}&after={after}&wait-ms={wait_ms}");
        if let Some(hash) = &filter.module {
            path += &format!("&module={hash}");
        }
        if let Some(text) = &filter.search {
            let param =
                serde_urlencoded::to_string([("search", text)]).expect("any text can be encoded");
            path += &format!("&{param}");
        }
        // The node holds this request on purpose, so it is not reported as a wait.
        let request =
            self.connector.request(&self.address, Method::GET, &path, Bytes::new(), self.deadline);
        from_json(&request.await?)
    }

    /// Lets the node write a snapshot in the background. Poll it with [`Self::snapshot`], download its chunks, and then
    /// delete it.
    pub async fn begin_snapshot(&self, stale: bool) -> Result<SnapshotInfo> {
        self.post(if stale { "/v1/snapshots?stale=true" } else { "/v1/snapshots" }, &()).await
    }

    /// Gets the progress of a snapshot. The result has the number of chunks once the snapshot is written.
    pub async fn snapshot(&self, snapshot: &SnapshotInfo) -> Result<SnapshotInfo> {
        self.get(&format!("/v1/snapshots/{}", snapshot.id)).await
    }

    pub async fn snapshot_chunk(&self, snapshot: &SnapshotInfo, chunk: u64) -> Result<Bytes> {
        let path = format!("/v1/snapshots/{}/{chunk}", snapshot.id);
        self.request(Method::GET, &path, Bytes::new()).await
    }

    pub async fn delete_snapshot(&self, snapshot: &SnapshotInfo) -> Result<()> {
        let path = format!("/v1/snapshots/{}", snapshot.id);
        self.request(Method::DELETE, &path, Bytes::new()).await.map(drop)
    }

    /// Gets a segment of the Raft log that begins at index `from`. The body is empty if the log ends before `from`.
    pub async fn log(&self, cluster: &str, from: u64) -> Result<Bytes> {
        let path = format!("/v1/log?from={from}&cluster={cluster}");
        self.request(Method::GET, &path, Bytes::new()).await
    }

    /// Gets the directory of the backup archive that `quorate dev` keeps.
    pub async fn archive(&self) -> Result<ArchiveInfo> {
        self.get("/v1/archive").await
    }

    /// Tells the node the state of a backup, so that `quorate cluster status` can show it.
    pub async fn report_backup(&self, report: &BackupReport) -> Result<()> {
        let body = serde_json::to_vec(report).expect("the report can be written as JSON");
        self.request(Method::POST, "/v1/backup", body.into()).await.map(drop)
    }

    /// Sends any request. The console uses this to forward the requests of its page.
    pub async fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let _wait = Wait::for_answer(format!("the node at {}", self.address));
        self.connector.request(&self.address, method, path, body, self.deadline).await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        from_json(&self.request(Method::GET, path, Bytes::new()).await?)
    }

    async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T> {
        let body = serde_json::to_vec(body).expect("the body can be written as JSON");
        from_json(&self.request(Method::POST, path, body.into()).await?)
    }
}

fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .map_err(|error| RequestError::NoAnswer(format!("invalid response: {error}")))
}
