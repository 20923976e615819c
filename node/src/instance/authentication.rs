//! Identifies and authenticates connections to the port for operators and peers.
//!
//! The first bytes or the TLS handshake show the kind of caller. If TLS is required, nothing is served before a
//! certificate or a password has been checked. SQL clients get an error that names the SQL address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_gateway::{Gateway, Operator};
use quorate_management::model::keys::Credential;
use quorate_management::service::{self, AccessLevel};
use quorate_platform::Socket;
use quorate_proto::NEEDS_CERTIFICATE;
use quorate_raft::peers::{HELLO_BYTES, PREFACE, Peers, is_partial_hello};
use quorate_supervisor::operator::{TLS_HANDSHAKE, refuse_operator};
use quorate_tls::{Accepted, Credentials, Kind, Protocol, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Decides which connections are accepted.
pub struct Authenticator {
    /// Serves other instances.
    pub peers: Peers,
    /// Checks passwords.
    pub gateway: Arc<Gateway>,
    /// The address to which SQL clients are referred.
    pub sql_address: String,
    /// The limit on operator connections, and separately on unidentified connections.
    pub connections_max: usize,
    /// The credentials for TLS connections.
    pub credentials: Option<Arc<Credentials>>,
    /// Connections without TLS get only an error.
    pub requires_tls: bool,
}

/// An authenticated connection.
pub(super) struct AcceptedConnection {
    pub stream: Stream,
    /// `None` if the caller is an instance.
    pub operator: Option<service::Caller>,
    /// The key fingerprint of the caller's certificate.
    pub key: Option<String>,
}

fn operator(name: &str, kind: Kind, credential: Option<Credential>, from: SocketAddr) -> Option<service::Caller> {
    let access_level = match kind {
        Kind::Instance => AccessLevel::Instance,
        Kind::Operator => AccessLevel::Operator,
        Kind::Viewer => AccessLevel::Viewer,
        Kind::Client => return None,
    };
    Some(service::Caller { name: format!("{name} at {}", from.ip()), access_level, credential })
}

impl Authenticator {
    pub(super) async fn admit(&self, stream: Socket, from: SocketAddr) -> io::Result<Option<AcceptedConnection>> {
        let Some((caller, stream)) = identify(stream, &self.sql_address).await? else { return Ok(None) };
        match (caller, &self.credentials) {
            (Caller::Tls, None) => Ok(None),
            (Caller::Tls, Some(credentials)) => {
                stream.set_nodelay(true)?;
                self.admit_encrypted(credentials.accept_member(stream).await?, credentials, from).await
            }
            (Caller::Peer, _) if self.requires_tls => {
                let reason = "this instance takes only instances with TLS: see peer_tls in their configurations";
                self.peers.refuse(stream.into(), from, reason).await.map(|()| None)
            }
            (Caller::Operator, _) if self.requires_tls => {
                refuse_operator(stream.into(), NEEDS_CERTIFICATE).await.map(|()| None)
            }
            (Caller::Peer, _) => Ok(Some(AcceptedConnection { stream: stream.into(), operator: None, key: None })),
            (Caller::Operator, _) => Ok(Some(AcceptedConnection {
                stream: stream.into(),
                operator: operator("somebody", Kind::Instance, None, from),
                key: None,
            })),
        }
    }

    async fn admit_encrypted(
        &self,
        accepted: Accepted,
        own: &Credentials,
        from: SocketAddr,
    ) -> io::Result<Option<AcceptedConnection>> {
        if accepted.protocol == Some(Protocol::AdminByPassword) {
            let Some((Operator { role, version, kind }, mut stream)) =
                self.gateway.identify_operator(accepted, from).await?
            else {
                return Ok(None);
            };
            // The client sends one byte when it has read the whole exchange. Otherwise its reader could also consume
            // the bytes that follow.
            stream.read_u8().await?;
            let operator = operator(&format!("role {role:?}"), kind, Some(Credential::Password(role, version)), from);
            return Ok(Some(AcceptedConnection { stream, operator, key: None }));
        }
        let Accepted { stream, protocol: Some(protocol), caller: Some(subject), .. } = accepted else {
            return Ok(None);
        };
        let (is_refused, key) = (own.is_revoked(&subject.key), Some(subject.key.clone()));
        Ok(match (protocol, subject.kind) {
            (Protocol::Peer, Some(Kind::Instance)) if is_refused => {
                let reason = "the caller's key is revoked, or is that of an instance that was deleted or replaced: a new instance needs a new certificate";
                self.peers.refuse(stream, from, reason).await.map(|()| None)?
            }
            (Protocol::Peer, Some(Kind::Instance)) => Some(AcceptedConnection { stream, operator: None, key }),
            (Protocol::Admin, kind) => {
                let name = format!("{subject} with key {}", subject.key);
                let caller = kind
                    .filter(|_| !is_refused)
                    .and_then(|kind| operator(&name, kind, Some(Credential::Key(subject.key)), from));
                if caller.is_none() {
                    tracing::warn!(%from, caller = name, is_refused, "refused a certificate that is not authorized for \
                         any command");
                    let why = if is_refused { "is revoked" } else { "is not an operator or viewer certificate" };
                    return refuse_operator(stream, &format!("the certificate {why}")).await.map(|()| None);
                }
                Some(AcceptedConnection { stream, operator: caller, key })
            }
            _ => None,
        })
    }

    /// Completes when this key is revoked.
    pub(super) async fn wait_for_revocation(&self, key: Option<String>) {
        match key.zip(self.credentials.as_ref()) {
            Some((key, own)) => own.await_revocation(&key).await,
            None => std::future::pending().await,
        }
    }
}

/// The kind of caller.
#[derive(Debug, PartialEq, Eq)]
enum Caller {
    Peer,
    Operator,
    /// A peer or an operator; the TLS handshake shows which.
    Tls,
}

/// The first bytes from an HTTP/2 client. The HTTP/2 server waits for them without a timeout.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Identifies the caller. `None` for a SQL client, which gets a redirect, and for unknown protocols.
async fn identify(stream: Socket, sql_address: &str) -> io::Result<Option<(Caller, Socket)>> {
    let mut buffer = [0; HELLO_BYTES];
    Ok(match peek(&stream, &mut buffer).await? {
        first if first.starts_with(PREFACE) => Some((Caller::Peer, stream)),
        first if first.starts_with(HTTP2_PREFACE) => Some((Caller::Operator, stream)),
        [TLS_HANDSHAKE, ..] => Some((Caller::Tls, stream)),
        // A SQL client begins with the length of its first message.
        [0, ..] => {
            redirect_sql_client(stream, sql_address).await?;
            None
        }
        _ => None,
    })
}

/// The polling interval while a preface is incomplete.
const PEEK_INTERVAL: Duration = Duration::from_millis(5);

/// Peeks at the first bytes, until they are enough for the connection's server to proceed without waiting.
async fn peek<'a>(stream: &Socket, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    loop {
        let seen = stream.peek(buffer).await?;
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_partial_preface = seen < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&buffer[..seen]);
        if !is_partial_preface && !is_partial_hello(&buffer[..seen]) {
            return Ok(&buffer[..seen]);
        }
        // Peeked bytes keep the socket readable, so waiting for readiness would spin.
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
}

