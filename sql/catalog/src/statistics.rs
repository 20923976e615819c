//! The activity of one gateway's sessions: each session's current statement, and totals by statement and by table.
//!
//! The statistics are only in memory, and restart with the process. Times are measured by the monotonic clock, and
//! converted to timestamps on request.

pub mod advice;
pub mod traces;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use quorate_budget::{Charge, Usage};
use serde::{Deserialize, Serialize};

use crate::parse::Source;
use crate::value::timestamp_from_system;

/// The most statements for which a gateway keeps totals in one database. The least called ones are evicted.
const STATEMENTS_MAX: usize = 2000;

/// A session's state in `pg_stat_activity`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    #[default]
    Idle,
    Active,
    InTransaction,
    Aborted,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            State::Idle => "idle",
            State::Active => "active",
            State::InTransaction => "idle in transaction",
            State::Aborted => "idle in transaction (aborted)",
        }
    }
}

/// A statement that is running, or ran last.
struct CurrentStatement {
    source: Arc<Source>,
    began: Instant,
    /// The counters to add it to; `None` once it has been counted.
    counters: Option<Arc<Counters>>,
    /// The client is fetching more of its rows, which does not count as another call.
    is_resumed: bool,
    progress: Option<Progress>,
}

/// The activity of one session.
pub struct Activity {
    pub client: Option<SocketAddr>,
    /// `None` if the connection is not encrypted.
    pub tls: Option<TlsConnection>,
    pub application_name: String,
    /// By the ids of tables, and of indexes, of which only scans are counted.
    pub tables: BTreeMap<u32, TableCounters>,
    pub database: DatabaseCounters,
    account: Charge,
    began: Instant,
    state: (State, Instant),
    transaction_began: Option<Instant>,
    statement: Option<CurrentStatement>,
}

/// An [`Activity`] as it is sent to other sessions. Times are `timestamptz` values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionActivity {
    pub process_id: i32,
    pub user: String,
    pub client: Option<SocketAddr>,
    pub application_name: String,
    pub began: i64,
    pub transaction_began: Option<i64>,
    pub statement_began: Option<i64>,
    pub state: (State, i64),
    pub text: String,
    pub memory: u64,
    pub spilled: u64,
    pub cpu_time: Duration,
    /// The OID and name of its database, if the sessions of several are listed. The receiver adds it.
    #[serde(skip)]
    pub database: Option<(u32, String)>,
}

/// The encryption of a client's connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TlsConnection {
    pub version: String,
    pub cipher: String,
    pub bits: u16,
    /// The common names of the client's certificate and of its authority, if the client presented one.
    pub certificate: Option<(String, String)>,
}

/// A row of `pg_stat_ssl`, as it is sent to other sessions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionEncryption {
    pub process_id: i32,
    pub user: String,
    pub tls: Option<TlsConnection>,
}

/// How far a COPY has come.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The id of its table; 0 for the COPY of a query.
    pub table: u32,
    /// Whether it is a COPY FROM.
    pub is_load: bool,
    /// The bytes of data that were received or sent.
    pub bytes: u64,
    pub rows: u64,
    /// The rows that its WHERE condition has left out.
    pub excluded_rows: u64,
}

/// How far a statement has come that rewrites or indexes a table while its writers wait.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RewriteProgress {
    pub table: u32,
    /// 0 if the table has no statistics.
    pub estimated_rows: u64,
    pub rows_read: u64,
    pub rows_written: u64,
    pub elapsed: Duration,
}

/// The reason for an index build that blocks writers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum IndexCommand {
    Create,
    /// With the index's id.
    Reindex(u32),
}

/// The progress of work that ends with its statement. Online builds outlive their session, and store theirs instead.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Progress {
    Copy(CopyProgress),
    Rewrite(RewriteProgress),
    /// A row counts as written once its entries are.
    IndexBuild(IndexCommand, RewriteProgress),
}

/// A session's [`Progress`], as it is sent to other sessions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SessionProgress {
    pub process_id: i32,
    pub user: String,
    pub progress: Progress,
}

/// A statement that exceeded the threshold of the slow statement log.
#[derive(Clone, Debug)]
pub struct SlowStatement {
    /// Without its constants.
    pub text: String,
    /// From its beginning to its last row.
    pub duration: Duration,
    /// The rows returned or changed.
    pub rows: u64,
    /// The resources that its session held at the end, and those that the statement consumed.
    pub usage: Usage,
}

impl Activity {
    /// Creates the activity of the session that this thread is working for.
    #[expect(clippy::new_without_default, reason = "it reads the clock and the thread's memory account")]
    pub fn new() -> Activity {
        let now = Instant::now();
        Activity {
            client: None,
            tls: None,
            application_name: String::new(),
            tables: BTreeMap::new(),
            database: DatabaseCounters { sessions: 1, ..DatabaseCounters::default() },
            account: Charge::current(),
            began: now,
            state: (State::Idle, now),
            transaction_began: None,
            statement: None,
        }
    }

