//! One connection to a gateway: the simple query protocol, cancelling, and the list of servers to choose from.
//!
//! The shell speaks the protocol itself, through `postgres-protocol`'s messages, since it needs what drivers hide: the
//! command tags, the transaction's state in ReadyForQuery, column types of simple queries, and COPY inside scripts. One
//! statement runs at a time.
//!
//! Failures: [`Failure::Lost`] when the connection ended or broke its protocol; the object is useless afterwards.
//! Errors of statements are [`Event::Error`], not failures.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt as _;
use std::str::FromStr;
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::FutureExt;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, ChannelBinding};
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, Message, RowDescriptionBody};
use postgres_protocol::message::frontend;
use quorate_tls::Stream;
use quorate_tls::postgres::SslMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::config::Host;
use tokio_postgres::fallible_iterator::FallibleIterator;

use crate::{encoding, libpq, printable};

/// How long one server may take to accept a connection, unless the URL has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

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

/// One server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The connection parameters from a URL.
#[derive(Clone, Debug)]
pub struct Target {
    /// The servers in the order of the URL; never empty.
    pub servers: Vec<Server>,
    /// The user.
    pub user: String,
    /// The database.
    pub database: String,
    /// The URL has a database name; otherwise `database` is a default.
    pub names_database: bool,
    /// `options` for the server (`-c name=value`).
    pub options: Option<String>,
    /// The `application_name` that is sent to the server.
    pub application_name: String,
    /// Limit for one attempt.
    pub connect_timeout: Duration,
    /// `sslmode` and `sslrootcert`.
    pub ssl_mode: SslMode,
    /// `channel_binding=require`.
    pub requires_binding: bool,
    /// From the URL, else from the variable `PGPASSWORD`.
    password: Option<Password>,
    /// Also answer requests for an MD5 or cleartext password, which only PostgreSQL servers make.
    pub allows_legacy_passwords: bool,
    /// Asks for a session that can also stream logical replication.
    pub is_replication: bool,
    /// The TLS parameters, as libpq's environment variables.
    tls_variables: Vec<(&'static str, String)>,
}

impl Target {
    /// Replaces the password.
    pub fn set_password(&mut self, password: Vec<u8>) {
        self.password = Some(Password(password));
    }

    /// Drops the URL's password, which was meant for another user or server.
    pub(crate) fn forget_password(&mut self) {
        self.password = Password::from_environment();
    }

    /// The environment in which a libpq program makes the same connection to `server`. It includes the password.
    pub fn libpq_environment(&self, server: &Server) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("PGHOST", server.host.clone()),
            ("PGPORT", server.port.to_string()),
            ("PGUSER", self.user.clone()),
            ("PGDATABASE", self.database.clone()),
            ("PGOPTIONS", self.options.clone().unwrap_or_default()),
            ("PGCHANNELBINDING", if self.requires_binding { "require" } else { "prefer" }.to_owned()),
        ];
        variables.extend(self.tls_variables.iter().cloned());
        let password = self.password.clone().map(|password| ("PGPASSWORD", OsString::from_vec(password.0)));
        variables.into_iter().map(|(name, value)| (name, value.into())).chain(password).collect()
    }
}

#[derive(Clone)]
struct Password(Vec<u8>);

