//! One connection, which classifies the outcome of every operation. No statement is ever sent twice.

mod extended;
mod parameters;

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;

use crate::history::Outcome;

/// The response timeout. Longer than a gateway waits for a replica set, so that the gateway's own error is received and
/// checked.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);
/// The longest pause of a slow client: enough for a change of leader.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The outcome of a failed statement. `may_commit` is true if it could have committed something: COMMIT, or a writing
/// statement outside a block. All checkers depend on this distinction.
pub fn outcome(state: Option<&SqlState>, may_commit: bool) -> Outcome {
    // A session can end between the commit and its response.
    let is_cut_off = state.is_none_or(|state| state.code().starts_with("57P") || state.code().starts_with("08"));
    if state == Some(&SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN) || (may_commit && is_cut_off) {
        Outcome::Unknown
    } else {
        Outcome::Refused
    }
}

/// Why an operation was not acknowledged.
#[derive(Debug)]
pub struct Failure {
    /// Never `Ok`.
    pub outcome: Outcome,
    /// If the server gave one.
    pub state: Option<SqlState>,
    /// A human-readable message.
    pub text: String,
}

impl Failure {
    /// The workload found that there was nothing to do.
    pub fn declined(why: &str) -> Failure {
        Failure { outcome: Outcome::Refused, state: Some(SqlState::NO_DATA), text: why.to_owned() }
    }

    /// A result that no state of the tables explains. It is an anomaly by itself.
    pub fn impossible_result(text: String) -> Failure {
        Failure { outcome: Outcome::Unknown, state: Some(SqlState::DATA_CORRUPTED), text }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}

/// An error of the server, or without a SQLSTATE of the connection.
struct Error {
    state: Option<SqlState>,
    text: String,
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Error {
        Error { state: None, text: format!("{error:#}") }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        anyhow::Error::from(error).into()
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        match error.as_db_error() {
            Some(error) => Error { state: Some(error.code().clone()), text: error.message().to_owned() },
            None => anyhow::Error::from(error).into(),
        }
    }
}

async fn await_response<T>(
    asked: impl Future<Output = Result<T, impl Into<Error>>>,
    may_commit: bool,
) -> Result<T, Failure> {
    let Error { state, text } = match tokio::time::timeout(RESPONSE_TIMEOUT, asked).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(error)) => error.into(),
        Err(_) => Error { state: None, text: format!("no answer in {RESPONSE_TIMEOUT:?}") },
    };
    Err(Failure { outcome: outcome(state.as_ref(), may_commit), state, text })
}

/// How a client sends its statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Protocol {
    /// Simple queries with literals
    Simple,
    /// Named prepared statements with parameters, one at a time
    Prepared,
    /// Prepared statements, several before one Sync
    Pipelined,
}

/// The rows of a result, without their NULL values.
type TextRows = Vec<Vec<String>>;

/// The rows of a result, each as all the integers in its values.
pub type Rows = Vec<Vec<i64>>;

enum Session {
    Simple { client: tokio_postgres::Client, _connection: AbortOnDropHandle<Result<(), tokio_postgres::Error>> },
    Extended(extended::Connection),
}

impl Session {
    async fn open(gateway: &Config, protocol: Protocol) -> Result<Session, Error> {
        if protocol != Protocol::Simple {
            return extended::Connection::open(gateway).await.map(Session::Extended);
        }
        let (client, connection) = gateway.connect_raw(extended::dial(gateway).await?, NoTls).await?;
        Ok(Session::Simple { client, _connection: AbortOnDropHandle::new(tokio::spawn(connection)) })
    }

    /// Returns one result for each statement.
    async fn run(&mut self, statements: &[String]) -> Result<Vec<TextRows>, Error> {
        let client = match self {
            Session::Simple { client, .. } => client,
            Session::Extended(connection) => return connection.run(statements).await,
        };
        let values = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).filter_map(|column| row.get(column)).map(str::to_owned).collect())
            }
            _ => None,
        };
        let mut results = Vec::new();
        for sql in statements {
            results.push(client.simple_query(sql).await?.iter().filter_map(values).collect());
        }
        Ok(results)
    }
}

fn integers(rows: &TextRows) -> Result<Rows, Failure> {
    let number = |word: &str| word.parse().map_err(|_| Failure::impossible_result(format!("{word:?} is no number")));
    rows.iter().map(|row| row.iter().flat_map(|value| value.split_whitespace()).map(number).collect()).collect()
}

/// A session at one gateway.
pub struct Client {
    session: Session,
    in_block: bool,
    /// A BEGIN that goes out in one pipeline with the next statement.
    unsent: Option<String>,
    statements: Vec<String>,
    is_slow: bool,
    /// How it sends its statements.
    pub protocol: Protocol,
    /// The total length of its deliberate pauses.
    pub paused: Duration,
    /// The source of all its random choices.
    pub rng: StdRng,
}

impl Client {
    /// The statements that choose an isolation level, as SQL spells it, and whether reads rely on the leader's lease.
    pub fn settings(isolation: &str, leader_lease: bool) -> Vec<String> {
        let lease = leader_lease.then(|| "SET quorate.leader_lease = on".to_owned());
        [format!("SET default_transaction_isolation = '{isolation}'")].into_iter().chain(lease).collect()
    }

