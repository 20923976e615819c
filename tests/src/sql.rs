//! A SQL client for tests: a session that fails over to another gateway, and classifies outcomes.
//!
//! Every attempt ends as *ok*, as *refused* (it certainly had no effect), or as *unknown* (it may take effect, now or
//! later). All checkers depend on this distinction, so it is made in one place, [`Failure::of`].

use std::future::Future;
use std::time::Duration;

use quorate_torture::client::outcome;
use quorate_torture::history::Outcome;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls};

/// How long a connection attempt to one gateway may take before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The connection timeout when there is no other gateway to try.
const SINGLE_GATEWAY_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why an attempt has no result.
#[derive(Debug)]
pub enum Failure {
    /// The attempt had no effect. The SQLSTATE, when the server gave one; 40001 among them.
    Refused(Option<SqlState>, String),
    /// The attempt may have had its effect: 40003, or a connection that broke before the answer.
    Unknown(String),
}

impl Failure {
    /// Classifies an error. `may_commit` is true if the failed statement could have committed something: COMMIT, or any
    /// writing statement outside a block. Inside a block, a broken connection means a rollback, since no session can
    /// commit the block any more.
    pub fn of(error: &tokio_postgres::Error, may_commit: bool) -> Failure {
        let text = match error.as_db_error() {
            Some(db) => {
                let named = db.detail().is_some_and(|detail| detail.starts_with("TT005"));
                let retry = *db.code() == SqlState::T_R_SERIALIZATION_FAILURE;
                assert!(named || !retry, "40001 comes with the operators' number of it: {db:?}");
                let detail = db.detail().unwrap_or_default();
                let suffix = match db.constraint() {
                    Some(name) => format!(" [{name}] {detail}"),
                    // The detail names the key of the conflict, without which a rare failure cannot be explained.
                    None if retry => format!(" ({detail})"),
                    None => String::new(),
                };
                format!("{} {}{suffix}", db.code().code(), db.message())
            }
            None => format!("{error:?}"),
        };
        match outcome(error.code(), may_commit) {
            Outcome::Unknown => Failure::Unknown(text),
            _ => Failure::Refused(error.code().cloned(), text),
        }
    }

    /// Whether the error is a serialization failure, after which the transaction should be retried.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Failure::Refused(Some(code), _) if *code == SqlState::T_R_SERIALIZATION_FAILURE)
    }

    /// The SQLSTATE of a refusal by the server.
    pub fn code(&self) -> Option<&str> {
        match self {
            Failure::Refused(Some(code), _) => Some(code.code()),
            _ => None,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Refused(_, text) => write!(f, "refused: {text}"),
            Failure::Unknown(text) => write!(f, "unknown: {text}"),
        }
    }
}

impl std::error::Error for Failure {}

/// The addresses of a grid's gateways.
#[derive(Clone, Debug)]
pub struct Gateways {
    /// SQL ports on 127.0.0.1.
    pub ports: Vec<u16>,
    /// Database to connect to.
    pub database: String,
}

impl Gateways {
    /// A session that prefers the gateway with this index, and takes the next ones when it is gone.
    pub fn session(&self, preferred: usize) -> Session {
        let mut gateways = self.clone();
        let length = gateways.ports.len();
        gateways.ports.rotate_left(preferred % length);
        Session { gateways, connection: None }
    }

    /// A session that uses the gateway with this index and no other.
    pub fn only(&self, index: usize) -> Session {
        Session {
            gateways: Gateways { ports: vec![self.ports[index]], database: self.database.clone() },
            connection: None,
        }
    }
}

/// The password of all roles in the tests.
pub const PASSWORD: &str = "Open-Sesame-7";

/// A client with one connection at a time, opened when it is needed.
#[derive(Debug)]
pub struct Session {
    gateways: Gateways,
    connection: Option<Connection>,
}

