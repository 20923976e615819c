//! One connection, used so that the outcome of every operation can be told. Nothing is ever sent twice.

use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, NoTls, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;

use crate::history::Outcome;

/// For an answer. Longer than a gateway waits for a replica set, so that its own verdict is heard and checked.
const PATIENCE: Duration = Duration::from_secs(12);
/// The longest pause of a client that dawdles: enough for a change of leader.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// How a statement ended that got no result. `may_commit` says whether it could have committed something: COMMIT, or a writing statement outside a
/// block. Checkers are only as good as this distinction.
pub fn outcome(state: Option<&SqlState>, may_commit: bool) -> Outcome {
    // The end of a session can fall between commit and answer.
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
    /// For people.
    pub text: String,
}

impl Failure {
    /// The workload found that there was nothing to do.
    pub fn declined(why: &str) -> Failure {
        Failure { outcome: Outcome::Refused, state: Some(SqlState::NO_DATA), text: why.to_owned() }
    }

    /// An answer that no state of the tables explains. It is an anomaly by itself.
    pub fn absurd(text: String) -> Failure {
        Failure { outcome: Outcome::Unknown, state: Some(SqlState::DATA_CORRUPTED), text }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}

async fn answer<T>(
    asked: impl Future<Output = Result<T, tokio_postgres::Error>>,
    may_commit: bool,
) -> Result<T, Failure> {
    let (state, text) = match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(error)) => match error.as_db_error() {
            Some(error) => (Some(error.code().clone()), error.message().to_owned()),
            None => (None, format!("{:#}", anyhow::Error::from(error))),
        },
        Err(_) => (None, format!("no answer in {PATIENCE:?}")),
    };
    Err(Failure { outcome: outcome(state.as_ref(), may_commit), state, text })
}

/// A session at one gateway.
pub struct Client {
    session: tokio_postgres::Client,
    _connection: AbortOnDropHandle<Result<(), tokio_postgres::Error>>,
    in_block: bool,
    statements: Vec<String>,
    dawdles: bool,
    /// How long it has dawdled so far.
    pub paused: Duration,
    /// For all its choices.
    pub rng: StdRng,
}

impl Client {
    /// Connects, and asks for a level of isolation. One that `dawdles` pauses between and in its operations.
    pub async fn connect(gateway: &Config, isolation: &str, dawdles: bool, rng: StdRng) -> Result<Client, Failure> {
        let (session, connection) = answer(gateway.connect(NoTls), false).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        answer(session.batch_execute(&format!("SET default_transaction_isolation = '{isolation}'")), false).await?;
        Ok(Client {
            session,
            _connection,
            in_block: false,
            statements: Vec::new(),
            dawdles,
            paused: Duration::ZERO,
            rng,
        })
    }

    /// Runs a statement whose columns are integers, or texts of integers and blanks. A row is all its integers; NULL adds none.
    pub async fn rows(&mut self, sql: impl Into<String>) -> Result<Vec<Vec<i64>>, Failure> {
        let sql = sql.into();
        let may_write = !sql.starts_with("SELECT");
        self.query(sql, may_write).await
    }

    /// Like [`Client::rows`], for a SELECT that calls a function that writes.
    pub async fn call(&mut self, sql: String) -> Result<Vec<Vec<i64>>, Failure> {
        self.query(sql, true).await
    }

    async fn query(&mut self, sql: String, may_write: bool) -> Result<Vec<Vec<i64>>, Failure> {
        let may_commit = !self.in_block && may_write;
        self.statements.push(sql.clone());
        let mut rows = Vec::new();
        for message in answer(self.session.simple_query(&sql), may_commit).await? {
            if let SimpleQueryMessage::Row(row) = message {
                let words = (0..row.len()).filter_map(|column| row.get(column)).flat_map(str::split_whitespace);
                let number = |word: &str| word.parse().map_err(|_| Failure::absurd(format!("{word:?} is no number")));
                rows.push(words.map(number).collect::<Result<_, _>>()?);
            }
        }
        Ok(rows)
    }

    /// The integers of all rows.
    pub async fn numbers(&mut self, sql: impl Into<String>) -> Result<Vec<i64>, Failure> {
        Ok(self.rows(sql).await?.concat())
    }

    /// The integer of an answer that must have exactly one.
    pub async fn number(&mut self, sql: impl Into<String>) -> Result<i64, Failure> {
        match self.numbers(sql).await?[..] {
            [number] => Ok(number),
            ref other => Err(Failure::absurd(format!("one number was expected, not {other:?}"))),
        }
    }

    /// Runs a statement for its effect.
    pub async fn execute(&mut self, sql: impl Into<String>) -> Result<(), Failure> {
        self.rows(sql).await.map(drop)
    }

    /// Opens a block, which ends with the operation. Of those that will only read, half say so, and so read at a cut.
    pub async fn begin(&mut self, only_reads: bool) -> Result<(), Failure> {
        self.in_block = true;
        let says_so = only_reads && self.rng.random();
        self.execute(if says_so { "BEGIN READ ONLY" } else { "BEGIN" }).await
    }

    /// A place at which a client that dawdles may pause. Busy clients all get stuck in the first moment of a fault; it takes one that comes late
    /// to ask a deposed leader, or to read under one leader and commit under the next.
    pub async fn dawdle(&mut self) {
        if self.dawdles {
            let pause = PAUSE_MAX.mul_f64(self.rng.random::<f64>().powi(2));
            self.paused += pause;
            tokio::time::sleep(pause).await;
        }
    }

    /// Ends an operation that has come to `result`: commits its block, if all is well. Gives the final result, and what was sent.
    pub async fn conclude(&mut self, mut result: Result<(), Failure>) -> (Result<(), Failure>, Vec<String>) {
        if result.is_ok() && std::mem::take(&mut self.in_block) {
            result = self.execute("COMMIT").await;
        }
        (result, std::mem::take(&mut self.statements))
    }

    /// Rolls back what has failed. Whether the session can be used further.
    pub async fn recover(&mut self, failure: &Failure) -> bool {
        let is_alive = outcome(failure.state.as_ref(), true) == Outcome::Refused;
        is_alive
            && (!std::mem::take(&mut self.in_block)
                || answer(self.session.batch_execute("ROLLBACK"), false).await.is_ok())
    }
}
