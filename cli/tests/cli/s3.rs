//! Tests the environment variables that configure an archive in S3: credentials, endpoints, proxies and timeouts.
//!
//! One fake server on the loopback address plays S3, the AWS services that issue credentials, and an HTTP proxy. It
//! records the head (request line and headers) of each request, which the tests then inspect. A real S3 server is
//! used in tests/cluster/production/backup.rs.

use std::process::Command;
use std::sync::{Arc, Mutex};

use quorate_backup::{S3Bucket, Store as _};
use quorate_network::tls::Tls;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Credentials in variables, so that the client need not fetch any from a service.
const KEYS: &str = "AWS_ACCESS_KEY_ID=fixed AWS_SECRET_ACCESS_KEY=secret";
/// An address at which nothing listens, so only a proxy can answer for it.
const BEHIND_PROXY: &str = "127.0.0.1:1";

/// The heads of all requests in lower case, by connection.
type Connections = Arc<Mutex<Vec<Vec<String>>>>;

/// The fake server.
struct Server {
    address: String,
    /// Has the file `token`, and the server's certificates in `keys/`.
    directory: TempDir,
    connections: Connections,
}

impl Server {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut identity = Command::new(env!("CARGO_BIN_EXE_quorate"));
        identity.args(["identity", "new", "keys", "--host", "127.0.0.1"]).current_dir(&directory);
        assert!(identity.output().unwrap().status.success());
        std::fs::write(directory.path().join("token"), "from-file").unwrap();
        let tls: Tls =
            quorate_network::identity::read_tls(&directory.path().join("keys/seat-1")).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connections = Connections::default();
        tokio::spawn(accept_connections(listener, tls, Arc::clone(&connections)));
        Self { address, directory, connections }
    }

    /// Forgets the recorded requests, and configures a bucket from `variables`, a list of `NAME=value`.
    ///
    /// All endpoints default to this server, so that no request goes to another host. A value can have placeholders:
    ///
    /// - `@` is the address of this server: `http://@/sts` becomes `http://127.0.0.1:PORT/sts`.
    /// - `%` is its directory, as in `%/token`.
    /// - `^` stands for the character `@` itself. So in `u:p^@`, the user and password are followed by `@`, and then by
    ///   this server's address: `u:p@127.0.0.1:PORT`.
    fn bucket(&self, variables: &str) -> Result<S3Bucket, String> {
        self.connections.lock().unwrap().iter_mut().for_each(Vec::clear);
        let with_defaults = format!(
            "AWS_ENDPOINT_URL=http://@ AWS_ENDPOINT_URL_STS=http://@/sts \
             AWS_EC2_METADATA_SERVICE_ENDPOINT=http://@/ AWS_METADATA_ENDPOINT=http://@ {variables}"
        );
        let pairs = with_defaults.split_whitespace().map(|pair| {
            let (name, value) = pair.split_once('=').unwrap();
            let value = value.replace('@', &self.address).replace('^', "@");
            (name.to_owned(), value.replace('%', self.directory.path().to_str().unwrap()))
        });
        S3Bucket::from_variables("bucket/orders", pairs)
    }

    /// Reads the object `a` from a bucket with these variables. Returns the heads of all requests that this has caused.
    async fn requests_of_get(&self, variables: &str) -> Vec<String> {
        let object = self.bucket(variables).unwrap().get("a").await.unwrap();
        assert_eq!(object.as_deref(), Some(&b"object"[..]));
        self.connections.lock().unwrap().concat()
    }
}

async fn accept_connections(listener: TcpListener, tls: Tls, connections: Connections) {
    for number in 0..usize::MAX {
        let (stream, _) = listener.accept().await.unwrap();
        connections.lock().unwrap().push(Vec::new());
        tokio::spawn(serve_connection(number, stream, tls.clone(), Arc::clone(&connections)));
    }
}

/// Serves a connection, and records its requests at the position `number` of `connections`.
async fn serve_connection(
    number: usize,
    mut stream: TcpStream,
    tls: Tls,
    connections: Connections,
) {
    let record = |head: &str| connections.lock().unwrap()[number].push(head.to_owned());
    // After `CONNECT`, this server also plays the other end of the tunnel, with TLS.
    let is_tunnel = serve_until_tunnel(&mut stream, &record).await.is_some();
    if is_tunnel && let Ok(mut stream) = tls.accept_anyone(stream).await {
        serve_until_tunnel(&mut stream, &record).await;
    }
}