    pub fn begin_statement(&mut self, source: Arc<Source>, counters: Arc<Counters>, is_resumed: bool) {
        let began = Instant::now();
        self.account.begin_statement();
        self.state = (State::Active, began);
        self.transaction_began.get_or_insert(began);
        self.statement = Some(CurrentStatement { source, began, counters: Some(counters), is_resumed, progress: None });
    }

    /// Records the progress of the running statement.
    pub fn set_progress(&mut self, progress: Option<Progress>) {
        if let Some(statement) = &mut self.statement {
            statement.progress = progress;
        }
    }

    /// `None` once the statement has ended.
    pub fn progress(&self) -> Option<Progress> {
        self.statement.as_ref().filter(|it| it.counters.is_some())?.progress
    }

    /// Counts the statement, unless that was done. Without `rows` it has failed.
    pub fn end_statement(&mut self, rows: Option<u64>, slow: Duration) -> Option<SlowStatement> {
        let statement = self.statement.as_mut()?;
        let (counters, now, usage) = (statement.counters.take()?, Instant::now(), self.account.usage());
        let duration = now - statement.began;
        self.state.1 = now;
        counters.add(duration, rows, usage, statement.is_resumed);
        self.database.spilled += usage.spilled;
        self.database.active += duration;
        (duration >= slow).then(|| SlowStatement {
            text: counters.text.clone(),
            duration,
            rows: rows.unwrap_or(0),
            usage,
        })
    }

    /// Records that the session is waiting for its client.
    pub fn set_idle(&mut self, state: State) {
        self.state.0 = state;
        if state == State::Idle {
            self.transaction_began = None;
            self.account.end_transaction();
        }
    }

    pub fn snapshot(&self, process_id: i32, user: &str) -> SessionActivity {
        let (now, usage) = (SystemTime::now(), self.account.usage());
        let moment = |at: Instant| timestamp_from_system(now - at.elapsed());
        SessionActivity {
            process_id,
            user: user.to_owned(),
            client: self.client,
            application_name: self.application_name.clone(),
            began: moment(self.began),
            transaction_began: self.transaction_began.map(moment),
            statement_began: self.statement.as_ref().map(|statement| moment(statement.began)),
            state: (self.state.0, moment(self.state.1)),
            text: self.text().unwrap_or_default().to_owned(),
            memory: usage.memory,
            spilled: usage.spilled,
            cpu_time: usage.cpu_time,
            database: None,
        }
    }

    /// The statement that is running.
    pub fn running(&self) -> Option<Arc<Source>> {
        self.statement.as_ref().filter(|it| it.counters.is_some()).map(|statement| statement.source.clone())
    }

    /// The statement that is running or ran last.
    pub fn text(&self) -> Option<&str> {
        self.statement.as_ref().map(|statement| statement.source.text())
    }

    /// The statement that is running or ran last, without its constants.
    pub fn normalised(&self) -> String {
        self.statement.as_ref().map(|statement| statement.source.normalised()).unwrap_or_default()
    }
}

/// The counters of `pg_stat_database`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DatabaseCounters {
    pub sessions: u64,
    pub commits: u64,
    pub rollbacks: u64,
    /// Bytes written to temporary files.
    pub spilled: u64,
    /// The time of all statements.
    pub active: Duration,
}

impl std::ops::AddAssign for DatabaseCounters {
    fn add_assign(&mut self, more: DatabaseCounters) {
        self.sessions += more.sessions;
        self.commits += more.commits;
        self.rollbacks += more.rollbacks;
        self.spilled += more.spilled;
        self.active += more.active;
    }
}

/// The accesses to a table, whether or not their transactions committed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct TableCounters {
    pub scans: u64,
    /// Reads by key, by key range, or through an index.
    pub lookups: u64,
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

impl std::ops::AddAssign for TableCounters {
    fn add_assign(&mut self, more: TableCounters) {
        self.scans += more.scans;
        self.lookups += more.lookups;
        self.inserted += more.inserted;
        self.updated += more.updated;
        self.deleted += more.deleted;
    }
}

/// The totals of all runs of a statement by one user. Times are nanoseconds.
#[derive(Debug, Default)]
pub struct Counters {
    text: String,
    calls: AtomicU64,
    failures: AtomicU64,
    rows: AtomicU64,
    time: AtomicU64,
    max_time: AtomicU64,
    cpu_time: AtomicU64,
    spilled: AtomicU64,
    requests: AtomicU64,
    two_phase_commits: AtomicU64,
}

/// The work that all runs of a statement, failed ones too, have asked of the replica sets.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RequestCounts {
    pub requests: u64,
    pub two_phase_commits: u64,
}

/// A statement's totals as they are sent to other sessions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StatementStats {
    pub user: String,
    pub text: String,
    /// Only successful runs count for the calls and their time, as in PostgreSQL.
    pub calls: u64,
    pub time: Duration,
    pub max_time: Duration,
    pub rows: u64,
    pub failures: u64,
    /// The CPU time of all runs, failed ones included.
    pub cpu_time: Duration,
    pub spilled: u64,
    /// `None` below feature level 4. It is sent beside the rest, whose format older releases read.
    #[serde(skip)]
    pub requests: Option<RequestCounts>,
}

