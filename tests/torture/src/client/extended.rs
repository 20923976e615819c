//! A connection that sends prepared statements by the extended query protocol, several before one Sync if asked.
//!
//! tokio-postgres follows every Execute with a Sync, so it cannot send a pipeline as libpq and JDBC do. It therefore
//! only authenticates the connection. Parameters and results are in text format.

use std::collections::{HashMap, VecDeque};
use std::io;

use anyhow::Context as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio_postgres::config::Host;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls};

use super::{Error, TextRows, parameters};

const DEFAULT_PORT: u16 = 5432;

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// An authenticated connection. It must not be used again after a call was cancelled or failed without a SQLSTATE.
pub(super) struct Connection {
    socket: BufReader<Box<dyn Socket>>,
    /// The names of the prepared statements, by their text.
    prepared: HashMap<String, String>,
    names_used: usize,
}

impl Connection {
    /// Connects and authenticates.
    pub(super) async fn open(gateway: &Config) -> Result<Connection, Error> {
        let mut socket = dial(gateway).await?;
        drop(gateway.connect_raw(&mut socket, NoTls).await?);
        Ok(Connection { socket: BufReader::new(socket), prepared: HashMap::new(), names_used: 0 })
    }

    /// Sends the statements and one Sync in one write. Returns the rows of each, or the first error.
    pub(super) async fn run(&mut self, statements: &[String]) -> Result<Vec<TextRows>, Error> {
        let (mut request, mut unconfirmed) = (Vec::new(), VecDeque::new());
        for sql in statements {
            let (template, values) = parameters::extract(sql);
            let name = self.prepared.entry(template).or_insert_with_key(|template| {
                self.names_used += 1;
                let name = format!("s{}", self.names_used);
                put(&mut request, b'P', format!("{name}\0{template}\0\0\0").as_bytes());
                unconfirmed.push_back(template.clone());
                name
            });
            put(&mut request, b'B', &bind(name, &values));
            put(&mut request, b'D', b"P\0");
            put(&mut request, b'E', &[0; 5]);
        }
        put(&mut request, b'S', &[]);
        self.socket.write_all(&request).await?;

        let (mut results, mut rows, mut error) = (Vec::new(), Vec::new(), None);
        loop {
            // A fatal error is followed by the end of the connection.
            let (kind, body) = match self.receive().await {
                Ok(message) => message,
                Err(broken) => return Err(error.unwrap_or_else(|| broken.into())),
            };
            match kind {
                b'1' => drop(unconfirmed.pop_front()),
                b'D' => rows.push(data_row(&body).context("a DataRow message is malformed")?),
                b'C' => results.push(std::mem::take(&mut rows)),
                b'E' => error = error.or(Some(error_response(&body))),
                b'Z' => break,
                _ => {}
            }
        }
        // After an error the server skips all messages up to the Sync.
        self.prepared.retain(|template, _| !unconfirmed.contains(template));
        match error {
            Some(error) if is_outdated(&error) => {
                self.prepared.clear();
                Err(Error { state: Some(SqlState::NO_DATA), ..error })
            }
            Some(error) => Err(error),
            None if results.len() == statements.len() => Ok(results),
            None => Err(Error {
                state: Some(SqlState::DATA_CORRUPTED),
                text: format!("{} statements had {} results", statements.len(), results.len()),
            }),
        }
    }

    async fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let (kind, length) = (self.socket.read_u8().await?, self.socket.read_u32().await?);
        let mut body = vec![0; length.saturating_sub(4) as usize];
        self.socket.read_exact(&mut body).await?;
        Ok((kind, body))
    }
}

/// Whether DDL has changed a prepared statement's result type. Drivers then prepare it again, so this is no anomaly.
fn is_outdated(error: &Error) -> bool {
    error.state == Some(SqlState::FEATURE_NOT_SUPPORTED) && error.text.starts_with("cached plan")
}

/// Connects to the first host of `gateway` that accepts.
pub(super) async fn dial(gateway: &Config) -> io::Result<Box<dyn Socket>> {
    let addresses = gateway.get_hostaddrs().iter().map(|address| Host::Tcp(address.to_string())).collect::<Vec<_>>();
    let (hosts, ports) = (if addresses.is_empty() { gateway.get_hosts() } else { &addresses }, gateway.get_ports());
    let mut error = io::Error::other("the address names no host");
    for (number, host) in hosts.iter().enumerate() {
        let port = ports.get(number).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        let socket = match host {
            Host::Tcp(name) => {
                let address = if name.contains(':') { format!("[{name}]:{port}") } else { format!("{name}:{port}") };
                quorate_platform::Socket::connect(address).await.map(|socket| Box::new(socket) as Box<dyn Socket>)
            }
            Host::Unix(directory) => UnixStream::connect(directory.join(format!(".s.PGSQL.{port}")))
                .await
                .map(|socket| Box::new(socket) as Box<dyn Socket>),
        };
        match socket {
            Ok(socket) => return Ok(socket),
            Err(latest) => error = latest,
        }
    }
    Err(error)
}

fn put(request: &mut Vec<u8>, kind: u8, body: &[u8]) {
    request.push(kind);
    request.extend((body.len() as u32 + 4).to_be_bytes());
    request.extend(body);
}

/// The body of a Bind message for the unnamed portal, without format codes.
fn bind(statement: &str, values: &[&str]) -> Vec<u8> {
    let mut body = format!("\0{statement}\0\0\0").into_bytes();
    body.extend((values.len() as u16).to_be_bytes());
    for value in values {
        body.extend((value.len() as u32).to_be_bytes());
        body.extend(value.as_bytes());
    }
    body.extend([0, 0]);
    body
}

/// The values of a row that are not NULL.
fn data_row(body: &[u8]) -> Option<Vec<String>> {
    let (count, mut rest) = body.split_first_chunk()?;
    let mut values = Vec::new();
    for _ in 0..u16::from_be_bytes(*count) {
        let (length, after) = rest.split_first_chunk()?;
        rest = after;
        if let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) {
            values.push(String::from_utf8_lossy(rest.split_off(..length)?).into_owned());
        }
    }
    Some(values)
}

fn error_response(body: &[u8]) -> Error {
    let text = String::from_utf8_lossy(body);
    let field = |tag: char| text.split('\0').find_map(|field| field.strip_prefix(tag));
    Error { state: field('C').map(SqlState::from_code), text: field('M').unwrap_or_default().to_owned() }
}