/// Answers requests, and passes the head of each to `record`. Never answers for the object `silent`.
///
/// Returns `Some` when the connection has become a tunnel, and `None` when it has ended.
async fn serve_until_tunnel(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    record: &impl Fn(&str),
) -> Option<()> {
    loop {
        let head = read_head(stream).await?;
        record(&head);
        discard_body(stream, &head).await?;

        let line = head.lines().next()?;
        if line.starts_with("connect ") {
            return stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok();
        }
        if !line.contains("/silent ") {
            let body = response_body(line);
            let response = format!(
                "HTTP/1.1 200 OK\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.ok()?;
            stream.flush().await.ok()?;
        }
    }
}

/// Reads the head of a request, in lower case. Returns `None` if the connection has ended.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let byte = stream.read_u8().await.ok()?;
        head.push(byte.to_ascii_lowercase().into());
    }
    Some(head)
}

/// Returns `None` if the connection has ended.
async fn discard_body(stream: &mut (impl AsyncRead + Unpin), head: &str) -> Option<()> {
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length: usize = length.map_or(0, |digits| digits.parse().unwrap());
    stream.read_exact(&mut vec![0; length]).await.ok()?;
    Some(())
}

/// Returns the body of the response to a request line.
fn response_body(request: &str) -> String {
    credentials_body(request)
        .or_else(|| listing_body(request))
        .unwrap_or_else(|| "object".to_owned())
}

/// Answers a request to a source of credentials. Each source issues its own key id.
fn credentials_body(request: &str) -> Option<String> {
    let credentials = |id: &str| {
        format!(
            r#"{{"AccessKeyId":"{id}","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}}"#
        )
    };
    // The service for containers.
    if request.contains("/container ") {
        return Some(credentials("container"));
    }
    // The metadata service of an EC2 instance first names its role, and then has the credentials of that role.
    if request.contains("/security-credentials/ ") {
        return Some("role".to_owned());
    }
    if request.contains("/security-credentials/role ") {
        return Some(credentials("instance"));
    }
    // STS exchanges the token of a web identity for credentials.
    if request.contains("/sts?") {
        let body = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult>\
            <Credentials><AccessKeyId>web</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
            <SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>\
            </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
        return Some(body.to_owned());
    }
    None
}

