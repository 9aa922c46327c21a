//! Encrypted transport, with the CURVE mechanism of ZeroMQ.

use std::{fs, io, path::Path, sync::Arc};

use bytes::BytesMut;
use quorate_zmtp::{
    codec::ClientHandshake,
    curve::{KeyError, PublicKey, SecretKey},
};

use super::{Connecting, Transport, connect_with, connection::ZmtpConnection};
use crate::{
    KeyFileError,
    protocol::{limits::FRAME_BYTES_MAX, text},
};

/// ZeroMQ over TCP, encrypted with CURVE.
///
/// The client connects only to nodes that own the secret key of the cluster, and nodes accept only
/// clients whose public key they know. `quorate access add` creates a directory with the keys.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::{Client, CurveTransport};
///
/// let client = Client::builder(["tcp://10.0.0.1:7400", "tcp://10.0.0.2:7400"])
///     .transport(CurveTransport::from_folder("prod/billing")?)
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct CurveTransport {
    cluster_key: PublicKey,
    own_key: SecretKey,
}

impl CurveTransport {
    /// Creates a transport from the public key of the cluster and the secret key of this client.
    pub const fn new(cluster_key: PublicKey, own_key: SecretKey) -> Self {
        Self { cluster_key, own_key }
    }

    /// Returns the public key of the cluster.
    pub const fn cluster_key(&self) -> &PublicKey {
        &self.cluster_key
    }

    /// Creates a transport with the keys in the files `cluster.pub` and `curve.key` of a directory.
    ///
    /// # Errors
    /// [`KeyFileError`] names the file that cannot be read or has no valid key.
    pub fn from_folder(folder: impl AsRef<Path>) -> Result<Self, KeyFileError> {
        let folder = folder.as_ref();
        Ok(Self::new(read_key(folder, "cluster.pub")?, read_key(folder, "curve.key")?))
    }
}

/// Reads the key in the first line of a file. A node's file may have older keys on the following lines.
fn read_key<K: std::str::FromStr<Err = KeyError>>(
    directory: &Path,
    name: &str,
) -> Result<K, KeyFileError> {
    let path = directory.join(name);
    let text = match read_text(&path) {
        Ok(text) => text,
        Err(error) => return Err(KeyFileError { path, source: Arc::new(error) }),
    };
    let first_line = text.trim_start().lines().next().unwrap_or_default();
    match first_line.trim().parse::<K>() {
        Ok(key) => Ok(key),
        Err(error) => Err(KeyFileError { path, source: Arc::new(error) }),
    }
}

/// Reads a file with keys, in UTF-8 or UTF-16. This is done by hand, because each project would have to compile a library
/// for encodings. Keys are ASCII, so the encodings differ only in zeros and byte order marks.
fn read_text(path: &Path) -> io::Result<String> {
    let ascii = fs::read(path)?.into_iter().filter(|byte| byte.is_ascii() && *byte != 0);
    Ok(text::normalize(&ascii.map(char::from).collect::<String>()))
}

