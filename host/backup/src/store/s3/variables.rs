//! Reads the environment variables for S3 as the tools of AWS and object_store do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use quorate_http::outbound;

use crate::store::http::Connector;

/// Default time for a request with its response. The largest object needs 1.1 Mbit/s.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The variables that are not empty. Compose files and CI systems set unknown values to the empty string.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(super) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        Self(variables.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }

    /// Returns a builder with credentials, region, endpoint and HTTP client, or the mistake in the variables.
    pub(super) fn builder(&self) -> Result<AmazonS3Builder, String> {
        let options = ClientOptions::new().with_timeout(EXCHANGE_TIMEOUT);
        let mut builder = AmazonS3Builder::new().with_client_options(options);
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with("AWS_")) {
            let key = match name.as_str() {
                "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Ok(Key::MetadataEndpoint),
                name => name.to_ascii_lowercase().parse(),
            };
            let Ok(key) = key else { continue };
            check(key, value).map_err(|why| format!("{name} {why}"))?;
            let value =
                if key == Key::MetadataEndpoint { value.trim_end_matches('/') } else { value };
            builder = builder.with_config(key, value);
        }
        self.check_credentials(&builder)?;
        if builder.get_config_value(&Key::ContainerAuthorizationTokenFile).is_none() {
            // Without a file, object_store would ignore the URL of a container's credentials.
            builder = builder.with_config(Key::ContainerAuthorizationTokenFile, "/dev/null");
        }
        // The connector always allows HTTP, and uses this option to tell its clients apart.
        Ok(builder.with_allow_http(false).with_http_connector(self.connector()?))
    }

    /// Refuses incomplete credentials. object_store would use the role of the instance instead.
    fn check_credentials(&self, builder: &AmazonS3Builder) -> Result<(), &'static str> {
        let has = |key| builder.get_config_value(&key).is_some();
        let pair =
            |one, other, mistake| if has(one) == has(other) { Ok(has(one)) } else { Err(mistake) };
        let keys = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together";
        let role = "AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE must be set together";
        if pair(Key::AccessKeyId, Key::SecretAccessKey, keys)?
            || pair(Key::RoleArn, Key::WebIdentityTokenFile, role)?
            || has(Key::ContainerCredentialsRelativeUri)
            || has(Key::ContainerCredentialsFullUri)
        {
            return Ok(());
        }
        if self.get(&["AWS_PROFILE"]).is_some() {
            return Err(
                "AWS_PROFILE is not supported; `aws configure export-credentials --format env` prints its variables",
            );
        }
        if self
            .get(&["AWS_EC2_METADATA_DISABLED"])
            .is_some_and(|(_, it)| it.eq_ignore_ascii_case("true"))
        {
            return Err(
                "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a role",
            );
        }
        Ok(())
    }

    fn connector(&self) -> Result<Connector, String> {
        let tls = match self.get(&["AWS_CA_BUNDLE"]) {
            Some((name, file)) => outbound::Connector::with_authorities_in(file.as_ref())
                .ok_or_else(|| format!("{name}: cannot read a certificate from {file}"))?,
            None => outbound::Connector::with_system_authorities(),
        };
        let proxy = |lower, upper| {
            let names = ["AWS_PROXY_URL", lower, upper, "all_proxy", "ALL_PROXY"];
            let Some((name, url)) = self.get(&names) else { return Ok("") };
            // A matcher ignores a URL that it cannot read. The URL may have a password, so it is not shown.
            let any = Uri::from_static("https://any");
            let is_valid = Matcher::builder().all(url).build().intercept(&any).is_some();
            if is_valid {
                Ok(url)
            } else {
                Err(format!("{name} is not a URL like http://HOST:PORT"))
            }
        };
        let excluded = self.get(&["AWS_PROXY_EXCLUDES", "no_proxy", "NO_PROXY"]);
        let proxies = Matcher::builder()
            .http(proxy("http_proxy", "HTTP_PROXY")?)
            .https(proxy("https_proxy", "HTTPS_PROXY")?)
            .no(excluded.map_or("", |(_, hosts)| hosts));
        let token = self.get(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"]).map(|(name, token)| {
            let mut token =
                HeaderValue::from_str(token).map_err(|_| format!("{name} has a line end"))?;
            token.set_sensitive(true);
            Ok::<_, String>(token)
        });
        Ok(Connector {
            tls,
            proxies: Arc::new(proxies.build()),
            container_token: token.transpose()?,
        })
    }

    /// Returns the first of these variables that is set, and its value.
    fn get(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|name| Some((*name, self.0.get(*name)?.as_str())))
    }
}

/// object_store panics at values that do not fit into a URL or a header.
fn check(key: Key, value: &str) -> Result<(), &'static str> {
    match key {
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri
            if !is_url(value) =>
        {
            Err("is not a URL like https://HOST:PORT")
        }
        Key::AccessKeyId
        | Key::Token
        | Key::Region
        | Key::DefaultRegion
        | Key::ContainerCredentialsRelativeUri
            if !value.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Err("has a space or a line end in its value")
        }
        _ => Ok(()),
    }
}

fn is_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| {
        let port_is_valid =
            url.port().is_some() || url.authority().map(|it| it.as_str()) == url.host();
        matches!(url.scheme_str(), Some("http" | "https")) && port_is_valid
    })
}
