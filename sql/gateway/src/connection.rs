//! The life of a session: messages in, calls of the session, answers out.
//!
//! Every error fails the transaction, those that the session does not see too (a parameter that cannot be read, a portal that does not exist). After
//! an error in the extended protocol everything up to the next Sync is skipped. Portals live until the transaction ends, or goes back to a savepoint
//! made before them.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::format::Charset;
use quorate_sql::session::{CommandTag, Execution, Notification, RowStream, Session, TransactionStatus};

use crate::extended::Portals;
use crate::io::{Close, Io};
use crate::message::{self, Formats, Frame, violation};
use crate::metrics::{Metrics, SlowStatementRecord};
use crate::priority_demotion::QueryPriority;
use crate::registry::SessionHandle;
use crate::reply::{self, Severity};
use crate::{response_batching, values};

/// How long ReadyForQuery waits for notifications that are known of.
const NOTIFICATIONS_TIMEOUT: Duration = Duration::from_millis(300);

/// What stops the work on a message.
pub(crate) enum ConnectionError {
    /// The statement failed; the session goes on.
    Statement(Error),
    /// The session ends.
    Close(Close),
}

impl From<Error> for ConnectionError {
    fn from(error: Error) -> ConnectionError {
        ConnectionError::Statement(error)
    }
}

impl From<Close> for ConnectionError {
    fn from(close: Close) -> ConnectionError {
        ConnectionError::Close(close)
    }
}

/// How far the rows of a portal were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// All of them.
    Complete,
    /// The limit came first.
    Suspended,
}

/// A session with its client.
pub struct Connection {
    pub(crate) io: Io,
    pub(crate) session: Session,
    pub(crate) portals: Portals,
    /// The number of coming statements that [`Connection::look_ahead`] has returned already.
    pub(crate) looked_ahead: usize,
    pub(crate) handle: Arc<SessionHandle>,
    metrics: Arc<Metrics>,
    priority: Arc<QueryPriority>,
    /// Simple queries may be replication commands.
    replicates: bool,
    /// An error was sent: skip to the next Sync.
    skipping: bool,
    /// ReadyForQuery was the last that the client was told: it is its turn.
    idle: bool,
    /// There was a query since the ReadyForQuery before that.
    has_queried: bool,
}

impl Connection {
    /// A session whose greeting is in the output buffer.
    pub(crate) fn new(
        mut io: Io,
        session: Session,
        handle: Arc<SessionHandle>,
        metrics: Arc<Metrics>,
        priority: Arc<QueryPriority>,
        replicates: bool,
    ) -> Connection {
        io.flush_wanted = true;
        Connection {
            io,
            session,
            portals: Portals::default(),
            looked_ahead: 0,
            handle,
            metrics,
            priority,
            replicates,
            skipping: false,
            idle: true,
            has_queried: false,
        }
    }

    /// Runs the session to its end. `farewell` bounds the time for the last message.
    pub async fn run(mut self, farewell: Duration) {
        let close = loop {
            match self.next().await {
                Ok(frame) => {
                    // What is left of a COPY that failed begins nothing.
                    if !matches!(frame.kind, b'd' | b'c' | b'f') {
                        self.idle = false;
                        self.handle.note_message();
                    }
                    let answered = match self.handle_immediate(&frame) {
                        Some(result) => self.finish(result).await,
                        None => {
                            let began = matches!(frame.kind, b'Q' | b'E').then(Instant::now);
                            let answered = self.handle_message(frame).await;
                            began.into_iter().for_each(|began| self.metrics.note_request(began.elapsed()));
                            answered
                        }
                    };
                    if let Err(close) = answered {
                        break close;
                    }
                    if let Err(close) = self.io.flush_if_large().await {
                        break close;
                    }
                }
                Err(close) => break close,
            }
        };
        // What is open is rolled back before the client hears of its end, so that its next session finds no lock of this one.
        let charset = self.charset();
        let Connection { mut io, session, .. } = self;
        session.close().await;
        if let Close::Fatal(error) = close {
            tracing::debug!(code = %error.code, message = %error.message, "session ended");
            reply::error(&error, Severity::Fatal, charset, &mut io.output);
            let last_words = async {
                io.flush_at_end().await?;
                // A client that is still sending what is too long reads nothing yet.
                if [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY].contains(&error.code) {
                    io.drain().await
                } else {
                    Ok(())
                }
            };
            if let Ok(Err(error)) = tokio::time::timeout(farewell, last_words).await {
                tracing::debug!(%error, "could not send the termination message");
            }
        }
    }

