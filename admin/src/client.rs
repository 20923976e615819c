//! One call to the grid, through the first instance that answers.
//!
//! Failures are classified by what the operator can conclude. A change whose connection broke may have been applied, so
//! it is never sent again. A request goes to the next instance if it could not be sent, if the response is that nothing
//! was decided, or if it reached a SQL port, which cannot have executed it.

mod identity;

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;

use quorate_platform::Socket;
use quorate_proto::admin::{AdminClient, Stale};
use quorate_proto::{DEFAULT_PEER_PORT, DEFAULT_SQL_PORT, NEEDS_CERTIFICATE, RESPONSE_BYTES_MAX, Refused};
use quorate_tls::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use crate::auth::ClientAuth;
use crate::{Exit, printable};

/// How long connecting to one instance may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The keepalive interval and timeout while waiting for a response. They detect a hung process.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(5));

/// An instance that does not react within this time is asked last.
const GREETING_TIMEOUT: Duration = Duration::from_millis(400);

/// The error number of an instance that belongs to no grid.
const NO_GRID: u32 = 1;

/// Why a command did not succeed.
#[derive(Debug, Error)]
pub enum Failure {
    /// The grid refused the command, or reported that it failed.
    #[error("{0}")]
    Refused(Refused),
    /// No instance or no management majority was reachable. Nothing was done.
    #[error("Error : {}\n{}", headline(*.answered), .reasons.join("\n"))]
    Unreachable {
        /// An instance responded, but could not reach a management majority.
        answered: bool,
        /// Specific advice, if there is any.
        advice: Option<String>,
        /// The reasons, one line per instance.
        reasons: Vec<String>,
    },
    /// `-wait` took longer than allowed.
    #[error("Error : Timed out after {seconds} s: {state}")]
    TimedOut {
        /// The limit.
        seconds: u64,
        /// The progress so far.
        state: String,
        /// The next step, and how to check the status.
        hint: String,
    },
    /// The output pipe was closed (`| head`).
    #[error("Error : standard output was closed")]
    BrokenPipe,
    /// A local error of this tool.
    #[error("Error : {0}")]
    Other(String),
}

impl Failure {
    /// The exit code.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            // The command itself succeeded.
            Self::BrokenPipe => Exit::Done,
            Self::Refused(_) | Self::Other(_) => Exit::Refused,
            Self::Unreachable { .. } => Exit::Unreachable,
            Self::TimedOut { .. } => Exit::TimedOut,
        }
    }

    /// The document that `--json` prints.
    #[must_use]
    pub fn document(&self) -> serde_json::Value {
        let (number, text) = match self {
            Self::Refused(refused) => (refused.number, refused.text.clone()),
            other => (0, other.to_string().trim_start_matches("Error : ").to_owned()),
        };
        serde_json::json!({ "error": { "number": number, "text": text, "hint": self.hint(), "exit_code": self.exit() as u8 } })
    }

    /// The next step; empty when there is nothing to advise.
    #[must_use]
    pub fn hint(&self) -> &str {
        match self {
            Self::Refused(refused) => &refused.hint,
            Self::Unreachable { advice, .. } => advice
                .as_deref()
                .unwrap_or("Start the instances, or specify other addresses: quorate-admin --at HOST:PORT …"),
            Self::TimedOut { hint, .. } => hint,
            Self::BrokenPipe | Self::Other(_) => "",
        }
    }
}

fn headline(answered: bool) -> &'static str {
    match answered {
        true => "The grid's management is unavailable at the moment; nothing was changed",
        false => "No instance of the grid answers",
    }
}

/// Whether a request is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Idempotent, so it may be sent again.
    ReadOnly,
    /// Not idempotent, so it is sent only once.
    Change,
}

/// The instances that requests may be sent to.
#[derive(Clone, Debug)]
pub struct Grid {
    addresses: Vec<String>,
    is_unescaped: bool,
    auth: Option<ClientAuth>,
}

impl Grid {
    /// Tries these `host:port` addresses in order. Texts in responses are escaped for a terminal, unless
    /// `is_unescaped`.
    #[must_use]
    pub fn new(addresses: &[String], is_unescaped: bool) -> Self {
        Self { addresses: addresses.to_vec(), is_unescaped, auth: None }
    }

    /// Uses TLS with these credentials.
    #[must_use]
    pub fn with_auth(self, auth: Option<ClientAuth>) -> Self {
        Self { auth, ..self }
    }

    /// The TLS credentials.
    #[must_use]
    pub fn auth(&self) -> Option<&ClientAuth> {
        self.auth.as_ref()
    }

