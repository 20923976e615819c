//! The start of a connection: TLS, cancel requests, and the startup message.
//!
//! Unauthenticated input is untrusted: the first message is limited to [`STARTUP_BYTES_MAX`] and must arrive within the
//! startup timeout.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use quorate_platform::Socket;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::parse::MAX_NAME_BYTES;
use quorate_sql::settings::sanitize_name;
use quorate_tls::{Accepted, Credentials, Protocol, Stream, Subject};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::message::violation;

/// Limit of the first message, as in PostgreSQL.
pub const STARTUP_BYTES_MAX: usize = 10_000;

const CANCEL_REQUEST: u32 = 1234 << 16 | 5678;
const SSL_REQUEST: u32 = 1234 << 16 | 5679;
const GSS_REQUEST: u32 = 1234 << 16 | 5680;
/// The first byte of a TLS handshake. No startup packet is long enough to begin with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// The request of a new connection.
#[derive(Debug)]
pub enum StartupRequest {
    /// A session.
    Session(Parameters),
    /// Cancel a statement of another session.
    Cancel {
        /// That session's process id.
        process_id: i32,
        /// That session's secret key.
        secret: i32,
    },
    /// TLS: the handshake is next.
    Tls {
        /// The client began it without an `SSLRequest` (`sslnegotiation=direct`).
        is_direct: bool,
    },
    /// The client closed the connection.
    Closed,
}

/// The startup message. Names are truncated to [`MAX_NAME_BYTES`], and `application_name` is sanitized as in the
/// session.
#[derive(Debug, PartialEq, Eq)]
pub struct Parameters {
    /// The user; never empty.
    pub user: String,
    /// The database; the user's name if none was given.
    pub database: String,
    /// All settings, those in `options` included, in the order in which they apply.
    pub settings: Vec<(String, String)>,
    /// Set if the client requested a newer protocol version or protocol options. Lists the options to reject in
    /// NegotiateProtocolVersion.
    pub negotiate: Option<Vec<String>>,
    /// `replication=database`.
    pub replicates: bool,
}

impl Parameters {
    /// Whether the client has set `quorate.connect_to` to `leader`. The last value counts, as for every setting.
    pub(crate) fn wants_leader(&self) -> bool {
        let last = self.settings.iter().rfind(|(name, _)| name.eq_ignore_ascii_case("quorate.connect_to"));
        last.is_some_and(|(_, value)| value.eq_ignore_ascii_case("leader"))
    }

