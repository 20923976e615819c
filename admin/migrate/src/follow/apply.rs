//! Applies the source's stream of changes to the following database.
//!
//! Each target transaction has one or more whole source transactions, and records the position behind them. The source
//! is told a position only after that has been committed. After any failure all connections are dropped, and the
//! stream starts again at the recorded position, which also settles a commit whose outcome was unknown.
//!
//! The changes of a stale table are dropped, because `recopy` replaces its rows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_replication::pgoutput::{Message, Relation};
use quorate_replication::stream::Downstream;
use quorate_replication::{Lsn, Malformed};

use super::Migration;
use super::batch::Batch;
use super::catalog::Catalog;
use super::publisher::Publisher;
use super::state::{self, State};
use super::stream::Changes;
use crate::error::Error;
use crate::session::{Session, identifier};
use crate::terminal::{pluralize, print_line};

/// Changes are written once their messages have this size.
const BATCH_BYTES: usize = 2 << 20;
/// Source transactions are collected for this long before they are committed together.
const BATCH_TIME: Duration = Duration::from_millis(200);
/// WAL without changes to apply is confirmed at this interval, and the lag is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a failure is retried if nothing is applied meanwhile.
const OUTAGE_MAX: Duration = Duration::from_secs(900);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// At the end of a source transaction, once a connection has worked for this long.
    After(Duration),
    /// Once exactly the transactions that commit before this position are applied.
    At(Lsn),
}

pub(super) struct Applier<'a> {
    migration: &'a Migration<'a>,
    state: &'a State,
    /// The number under which it may write.
    run: String,
    stream: Option<Stream>,
}

/// The connections of one attempt, and the changes that it has not committed.
struct Stream {
    changes: Changes,
    publisher: Publisher,
    target: Session,
    /// The target's tables.
    tables: Catalog,
    /// `None` for a table whose changes are dropped.
    batches: BTreeMap<u32, Option<Batch>>,
    batch_bytes: usize,
    is_in_source_transaction: bool,
    /// The start of the target's transaction.
    began: Option<Instant>,
    /// All transactions before this position have been received.
    received: Lsn,
    committed: Lsn,
    /// The commit time of the last transaction since the last report, and their number.
    progress: Option<(i64, u64)>,
    reported: Instant,
}

