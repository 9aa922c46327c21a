//! The names and the Secret of a release of the Helm chart. They must match `packaging/helm/templates/`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The file with the Secret, in the folder of a cluster.
pub(crate) const SECRET: &str = "secret.yaml";
/// Names the release, so that each change of the folder can write the Secret again.
pub(crate) const RELEASE: &str = "kubernetes.txt";

/// A release and its namespace, written as `orders.shop`.
#[derive(Debug, Clone)]
pub(crate) struct Release {
    pub(crate) name: String,
    pub(crate) namespace: String,
}

impl FromStr for Release {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_label = |label: &str, bytes_max| {
            (1..=bytes_max).contains(&label.len())
                && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
                && label.trim_matches('-') == label
        };
        let (name, namespace) =
            text.split_once('.').ok_or("expected RELEASE.NAMESPACE, such as orders.shop")?;
        if !is_label(name, 40) || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
            return Err("a release has 1 to 40 of a-z, 0-9 and -, and begins with a letter");
        }
        if !is_label(namespace, 63) {
            return Err("a namespace has 1 to 63 of a-z, 0-9 and -");
        }
        Ok(Self { name: name.to_owned(), namespace: namespace.to_owned() })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.name, self.namespace)
    }
}

impl Release {
    /// Returns the names by which clients of the HTTP API reach a seat. None ends with the namespace, because in a
    /// certificate an ending such as `.backup` is the role of an operator.
    pub(crate) fn hosts(&self, seat: u64) -> Vec<String> {
        let Self { name, namespace } = self;
        let long = [format!("{name}-http.{namespace}.svc"), format!("{name}-{seat}.{self}.svc")];
        let long = long.into_iter().flat_map(|host| [format!("{host}.cluster.local"), host]);
        ["localhost".to_owned(), "127.0.0.1".to_owned(), format!("{name}-http")]
            .into_iter()
            .chain(long)
            .collect()
    }

    /// Returns the manifest of the Secret with these files.
    pub(super) fn secret(&self, files: &BTreeMap<String, String>) -> String {
        let Self { name, namespace } = self;
        let line =
            |(file, text): (&String, &String)| format!("  {file}: \"{}\"\n", STANDARD.encode(text));
        let data: String = files.iter().map(line).collect();
        format!(
            "# The private keys of all seats. `quorate identity` rewrites this file.\n\
             apiVersion: v1\nkind: Secret\n\
             metadata: {{name: {name}-identity, namespace: \"{namespace}\"}}\ndata:\n{data}"
        )
    }
}