    /// The same instances, without escaping of texts.
    #[must_use]
    pub fn unescaped(&self) -> Self {
        Self { is_unescaped: true, ..self.clone() }
    }

    /// Connects to any server that accepts the same credentials as these instances.
    ///
    /// # Errors
    /// The reason why the connection failed.
    pub async fn channel(&self, address: &str) -> Result<Channel, String> {
        connect(address, self.auth())
            .await
            .map_err(|(ConnectError::Unreachable(why) | ConnectError::AuthFailed(why))| why)
    }

    /// The first instance alone, for commands that are about the instance that is asked.
    #[must_use]
    pub fn first(&self) -> Self {
        Self { addresses: self.addresses.iter().take(1).cloned().collect(), ..self.clone() }
    }

    /// With more instances, which are asked last.
    #[must_use]
    pub fn with(&self, others: &[String]) -> Self {
        let others = others.iter().filter(|other| !self.addresses.contains(other));
        Self { addresses: self.addresses.iter().chain(others).cloned().collect(), ..self.clone() }
    }

    /// Sends a request to the first instance that answers.
    ///
    /// # Errors
    /// [`Failure::Refused`] when the grid refuses it or its outcome is unknown, [`Failure::Unreachable`] when no
    /// instance can execute it.
    pub async fn call<T: Serialize + DeserializeOwned>(
        &self,
        kind: Kind,
        limit: Duration,
        request: impl AsyncFn(AdminClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.call_for(kind, limit, |_| true, request).await
    }

    /// Sends a request that an instance answers even when it is partitioned from the others. Such a `stale` response is
    /// returned only if no instance has a current one.
    ///
    /// # Errors
    /// As [`Grid::call`].
    pub async fn call_allowing_stale<T: Serialize + DeserializeOwned>(
        &self,
        limit: Duration,
        stale: fn(&T) -> &Option<Stale>,
        request: impl AsyncFn(AdminClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.call_for(Kind::ReadOnly, limit, |reply| stale(reply).is_none(), request).await
    }

    async fn call_for<T: Serialize + DeserializeOwned>(
        &self,
        kind: Kind,
        limit: Duration,
        is_current: impl Fn(&T) -> bool,
        request: impl AsyncFn(AdminClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let (mut reasons, mut first_stale) = (Vec::new(), None);
        let mut advice = None;
        // Advice from an instance that responded takes precedence.
        let (mut elsewhere, mut auth_failure, mut no_grid) = (None, None, None);
        let mut queue: VecDeque<_> = self.addresses.iter().map(|address| (address, false)).collect();
        while let Some((address, put_off)) = queue.pop_front() {
            // Before anything is sent, so that a change can still go elsewhere.
            if !put_off
                && !queue.is_empty()
                && tokio::time::timeout(GREETING_TIMEOUT, await_greeting(address, self.auth())).await.is_err()
            {
                queue.push_back((address, true));
                continue;
            }
            let client = match connect(address, self.auth()).await {
                Ok(channel) => AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX as usize),
                Err(ConnectError::Unreachable(reason)) => {
                    reasons.push(format!("  {address}: {reason}"));
                    continue;
                }
                Err(ConnectError::AuthFailed(reason)) => {
                    match diagnose_sql_port(address).await {
                        Some(sql) => {
                            reasons.push(format!("  {address}: {}", sql.reason));
                            elsewhere = Some(sql.advice);
                        }
                        None => auth_failure = Some(format!("{address}: {reason}")),
                    }
                    continue;
                }
            };
            let status = match tokio::time::timeout(limit, request(client)).await {
                Ok(Ok(response)) => {
                    let mut reply = response.into_inner();
                    if !self.is_unescaped {
                        reply = printable::response(reply).map_err(|error| Failure::Other(error.to_string()))?;
                    }
                    if is_current(&reply) {
                        return Ok(reply);
                    }
                    first_stale.get_or_insert(reply);
                    continue;
                }
                Ok(Err(status)) => status,
                Err(_) => Status::new(Code::DeadlineExceeded, format!("no answer within {} s", limit.as_secs())),
            };
            // Only the grid's own refusals have details. Other statuses are generated by the transport.
            let said = !status.details().is_empty();
            let Refused { number, text, hint } = Refused::from_status(&status);
            let refused = Refused { number, text: printable::text(&text).into(), hint: printable::text(&hint).into() };
            let broken = !said && !matches!(status.code(), Code::Unimplemented | Code::DeadlineExceeded);
            if broken && let Some(sql) = diagnose_sql_port(address).await {
                reasons.push(format!("  {address}: {}", sql.reason));
                elsewhere = Some(sql.advice);
                continue;
            }
            if broken && self.auth.is_none() && needs_certificate(address).await {
                auth_failure = Some(format!("{address}: {NEEDS_CERTIFICATE}"));
                continue;
            }
            match (status.code(), said, kind) {
                (Code::Unavailable, true, _) => {
                    reasons.push(format!("  {address}: {}", refused.text));
                    advice = Some(refused.hint);
                }
                // A rebuilt instance says so until it has joined, although the others have a grid.
                (_, true, _) if refused.number == NO_GRID => no_grid = Some(refused),
                (_, false, _) if is_unknown_protocol(&cause(&status, &refused.text)) => {
                    reasons.push(format!("  {address}: {UNKNOWN_PROTOCOL}"));
                }
                (_, false, Kind::ReadOnly) if status.code() != Code::Unimplemented => {
                    reasons.push(format!("  {address}: {}", cause(&status, &refused.text)));
                }
                (Code::Unimplemented, false, _) => {
                    let text = format!(
                        "{address} does not support this command: it runs a different version, or is not a Quorate \
                         instance"
                    );
                    return Err(Failure::Refused(Refused { number: 0, text, hint: String::new() }));
                }
                (_, false, Kind::Change) => return Err(Failure::Refused(outcome_unknown(address, &refused.text))),
                _ => return Err(Failure::Refused(refused)),
            }
        }
        if let Some(reply) = first_stale {
            return Ok(reply);
        }
        if let Some(text) = auth_failure.filter(|_| advice.is_none()) {
            let hint = "Authenticate with --certificates DIRECTORY; if it has only ca.crt, also pass --user and set \
                 PGPASSWORD"
                .to_owned();
            return Err(Failure::Refused(Refused { number: 0, text, hint }));
        }
        if let Some(refused) = no_grid.filter(|_| advice.is_none()) {
            return Err(Failure::Refused(refused));
        }
        Err(Failure::Unreachable { answered: advice.is_some(), advice: advice.or(elsewhere), reasons })
    }
}

fn outcome_unknown(address: &str, why: &str) -> Refused {
    Refused {
        number: 0,
        text: format!("The connection to {address} broke; the outcome of the command is unknown: {why}"),
        hint: "Check whether the command took effect before repeating it: quorate-admin dbStatus -all".to_owned(),
    }
}

/// Waits for the first byte from an HTTP/2 server, because the kernel still accepts connections for a hung process.
async fn await_greeting(address: &str, auth: Option<&ClientAuth>) -> std::io::Result<Stream> {
    let mut stream = match auth {
        Some(auth) => auth.clone().dial(address.to_owned()).await?,
        None => Socket::connect(address).await?.into(),
    };
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    stream.read_u8().await.map(|_| stream)
}

/// Whether an instance refuses connections without TLS, in which case it has not read this tool's request.
pub(crate) async fn needs_certificate(address: &str) -> bool {
    let mut said = Vec::new();
    let read_response = async { await_greeting(address, None).await?.take(ERROR_BYTES).read_to_end(&mut said).await };
    tokio::time::timeout(GREETING_TIMEOUT, read_response).await.is_ok()
        && String::from_utf8_lossy(&said).contains(NEEDS_CERTIFICATE)
}

/// Checks that an instance accepts this tool's TLS credentials. A rejection surfaces only after the handshake, when a
/// change would already count as possibly applied.
async fn probe_tls(address: &str, auth: &ClientAuth) -> std::io::Result<()> {
    let mut stream = await_greeting(address, Some(auth)).await?;
    // The rest of the first frame's length. Only a refusal begins with an empty SETTINGS frame.
    if stream.read_u16().await? > 0 {
        return Ok(());
    }
    let mut said = Vec::new();
    stream.take(ERROR_BYTES).read_to_end(&mut said).await?;
    let text = String::from_utf8_lossy(said.get(REFUSAL_AT..).unwrap_or_default());
    Err(std::io::Error::new(
        if text.contains("certificate") { ErrorKind::PermissionDenied } else { ErrorKind::Other },
        text,
    ))
}

/// The offset of the refusal's text: the rest of that frame, and the header of a GOAWAY.
const REFUSAL_AT: usize = 23;

/// Why there is no connection to an instance.
enum ConnectError {
    Unreachable(String),
    /// One side rejected the other's credentials.
    AuthFailed(String),
}

impl From<std::io::Error> for ConnectError {
    fn from(error: std::io::Error) -> ConnectError {
        let text = printable::text(error.to_string().trim_end()).into();
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::InvalidData => ConnectError::AuthFailed(text),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                ConnectError::Unreachable("the connection was closed: this port may not have TLS".to_owned())
            }
            _ => ConnectError::Unreachable(text),
        }
    }
}

