//! A job as the module sends it to a worker: how it is parsed, and how it is printed.
//!
//! A *typed job* belongs to a named collection of the module (`quorate work NAME`). Other jobs go to the workers that
//! have their *capability*, such as `resize=v1`. A worker *reports* to the module that a job is done, has failed, or
//! needs more time.

use std::collections::BTreeMap;

use quorate_operator::escape::one_line;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::error::{CliError, Result, Slug};
use crate::options::Format;
use crate::terminal::output::{print, print_json};

/// One attempt at a job. `Deserialize` reads the module's request, and `Serialize` writes the output
/// of `-o json`.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Job {
    /// Only in a service with several partitions.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) partition: Option<u32>,
    pub(super) id: u64,
    pub(super) attempt: u32,
    /// Name and version, such as `resize=v1`. Empty for a typed job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) capability: String,
    /// The idempotency key of a typed job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The worker loses the job after this time, unless it renews the lease.
    pub(super) lease_seconds: u32,
    /// True if the job is only offered. The worker must then tell the module that it accepts, before it begins.
    #[serde(rename = "offer", default, skip_serializing)]
    pub(super) is_offer: bool,
    /// The JSON exactly as the module wrote it. A `Value` would round long integers.
    pub(super) payload: Box<RawValue>,
    #[serde(skip)]
    pub(super) kind: JobKind,
}

/// The kind of a job decides how the worker reports on it.
#[derive(Debug, Default)]
pub(super) enum JobKind {
    /// A job of `TypedJobs` with this name. The module's library handles the reports.
    Typed { name: String },
    /// A job of `Jobs`. The module has its own commands for the reports.
    #[default]
    Capability,
}

impl Job {
    /// Parses a request of the module. `typed_name` is the name of the jobs, if the worker takes
    /// typed ones.
    pub(super) fn parse(request: &[u8], typed_name: Option<&str>) -> Result<Self> {
        let parsed = Self::parse_plain(request).or_else(|| Self::parse_tagged(request));
        let Some(mut job) = parsed else {
            let text = "the module sent a request that is not a job";
            return Err(CliError::refused(Slug::NotApplied, text));
        };
        if let Some(name) = typed_name {
            job.kind = JobKind::Typed { name: name.to_owned() };
        }
        Ok(job)
    }

    /// Parses `{"id":7,...}`.
    fn parse_plain(request: &[u8]) -> Option<Self> {
        serde_json::from_slice(request).ok()
    }

    /// Parses `{"mail":{"id":7,...}}`. Typed jobs have this form, and so do the jobs of a module that
    /// also sends other requests.
    fn parse_tagged(request: &[u8]) -> Option<Self> {
        let by_tag: BTreeMap<String, Self> = serde_json::from_slice(request).ok()?;
        by_tag.into_values().next()
    }

    /// Returns the payload as the shell command gets it: a string without its quotation marks, and any
    /// other value as JSON.
    pub(super) fn payload_text(&self) -> String {
        let json = self.payload.get();
        serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
    }

    /// Returns the fields that begin each line of text about this job.
    pub(super) fn label(&self) -> String {
        let Self { id, attempt, .. } = self;
        match self.partition {
            Some(partition) => format!("partition={partition} job={id} attempt={attempt}"),
            None => format!("job={id} attempt={attempt}"),
        }
    }

    /// Prints the job with its payload.
    pub(super) fn print(&self, format: Format) -> Result<()> {
        match format {
            Format::Text => print(&one_line(&self.line())),
            Format::Json => print_json(self),
        }
    }

    fn line(&self) -> String {
        let key_or_capability = match &self.key {
            Some(key) => format!("key={key}"),
            None => format!("capability={}", self.capability),
        };
        format!("{} {key_or_capability} payload={}", self.label(), self.payload_text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payload_text(request: &str) -> String {
        Job::parse(request.as_bytes(), None).unwrap().payload_text()
    }

    #[test]
    fn job_is_parsed_and_printed() {
        let plain = r#"{"id":7,"capability":"resize=v1","payload":"a b","state":"running","attempt":2,"lease-seconds":60}"#;
        let job = Job::parse(plain.as_bytes(), None).unwrap();
        assert_eq!(job.line(), "job=7 attempt=2 capability=resize=v1 payload=a b");

        // A payload that is not a string stays JSON. This job also comes in the tagged form.
        let with_object = plain.replace(r#""a b""#, r#"{"to":"b"}"#);
        let tagged = format!(r#"{{"mail":{with_object}}}"#);
        assert_eq!(payload_text(&tagged), r#"{"to":"b"}"#);
    }

    #[test]
    fn other_requests_are_refused() {
        // A binary request, a request of the module kv, and two empty ones.
        for request in [&b"N\0\0\0\x01a\0\0\0\x01b"[..], b"{\"value\":{}}", b"{}", b""] {
            assert!(Job::parse(request, None).is_err());
        }
    }

    #[test]
    fn payload_keeps_its_digits() {
        let payload = r#"{"amount":100000000000000000001}"#;
        let plain = format!(
            r#"{{"id":1,"attempt":1,"capability":"a=1","lease-seconds":5,"payload":{payload}}}"#
        );
        let tagged = format!(r#"{{"pay":{plain}}}"#);
        assert_eq!(payload_text(&plain), payload);
        assert_eq!(payload_text(&tagged), payload);
    }
}
