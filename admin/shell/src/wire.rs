//! One connection to a gateway: logging in, the simple query protocol, and cancelling.
//!
//! The shell speaks the protocol itself, through `postgres-protocol`'s messages, since it needs what drivers hide: the
//! command tags, the transaction's state in ReadyForQuery, column types of simple queries, and COPY inside scripts. One
//! statement runs at a time.
//!
//! Failures: [`Failure::Lost`] when the connection ended or broke its protocol; the object is useless afterwards.
//! Errors of statements are [`Event::Error`], not failures.

use std::collections::BTreeMap;
use std::task::Poll;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::FutureExt;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, ChannelBinding};
use postgres_protocol::message::backend::{DataRowBody, Message, RowDescriptionBody};
use postgres_protocol::message::frontend;
use quorate_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::fallible_iterator::FallibleIterator;

pub use self::report::Report;
pub(crate) use self::target::take_written_parameter;
pub use self::target::{Server, Target};
use crate::encoding;

mod report;
mod target;

/// The free space in the input buffer before each read.
const READ_BYTES: usize = 64 * 1024;

/// Why a connection cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The URL cannot be understood, or the statement cannot be sent.
    #[error("{0}")]
    Usage(String),
    /// No server took the connection; one line per server.
    #[error("{0}")]
    Refused(String),
    /// No server could be reached at all; one line per server.
    #[error("{0}")]
    Unreachable(String),
    /// The connection was lost.
    #[error("{0}")]
    Lost(String),
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::Lost(error.to_string())
    }
}

/// State of the session's transaction, from ReadyForQuery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// Outside a block.
    Idle,
    /// In a block.
    InBlock,
    /// In a block that failed.
    Failed,
}

/// A column of a result.
#[derive(Clone, Debug)]
pub struct Column {
    /// Heading.
    pub name: String,
    /// Type, by PostgreSQL's oid.
    pub type_oid: u32,
}

/// One row: the text of each value, `None` for NULL.
pub type Row = Vec<Option<String>>;

/// A row as the server has sent it.
#[derive(Debug)]
pub struct DataRow(DataRowBody);

impl DataRow {
    fn new(body: DataRowBody) -> std::io::Result<DataRow> {
        body.ranges().count()?;
        Ok(DataRow(body))
    }

    /// The bytes of each value, `None` for NULL.
    pub fn values(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let (buffer, mut ranges) = (self.0.buffer(), self.0.ranges());
        // `new` has checked that no range fails.
        std::iter::from_fn(move || Some(ranges.next().ok()??.map(|range| &buffer[range])))
    }

    /// The values as text.
    pub fn to_text(&self) -> Row {
        self.values().map(|value| Some(String::from_utf8_lossy(value?).into_owned())).collect()
    }
}

/// A message from the server while a query runs.
#[derive(Debug)]
pub enum Event {
    /// A result begins.
    Columns(Vec<Column>),
    /// One of its rows.
    Row(DataRow),
    /// A statement is done; its command tag.
    Complete(String),
    /// The query held no statement.
    Empty,
    /// A statement failed.
    Error(Report),
    /// A notice or warning.
    Notice(Report),
    /// The server waits for COPY data: [`Connection::copy_data`], then [`Connection::copy_end`].
    CopyIn {
        /// The data is not made of lines.
        is_binary: bool,
    },
    /// COPY data follows.
    CopyOut,
    /// A piece of it.
    CopyData(Bytes),
}

/// The data needed to cancel the running statement from another connection.
#[derive(Clone, Debug)]
pub struct CancelToken {
    server: Server,
    process_id: i32,
    secret_key: i32,
}

impl CancelToken {
    /// Asks the server to cancel; it answers by closing the connection.
    pub async fn cancel(&self) -> std::io::Result<()> {
        let mut stream = TcpStream::connect((self.server.host.as_str(), self.server.port)).await?;
        let mut message = BytesMut::new();
        frontend::cancel_request(self.process_id, self.secret_key, &mut message);
        stream.write_all(&message).await?;
        stream.read(&mut [0]).await.map(|_| ())
    }
}

