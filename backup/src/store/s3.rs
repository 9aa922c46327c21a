//! An archive in a bucket of S3, or of a server with the same API.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore as _, ObjectStoreExt as _, RetryConfig};

use super::http::Connector;
use super::{Store, check_length};

pub struct S3Bucket(PrefixStore<AmazonS3>);

impl std::fmt::Debug for S3Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl S3Bucket {
    /// `location` is `BUCKET` or `BUCKET/PREFIX`. Credentials, region and endpoint come from the usual variables
    /// `AWS_*`. Does not connect yet.
    ///
    /// # Errors
    /// A description of the mistake in the location or the variables.
    pub fn from_environment(location: &str) -> Result<Self, String> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        let is_name = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if bucket.is_empty() || !bucket.chars().all(is_name) {
            return Err(format!("{bucket:?} is not the name of a bucket"));
        }
        let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
        let builder = AmazonS3Builder::from_env();
        let value = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
        // Without keys, object_store would wait for the metadata service of EC2.
        let keys =
            value(AmazonS3ConfigKey::AccessKeyId).zip(value(AmazonS3ConfigKey::SecretAccessKey));
        let (id, _) = keys.ok_or("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set")?;
        // object_store panics at values that do not fit into a URL or a header.
        let endpoint =
            value(AmazonS3ConfigKey::S3Endpoint).or_else(|| value(AmazonS3ConfigKey::Endpoint));
        if let Some(endpoint) = endpoint.filter(|endpoint| !is_url(endpoint)) {
            return Err(format!("the endpoint {endpoint:?} is not a URL like https://HOST:PORT"));
        }
        let (region, token) = (value(AmazonS3ConfigKey::Region), value(AmazonS3ConfigKey::Token));
        let mut texts = [Some(id), region, token].into_iter().flatten();
        if !texts.all(|text| text.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err("a variable AWS_* has a space or a line end in its value".to_owned());
        }
        // The copier has its own retries, and other commands should report an outage soon.
        let retry_timeout = Duration::from_secs(30);
        let retry = RetryConfig { max_retries: 3, retry_timeout, ..RetryConfig::default() };
        let builder = builder.with_bucket_name(bucket).with_retry(retry);
        let store = builder.with_http_connector(Connector).build();
        Ok(Self(PrefixStore::new(store.map_err(|error| error.to_string())?, prefix)))
    }
}

fn is_url(text: &str) -> bool {
    text.parse::<hyper::Uri>().is_ok_and(|url| {
        let port_is_valid =
            url.port().is_some() || url.authority().map(|it| it.as_str()) == url.host();
        matches!(url.scheme_str(), Some("http" | "https")) && port_is_valid
    })
}

#[async_trait(?Send)]
impl Store for S3Bucket {
    async fn put(&self, path: &str, bytes: Bytes) -> io::Result<()> {
        self.0.put(&path.into(), bytes.into()).await?;
        Ok(())
    }

    async fn get(&self, path: &str) -> io::Result<Option<Bytes>> {
        let object = match self.0.get(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            object => object?,
        };
        check_length(object.meta.size)?;
        Ok(Some(object.bytes().await?))
    }

    async fn delete(&self, path: &str) -> io::Result<()> {
        match self.0.delete(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    async fn list(&self, visit: &mut dyn for<'p> FnMut(&'p str, u64)) -> io::Result<()> {
        let mut objects = self.0.list(None);
        while let Some(object) = objects.try_next().await? {
            visit(object.location.as_ref(), object.size);
        }
        Ok(())
    }
}
