//! One call to the grid, through the first instance that answers.
//!
//! Failures are sorted by what the operator can conclude. A change whose connection broke may have been made: such a request is
//! never sent a second time. A request that could not be sent, or was answered by "nothing was decided", goes to the next instance. So does one that was
//! sent to a port for SQL, where nobody can have taken it.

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
/// How often an instance that owes an answer is asked for a sign of life, and how long it may take to give one. A process that hangs gives none.
const KEEP_ALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(5));

/// An instance that does not react within this time is asked last.
const GREETING_TIMEOUT: Duration = Duration::from_millis(400);

/// The error number of an instance that belongs to no grid.
const NO_GRID: u32 = 1;

/// Why a command did not succeed.
#[derive(Debug, Error)]
pub enum Failure {
    /// The grid said no, or that it failed.
    #[error("{0}")]
    Refused(Refused),
    /// Nobody could be asked, or nobody could decide; nothing was done.
    #[error("Error : {}\n{}", headline(*.answered), .reasons.join("\n"))]
    Unreachable {
        /// An instance answered, but could not reach those who decide.
        answered: bool,
        /// What to do, if more is known than that nobody answers.
        advice: Option<String>,
        /// Why, one line an instance.
        reasons: Vec<String>,
    },
    /// `-wait` took longer than allowed.
    #[error("Error : Timed out after {seconds} s: {state}")]
    TimedOut {
        /// The limit.
        seconds: u64,
        /// How far it came.
        state: String,
        /// What to do, and where to look.
        hint: String,
    },
    /// Nobody reads the output any more (`| head`).
    #[error("Error : standard output was closed")]
    BrokenPipe,
    /// Something of this program's own.
    #[error("Error : {0}")]
    Other(String),
}

impl Failure {
    /// The exit code.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            // What was asked for was done.
            Self::BrokenPipe => Exit::Done,
            Self::Refused(_) | Self::Other(_) => Exit::Refused,
            Self::Unreachable { .. } => Exit::Unreachable,
            Self::TimedOut { .. } => Exit::TimedOut,
        }
    }

    /// What `--json` prints.
    #[must_use]
    pub fn document(&self) -> serde_json::Value {
        let (number, text) = match self {
            Self::Refused(refused) => (refused.number, refused.text.clone()),
            other => (0, other.to_string().trim_start_matches("Error : ").to_owned()),
        };
        serde_json::json!({ "error": { "number": number, "text": text, "hint": self.hint(), "exit_code": self.exit() as u8 } })
    }

    /// What to do next; empty when there is nothing to advise.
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

/// What a request does when it is sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Nothing more: it may be sent again.
    ReadOnly,
    /// Perhaps another change: it is sent once.
    Change,
}

/// The instances that may be asked.
#[derive(Clone, Debug)]
pub struct Grid {
    addresses: Vec<String>,
    is_unescaped: bool,
    auth: Option<ClientAuth>,
}

impl Grid {
    /// Asks these, `host:port`, in this order. Texts in their answers are given `is_unescaped`, or as a terminal may have them.
    #[must_use]
    pub fn new(addresses: &[String], is_unescaped: bool) -> Self {
        Self { addresses: addresses.to_vec(), is_unescaped, auth: None }
    }

    /// Speaks TLS, with this.
    #[must_use]
    pub fn with_auth(self, auth: Option<ClientAuth>) -> Self {
        Self { auth, ..self }
    }

    /// What it speaks TLS with.
    #[must_use]
    pub fn auth(&self) -> Option<&ClientAuth> {
        self.auth.as_ref()
    }

    /// The same, with texts as they are.
    #[must_use]
    pub fn unescaped(&self) -> Self {
        Self { is_unescaped: true, ..self.clone() }
    }

