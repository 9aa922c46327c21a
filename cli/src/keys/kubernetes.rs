//! The host names and the Kubernetes Secret for a cluster that runs as a Helm release.
//!
//! Each pod is one *seat*: a numbered position in the cluster, which keeps its certificate when its node gets a new
//! id. One Secret has the identities of all seats. The names here must match `packaging/helm/templates/`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The file with the Secret, in the directory of a cluster.
pub(crate) const SECRET: &str = "secret.yaml";
/// The file that names the release, so that each change of the directory can write the Secret again.
pub(crate) const RELEASE: &str = "kubernetes.txt";

/// The chart refuses a longer name.
const RELEASE_BYTES_MAX: usize = 40;
const NAMESPACE_BYTES_MAX: usize = 63;

/// A release and its namespace, written as `orders.shop`.
#[derive(Debug, Clone)]
pub(crate) struct Release {
    pub(crate) name: String,
    pub(crate) namespace: String,
}

impl FromStr for Release {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, namespace) =
            text.split_once('.').ok_or("expected RELEASE.NAMESPACE, such as orders.shop")?;
        let begins_with_letter = name.starts_with(|first: char| first.is_ascii_lowercase());
        if !is_label(name, RELEASE_BYTES_MAX) || !begins_with_letter {
            return Err("a release has 1 to 40 of a-z, 0-9 and -, and begins with a letter");
        }
        if !is_label(namespace, NAMESPACE_BYTES_MAX) {
            return Err("a namespace has 1 to 63 of a-z, 0-9 and -");
        }
        Ok(Self { name: name.to_owned(), namespace: namespace.to_owned() })
    }
}

/// Returns true for a DNS label of at most `bytes_max` bytes, as Kubernetes requires it for names.
fn is_label(label: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&label.len())
        && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !label.starts_with('-')
        && !label.ends_with('-')
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.name, self.namespace)
    }
}

impl Release {
    /// Returns the names by which clients of the HTTP API reach a seat. They go into its certificate.
    ///
    /// The short form `orders-http.NAMESPACE` is left out on purpose. In a certificate, a name that ends with `.backup`
    /// grants an operator's role, and a namespace could be called `backup`.
    pub(crate) fn hosts(&self, seat: u64) -> Vec<String> {
        let Self { name, namespace } = self;
        let mut hosts =
            vec!["localhost".to_owned(), "127.0.0.1".to_owned(), format!("{name}-http")];
        // The DNS names of the Service for HTTP and of the pod. Each is added with and without the domain of
        // Kubernetes.
        let http_service = format!("{name}-http.{namespace}.svc");
        let pod = format!("{name}-{seat}.{name}.{namespace}.svc");
        for host in [http_service, pod] {
            hosts.push(format!("{host}.cluster.local"));
            hosts.push(host);
        }
        hosts
    }

    /// Returns the manifest of the Secret. `files` maps the name of each file to its content.
    pub(super) fn secret(&self, files: &BTreeMap<String, String>) -> String {
        let Self { name, namespace } = self;
        let mut data = String::new();
        for (file, text) in files {
            data += &format!("  {file}: \"{}\"\n", STANDARD.encode(text));
        }
        format!(
            "# The private keys of all seats. `quorate identity` rewrites this file.\n\
             apiVersion: v1\nkind: Secret\n\
             metadata: {{name: {name}-identity, namespace: \"{namespace}\"}}\ndata:\n{data}"
        )
    }
}