/// Answers a request for one of the two pages of a listing. Only the keys `a`, `r&d` and `'` are valid paths in an
/// archive. The others have an empty part, a `..` or a control character.
fn listing_body(request: &str) -> Option<String> {
    let page = |keys: &[&str], end: &str| {
        let item = |key| {
            format!(
                "<Contents><Key>orders/{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            )
        };
        format!(
            "<ListBucketResult>{}{end}</ListBucketResult>",
            keys.iter().map(item).collect::<String>()
        )
    };
    let is_for_second_page = request.contains("continuation-token=2");
    if is_for_second_page {
        return Some(page(&["a", "b//c", "", "r&amp;d", "&#39;"], ""));
    }
    if request.contains("list-type") {
        let link_to_second_page = "<NextContinuationToken>2</NextContinuationToken>";
        return Some(page(&["../x", "x&#xA;", "x&#13;", "x\ty", "a/"], link_to_second_page));
    }
    None
}

#[tokio::test]
async fn credentials_come_from_keys_or_a_role() {
    let server = Server::start().await;
    let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://@/container";
    // Each case has the variables, the id of the key that must sign, and a part of the first request.
    for (variables, id, first_request) in [
        (KEYS, "fixed", "get /bucket/orders/a"),
        (
            "AWS_ROLE_ARN=arn AWS_WEB_IDENTITY_TOKEN_FILE=%/token",
            "web",
            "webidentitytoken=from-file",
        ),
        (container, "container", "get /container"),
        (
            &format!("{container} AWS_CONTAINER_AUTHORIZATION_TOKEN=given"),
            "container",
            "authorization: given",
        ),
        (
            &format!("{container} AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=%/token"),
            "container",
            "authorization: from-file",
        ),
        // Empty keys count as unset, so no other source is left, and the metadata service is asked. Its protocol begins
        // with a request for a token.
        ("AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY=", "instance", "put /latest/api/token"),
    ] {
        let heads = server.requests_of_get(variables).await;
        assert!(heads[0].contains(first_request), "{variables}: {heads:?}");
        assert!(
            heads.last().unwrap().contains(&format!("credential={id}/")),
            "{variables}: {heads:?}"
        );
    }
}

#[tokio::test]
async fn empty_variables_count_as_not_set() {
    let empty = "AWS_ENDPOINT_URL_S3= AWS_SESSION_TOKEN= AWS_REGION= AWS_CA_BUNDLE= http_proxy=";
    let heads = Server::start()
        .await
        .requests_of_get(&format!("{KEYS} {empty} AWS_DEFAULT_REGION=eu"))
        .await;
    // The signature names the region. A session token would have a header of its own.
    assert!(heads[0].contains("/eu/s3/") && !heads[0].contains("security-token"), "{heads:?}");
}

#[tokio::test]
async fn mistake_in_a_variable_is_named() {
    let server = Server::start().await;
    for variable in [
        "AWS_ACCESS_KEY_ID=alone",
        "AWS_ROLE_ARN=alone",
        "AWS_PROFILE=work",
        "AWS_ENDPOINT_URL_S3=localhost",
        "AWS_REGION=é",
        "AWS_TIMEOUT=soon",
        "AWS_CA_BUNDLE=%/token",
        "HTTPS_PROXY=ftp://@",
        "HTTP_PROXY=http://@:1",
    ] {
        let error = server.bucket(variable).unwrap_err();
        assert!(error.contains(variable.split_once('=').unwrap().0), "{variable}: {error}");
    }
    // Without the metadata service, no source of credentials is left.
    assert!(
        server.bucket("AWS_EC2_METADATA_DISABLED=true").unwrap_err().contains("no credentials")
    );
}

#[tokio::test]
async fn proxy_carries_all_requests_but_those_to_this_host() {
    let server = Server::start().await;

    // The proxy is this server, with the user `u` and the password `p`. They are sent in this header.
    let password_header = "proxy-authorization: basic";

    // Over HTTP, the request for S3 goes to the proxy. The request for credentials goes directly to its service.
    let heads = server
        .requests_of_get(&format!("AWS_ENDPOINT_URL=http://{BEHIND_PROXY} HTTP_PROXY=http://u:p^@"))
        .await;
    assert!(
        heads[0].starts_with("put /latest/") && !heads[0].contains(password_header),
        "{heads:?}"
    );
    let last = heads.last().unwrap();
    assert!(
        last.starts_with(&format!("get http://{BEHIND_PROXY}/")) && last.contains(password_header),
        "{last}"
    );

    // Over HTTPS, only `CONNECT` has the proxy's password. The certificate behind the tunnel must be trusted.
    let tunnel = format!("{KEYS} AWS_ENDPOINT_URL=https://{BEHIND_PROXY} https_proxy=u:p^@");
    let heads = server.requests_of_get(&format!("{tunnel} AWS_CA_BUNDLE=%/keys/ca.crt")).await;
    assert!(
        heads[0].starts_with(&format!("connect {BEHIND_PROXY} "))
            && heads[0].contains(password_header)
    );
    assert!(
        heads[1].starts_with("get /bucket/") && !heads[1].contains(password_header),
        "{heads:?}"
    );
    let untrusted = server.bucket(&tunnel).unwrap().get("a").await.unwrap_err();
    assert!(untrusted.to_string().contains("certificate"), "{untrusted}");

    // `NO_PROXY` bypasses the proxy. Nothing listens at this proxy's address, so the request succeeds only if it goes
    // directly to the server.
    server
        .requests_of_get(&format!("{KEYS} http_proxy=http://{BEHIND_PROXY} NO_PROXY=127.0.0.1"))
        .await;
}

#[tokio::test]
async fn authorities_may_be_in_utf_16_and_beside_a_damaged_one() {
    let server = Server::start().await;
    let pem = std::fs::read_to_string(server.directory.path().join("keys/ca.crt")).unwrap();
    let text = format!("\u{feff}{pem}-----BEGIN CERTIFICATE-----\nAA").replace('\n', "\r\n");
    let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(server.directory.path().join("saved.crt"), utf_16).unwrap();
    let tunnel = format!("AWS_ENDPOINT_URL=https://{BEHIND_PROXY} https_proxy=@");
    server.requests_of_get(&format!("{KEYS} {tunnel} AWS_CA_BUNDLE=%/saved.crt")).await;
}

#[tokio::test]
async fn requests_share_a_connection_and_delete_one_object_at_a_time() {
    let server = Server::start().await;
    let bucket = server.bucket(KEYS).unwrap();
    for _ in 0..10 {
        bucket.put("a", "new".into()).await.unwrap();
        bucket.delete("a").await.unwrap();
    }
    let connections = server.connections.lock().unwrap().clone();
    // One connection would be ideal. But a connection may return to the pool just after the next request has looked for
    // one, and then another is opened.
    assert!(connections.len() <= 3, "{connections:?}");
    let is_deletion = |head: &&String| head.starts_with("delete /bucket/orders/a ");
    assert_eq!(connections.concat().iter().filter(is_deletion).count(), 10);
}

#[tokio::test]
async fn request_to_a_silent_server_ends() {
    let server = Server::start().await;
    let bucket = server.bucket(&format!("{KEYS} AWS_TIMEOUT=50ms")).unwrap();
    let error = bucket.get("silent").await.unwrap_err();
    assert!(error.to_string().contains("no answer in 50ms"), "{error}");
}

#[tokio::test]
async fn foreign_keys_do_not_end_a_listing() {
    let server = Server::start().await;
    // The listing of `listing_body` has two pages. Keys that are not valid paths in an archive are skipped.
    let mut paths = Vec::new();
    server.bucket(KEYS).unwrap().list(&mut |path, _| paths.push(path.to_owned())).await.unwrap();
    assert_eq!(paths, ["a", "r&d", "'"]);
}