async fn connect(address: &str, auth: Option<&ClientAuth>) -> Result<Channel, ConnectError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|_| ConnectError::Unreachable("this is not HOST:PORT".to_owned()))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE.0)
        .keep_alive_timeout(KEEP_ALIVE.1);
    // The response to a password is delayed after failed attempts.
    let limit = CONNECT_TIMEOUT * if matches!(auth, Some(ClientAuth::Password(..))) { 4 } else { 1 };
    let connecting = async {
        let address = address.to_owned();
        let Some(auth) = auth.cloned() else {
            return Ok(quorate_proto::connect_by(endpoint, move || Socket::connect(address.clone())).await);
        };
        probe_tls(&address, &auth).await?;
        Ok(quorate_proto::connect_by(endpoint, move || auth.clone().dial(address.clone())).await)
    };
    match tokio::time::timeout(limit, connecting).await {
        Ok(Ok(Ok(channel))) => Ok(channel),
        Ok(Ok(Err(error))) => Err(ConnectError::Unreachable(
            Some(root_cause(&error)).filter(|cause| !is_unknown_protocol(cause)).unwrap_or(UNKNOWN_PROTOCOL.to_owned()),
        )),
        Ok(Err(connect_error)) => Err(connect_error),
        Err(_) => Err(ConnectError::Unreachable(format!("no connection within {} s", limit.as_secs()))),
    }
}

