//! The main loop of a connection: reads messages, calls the session and writes the responses.
//!
//! Every error fails the transaction, including errors that the session does not see, such as an invalid parameter or
//! an unknown portal. After an error in the extended protocol, all messages up to the next Sync are skipped. A portal
//! lives until the transaction ends or rolls back to a savepoint that is older than the portal.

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

/// How long ReadyForQuery waits for pending notifications to be read.
const NOTIFICATIONS_TIMEOUT: Duration = Duration::from_millis(300);

/// An error that ends the processing of a message.
pub(crate) enum ConnectionError {
    /// The statement failed; the session continues.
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

/// The result of sending a portal's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// All rows were sent.
    Complete,
    /// The row limit was reached.
    Suspended,
}

/// A session and its client connection.
pub struct Connection {
    pub(crate) io: Io,
    pub(crate) session: Session,
    pub(crate) portals: Portals,
    /// The number of upcoming statements that [`Connection::look_ahead`] has already returned.
    pub(crate) looked_ahead: usize,
    pub(crate) handle: Arc<SessionHandle>,
    metrics: Arc<Metrics>,
    priority: Arc<QueryPriority>,
    /// Simple queries may be replication commands.
    replicates: bool,
    /// An error was sent: skip to the next Sync.
    skipping: bool,
    /// The last message sent was ReadyForQuery, so the client is expected to send next.
    idle: bool,
    /// A query has run since the previous ReadyForQuery.
    has_queried: bool,
}

impl Connection {
    /// Creates a connection whose startup response is already in the output buffer.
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

    /// Runs the session until it ends. `close_timeout` is the timeout for sending the final message.
    pub async fn run(mut self, close_timeout: Duration) {
        let close = loop {
            match self.next().await {
                Ok(frame) => {
                    // Leftover messages of a failed COPY do not begin a transaction.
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
        // Roll back before the client learns that the session has ended, so that its next session is not blocked by
        // this one's locks.
        let charset = self.charset();
        let Connection { mut io, session, .. } = self;
        session.close().await;
        if let Close::Fatal(error) = close {
            tracing::debug!(code = %error.code, reason = %error.message, "session ended");
            reply::error(&error, Severity::Fatal, charset, &mut io.output);
            let send_final_error = async {
                io.flush_at_end().await?;
                // A client that is still sending an oversized message does not read until it has finished.
                if [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY].contains(&error.code) {
                    io.drain().await
                } else {
                    Ok(())
                }
            };
            if let Ok(Err(error)) = tokio::time::timeout(close_timeout, send_final_error).await {
                tracing::debug!(%error, "could not send the termination message");
            }
        }
    }

    /// Returns the next message, or ends the session when its idle timeout expires.
    async fn next(&mut self) -> Result<Frame, Close> {
        self.io.keep_alive(self.session.keep_alive())?;
        let in_transaction = self.session.status() != TransactionStatus::Idle;
        if self.idle && std::mem::take(&mut self.has_queried) && !in_transaction && !self.io.has_input() {
            response_batching::yield_if_busy(Instant::now()).await;
        }
        let Some(limit) = self.session.idle_timeout().filter(|_| self.idle) else { return self.message().await };
        // A client that is still reading its results is not idle.
        self.io.flush().await?;
        tokio::time::timeout(limit, self.message()).await.unwrap_or_else(|_| {
            let (code, what) = match in_transaction {
                true => (SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT, "idle-in-transaction"),
                false => (SqlState::IDLE_SESSION_TIMEOUT, "idle-session"),
            };
            Err(Close::Fatal(Error::new(code, format!("terminating connection due to {what} timeout"))))
        })
    }

    /// Waits for the next message, and meanwhile delivers notifications to a listening client.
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

    /// Sends the pending notifications, then calls [`Connection::ready`].
    async fn ready_when_notified(&mut self) -> Result<(), Close> {
        if self.session.is_notified() {
            // If the replica set that stores notifications is down, statements on other sets must not be blocked.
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
        // Backpressure: fetch no more notifications until the client has read these.
        self.io.flush().await
    }

    /// Handles the messages that never block. Returns `None` for all others.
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
            // Messages that the client had in flight when its COPY failed.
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
                // Deferred triggers may run for long.
                self.begin_statement(false);
                let result = self.io.drive(self.session.sync()).await.map_err(ConnectionError::from);
                self.report_error(result).await?;
                return self.ready_when_notified().await;
            }
            b'P' => self.parse(&body).await,
            b'E' => self.execute(&body).await,
            b'F' => {
                let result = Box::pin(self.function_call(&body)).await;
                self.report_error(result).await?;
                return self.ready_when_notified().await;
            }
            b'X' => {
                // A client may send Terminate right after a statement and still read that statement's result.
                self.io.flush().await?;
                return Err(Close::Disconnected);
            }
            kind => return Err(Close::Fatal(violation(format!("unexpected message type {kind}")))),
        };
        self.finish(result).await
    }

    /// Completes a message of the extended protocol. After an error, messages up to the next Sync are skipped.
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

    /// Marks the start or resumption of a statement.
    pub(crate) fn begin_statement(&mut self, is_query: bool) {
        self.has_queried |= is_query;
        self.priority.begin_statement(is_query);
    }

    /// Sends the error in `result`, if there is one. Returns whether the message succeeded.
    async fn report_error(&mut self, result: Result<(), ConnectionError>) -> Result<bool, Close> {
        self.priority.end_statement().await;
        let mut error = match result {
            Ok(()) => return Ok(true),
            Err(ConnectionError::Close(close)) => return Err(close),
            Err(ConnectionError::Statement(error)) => error,
        };
        self.session.redact_error(&mut error);
        self.metrics.note_error(error.code);
        self.session.audit_outcome(Some(&error));
        self.end_statement(None);
        // Idempotent: the session has already done this for errors that it raised itself.
        self.io.drive(self.session.fail(&error)).await;
        // If the statement was cancelled because the session must end, report the termination, not the cancellation.
        self.handle.check()?;
        self.report_notices();
        reply::error(&error, Severity::Error, self.charset(), &mut self.io.output);
        self.io.flush_wanted = true;
        Ok(false)
    }

    /// Sends changed parameters and ReadyForQuery, and drops the portals of an ended transaction.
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
            // Checked per statement, because an earlier one may end the portals' transaction or recover it from the
            // failed state.
            if script.next_may_change() {
                self.spool_portals().await?;
            }
            self.begin_statement(script.next_is_query());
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
            self.priority.end_statement().await;
            self.io.flush_if_large().await?;
        }
    }

    /// Sends at most `limit` rows.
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

    /// Sends the statement's notices, then CommandComplete.
    pub(crate) fn complete(&mut self, tag: &CommandTag) {
        self.session.audit_outcome(None);
        self.end_statement(Some(tag.rows.unwrap_or(0)));
        self.report_notices();
        if let Some(savepoints) = self.session.take_portal_cutoff() {
            self.portals.close_since(savepoints);
        }
        reply::complete(tag, &mut self.io.output);
    }

    /// Records the end of a statement, and logs it if it was slow. `rows` is `None` if it failed.
    pub(crate) fn end_statement(&self, rows: Option<u64>) {
        if let Some(statement) = self.session.end_statement(rows, self.metrics.slow_threshold()) {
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

    pub(crate) fn report_notices(&mut self) {
        for notice in self.session.notices() {
            reply::notice(&notice, self.charset(), &mut self.io.output);
        }
    }
}