    /// Connects, and runs the `SET` statements. A client that `is_slow` pauses between and within its operations.
    pub async fn connect(
        gateway: &Config,
        settings: &[String],
        protocol: Protocol,
        is_slow: bool,
        rng: StdRng,
    ) -> Result<Client, Failure> {
        let mut session = await_response(Session::open(gateway, protocol), false).await?;
        await_response(session.run(settings), false).await?;
        let (statements, paused) = (Vec::new(), Duration::ZERO);
        Ok(Client { session, in_block: false, unsent: None, statements, is_slow, protocol, paused, rng })
    }

    /// Runs a statement whose columns are integers, or texts of integers and blanks. A row is all its integers; NULL
    /// adds none.
    pub async fn rows(&mut self, sql: impl Into<String>) -> Result<Rows, Failure> {
        Ok(self.batch(vec![sql.into()]).await?.concat())
    }

    /// Like [`Client::rows`], for a SELECT that calls a function that writes.
    pub async fn call(&mut self, sql: String) -> Result<Rows, Failure> {
        Ok(self.send(vec![sql], true).await?.concat())
    }

    /// Runs statements in one transaction, and returns the rows of each. A pipelining client sends them together, and
    /// outside a block they are an implicit transaction. Other clients open a block if they need one.
    pub async fn batch(&mut self, statements: Vec<String>) -> Result<Vec<Rows>, Failure> {
        let may_write = statements.iter().any(|sql| !sql.starts_with("SELECT"));
        if self.protocol == Protocol::Pipelined {
            return self.send(statements, may_write).await;
        }
        if statements.len() > 1 && !self.in_block {
            self.begin(!may_write).await?;
        }
        let mut results = Vec::new();
        for sql in statements {
            results.extend(self.send(vec![sql], may_write).await?);
        }
        Ok(results)
    }

    async fn send(&mut self, statements: Vec<String>, may_write: bool) -> Result<Vec<Rows>, Failure> {
        let begins = usize::from(self.unsent.is_some());
        let statements: Vec<String> = self.unsent.take().into_iter().chain(statements).collect();
        self.statements.extend_from_slice(&statements);
        let results = await_response(self.session.run(&statements), !self.in_block && may_write).await?;
        results[begins..].iter().map(integers).collect()
    }

    /// The integers of all rows.
    pub async fn numbers(&mut self, sql: impl Into<String>) -> Result<Vec<i64>, Failure> {
        Ok(self.rows(sql).await?.concat())
    }

    /// The values of all rows of a query outside any operation.
    pub async fn texts(&mut self, sql: &str) -> Result<Vec<String>, Failure> {
        Ok(await_response(self.session.run(&[sql.to_owned()]), false).await?.concat().concat())
    }

    /// The integer of an answer that must have exactly one.
    pub async fn number(&mut self, sql: impl Into<String>) -> Result<i64, Failure> {
        match self.numbers(sql).await?[..] {
            [number] => Ok(number),
            ref other => Err(Failure::impossible_result(format!("one number was expected, not {other:?}"))),
        }
    }

    /// Runs a statement for its effect.
    pub async fn execute(&mut self, sql: impl Into<String>) -> Result<(), Failure> {
        self.rows(sql).await.map(drop)
    }

    /// Opens a block, which ends with the operation. Half of the blocks that only read are declared READ ONLY, and so
    /// use a global snapshot. Returns whether this one is.
    pub async fn begin(&mut self, only_reads: bool) -> Result<bool, Failure> {
        self.in_block = true;
        let says_so = only_reads && self.rng.random();
        let sql = if says_so { "BEGIN READ ONLY" } else { "BEGIN" }.to_owned();
        match self.protocol {
            Protocol::Pipelined => self.unsent = Some(sql),
            Protocol::Simple | Protocol::Prepared => drop(self.send(vec![sql], false).await?),
        }
        Ok(says_so)
    }

    /// A point at which a slow client may pause. Busy clients all block in the first moment of a fault. Only a late one
    /// sends a request to a deposed leader, or reads under one leader and commits under the next.
    pub async fn maybe_pause(&mut self) {
        if self.is_slow {
            let pause = PAUSE_MAX.mul_f64(self.rng.random::<f64>().powi(2));
            self.paused += pause;
            tokio::time::sleep(pause).await;
        }
    }

    /// Ends an operation with `result`, and commits its block if that is a success. Returns the final result, and the
    /// statements that were sent.
    pub async fn finish_operation(&mut self, mut result: Result<(), Failure>) -> (Result<(), Failure>, Vec<String>) {
        if result.is_ok() && std::mem::take(&mut self.in_block) {
            result = self.execute("COMMIT").await;
        }
        (result, std::mem::take(&mut self.statements))
    }

    /// Rolls back after a failure. Returns whether the session is still usable.
    pub async fn recover(&mut self, failure: &Failure) -> bool {
        let is_alive = outcome(failure.state.as_ref(), true) == Outcome::Refused;
        self.unsent = None;
        is_alive
            && (!std::mem::take(&mut self.in_block)
                || await_response(self.session.run(&["ROLLBACK".to_owned()]), false).await.is_ok())
    }
}