    /// The last value given for a setting.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().rev().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// Why startup failed.
#[derive(Debug)]
pub enum StartupError {
    /// The socket failed.
    Io(std::io::Error),
    /// The client receives this error.
    Error(Error),
}

impl From<std::io::Error> for StartupError {
    fn from(error: std::io::Error) -> StartupError {
        StartupError::Io(error)
    }
}

impl From<Error> for StartupError {
    fn from(error: Error) -> StartupError {
        StartupError::Error(error)
    }
}

/// A connection that has no session yet.
#[derive(Debug)]
pub(crate) struct Client {
    pub stream: Stream,
    pub address: SocketAddr,
    /// Bytes that were read but not processed yet.
    pub input: BytesMut,
    /// The certificate that the client presented in the TLS handshake.
    pub certificate: Option<Subject>,
    /// The TLS channel binding data.
    pub end_point: Option<Vec<u8>>,
    /// The time before which it must not learn that its password was wrong.
    pub refuse_at: Option<tokio::time::Instant>,
}

impl Client {
    pub(crate) fn new(socket: Socket, address: SocketAddr) -> Client {
        Client {
            stream: socket.into(),
            address,
            input: BytesMut::with_capacity(1024),
            certificate: None,
            end_point: None,
            refuse_at: None,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    pub(crate) fn is_local(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Performs the TLS handshake, after [`StartupRequest::Tls`].
    pub(crate) async fn encrypt(self, credentials: &Credentials, is_direct: bool) -> std::io::Result<Client> {
        let Accepted { stream, caller, end_point, protocol } =
            credentials.accept_client(self.stream.into_parts().0).await?;
        // Without an SSLRequest, only ALPN shows that the client means to speak this protocol.
        if is_direct && protocol != Some(Protocol::Sql) {
            return Err(std::io::Error::other("direct TLS connection without the ALPN protocol \"postgresql\""));
        }
        Ok(Client { stream, certificate: caller, end_point, ..self })
    }
}

/// Reads the first messages of a connection. Bytes after them stay in its input.
pub(crate) async fn open(client: &mut Client, offers_tls: bool) -> Result<StartupRequest, StartupError> {
    let is_encrypted = client.is_encrypted();
    let Client { stream, input, .. } = client;
    if offers_tls && !is_encrypted {
        let mut first = [0];
        stream.socket().peek(&mut first).await?;
        if first == [TLS_HANDSHAKE] {
            return Ok(StartupRequest::Tls { is_direct: true });
        }
    }
    // Each kind of encryption may be requested once.
    let (mut ssl_asked, mut gss_asked) = (is_encrypted, is_encrypted);
    loop {
        let Some(mut packet) = packet(stream, input).await? else { return Ok(StartupRequest::Closed) };
        let code = u32::from_be_bytes(packet[4..8].try_into().expect("a packet has eight bytes"));
        let asked = match code {
            SSL_REQUEST => &mut ssl_asked,
            GSS_REQUEST => &mut gss_asked,
            CANCEL_REQUEST => {
                // Newer protocol versions allow longer keys, but this server never issues one.
                if packet.len() != 16 {
                    return Ok(StartupRequest::Closed);
                }
                packet.advance(8);
                return Ok(StartupRequest::Cancel { process_id: packet.get_i32(), secret: packet.get_i32() });
            }
            _ => return Ok(StartupRequest::Session(parameters(packet, code)?)),
        };
        if std::mem::replace(asked, true) || packet.len() != 8 {
            return Err(violation("invalid startup packet").into());
        }
        if !input.is_empty() {
            // Otherwise a man in the middle could inject plaintext that is later treated as encrypted input.
            return Err(violation("received unencrypted data after the request for encryption").into());
        }
        if code == SSL_REQUEST && offers_tls {
            stream.write_all(b"S").await?;
            return Ok(StartupRequest::Tls { is_direct: false });
        }
        stream.write_all(b"N").await?;
    }
}

/// The next packet with its length; `None` at the end of the stream.
async fn packet(stream: &mut Stream, input: &mut BytesMut) -> Result<Option<BytesMut>, StartupError> {
    loop {
        if let Some(length) = input.get(..4) {
            let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
            if !(8..=STARTUP_BYTES_MAX).contains(&length) {
                return Err(violation("invalid length of startup packet").into());
            }
            if input.len() >= length {
                return Ok(Some(input.split_to(length)));
            }
        }
        if stream.read_buf(input).await? == 0 {
            return if input.is_empty() { Ok(None) } else { Err(violation("incomplete startup packet").into()) };
        }
    }
}

/// The names and values in the body of a startup message. Each ends with a zero byte, and an empty name ends the list.
fn named_values(body: &[u8]) -> Result<BTreeMap<String, String>, Error> {
    let Some(body) = std::str::from_utf8(body).ok().and_then(|body| body.strip_suffix('\0')) else {
        return Err(violation("invalid startup packet layout: expected terminator as last byte"));
    };
    let (mut strings, mut named) = (body.split('\0'), BTreeMap::new());
    while let Some(name) = strings.next().filter(|name| !name.is_empty()) {
        named.insert(name.to_owned(), strings.next().unwrap_or_default().to_owned());
    }
    match strings.next() {
        Some(_) => Err(violation("invalid startup packet layout: data after the terminator")),
        None => Ok(named),
    }
}

fn parameters(packet: BytesMut, code: u32) -> Result<Parameters, Error> {
    let (major, minor) = (code >> 16, code & 0xffff);
    if major != 3 {
        return Err(Error::unsupported(
            format!("frontend protocol {major}.{minor}"),
            "This server speaks protocol 3.0.",
        ));
    }
    let mut named = named_values(&packet[8..])?;
    let options: Vec<String> = named.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
    options.iter().for_each(|name| drop(named.remove(name)));
    let mut user = named.remove("user").filter(|user| !user.is_empty()).ok_or_else(|| {
        Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, "no PostgreSQL user name specified in startup packet")
    })?;
    let mut database = named.remove("database").filter(|database| !database.is_empty()).unwrap_or_else(|| user.clone());
    for name in [&mut user, &mut database] {
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
    }
    let replicates = match named.remove("replication").as_deref() {
        None | Some("false" | "off" | "no" | "0") => false,
        Some("database") => true,
        Some(_) => {
            let hint = "Connect with replication=database for logical replication, or use quorate-admin dbBackup.";
            return Err(Error::unsupported("physical replication", hint));
        }
    };
    let mut settings = Vec::new();
    if let Some(options) = named.remove("options") {
        settings.extend(split_options(&options)?);
    }
    settings.extend(named);
    for (name, value) in &mut settings {
        if name.eq_ignore_ascii_case("application_name") {
            *value = sanitize_name(value);
        }
    }
    let negotiate = (minor > 0 || !options.is_empty()).then_some(options);
    Ok(Parameters { user, database, settings, negotiate, replicates })
}

/// Splits `-c name=value --name=value`. A backslash escapes the next character.
fn split_options(text: &str) -> Result<Vec<(String, String)>, Error> {
    let mut words: Vec<String> = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = text.chars();
    while let Some(c) = characters.next() {
        match c {
            c if c.is_whitespace() => words.extend(word.take()),
            '\\' => word.get_or_insert_default().extend(characters.next()),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    let invalid = |word: &str| {
        Error::new(SqlState::SYNTAX_ERROR, format!("invalid command-line argument for server process: {word}"))
            .with_hint("options takes -c name=value and --name=value.")
    };
    let mut settings = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let assignment = if word == "-c" {
            words.next().ok_or_else(|| invalid(&word))?
        } else {
            word.strip_prefix("--").or_else(|| word.strip_prefix("-c")).ok_or_else(|| invalid(&word))?.to_string()
        };
        let (name, value) = assignment.split_once('=').ok_or_else(|| invalid(&assignment))?;
        settings.push((name.replace('-', "_"), value.to_string()));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;

    fn packet(code: u32, body: &[u8]) -> BytesMut {
        let mut packet = BytesMut::new();
        packet.put_u32(8 + body.len() as u32);
        packet.put_u32(code);
        packet.put_slice(body);
        packet
    }

    fn decode(code: u32, body: &[u8]) -> Result<Parameters, Error> {
        parameters(packet(code, body), code)
    }

    #[test]
    fn the_startup_message_yields_user_database_and_settings() {
        let body = b"user\0ann\0database\0bank\0application_name\0test\0options\0-c statement_timeout=5 --search-path=a\\ b\0\0";
        let parameters = decode(3 << 16, body).expect("valid");
        assert_eq!((parameters.user.as_str(), parameters.database.as_str()), ("ann", "bank"));
        assert_eq!(parameters.setting("statement_timeout"), Some("5"));
        assert_eq!(parameters.setting("search_path"), Some("a b"));
        assert_eq!(parameters.setting("application_name"), Some("test"));
        assert_eq!(parameters.negotiate, None);
    }

    #[test]
    fn the_database_defaults_to_the_user() {
        assert_eq!(decode(3 << 16, b"user\0ann\0\0").expect("valid").database, "ann");
    }

    #[test]
    fn names_are_short_enough_for_lists() {
        let long = "ü".repeat(2000);
        let body = format!("user\0{long}\0application_name\0\x1b]0;{long}\0\0");
        let parameters = decode(3 << 16, body.as_bytes()).expect("valid");
        assert_eq!((parameters.user.as_str(), parameters.database.as_str()), (&long[..62], &long[..62]));
        assert_eq!(parameters.setting("application_name"), Some(format!("?]0;{}", "?".repeat(58)).as_str()));
    }

    #[test]
    fn newer_minor_versions_are_negotiated_down() {
        let parameters = decode(3 << 16 | 2, b"user\0ann\0_pq_.x\x001\0\0").expect("valid");
        assert_eq!(parameters.negotiate, Some(vec!["_pq_.x".to_string()]));
        assert_eq!(parameters.setting("_pq_.x"), None);
    }

    #[test]
    fn invalid_startup_packets_are_refused() {
        for (code, body, state) in [
            (2 << 16, &b"user\0ann\0\0"[..], SqlState::FEATURE_NOT_SUPPORTED),
            (3 << 16, b"database\0bank\0\0", SqlState::INVALID_AUTHORIZATION_SPECIFICATION),
            (3 << 16, b"user\0ann", SqlState::PROTOCOL_VIOLATION),
            (3 << 16, b"user\0ann\0\0more\0", SqlState::PROTOCOL_VIOLATION),
            (3 << 16, b"user\0\xff\0\0", SqlState::PROTOCOL_VIOLATION),
            (3 << 16, b"user\0ann\0replication\0true\0\0", SqlState::FEATURE_NOT_SUPPORTED),
            (3 << 16, b"user\0ann\0options\0nonsense\0\0", SqlState::SYNTAX_ERROR),
        ] {
            assert_eq!(decode(code, body).expect_err("refused").code, state, "{body:?}");
        }
    }

    #[tokio::test]
    async fn tls_begins_with_or_without_a_request() {
        use quorate_tls::{Kind, authority, postgres::SslMode};

        let folder = tempfile::tempdir().expect("a directory");
        let (ca, own) = (folder.path().join("ca"), folder.path().join("own"));
        authority::create(&ca).expect("a CA");
        let request = authority::Request {
            kind: Kind::Instance,
            name: "alpha",
            addresses: &[],
            validity: authority::for_days(1),
        };
        authority::issue(&ca, &request, &own).expect("a certificate");
        let credentials = Credentials::open(&own).expect("valid");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        for negotiation in ["postgres", "direct"] {
            let mode = SslMode::new("require", None, None).and_then(|mode| mode.with_negotiation(negotiation));
            let connect = async {
                let (mut stream, _) = mode.expect("valid").connect("127.0.0.1", port).await.expect("connects");
                stream.write_all(&packet(3 << 16, b"user\0ann\0\0")).await.expect("written");
                stream.flush().await.expect("flushed");
                stream
            };
            let accept = async {
                let (socket, address) = listener.accept().await.expect("accepted");
                let mut client = Client::new(socket.into(), address);
                let Ok(StartupRequest::Tls { is_direct }) = open(&mut client, true).await else {
                    panic!("{negotiation}")
                };
                assert_eq!(is_direct, negotiation == "direct");
                open(&mut client.encrypt(&credentials, is_direct).await.expect("a handshake"), true).await
            };
            let (_stream, opening) = tokio::join!(connect, accept);
            assert!(matches!(opening, Ok(StartupRequest::Session(parameters)) if parameters.user == "ann"));
        }
    }
}