/// Requests for encryption, which come before the first message of a session.
const SSL_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;

/// Sends a SQL client a PostgreSQL error that names the SQL address.
async fn redirect_sql_client(mut stream: Socket, sql_address: &str) -> Result<(), io::Error> {
    loop {
        let length = stream.read_u32().await?;
        if !(8..=10_000).contains(&length) {
            return Ok(());
        }
        let request = stream.read_u32().await?;
        let mut rest = vec![0; length as usize - 8];
        stream.read_exact(&mut rest).await?;
        if !matches!(request, SSL_REQUEST | GSS_REQUEST) {
            break;
        }
        stream.write_all(b"N").await?;
    }
    let fields = format!(
        "SFATAL\0VFATAL\0C08P01\0Mthis is the port for quorate-admin and for other instances\0HSQL is served at {sql_address}.\0\0"
    );
    let mut response = vec![b'E'];
    response.extend_from_slice(&(fields.len() as u32 + 4).to_be_bytes());
    response.extend_from_slice(fields.as_bytes());
    stream.write_all(&response).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_raft::peers::WIRE_VERSION;
    use tokio::net::TcpListener;

    use super::*;

    /// Identifies a connection that has sent these bytes. `None` while more bytes are needed.
    async fn classify(sent: &[u8]) -> Option<Option<Caller>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut caller =
            tokio::net::TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        caller.write_all(sent).await.expect("sent");
        let (called, _) = listener.accept().await.expect("accepted");
        called.readable().await.expect("it has come");
        let identified = tokio::task::unconstrained(identify(called.into(), "")).now_or_never()?;
        Some(identified.expect("it is open").map(|(caller, _)| caller))
    }

    #[tokio::test]
    async fn a_connection_is_not_identified_until_its_preface_is_complete() {
        let mut hello = [&PREFACE[..], &WIRE_VERSION.to_be_bytes()].concat();
        hello.resize(HELLO_BYTES, 0);
        let of_another_version = [&PREFACE[..], &[1, 9]].concat();
        for (opening, caller) in
            [(&hello[..], Caller::Peer), (&of_another_version, Caller::Peer), (HTTP2_PREFACE, Caller::Operator)]
        {
            for length in 1..opening.len() {
                assert_eq!(classify(&opening[..length]).await, None, "{length} bytes of a {caller:?}");
            }
            assert_eq!(classify(opening).await, Some(Some(caller)));
        }
        assert_eq!(classify(b"G").await, Some(None));
    }
}