    /// The next message, unless the client takes longer than the session's settings allow.
    async fn next(&mut self) -> Result<Frame, Close> {
        self.io.keep_alive(self.session.keep_alive())?;
        let in_transaction = self.session.status() != TransactionStatus::Idle;
        if self.idle && std::mem::take(&mut self.has_queried) && !in_transaction && !self.io.has_input() {
            response_batching::yield_if_busy(Instant::now()).await;
        }
        let Some(limit) = self.session.idle_timeout().filter(|_| self.idle) else { return self.message().await };
        // A client that is still taking its results is not idle.
        self.io.flush().await?;
        tokio::time::timeout(limit, self.message()).await.unwrap_or_else(|_| {
            let (code, what) = match in_transaction {
                true => (SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, "idle-in-transaction"),
                false => (SqlState::IDLE_SESSION_TIMEOUT, "idle-session"),
            };
            Err(Close::Fatal(Error::new(code, format!("terminating connection due to {what} timeout"))))
        })
    }

    /// The next message; meanwhile a client that listens gets its notifications.
    async fn message(&mut self) -> Result<Frame, Close> {
        while self.idle && self.session.is_listening() {
            let notifications = tokio::select! {
                biased;
                frame = self.io.next() => return frame,
                notifications = Box::pin(self.session.notifications()) => notifications,
            };
            self.notify(notifications).await?;
        }
        self.io.next().await
    }

    /// [`Connection::ready`], behind the notifications that are known of.
    async fn ready_when_notified(&mut self) -> Result<(), Close> {
        if self.session.is_notified() {
            // While their replica set is down, statements that need others are not held up.
            let read = tokio::time::timeout(NOTIFICATIONS_TIMEOUT, Box::pin(self.session.notifications()));
            if let Ok(notifications) = self.io.drive(read).await {
                self.notify(notifications).await?;
            }
        }
        self.ready();
        Ok(())
    }

    async fn notify(&mut self, notifications: Result<Vec<Notification>, Error>) -> Result<(), Close> {
        for notification in notifications.map_err(Close::Fatal)? {
            reply::notification(notification, self.charset(), &mut self.io.output);
        }
        // A client that does not read gets no more.
        self.io.flush().await
    }

    /// Answers the messages that wait for nothing; `None` for the others.
    fn handle_immediate(&mut self, frame: &Frame) -> Option<Result<(), ConnectionError>> {
        if self.skipping && !matches!(frame.kind, b'S' | b'X') {
            return Some(Ok(()));
        }
        Some(match frame.kind {
            b'B' => self.bind(&frame.body),
            b'D' => self.describe(&frame.body),
            b'C' => self.close(&frame.body),
            b'H' => {
                self.io.flush_wanted = true;
                Ok(())
            }
            b'S' if !self.session.sync_commits() && !self.session.is_notified() => {
                self.skipping = false;
                self.ready();
                Ok(())
            }
            // What a client had under way when its COPY failed.
            b'd' | b'c' | b'f' => Ok(()),
            _ => return None,
        })
    }

    async fn handle_message(&mut self, frame: Frame) -> Result<(), Close> {
        let body = frame.body;
        let result = match frame.kind {
            b'Q' => {
                self.portals.close("");
                let result = self.simple_query(&body).await;
                self.report_error(result).await?;
                return self.ready_when_notified().await;
            }
            b'S' => {
                self.skipping = false;
                let result = self.io.drive(self.session.sync()).await.map_err(ConnectionError::from);
                self.report_error(result).await?;
                return self.ready_when_notified().await;
            }
            b'P' => self.parse(&body).await,
            b'E' => self.execute(&body).await,
            b'F' => {
                self.report_error(Err(Error::unsupported("the function call protocol", "Use SELECT.").into())).await?;
                self.ready();
                return Ok(());
            }
            b'X' => {
                // It may have said so right behind a statement, and still read what became of that.
                self.io.flush().await?;
                return Err(Close::Disconnected);
            }
            kind => return Err(Close::Fatal(violation(format!("unexpected message type {kind}")))),
        };
        self.finish(result).await
    }

    /// The end of a message of the extended protocol: after an error the others up to Sync are skipped.
    async fn finish(&mut self, result: Result<(), ConnectionError>) -> Result<(), Close> {
        if !self.report_error(result).await? {
            self.skipping = true;
        }
        Ok(())
    }

    /// `client_encoding`.
    pub(crate) fn charset(&self) -> Charset {
        self.session.format_settings().client_encoding
    }

    /// A query begins, or goes on.
    pub(crate) fn begin_query(&mut self) {
        self.has_queried = true;
        self.priority.begin_query();
    }