/// A PostgreSQL startup packet without a user, which every server refuses. It is sent after a connection broke, to
/// identify the port's protocol.
const STARTUP_WITHOUT_USER: [u8; 9] = [0, 0, 0, 9, 0, 3, 0, 0, 0];
/// The SQLSTATE field with which a SQL port refuses it. An operator port also understands the packet, in order to name
/// the SQL port, but returns another SQLSTATE.
const NO_USER_SQLSTATE: &[u8] = b"C28000";
/// How many bytes of an error are read. The SQLSTATE is near its beginning.
const ERROR_BYTES: u64 = 1000;

/// The message and advice for an address that turns out to be a SQL port.
struct SqlPortDiagnosis {
    reason: String,
    advice: String,
}

/// Detects a SQL port, which cannot have executed this tool's request. Returns `None` if in doubt.
async fn diagnose_sql_port(address: &str) -> Option<SqlPortDiagnosis> {
    let Ok(Ok(true)) = tokio::time::timeout(CONNECT_TIMEOUT, rejects_missing_user(address)).await else { return None };
    // Suggest the default operator port.
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok().and_then(|port: u16| port.checked_add(DEFAULT_PEER_PORT - DEFAULT_SQL_PORT));
    let other = format!("{host}:{}", port.unwrap_or(DEFAULT_PEER_PORT));
    Some(SqlPortDiagnosis {
        reason: format!("this port is for SQL; quorate-admin needs the peer_address, by default {other}"),
        advice: format!("Use that address: quorate-admin --at {other} …"),
    })
}

/// Whether [`STARTUP_WITHOUT_USER`] is refused because it names no user.
async fn rejects_missing_user(address: &str) -> std::io::Result<bool> {
    let mut stream = Socket::connect(address).await?;
    stream.write_all(&STARTUP_WITHOUT_USER).await?;
    if stream.read_u8().await? != b'E' {
        return Ok(false);
    }
    // The length counts itself.
    let length = u64::from(stream.read_u32().await?).saturating_sub(4);
    let mut fields = Vec::new();
    stream.take(length.min(ERROR_BYTES)).read_to_end(&mut fields).await?;
    Ok(fields.split(|byte| *byte == 0).any(|field| field == NO_USER_SQLSTATE))
}

/// The message for a port that speaks neither gRPC nor PostgreSQL's protocol.
const UNKNOWN_PROTOCOL: &str =
    "this port speaks another protocol; quorate-admin needs an instance's peer_address, by default port 7510";

/// Whether HTTP/2 rejected the response as an invalid frame; any plain text looks like an oversized one. Such a server
/// cannot have understood the request.
fn is_unknown_protocol(cause: &str) -> bool {
    cause.contains("frame with invalid size")
}

/// The innermost cause: the layers around it say only that something failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

fn cause(status: &Status, text: &str) -> String {
    printable::text(&std::error::Error::source(status).map_or_else(|| text.to_owned(), root_cause)).into_owned()
}