/// An open session.
#[derive(Debug)]
pub struct Connection {
    /// The server that it is connected to.
    pub server: Server,
    /// The transaction's state after the last statement.
    pub state: TransactionState,
    /// ParameterStatus values.
    pub parameters: BTreeMap<String, String>,
    stream: Stream,
    input: BytesMut,
    process_id: i32,
    secret_key: i32,
}

impl Connection {
    /// Tries the servers in turn, beginning with number `first`; returns the connection and the number of its server.
    pub async fn open(target: &Target, first: usize) -> Result<(Connection, usize), Failure> {
        let (mut failures, mut has_answered) = (Vec::new(), false);
        for step in 0..target.servers.len() {
            let at = (first + step) % target.servers.len();
            let server = &target.servers[at];
            match tokio::time::timeout(target.connect_timeout, Connection::open_one(target, server)).await {
                Ok(Ok(connection)) => return Ok((connection, at)),
                Ok(Err(error)) => {
                    has_answered |= !matches!(error, Failure::Unreachable(_));
                    failures.push(format!("{server}: {error}"));
                }
                Err(_) => failures.push(format!("{server}: no answer within {:?}", target.connect_timeout)),
            }
        }
        let text = failures.join("\n");
        Err(if has_answered { Failure::Refused(text) } else { Failure::Unreachable(text) })
    }

    async fn open_one(target: &Target, server: &Server) -> Result<Connection, Failure> {
        let (stream, mut end_point) = target.ssl_mode.connect(&server.host, server.port).await.map_err(|error| {
            use std::io::ErrorKind::{InvalidData, Other, UnexpectedEof};
            // These come from TLS. The failure to resolve a name has no kind that could be matched.
            if matches!(error.kind(), InvalidData | Other | UnexpectedEof) {
                error.into()
            } else {
                Failure::Unreachable(error.to_string())
            }
        })?;
        let mut connection = Connection {
            server: server.clone(),
            state: TransactionState::Idle,
            parameters: BTreeMap::new(),
            stream,
            input: BytesMut::with_capacity(8192),
            process_id: 0,
            secret_key: 0,
        };
        let mut message = BytesMut::new();
        let mut parameters = vec![
            ("user", target.user.as_str()),
            ("database", target.database.as_str()),
            ("application_name", target.application_name.as_str()),
            ("client_encoding", "UTF8"),
        ];
        if let Some(options) = &target.options {
            parameters.push(("options", options));
        }
        parameters.extend(target.is_replication.then_some(("replication", "database")));
        frontend::startup_message(parameters, &mut message)?;
        connection.send(&message).await?;
        let mut is_bound = false;
        let allows_legacy = target.allows_legacy_passwords && !target.requires_binding;
        loop {
            match connection.receive().await? {
                Message::AuthenticationOk => {}
                Message::ReadyForQuery(_) if target.requires_binding && !is_bound => {
                    return Err(Failure::Refused(
                        "channel_binding=require, but the server did not use channel binding".to_owned(),
                    ));
                }
                Message::AuthenticationSasl(offer) => {
                    let binds = offer.mechanisms().any(|mechanism| Ok(mechanism == sasl::SCRAM_SHA_256_PLUS))?;
                    is_bound = binds && end_point.is_some();
                    connection.authenticate_scram(target, end_point.take(), binds).await?;
                }
                Message::BackendKeyData(key) => {
                    connection.process_id = key.process_id();
                    connection.secret_key = key.secret_key();
                }
                Message::ParameterStatus(status) => {
                    connection.parameters.insert(status.name()?.to_string(), status.value()?.to_string());
                }
                Message::ReadyForQuery(_) => return Ok(connection),
                Message::ErrorResponse(body) => {
                    return Err(Failure::Refused(
                        Report::from_fields(body.fields())?.render("").trim_end().to_string(),
                    ));
                }
                Message::NoticeResponse(_) => {}
                Message::AuthenticationCleartextPassword if allows_legacy => {
                    connection.send_password(target, None).await?
                }
                Message::AuthenticationMd5Password(body) if allows_legacy => {
                    connection.send_password(target, Some(body.salt())).await?;
                }
                Message::AuthenticationCleartextPassword
                | Message::AuthenticationMd5Password(_)
                | Message::AuthenticationGss
                | Message::AuthenticationSspi => {
                    return Err(Failure::Refused(
                        "the server requested an unsupported authentication method; only SCRAM is supported"
                            .to_string(),
                    ));
                }
                _ => return Err(Failure::Lost("unexpected message at the start of the session".to_string())),
            }
        }
    }