    /// Sends the error that a message ended with, if any; false then.
    async fn report_error(&mut self, result: Result<(), ConnectionError>) -> Result<bool, Close> {
        self.priority.end_query().await;
        let mut error = match result {
            Ok(()) => return Ok(true),
            Err(ConnectionError::Close(close)) => return Err(close),
            Err(ConnectionError::Statement(error)) => error,
        };
        self.session.redact_error(&mut error);
        self.metrics.note_error(error.code);
        self.end_statement(None);
        // The session has done so for its own errors, and does it once.
        self.io.drive(self.session.fail(&error)).await;
        // A statement that was cancelled because the session has to end: say that, not that it was cancelled.
        self.handle.check()?;
        self.report_notices();
        reply::error(&error, Severity::Error, self.charset(), &mut self.io.output);
        self.io.flush_wanted = true;
        Ok(false)
    }

    /// ReadyForQuery, and what goes with it.
    fn ready(&mut self) {
        let status = self.session.status();
        self.handle.set_status(status);
        if status == TransactionStatus::Idle {
            self.portals.clear();
        }
        if status != TransactionStatus::InBlock {
            self.looked_ahead = 0;
        }
        self.session.set_idle();
        for (name, value) in self.session.parameter_changes() {
            if name == "application_name" {
                self.handle.set_application_name(&value);
                self.session.set_client_info(None);
            }
            reply::parameter_status(&name, &value, self.charset(), &mut self.io.output);
        }
        reply::ready(status, &mut self.io.output);
        self.io.flush_wanted = true;
        self.idle = true;
    }

    async fn simple_query(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let body = message::in_utf8(body, 1, self.charset())?;
        let sql = message::decode_text(&body)?;
        if self.replicates && Box::pin(self.replication_command(sql)).await? {
            return Ok(());
        }
        let mut script = self.session.script(sql)?;
        loop {
            // Not for all statements at once: one of them may end the transaction that the portals belong to, or take it out of its failure.
            if script.next_may_change() {
                self.spool_portals().await?;
            }
            if script.next_is_query() {
                self.begin_query();
            }
            let Some(execution) = self.io.drive(script.next(&mut self.session)).await? else { return Ok(()) };
            match execution {
                Execution::Rows(mut rows) => {
                    reply::row_description(rows.columns(), &Formats::Text, self.charset(), &mut self.io.output)?;
                    self.send_rows(&mut rows, &Formats::Text, None).await?;
                    self.complete(&rows.tag());
                }
                Execution::Done(tag) => self.complete(&tag),
                Execution::CopyIn(copy) => self.copy_in(copy).await?,
                Execution::CopyOut(copy) => self.copy_out(copy).await?,
                Execution::Empty => reply::empty_query(&mut self.io.output),
            }
            self.priority.end_query().await;
            self.io.flush_if_large().await?;
        }
    }

    /// Sends rows, `limit` at most.
    pub(crate) async fn send_rows(
        &mut self,
        rows: &mut RowStream,
        formats: &Formats,
        limit: Option<usize>,
    ) -> Result<Progress, ConnectionError> {
        let mut left = limit.unwrap_or(usize::MAX);
        while left > 0 {
            let next = if rows.is_fully_buffered() {
                rows.next_buffered(left)
            } else {
                self.io.drive(rows.next(&mut self.session, left)).await?
            };
            let Some(mut batch) = next else { return Ok(Progress::Complete) };
            self.report_notices();
            debug_assert!(batch.len() <= left, "the stream gives no more than it was asked for");
            for (at, column) in rows.columns().iter().enumerate() {
                if column.ty.is_named_by_catalog() && !formats.is_binary(at) {
                    self.session.resolve_object_names(&column.ty, batch.iter_mut().filter_map(|row| row.get_mut(at)));
                }
            }
            for row in &batch {
                values::put_row(row, rows.columns(), formats, self.session.format_settings(), &mut self.io.output)?;
                self.io.flush_if_large().await?;
            }
            if limit.is_some() {
                left = left.saturating_sub(batch.len());
            }
        }
        Ok(Progress::Suspended)
    }

    /// CommandComplete, after the notices of the statement.
    pub(crate) fn complete(&mut self, tag: &CommandTag) {
        self.end_statement(Some(tag.rows.unwrap_or(0)));
        self.report_notices();
        if let Some(savepoints) = self.session.take_portal_cutoff() {
            self.portals.close_since(savepoints);
        }
        reply::complete(tag, &mut self.io.output);
    }

    /// Counts the statement, and tells of it if it was slow. Without `rows` it has failed.
    pub(crate) fn end_statement(&self, rows: Option<u64>) {
        if let Some(statement) = self.session.end_statement(rows, self.metrics.slow_threshold) {
            let (user, database, process_id) = self.session.user_database_pid();
            let (user, database) = (user.to_owned(), database.to_owned());
            let has_failed = rows.is_none();
            self.metrics.note_slow(SlowStatementRecord {
                at: SystemTime::now(),
                user,
                database,
                process_id,
                has_failed,
                statement,
            });
        }
    }

    fn report_notices(&mut self) {
        for notice in self.session.notices() {
            reply::notice(&notice, self.charset(), &mut self.io.output);
        }
    }
}