impl StatementStats {
    pub fn add(&mut self, more: &StatementStats) {
        self.calls += more.calls;
        self.time += more.time;
        self.max_time = self.max_time.max(more.max_time);
        self.rows += more.rows;
        self.failures += more.failures;
        self.cpu_time += more.cpu_time;
        self.spilled += more.spilled;
        if let (Some(sum), Some(more)) = (&mut self.requests, more.requests) {
            sum.requests += more.requests;
            sum.two_phase_commits += more.two_phase_commits;
        }
    }
}

impl Counters {
    fn add(&self, duration: Duration, rows: Option<u64>, usage: Usage, is_resumed: bool) {
        let add = |counter: &AtomicU64, more: u64| {
            if more > 0 {
                counter.fetch_add(more, Relaxed);
            }
        };
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(0);
        add(&self.cpu_time, nanos(usage.cpu_time));
        add(&self.spilled, usage.spilled);
        add(&self.requests, usage.requests.into());
        add(&self.two_phase_commits, usage.two_phase_commits.into());
        let Some(rows) = rows else { return add(&self.failures, 1) };
        add(&self.calls, (!is_resumed).into());
        add(&self.rows, rows);
        add(&self.time, nanos(duration));
        if nanos(duration) > self.max_time.load(Relaxed) {
            self.max_time.fetch_max(nanos(duration), Relaxed);
        }
    }
}

/// By user and fingerprint.
type CountersByStatement = HashMap<(Arc<str>, u64), Arc<Counters>>;

/// The statement statistics of a gateway.
#[derive(Default)]
pub struct Statements(Mutex<CountersByStatement>);

impl Statements {
    fn all(&self) -> MutexGuard<'_, CountersByStatement> {
        self.0.lock()
    }

    /// The counters of a statement.
    pub fn counters_for(&self, user: &Arc<str>, source: &Source) -> Arc<Counters> {
        let key = (user.clone(), source.fingerprint);
        if let Some(known) = self.all().get(&key) {
            return known.clone();
        }
        let new = Arc::new(Counters { text: source.normalised(), ..Counters::default() });
        let mut all = self.all();
        if all.len() >= STATEMENTS_MAX {
            // Evicts a quarter at once, so that this is rare. Counters that a session still references go last.
            let worth = |counters: &Arc<Counters>| (Arc::strong_count(counters) > 1, counters.calls.load(Relaxed));
            let mut keys: Vec<_> = all.iter().map(|(key, counters)| (worth(counters), key.clone())).collect();
            keys.select_nth_unstable(STATEMENTS_MAX / 4).0.iter().for_each(|(_, key)| drop(all.remove(key)));
        }
        all.entry(key).or_insert(new).clone()
    }

    pub fn snapshot(&self) -> Vec<StatementStats> {
        let time = |nanos: &AtomicU64| Duration::from_nanos(nanos.load(Relaxed));
        let shown = |((user, _), counters): (&(Arc<str>, u64), &Arc<Counters>)| StatementStats {
            user: user.to_string(),
            text: counters.text.clone(),
            calls: counters.calls.load(Relaxed),
            time: time(&counters.time),
            max_time: time(&counters.max_time),
            rows: counters.rows.load(Relaxed),
            failures: counters.failures.load(Relaxed),
            cpu_time: time(&counters.cpu_time),
            spilled: counters.spilled.load(Relaxed),
            requests: Some(RequestCounts {
                requests: counters.requests.load(Relaxed),
                two_phase_commits: counters.two_phase_commits.load(Relaxed),
            }),
        };
        self.all().iter().map(shown).filter(|counters| counters.calls + counters.failures > 0).collect()
    }

    /// In place, since sessions keep the counters of their statements.
    pub fn reset(&self) {
        for counters in self.all().values() {
            let Counters {
                text: _,
                calls,
                failures,
                rows,
                time,
                max_time: longest,
                cpu_time: processor,
                spilled,
                requests,
                two_phase_commits,
            } = &**counters;
            [calls, failures, rows, time, longest, processor, spilled, requests, two_phase_commits]
                .iter()
                .for_each(|sum| sum.store(0, Relaxed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn statement_counters_are_bounded_and_frequent_statements_stay() {
        let (statements, user) = (Statements::default(), Arc::from("ann"));
        let run = |text: &str| {
            let counters = statements.counters_for(&user, &parse(text).expect("parses")[0].source);
            counters.add(Duration::from_millis(1), Some(1), Usage::default(), false);
        };
        for n in 0..2 * STATEMENTS_MAX {
            run(&format!("SELECT {n}"));
            run(&format!("SELECT column{n}"));
        }
        let shown = statements.snapshot();
        assert!(shown.len() <= STATEMENTS_MAX);
        assert_eq!(
            shown.iter().find(|counters| counters.text == "SELECT $1").map(|counters| counters.calls),
            Some(4000)
        );
    }
}