impl Transport for CurveTransport {
    fn connect(&self, endpoint: String) -> Connecting {
        let Self { cluster_key, own_key } = self.clone();
        connect_with(endpoint, |address| async move {
            let mut output = BytesMut::new();
            let mut handshake =
                ClientHandshake::start(cluster_key, own_key, FRAME_BYTES_MAX, &mut output);
            let opening = ZmtpConnection::open(&address, output, move |input, output| {
                handshake.advance(input, output)
            });
            match opening.await {
                // The node has closed the connection without a reason, so name the likely ones.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    let text = format!(
                        "{error}; the public key may be that of another cluster, or the node has too \
                         many connections"
                    );
                    Err(io::Error::new(error.kind(), text))
                }
                Err(error) => Err(error),
                Ok(connection) => Ok(connection.start()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_zmtp::{
        Config, ConnectionEvent, DisconnectReason, ServerSecurity, Spawner, ZmtpServer,
    };
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::NodeConnection;

    /// Starts a server that accepts only `client`.
    fn listen(
        server_key: SecretKey,
        client: PublicKey,
    ) -> (ZmtpServer, mpsc::Receiver<ConnectionEvent>) {
        let clients = BTreeSet::from([client]);
        let security = ServerSecurity { keys: vec![server_key], clients, accepts_plain: false };
        let (_, security) = watch::channel(Arc::new(security));
        let address = "127.0.0.1:0".parse().unwrap();
        ZmtpServer::bind(address, Config::default(), security, Spawner::current()).unwrap()
    }

    #[tokio::test]
    async fn all_frames_arrive_before_the_connection_closes() {
        let server_key = SecretKey::generate();
        let own_key = SecretKey::generate();
        let (server, mut events) = listen(server_key.clone(), own_key.public_key());
        let transport = CurveTransport::new(server_key.public_key(), own_key);
        let endpoint = format!("tcp://{}", server.local_address());
        let NodeConnection { outgoing, mut incoming } = transport.connect(endpoint).await.unwrap();
        let Some(ConnectionEvent::Connected { id, .. }) = events.recv().await else {
            panic!("expected a connection");
        };
        server.send(id, b"welcome".to_vec().into()).unwrap();
        assert_eq!(incoming.recv().await.unwrap(), b"welcome");

        // Send more frames than the channel holds, and drop the connection right after the last one.
        let frames: Vec<_> = (0..200_u8).map(|number| vec![number; 5000]).collect();
        let sender = tokio::spawn({
            let frames = frames.clone();
            async move {
                for frame in frames {
                    outgoing.send(frame).await.unwrap();
                }
                drop((outgoing, incoming));
            }
        });
        for frame in frames {
            match events.recv().await {
                Some(ConnectionEvent::Message { payload, .. }) => assert_eq!(payload, frame),
                other => panic!("expected a message, got {other:?}"),
            }
        }
        sender.await.unwrap();
        match events.recv().await {
            Some(ConnectionEvent::Disconnected { reason, .. }) => {
                assert_eq!(reason, DisconnectReason::PeerClosed);
            }
            other => panic!("expected the end, got {other:?}"),
        }
    }

    #[tokio::test]
    async fn error_says_which_key_is_wrong() {
        let server_key = SecretKey::generate();
        let own_key = SecretKey::generate();
        let (server, _events) = listen(server_key.clone(), own_key.public_key());
        let endpoint = format!("tcp://{}", server.local_address());
        for (cluster_key, own_key, expected) in [
            (server_key.public_key(), SecretKey::generate(), "the key of this client"),
            (SecretKey::generate().public_key(), own_key, "the public key may be that of another"),
        ] {
            let transport = CurveTransport::new(cluster_key, own_key);
            let error = transport.connect(endpoint.clone()).await.unwrap_err().to_string();
            assert!(error.contains(&endpoint) && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn error_names_the_key_file() {
        let directory = std::env::temp_dir().join(format!("quorate-keys-{}", std::process::id()));
        fs::create_dir(&directory).unwrap();
        let cluster_key = SecretKey::generate().public_key();
        // Windows PowerShell writes UTF-16.
        let saved = format!("\u{feff}{cluster_key}\r\n");
        let saved: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(directory.join("cluster.pub"), saved).unwrap();
        // Read the directory with `curve.key` missing, invalid and valid. The checks follow after the cleanup.
        let missing = CurveTransport::from_folder(&directory).unwrap_err();
        fs::write(directory.join("curve.key"), "not a key").unwrap();
        let invalid = CurveTransport::from_folder(&directory).unwrap_err();
        fs::write(directory.join("curve.key"), format!("{}\n", SecretKey::generate())).unwrap();
        let transport = CurveTransport::from_folder(&directory);
        fs::remove_dir_all(&directory).unwrap();
        assert_eq!(transport.unwrap().cluster_key, cluster_key);
        assert_eq!(missing.path, directory.join("curve.key"));
        assert!(invalid.to_string().contains("40 characters"), "{invalid}");
    }
}