    /// Sends the password: hashed with MD5 if there is a salt, otherwise as it is.
    async fn send_password(&mut self, target: &Target, salt: Option<[u8; 4]>) -> Result<(), Failure> {
        let password = target.password()?;
        let hashed = salt.map(|salt| md5_hash(target.user.as_bytes(), password, salt).into_bytes());
        let mut message = BytesMut::new();
        frontend::password_message(hashed.as_deref().unwrap_or(password), &mut message)?;
        self.send(&message).await
    }

    /// SCRAM, with channel binding if both sides support it. Succeeds only if the server proves that it knows the
    /// verifier.
    async fn authenticate_scram(
        &mut self,
        target: &Target,
        end_point: Option<Vec<u8>>,
        binds: bool,
    ) -> Result<(), Failure> {
        let (mechanism, binding) = match end_point {
            Some(end_point) if binds => (sasl::SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(end_point)),
            Some(_) => (sasl::SCRAM_SHA_256, ChannelBinding::unrequested()),
            None => (sasl::SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        let password = quorate_password::for_scram_client(target.password()?);
        let mut scram = sasl::ScramSha256::new(&password, binding);
        let mut message = BytesMut::new();
        frontend::sasl_initial_response(mechanism, scram.message(), &mut message)?;
        loop {
            self.send(&message.split()).await?;
            match self.receive().await? {
                Message::AuthenticationSaslContinue(body) => {
                    scram.update(body.data())?;
                    frontend::sasl_response(scram.message(), &mut message)?;
                }
                Message::AuthenticationSaslFinal(body) => return Ok(scram.finish(body.data())?),
                Message::ErrorResponse(body) => {
                    return Err(Failure::Refused(
                        Report::from_fields(body.fields())?.render("").trim_end().to_string(),
                    ));
                }
                _ => return Err(Failure::Lost("unexpected message in the authentication".to_string())),
            }
        }
    }

    async fn send(&mut self, message: &[u8]) -> Result<(), Failure> {
        self.stream.write_all(message).await?;
        Ok(self.stream.flush().await?)
    }

    /// The token that cancels this session's statements.
    pub fn cancel_token(&self) -> CancelToken {
        CancelToken { server: self.server.clone(), process_id: self.process_id, secret_key: self.secret_key }
    }

    /// The server's process id of this session.
    pub fn process_id(&self) -> i32 {
        self.process_id
    }

    /// Sends a query. [`Connection::next`] returns the responses.
    pub async fn query(&mut self, sql: &str) -> Result<(), Failure> {
        let sql = encoding::encode(sql, self.client_encoding())?;
        let length = i32::try_from(sql.len() + 5).ok().filter(|_| !sql.contains(&0));
        let length =
            length.ok_or_else(|| Failure::Usage("the statement has a NUL byte or exceeds 2 GiB".to_owned()))?;
        // The library's function takes only UTF-8.
        let mut message = BytesMut::with_capacity(sql.len() + 6);
        message.put_u8(b'Q');
        message.put_i32(length);
        message.put_slice(&sql);
        message.put_u8(0);
        self.send(&message).await
    }

    /// The encoding in which the server reads and writes text.
    pub(crate) fn client_encoding(&self) -> &str {
        self.parameters.get("client_encoding").map_or("UTF8", String::as_str)
    }

    /// The next response, or `None` when the query has finished and the session is ready. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Event>, Failure> {
        loop {
            match self.next_received()? {
                Poll::Ready(event) => return Ok(event),
                Poll::Pending => self.read().await?,
            }
        }
    }

    /// [`Connection::next`] if that needs no read. The loop over a large result calls it for each row.
    pub(crate) fn next_received(&mut self) -> Result<Poll<Option<Event>>, Failure> {
        loop {
            let Some(message) = self.parse()? else { return Ok(Poll::Pending) };
            let event = match message {
                Message::RowDescription(body) => Event::Columns(columns(&body)?),
                Message::DataRow(body) => Event::Row(DataRow::new(body)?),
                Message::CommandComplete(body) => Event::Complete(body.tag()?.to_string()),
                Message::EmptyQueryResponse => Event::Empty,
                Message::ErrorResponse(body) => {
                    let report = Report::from_fields(body.fields())?;
                    if matches!(report.field(b'S'), Some("FATAL" | "PANIC")) {
                        return Err(Failure::Lost(report.render("").trim_end().to_string()));
                    }
                    Event::Error(report)
                }
                Message::NoticeResponse(body) => Event::Notice(Report::from_fields(body.fields())?),
                Message::ParameterStatus(status) => {
                    self.parameters.insert(status.name()?.to_string(), status.value()?.to_string());
                    continue;
                }
                Message::CopyInResponse(body) => Event::CopyIn { is_binary: body.format() != 0 },
                Message::CopyOutResponse(_) => Event::CopyOut,
                Message::CopyData(body) => Event::CopyData(body.into_bytes()),
                Message::CopyDone => continue,
                Message::ReadyForQuery(body) => {
                    self.state = match body.status() {
                        b'T' => TransactionState::InBlock,
                        b'E' => TransactionState::Failed,
                        _ => TransactionState::Idle,
                    };
                    return Ok(Poll::Ready(None));
                }
                _ => continue,
            };
            return Ok(Poll::Ready(Some(event)));
        }
    }

    /// Checks, without blocking, whether the server has closed the connection or announced that it will. Call it
    /// between queries, when an unsent statement can still safely go to another server.
    pub fn check(&mut self) -> Result<(), Failure> {
        while let Some(event) = self.next().now_or_never() {
            event?;
        }
        Ok(())
    }

    /// Sends a piece of COPY data. It receives meanwhile, as a server that cannot send its notices stops reading.
    pub async fn copy_data(&mut self, data: &[u8]) -> Result<(), Failure> {
        let mut message = BytesMut::with_capacity(data.len() + 5);
        frontend::CopyData::new(data)?.write(&mut message);
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let mut sent = std::pin::pin!(async {
            writer.write_all(&message).await?;
            writer.flush().await
        });
        loop {
            self.input.reserve(READ_BYTES);
            tokio::select! {
                biased;
                sent = &mut sent => return Ok(sent?),
                Ok(1..) = reader.read_buf(&mut self.input) => {}
            }
        }
    }

    /// Ends COPY data with CopyDone, or with CopyFail if there is a `failure`.
    pub async fn copy_end(&mut self, failure: Option<&str>) -> Result<(), Failure> {
        let mut message = BytesMut::new();
        match failure {
            None => frontend::copy_done(&mut message),
            Some(reason) => frontend::copy_fail(reason, &mut message)?,
        }
        self.send(&message).await
    }

    /// Sends Terminate, without waiting for a response.
    pub async fn close(mut self) {
        let mut message = BytesMut::new();
        frontend::terminate(&mut message);
        // The server notices the end of the stream in any case.
        let _ = self.send(&message).await;
    }

    /// Reads one message. Safe to drop: what was read stays in the buffer.
    async fn receive(&mut self) -> Result<Message, Failure> {
        loop {
            match self.parse()? {
                Some(message) => return Ok(message),
                None => self.read().await?,
            }
        }
    }

    fn parse(&mut self) -> std::io::Result<Option<Message>> {
        // The library lacks CopyBothResponse, which has the same body as CopyOutResponse.
        if let Some(tag @ b'W') = self.input.first_mut() {
            *tag = b'H';
        }
        Message::parse(&mut self.input)
    }

    async fn read(&mut self) -> Result<(), Failure> {
        self.input.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(Failure::Lost("the server closed the connection".to_string())),
            _ => Ok(()),
        }
    }
}

fn columns(body: &RowDescriptionBody) -> std::io::Result<Vec<Column>> {
    body.fields().map(|field| Ok(Column { name: field.name().to_string(), type_oid: field.type_oid() })).collect()
}
