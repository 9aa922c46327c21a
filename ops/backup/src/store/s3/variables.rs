//! Configures the S3 client from environment variables, as the AWS CLI and object_store do. A mistake is reported
//! with the name of its variable, before any connection is made.
//!
//! The credentials come from the first source whose variables are set: fixed keys, a web identity, the role of a
//! container, and then the role of an EC2 instance. The credentials of a role are renewed before they expire.
//!
//! `AWS_REGION` overrides `AWS_DEFAULT_REGION`, and `AWS_ENDPOINT_URL_S3` overrides `AWS_ENDPOINT_URL`. A proxy's
//! variable in lower case overrides that in upper case. Containers and instances are never asked for credentials
//! through a proxy.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Uri;
use hyper::header::HeaderValue;
use object_store::ClientOptions;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use quorate_network::outbound::Authorities;
use reqwest::{NoProxy, Proxy};

use crate::store::http::Connector;

/// Default timeout for a request together with its response. A link of 1.1 Mbit/s transfers the largest object in this
/// time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The environment variables that are not empty. Docker Compose files and CI systems set unknown values to the empty
/// string.
pub(super) struct Variables(BTreeMap<String, String>);

struct Variable<'a> {
    name: &'static str,
    value: &'a str,
}

impl Variables {
    pub(super) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        Self(variables.into_iter().filter(|(_, value)| !value.is_empty()).collect())
    }

    /// Returns a builder with credentials, region, endpoint and HTTP client, or the mistake in the variables.
    pub(super) fn builder(&self) -> Result<AmazonS3Builder, String> {
        let options = ClientOptions::new().with_timeout(EXCHANGE_TIMEOUT);
        let mut builder = AmazonS3Builder::new().with_client_options(options);
        for (name, value) in self.0.iter().filter(|(name, _)| name.starts_with("AWS_")) {
            // object_store parses the other names itself, but has a different name for this setting of the AWS CLI.
            let key = match name.as_str() {
                "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Ok(Key::MetadataEndpoint),
                name => name.to_ascii_lowercase().parse(),
            };
            // Other programs have variables `AWS_*` too.
            let Ok(key) = key else { continue };
            check(key, value).map_err(|why| format!("{name} {why}"))?;
            // object_store appends paths that begin with a slash to this endpoint.
            let value =
                if key == Key::MetadataEndpoint { value.trim_end_matches('/') } else { value };
            builder = builder.with_config(key, value);
        }
        self.check_credentials(&builder)?;
        if builder.get_config_value(&Key::ContainerAuthorizationTokenFile).is_none() {
            // object_store uses the URL of a container's credentials only if a token file is set too. So name an empty
            // file. The connector in `http.rs` then puts the real token into the request.
            builder = builder.with_config(Key::ContainerAuthorizationTokenFile, "/dev/null");
        }
        // object_store asks our connector for two clients: one for S3, and one that fetches the credentials of a
        // container or instance. It turns `allow_http` on for the second, so turn it off for the first to tell them
        // apart. This forbids nothing, because our connector always allows HTTP.
        Ok(builder.with_allow_http(false).with_http_connector(self.connector()?))
    }

    /// Refuses incomplete credentials. Without this check, object_store would silently use the role of the instance.
    fn check_credentials(&self, builder: &AmazonS3Builder) -> Result<(), &'static str> {
        let has = |key| builder.get_config_value(&key).is_some();
        if has(Key::AccessKeyId) != has(Key::SecretAccessKey) {
            return Err("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together");
        }
        if has(Key::AccessKeyId) {
            return Ok(());
        }
        if has(Key::RoleArn) != has(Key::WebIdentityTokenFile) {
            return Err("AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE must be set together");
        }
        if has(Key::RoleArn)
            || has(Key::ContainerCredentialsRelativeUri)
            || has(Key::ContainerCredentialsFullUri)
        {
            return Ok(());
        }
        // Only the role of the instance is left.
        if self.first_of(&["AWS_PROFILE"]).is_some() {
            return Err(
                "AWS_PROFILE is not supported; `aws configure export-credentials --format env` prints its variables",
            );
        }
        let disabled = self.first_of(&["AWS_EC2_METADATA_DISABLED"]);
        if disabled.is_some_and(|disabled| disabled.value.eq_ignore_ascii_case("true")) {
            return Err(
                "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a role",
            );
        }
        Ok(())
    }

    fn connector(&self) -> Result<Connector, String> {
        Ok(Connector {
            authorities: self.authorities()?,
            proxies: self.proxies()?,
            container_token: self.container_token()?,
        })
    }

    fn authorities(&self) -> Result<Authorities, String> {
        let system = Authorities::of_system();
        let Some(Variable { name, value: file }) = self.first_of(&["AWS_CA_BUNDLE"]) else {
            return Ok(system);
        };
        system
            .and_file(file.as_ref())
            .ok_or_else(|| format!("{name}: cannot read a certificate from {file}"))
    }

    fn proxies(&self) -> Result<Vec<Proxy>, String> {
        let http = self.proxy("http_proxy", "HTTP_PROXY", Proxy::http)?;
        let https = self.proxy("https_proxy", "HTTPS_PROXY", Proxy::https)?;
        Ok(http.into_iter().chain(https).collect())
    }

    /// Returns the proxy for one URL scheme, given both spellings of its variable.
    fn proxy<'a>(
        &'a self,
        lowercase: &'static str,
        uppercase: &'static str,
        parse: fn(&'a str) -> reqwest::Result<Proxy>,
    ) -> Result<Option<Proxy>, String> {
        let names = ["AWS_PROXY_URL", lowercase, uppercase, "all_proxy", "ALL_PROXY"];
        let Some(Variable { name, value: url }) = self.first_of(&names) else { return Ok(None) };
        // The URL may contain a password, so it is not shown.
        let invalid = |_| format!("{name} is not a URL like http://HOST:PORT");
        let excluded = self.first_of(&["AWS_PROXY_EXCLUDES", "no_proxy", "NO_PROXY"]);
        let excluded = excluded.and_then(|hosts| NoProxy::from_string(hosts.value));
        let proxy = parse(url).map_err(invalid)?.no_proxy(excluded);
        // Only a client checks the scheme of its proxy.
        Authorities::none().client_builder().proxy(proxy.clone()).build().map_err(invalid)?;
        Ok(Some(proxy))
    }

    fn container_token(&self) -> Result<Option<HeaderValue>, String> {
        let Some(Variable { name, value }) = self.first_of(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"])
        else {
            return Ok(None);
        };
        let mut token =
            HeaderValue::from_str(value).map_err(|_| format!("{name} has a line end"))?;
        token.set_sensitive(true);
        Ok(Some(token))
    }

    /// Returns the first of these variables that is set.
    fn first_of(&self, names: &[&'static str]) -> Option<Variable<'_>> {
        names.iter().find_map(|&name| {
            let value = self.0.get(name)?.as_str();
            Some(Variable { name, value })
        })
    }
}

/// Refuses a value that does not fit into a URL or a header, because object_store would panic at it.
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
    let Ok(url) = text.parse::<Uri>() else { return false };
    let is_http = matches!(url.scheme_str(), Some("http" | "https"));
    // `Uri` accepts a port that is not a number, and then reports no port.
    let has_only_host = url.authority().map(|authority| authority.as_str()) == url.host();
    is_http && (url.port().is_some() || has_only_host)
}