impl<'a> Applier<'a> {
    pub(super) fn new(migration: &'a Migration<'a>, state: &'a State, run: String) -> Applier<'a> {
        Applier { migration, state, run, stream: None }
    }

    /// Applies changes, and retries after temporary failures. If it is dropped midway, the next call reconnects.
    pub(super) async fn run(&mut self, stop: Stop) -> Result<(), Error> {
        self.stream = Some(self.run_stream(stop).await?);
        Ok(())
    }

    async fn run_stream(&mut self, stop: Stop) -> Result<Stream, Error> {
        let (mut failing_since, mut shown) = (None, String::new());
        loop {
            let connected = match self.stream.take() {
                Some(stream) => Ok(stream),
                None => self.connect().await,
            };
            let error = match connected {
                Ok(mut stream) => {
                    let start = stream.committed;
                    let Err(error) = stream.run(stop, self.state, &self.run).await else {
                        return Ok(stream);
                    };
                    failing_since = failing_since.filter(|_| stream.committed == start);
                    error
                }
                Err(error) => error,
            };
            if !error.is_temporary() || failing_since.get_or_insert_with(Instant::now).elapsed() > OUTAGE_MAX {
                return Err(error);
            }
            if shown != error.to_string() {
                shown = error.to_string();
                print_line(&format!("  Reconnecting: {shown}"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Applies the last changes, and leaves the target. Returns the stream, which stands at `stop`.
    pub(super) async fn finish(mut self, stop: Lsn) -> Result<Changes, Error> {
        let stream = self.run_stream(Stop::At(stop)).await?;
        tokio::join!(stream.publisher.close(), stream.target.close());
        Ok(stream.changes)
    }

    async fn connect(&self) -> Result<Stream, Error> {
        let ((from, side), mut target) = (self.migration.publisher(), self.migration.connect_to_apply().await?);
        let position = state::position(&mut target, &self.run).await?;
        let tables = Catalog::read(&mut target).await?;
        target.use_default_search_path().await?;
        let mut publisher = Publisher::open(from, side, self.state.slot.clone()).await?;
        let changes = Changes::open((from, side), &mut publisher, position).await?;
        Ok(Stream {
            changes,
            publisher,
            target,
            tables,
            batches: BTreeMap::new(),
            batch_bytes: 0,
            is_in_source_transaction: false,
            began: None,
            received: position,
            committed: position,
            progress: None,
            reported: Instant::now(),
        })
    }
}

impl Stream {
    async fn run(&mut self, stop: Stop, state: &State, run: &str) -> Result<(), Error> {
        let is_beyond = |position| matches!(stop, Stop::At(stop) if position >= stop);
        let started = Instant::now();
        loop {
            if !self.is_in_source_transaction {
                if is_beyond(self.received) || matches!(stop, Stop::After(time) if started.elapsed() >= time) {
                    return self.commit(run).await;
                }
                let is_report_due = self.reported.elapsed() >= REPORT_INTERVAL;
                if is_report_due || self.began.is_some_and(|began| began.elapsed() >= BATCH_TIME) {
                    self.commit(run).await?;
                }
                if is_report_due {
                    self.report().await?;
                }
            }
            match self.changes.next().await? {
                Some(Downstream::Keepalive { sent, .. }) if !self.is_in_source_transaction => {
                    self.received = self.received.max(sent);
                }
                Some(Downstream::Data(position, data)) => match Message::decode(data.clone())? {
                    Message::Begin { commit, .. } if is_beyond(commit) => {
                        self.changes.put_back(Downstream::Data(position, data));
                        return self.commit(run).await;
                    }
                    message => {
                        self.batch_bytes += data.len();
                        self.apply(message, state).await?;
                    }
                },
                Some(Downstream::Keepalive { .. }) | None => {}
            }
        }
    }

    async fn apply(&mut self, message: Message, state: &State) -> Result<(), Error> {
        match message {
            Message::Type { .. } | Message::Logical { .. } | Message::Origin { .. } => {}
            Message::Begin { .. } => {
                self.is_in_source_transaction = true;
                self.begin().await?;
            }
            Message::Commit { end, time, .. } => {
                (self.is_in_source_transaction, self.received) = (false, self.received.max(end));
                self.progress = Some((time, self.progress.map_or(1, |(_, count)| count + 1)));
            }
            Message::Relation(relation) => {
                let is_followed = state.is_followed(&relation.oid.to_string());
                let batch = is_followed.then(|| batch_for(&relation, state, &self.tables)).transpose()?;
                // The replica identity may have changed.
                if let Some(mut earlier) = self.batches.insert(relation.oid, batch).flatten() {
                    earlier.flush(&mut self.target).await?;
                }
            }
            Message::Change { relation, change, .. } => {
                if let Some(batch) = self.batches.get_mut(&relation).ok_or(Malformed)? {
                    batch.add(change)?;
                }
                if self.batch_bytes >= BATCH_BYTES {
                    self.flush().await?;
                }
            }
            Message::Truncate { relations, .. } => self.truncate(&relations).await?,
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<(), Error> {
        if self.began.is_none() {
            // A batch may end in the middle of a source statement.
            self.target.query("BEGIN; SET CONSTRAINTS ALL DEFERRED").await?;
            self.began = Some(Instant::now());
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        for batch in self.batches.values_mut().flatten() {
            batch.flush(&mut self.target).await?;
        }
        self.batch_bytes = 0;
        Ok(())
    }

    async fn truncate(&mut self, oids: &[u32]) -> Result<(), Error> {
        self.flush().await?;
        let batches = oids.iter().map(|oid| self.batches.get(oid).ok_or(Malformed)).collect::<Result<Vec<_>, _>>()?;
        let tables = Vec::from_iter(batches.into_iter().flatten().map(|batch| format!("ONLY {}", batch.table())));
        if tables.is_empty() {
            return Ok(());
        }
        match self.target.query(&format!("SAVEPOINT truncating; TRUNCATE {}", tables.join(", "))).await {
            // The stream names only partitions, so a partitioned table with a foreign key is missing from the list.
            // Deferred checks of the table are an obstacle too.
            Err(error) if matches!(error.code(), Some("0A000" | "55006")) => {
                let deletes = String::from_iter(tables.iter().map(|table| format!("DELETE FROM {table}; ")));
                self.target.query(&format!("ROLLBACK TO truncating; {deletes}")).await?
            }
            result => result?,
        };
        self.target.query("RELEASE truncating").await.map(drop)
    }

    async fn commit(&mut self, run: &str) -> Result<(), Error> {
        debug_assert!(!self.is_in_source_transaction, "a source transaction is committed whole");
        if self.began.is_none() && self.received == self.committed {
            return Ok(());
        }
        self.begin().await?;
        // This comes first, so that a run which was taken over does not blame the copy for the other run's changes.
        if !state::advance(&mut self.target, run, self.committed, self.received).await? {
            return Err(self.target.broken("another run has changed the recorded position"));
        }
        self.flush().await?;
        self.target.query("COMMIT").await?;
        (self.began, self.committed) = (None, self.received);
        self.changes.confirm(self.committed).await
    }

    async fn report(&mut self) -> Result<(), Error> {
        if let Some((time, count)) = self.progress.take() {
            let [bytes, seconds] = self.publisher.lag(self.committed, time).await?;
            let applied = pluralize(count, "transaction");
            print_line(&format!("Applied {applied}, the last from {seconds} s ago. Behind by {bytes} of WAL."));
        }
        self.reported = Instant::now();
        Ok(())
    }
}

fn batch_for(relation: &Relation, state: &State, tables: &Catalog) -> Result<Batch, Error> {
    let table = tables.get(&relation.schema, &relation.name);
    let columns = Vec::from_iter(relation.columns.iter().map(|column| column.name.as_str()));
    let identity = Vec::from_iter(relation.columns.iter().filter(|it| it.is_identity).map(|it| it.name.as_str()));
    let identity = (!relation.has_full_identity()).then_some(&identity[..]);
    let batch = table.filter(|_| state.has_same_columns(relation)).and_then(|it| Batch::new(it, &columns, identity));
    let name = || format!("{}.{}", identifier(&relation.schema), identifier(&relation.name));
    batch.ok_or_else(|| Error::TableAltered(table.map_or_else(name, |table| table.name.clone())))
}