impl Password {
    fn from_environment() -> Option<Password> {
        Some(Password(std::env::var("PGPASSWORD").ok()?.into_bytes()))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// Removes a parameter that the library does not fully support from a URL. Falls back to libpq's environment variable.
fn take_parameter(url: &mut String, name: &str) -> Option<String> {
    take_written_parameter(url, name).or_else(|| {
        let query = url.split_once('?').filter(|(base, _)| base.starts_with("postgres")).map_or(&**url, |url| url.1);
        // A parameter that is written in another way is left to the library.
        std::env::var(format!("PG{}", name.replace('_', "").to_uppercase())).ok().filter(|_| !query.contains(name))
    })
}

/// Removes `name=value` from a URL, and returns the value.
pub(crate) fn take_written_parameter(url: &mut String, name: &str) -> Option<String> {
    let (base, query, between) = match url.split_once('?') {
        Some((base, query)) if base.starts_with("postgres") => (format!("{base}?"), query, "&"),
        _ => (String::new(), url.as_str(), " "),
    };
    let (own, others): (Vec<&str>, _) = query
        .split(between)
        .partition(|pair| pair.split_once('=').is_some_and(|(own, value)| own == name && !value.is_empty()));
    let (_, value) = own.last()?.split_once('=')?;
    let value = percent_encoding::percent_decode_str(value.trim_matches('\'')).decode_utf8_lossy().into_owned();
    *url = base + &others.join(between);
    Some(value)
}

impl FromStr for Target {
    type Err = Failure;

    fn from_str(url: &str) -> Result<Target, Failure> {
        let mut rest = url.to_owned();
        libpq::take_options(&mut rest)?;
        let [mode, authorities, certificate, key] =
            ["sslmode", "sslrootcert", "sslcert", "sslkey"].map(|name| take_parameter(&mut rest, name));
        if certificate.is_some() != key.is_some() {
            return Err(Failure::Usage("sslcert and sslkey must be given together".to_owned()));
        }
        let negotiation = take_parameter(&mut rest, "sslnegotiation");
        let binding = take_parameter(&mut rest, "channel_binding");
        // libpq's `allow` accepts a connection with or without TLS, as `prefer` does.
        let mode = mode.map(|mode| if mode == "allow" { "prefer".to_owned() } else { mode });
        let own = certificate.as_ref().map(AsRef::as_ref).zip(key.as_ref().map(AsRef::as_ref));
        // No error shows a password.
        let url = if url.contains('@') || url.contains("password") { "…" } else { url };
        let config: tokio_postgres::Config = rest.parse().map_err(|error| {
            let error = libpq::explain(&error);
            Failure::Usage(format!("\"{url}\" is not a database URL, postgres://HOST:PORT/DATABASE: {error}"))
        })?;
        let ports = config.get_ports();
        let mut servers = Vec::new();
        for (at, host) in config.get_hosts().iter().enumerate() {
            let port = match ports {
                [] => 5432,
                [one] => *one,
                many => many.get(at).copied().unwrap_or(5432),
            };
            match host {
                Host::Tcp(host) => servers.push(Server { host: host.clone(), port }),
                #[cfg(unix)]
                Host::Unix(path) => {
                    return Err(Failure::Usage(format!("Unix sockets are not supported: {}", path.display())));
                }
            }
        }
        if servers.is_empty() {
            return Err(Failure::Usage(format!("\"{url}\" names no host")));
        }
        let otherwise = match config.get_ssl_mode() {
            _ if authorities.as_deref() == Some(quorate_tls::postgres::SYSTEM_ROOTS) => "verify-full",
            tokio_postgres::config::SslMode::Disable => "disable",
            tokio_postgres::config::SslMode::Prefer => "prefer",
            _ => "require",
        };
        let tls_variables = [
            ("PGSSLMODE", Some(mode.as_deref().unwrap_or(otherwise))),
            ("PGSSLROOTCERT", authorities.as_deref()),
            ("PGSSLCERT", certificate.as_deref()),
            ("PGSSLKEY", key.as_deref()),
            ("PGSSLNEGOTIATION", negotiation.as_deref()),
        ];
        Ok(Target {
            tls_variables: tls_variables.iter().filter_map(|(name, value)| Some((*name, (*value)?.into()))).collect(),
            allows_legacy_passwords: false,
            is_replication: false,
            names_database: config.get_dbname().is_some(),
            servers,
            user: config.get_user().map(str::to_string).unwrap_or_else(default_user),
            database: config.get_dbname().unwrap_or("demo").to_string(),
            options: config.get_options().map(str::to_string),
            application_name: config.get_application_name().unwrap_or("quorate sql").to_string(),
            connect_timeout: config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT),
            ssl_mode: SslMode::new(mode.as_deref().unwrap_or(otherwise), authorities.as_ref().map(AsRef::as_ref), own)
                .and_then(|mode| mode.with_negotiation(negotiation.as_deref().unwrap_or("postgres")))
                .map_err(Failure::Usage)?,
            requires_binding: binding.as_deref() == Some("require")
                || config.get_channel_binding() == tokio_postgres::config::ChannelBinding::Require,
            password: config
                .get_password()
                .map(|password| Password(password.into()))
                .or_else(Password::from_environment),
        })
    }
}

fn missing_password() -> Failure {
    Failure::Refused("the server asks for a password: set the variable PGPASSWORD".to_owned())
}

fn default_user() -> String {
    ["PGUSER", "USER"]
        .into_iter()
        .flat_map(std::env::var)
        .find(|user| !user.is_empty())
        .unwrap_or_else(|| "quorate".to_string())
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

/// An error or a notice.
#[derive(Clone, Debug, Default)]
pub struct Report {
    fields: BTreeMap<u8, String>,
}

impl Report {
    /// A field by its protocol letter.
    pub fn field(&self, letter: u8) -> Option<&str> {
        self.fields.get(&letter).map(String::as_str)
    }

    /// SQLSTATE.
    pub fn code(&self) -> &str {
        self.field(b'C').unwrap_or("XX000")
    }

    /// As psql shows it: severity and message, the place in `statement`, detail and hint.
    pub fn render(&self, statement: &str) -> String {
        let mut text = format!("{}:  {}\n", self.field(b'S').unwrap_or("ERROR"), self.field(b'M').unwrap_or(""));
        if let Some(position) = self.field(b'P').and_then(|position| position.parse().ok()) {
            text.push_str(&render_position(statement, position));
        }
        // The context would follow each message of a routine's RAISE NOTICE.
        let is_error = matches!(self.field(b'S'), None | Some("ERROR" | "FATAL" | "PANIC"));
        for (letter, label) in [(b'D', "DETAIL"), (b'H', "HINT"), (b'W', "CONTEXT")] {
            if let Some(value) = self.field(letter).filter(|_| letter != b'W' || is_error) {
                text.push_str(&format!("{label}:  {value}\n"));
            }
        }
        printable::text(&text)
    }

    /// Every field, for `\errverbose`.
    pub fn render_verbose(&self, statement: &str) -> String {
        let mut text = self.render(statement);
        text.push_str(&format!("SQLSTATE:  {}\n", self.code()));
        for (letter, label) in [
            (b's', "SCHEMA NAME"),
            (b't', "TABLE NAME"),
            (b'c', "COLUMN NAME"),
            (b'd', "DATATYPE NAME"),
            (b'n', "CONSTRAINT NAME"),
        ] {
            if let Some(value) = self.field(letter) {
                text.push_str(&format!("{label}:  {value}\n"));
            }
        }
        printable::text(&text)
    }

    fn from_fields(mut fields: ErrorFields<'_>) -> std::io::Result<Report> {
        let mut report = Report::default();
        while let Some(field) = fields.next()? {
            report.fields.insert(field.type_(), String::from_utf8_lossy(field.value_bytes()).into_owned());
        }
        Ok(report)
    }
}

/// The line of `statement` that holds the 1-based character `position`, and a caret under it. Long lines are cut around
/// the place.
fn render_position(statement: &str, position: usize) -> String {
    const SHOWN: usize = 60;
    let Some(index) = position.checked_sub(1) else { return String::new() };
    let characters: Vec<char> = statement.chars().collect();
    if index > characters.len() {
        return String::new();
    }
    let start = characters[..index].iter().rposition(|&c| c == '\n').map_or(0, |at| at + 1);
    let end = characters[index..].iter().position(|&c| c == '\n').map_or(characters.len(), |at| index + at);
    let number = characters[..index].iter().filter(|&&c| c == '\n').count() + 1;
    let (mut from, mut to) = (start, end);
    if end - start > SHOWN {
        from = index.saturating_sub(SHOWN / 2).clamp(start, end - SHOWN);
        to = from + SHOWN;
    }
    let clean = |range: &[char]| range.iter().map(|&c| if c.is_control() { ' ' } else { c }).collect::<String>();
    let lead = format!("LINE {number}: {}", if from > start { "..." } else { "" });
    let before = clean(&characters[from..index]);
    let caret =
        unicode_width::UnicodeWidthStr::width(lead.as_str()) + unicode_width::UnicodeWidthStr::width(before.as_str());
    format!("{lead}{}{}\n{}^\n", clean(&characters[from..to]), if to < end { "..." } else { "" }, " ".repeat(caret))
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
        let password = &target.password.as_ref().ok_or_else(missing_password)?.0;
        let hashed = salt.map(|salt| md5_hash(target.user.as_bytes(), password, salt).into_bytes());
        let mut message = BytesMut::new();
        frontend::password_message(hashed.as_ref().unwrap_or(password), &mut message)?;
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
        let password = quorate_password::for_scram_client(&target.password.as_ref().ok_or_else(missing_password)?.0);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_with_several_hosts_gives_servers_in_order() {
        let target: Target = "postgres://ann@h1:5001,h2:5002/bank".parse().expect("a URL");
        assert_eq!(target.servers.iter().map(Server::to_string).collect::<Vec<_>>(), ["h1:5001", "h2:5002"]);
        assert_eq!((target.user.as_str(), target.database.as_str()), ("ann", "bank"));
        assert!("postgres://h1/bank?sslmode=allow".parse::<Target>().is_ok());
        assert!(matches!("postgres://".parse::<Target>(), Err(Failure::Usage(_))));
        assert!(matches!("nonsense".parse::<Target>(), Err(Failure::Usage(_))));
    }

    #[test]
    fn control_characters_in_errors_are_escaped() {
        let fields = [(b'M', "no \x1b[2J"), (b'D', "one\n\ttwo\u{9b}H"), (b't', "\x07")];
        let report = Report { fields: fields.map(|(letter, text)| (letter, text.to_string())).into() };
        assert_eq!(report.render(""), "ERROR:  no \\x1B[2J\nDETAIL:  one\n        two\\x9BH\n");
        assert!(report.render_verbose("").ends_with("TABLE NAME:  \\x07\n"));
    }

    #[test]
    fn the_error_position_is_shown_in_its_line() {
        assert_eq!(render_position("select 1,\n  bad x", 13), "LINE 2:   bad x\n          ^\n");
        assert_eq!(render_position("select", 7), "LINE 1: select\n              ^\n");
        assert_eq!(render_position("select", 9), "");
        assert_eq!(render_position("", 0), "");
    }

    #[test]
    fn a_long_line_is_cut_around_the_error() {
        let statement = format!("select {} bad {}", "a,".repeat(80), "b,".repeat(80));
        let position = statement.find("bad").expect("it is there") + 1;
        let text = render_position(&statement, position);
        let (line, caret) = text.split_once('\n').expect("two lines");
        assert!(line.starts_with("LINE 1: ...") && line.ends_with("..."), "{line}");
        let at = caret.find('^').expect("a caret");
        assert_eq!(&line[at..at + 3], "bad");
    }
}