#[derive(Debug)]
struct Connection {
    client: Client,
    driver: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Session {
    /// The connection, made to the first gateway that answers if there is none that works.
    pub async fn client(&mut self) -> Result<&mut Client, Failure> {
        if self.connection.as_ref().is_none_or(|connection| connection.client.is_closed()) {
            self.connection = None;
            self.connection = Some(self.connect().await?);
        }
        Ok(&mut self.connection.as_mut().expect("it was just set").client)
    }

    /// Tries the gateways in turn, once each.
    async fn connect(&self) -> Result<Connection, Failure> {
        let mut reasons = Vec::new();
        let limit = if self.gateways.ports.len() == 1 { SINGLE_GATEWAY_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        for port in &self.gateways.ports {
            let mut config = Config::new();
            config.host("127.0.0.1").port(*port).user("quorate").password(PASSWORD).dbname(&self.gateways.database);
            match tokio::time::timeout(limit, config.connect(NoTls)).await {
                Ok(Ok((client, connection))) => {
                    let driver = tokio::spawn(async move {
                        // The error, if any, reaches the client with its next statement.
                        connection.await.ok();
                    });
                    return Ok(Connection { client, driver });
                }
                Ok(Err(error)) => match error.as_db_error() {
                    Some(db) => reasons
                        .push((Some(db.code().clone()), format!("port {port}: {} {}", db.code().code(), db.message()))),
                    None => reasons.push((None, format!("port {port}: {error}"))),
                },
                Err(_) => reasons.push((None, format!("port {port}: no answer in {limit:?}"))),
            }
        }
        let code = reasons.iter().find_map(|(code, _)| code.clone());
        Err(Failure::Refused(code, reasons.into_iter().map(|(_, reason)| reason).collect::<Vec<_>>().join("; ")))
    }

    /// Drops the connection, whatever its state.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Runs one or several statements by the simple protocol, for their effect.
    pub async fn batch(&mut self, sql: &str) -> Result<(), Failure> {
        let result = self.client().await?.batch_execute(sql).await;
        result.map_err(|error| Failure::of(&error, true))
    }

    /// Runs one query by the simple protocol and gives its rows as text; NULL is `None`.
    pub async fn rows(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>, Failure> {
        let result = self.client().await?.simple_query(sql).await;
        let messages = result.map_err(|error| Failure::of(&error, true))?;
        Ok(messages
            .into_iter()
            .filter_map(|message| match message {
                tokio_postgres::SimpleQueryMessage::Row(row) => {
                    Some((0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect())
                }
                _ => None,
            })
            .collect())
    }

    /// The single value of a query, as text.
    ///
    /// # Panics
    /// If the result is not exactly one row and column, or is NULL.
    pub async fn value(&mut self, sql: &str) -> Result<String, Failure> {
        let mut rows = self.rows(sql).await?;
        assert!(rows.len() == 1 && rows[0].len() == 1, "{sql}: expected one value, got {rows:?}");
        Ok(rows.remove(0).remove(0).unwrap_or_else(|| panic!("{sql}: the value is NULL")))
    }

    /// The single value of a query, as a number.
    pub async fn number(&mut self, sql: &str) -> Result<i64, Failure> {
        let value = self.value(sql).await?;
        Ok(value.parse().unwrap_or_else(|_| panic!("{sql}: {value} is no whole number")))
    }

    /// The SQLSTATE with which a statement is refused.
    ///
    /// # Panics
    /// When it succeeds, or ends without a SQLSTATE.
    pub async fn refused(&mut self, sql: &str) -> String {
        match self.batch(sql).await {
            Ok(()) => panic!("{sql}: succeeded"),
            Err(failure) => failure.code().unwrap_or_else(|| panic!("{sql}: {failure}")).to_owned(),
        }
    }
}

/// Retries an attempt while it is refused with 40001 or finds no gateway. Returns the first other outcome, or the last
/// one when `limit` has passed.
pub async fn with_retries<T, A, F>(limit: Duration, mut attempt: A) -> Result<T, Failure>
where
    A: FnMut() -> F,
    F: Future<Output = Result<T, Failure>>,
{
    let start = std::time::Instant::now();
    loop {
        match attempt().await {
            Err(failure @ Failure::Refused(..)) if start.elapsed() < limit => {
                if !failure.is_retryable()
                    && failure.code().is_some_and(|code| !code.starts_with("57P") && code != "58000")
                {
                    return Err(failure);
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            other => return other,
        }
    }
}