    /// A connection to whoever takes the same operators as these instances.
    ///
    /// # Errors
    /// Why there is none.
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
    /// [`Failure::Refused`] when the grid refuses it or its outcome is unknown, [`Failure::Unreachable`] when nobody decides.
    pub async fn call<T: Serialize + DeserializeOwned>(
        &self,
        kind: Kind,
        limit: Duration,
        request: impl AsyncFn(AdminClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.call_for(kind, limit, |_| true, request).await
    }

    /// Asks a question that an instance answers even if it is cut off from the others. Such a `stale` answer is given
    /// only if no instance has a current one.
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
        // The advice of somebody who answered counts more.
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
            // Only our own refusals have details; others are made up by the connection.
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

/// Waits for the first byte that a server of HTTP/2 says. The machine of a process that hangs still takes connections.
async fn await_greeting(address: &str, auth: Option<&ClientAuth>) -> std::io::Result<Stream> {
    let mut stream = match auth {
        Some(auth) => auth.clone().dial(address.to_owned()).await?,
        None => Socket::connect(address).await?.into(),
    };
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    stream.read_u8().await.map(|_| stream)
}

/// Whether an instance refuses whoever comes without TLS: then it has read no request of this program.
pub(crate) async fn needs_certificate(address: &str) -> bool {
    let mut said = Vec::new();
    let read_response = async { await_greeting(address, None).await?.take(ERROR_BYTES).read_to_end(&mut said).await };
    tokio::time::timeout(GREETING_TIMEOUT, read_response).await.is_ok()
        && String::from_utf8_lossy(&said).contains(NEEDS_CERTIFICATE)
}

/// Whether an instance lets this program in with TLS. A refusal shows only after the handshake, where a change would count as perhaps made.
async fn probe_tls(address: &str, auth: &ClientAuth) -> std::io::Result<()> {
    let mut stream = await_greeting(address, Some(auth)).await?;
    // The rest of the length of its first frame: only a refusal begins without settings.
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

/// From there to its text: the rest of that frame, and the head of a GOAWAY.
const REFUSAL_AT: usize = 23;

/// Why there is no connection to an instance.
enum ConnectError {
    Unreachable(String),
    /// One of the two does not take the other for what it has to be.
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
    // The answer to a password is put off after wrong ones.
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

/// A session in PostgreSQL's protocol that no server opens, as it names no user. It is asked for where a connection broke, to see what the port is for.
const STARTUP_WITHOUT_USER: [u8; 9] = [0, 0, 0, 9, 0, 3, 0, 0, 0];
/// How a port for SQL refuses it: the field with the SQLSTATE. An instance's port for operators knows the protocol too, to say where SQL is served; its error
/// has another one.
const NO_USER_SQLSTATE: &[u8] = b"C28000";
/// Bytes of an error that are looked at; the SQLSTATE stands near its beginning.
const ERROR_BYTES: u64 = 1000;

/// What is said of a port for SQL.
struct SqlPortDiagnosis {
    reason: String,
    advice: String,
}

/// Says so if sessions of SQL begin at an address, where nobody can have taken a request of this program. Any doubt means no.
async fn diagnose_sql_port(address: &str) -> Option<SqlPortDiagnosis> {
    let Ok(Ok(true)) = tokio::time::timeout(CONNECT_TIMEOUT, rejects_missing_user(address)).await else { return None };
    // Where an instance takes operators, unless it is configured otherwise.
    let (host, port) = address.rsplit_once(':')?;
    let port = port.parse().ok().and_then(|port: u16| port.checked_add(DEFAULT_PEER_PORT - DEFAULT_SQL_PORT));
    let other = format!("{host}:{}", port.unwrap_or(DEFAULT_PEER_PORT));
    Some(SqlPortDiagnosis {
        reason: format!("this port is for SQL; quorate-admin needs the peer_address, by default {other}"),
        advice: format!("Use that address: quorate-admin --at {other} …"),
    })
}

/// Whether [`STARTUP_WITHOUT_USER`] is refused for want of a user.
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

/// What is said of a port that answers in a protocol that is neither ours nor PostgreSQL's.
const UNKNOWN_PROTOCOL: &str =
    "this port speaks another protocol; quorate-admin needs an instance's peer_address, by default port 7510";

/// Whether HTTP/2 took an answer for a frame that cannot be: any text looks like one that is too long. Nothing that was sent there was understood.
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
