//! Replication commands, and the two-way COPY that follows `START_REPLICATION`.
//!
//! The next batch of changes is decoded only after the previous one has been written, so a slow consumer costs no
//! memory. The consumer's status updates are read in the meantime.

use std::time::{Duration, SystemTime};

use futures::{FutureExt as _, StreamExt as _};
use quorate_replication::Lsn;
use quorate_replication::stream::{Downstream, Status};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::replication::{Consumer, Streaming};
use quorate_sql::session::{CommandTag, Execution, ReplicationResult};
use quorate_sql::value::timestamp_from_system;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::{Connection, ConnectionError};
use crate::io::Close;
use crate::message::{Formats, Frame, violation};
use crate::reply;

/// The longest time between two checks of the timers, and between two keepalives.
const TICK: Duration = Duration::from_millis(500);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The timers of a stream.
struct Liveness {
    /// `wal_sender_timeout`.
    limit: Option<Duration>,
    last_received: Instant,
    /// When a reply was requested, if that was after `last_received`.
    reply_requested: Option<Instant>,
    /// When the next keepalive is due.
    due: Instant,
}

impl Liveness {
    /// Returns `Some` if a keepalive is due, with whether it should request a reply.
    fn keepalive(&mut self) -> Result<Option<bool>, Close> {
        // Half of the timeout passes before a reply is requested and half after, so that a stall of the server does not
        // disconnect a consumer.
        let is_overdue =
            self.limit.is_some_and(|limit| self.reply_requested.unwrap_or(self.last_received).elapsed() > limit / 2);
        if is_overdue && self.reply_requested.is_some() {
            let error = Error::new(SqlState::CONNECTION_FAILURE, "terminating connection due to replication timeout");
            return Err(Close::Fatal(error.with_hint("Report progress more often, or raise wal_sender_timeout.")));
        }
        let now = Instant::now();
        if !is_overdue && now < self.due {
            return Ok(None);
        }
        (self.reply_requested, self.due) =
            (self.reply_requested.or(is_overdue.then_some(now)), now + KEEPALIVE_INTERVAL);
        Ok(Some(is_overdue))
    }
}

impl Connection {
    /// Executes a simple query if it is a replication command, and returns whether it was.
    pub(crate) async fn replication_command(&mut self, text: &str) -> Result<bool, ConnectionError> {
        match self.io.drive(self.session.replication_command(text)).await? {
            None => return Ok(false),
            Some(ReplicationResult::Executed(execution)) => match *execution {
                Execution::Rows(mut rows) => {
                    reply::row_description(rows.columns(), &Formats::Text, self.charset(), &mut self.io.output)?;
                    self.send_rows(&mut rows, &Formats::Text, None).await?;
                    self.complete(&rows.tag());
                }
                Execution::Done(tag) => self.complete(&tag),
                _ => return Err(Error::internal("a replication command has the result of a statement").into()),
            },
            Some(ReplicationResult::Streaming(streaming)) => {
                let consumer = streaming.consumer.clone();
                reply::copy_both(&mut self.io.output);
                let result = tokio::select! {
                    result = self.stream(streaming) => result,
                    error = consumer.store_periodically() => Err(error.into()),
                };
                consumer.release().await;
                result?;
                reply::copy_done(&mut self.io.output);
                // Clients expect both tags, as PostgreSQL sends them.
                reply::complete(&CommandTag::counted("COPY", 0), &mut self.io.output);
                self.complete(&CommandTag::plain("START_REPLICATION"));
            }
        }
        Ok(true)
    }

    /// Streams until the consumer sends CopyDone.
    async fn stream(&mut self, Streaming { mut batches, consumer }: Streaming) -> Result<(), ConnectionError> {
        let (now, cancel, mut sent) = (Instant::now(), self.session.cancel_handle(), Lsn(0));
        let mut liveness = Liveness {
            limit: self.session.sender_timeout(),
            last_received: now,
            reply_requested: None,
            due: now + TICK,
        };
        let mut announced = sent;
        self.io.flush_wanted = false;
        loop {
            let mut frame = self.io.next().now_or_never().transpose()?;
            if frame.is_none() && !self.io.output.is_empty() {
                timeout(TICK, self.io.flush()).await.unwrap_or(Ok(()))?;
            } else if frame.is_none() {
                tokio::select! {
                    next = self.io.next() => frame = Some(next?),
                    Some(batch) = batches.next() => {
                        let batch = batch?;
                        batch.messages.into_iter().try_for_each(|(lsn, data)| self.send(&Downstream::Data(lsn, data)))?;
                        sent = batch.end;
                        // A consumer learns only from a keepalive that it has passed filtered transactions.
                        if batch.is_last && announced != sent {
                            liveness.due = Instant::now();
                        }
                    }
                    () = sleep(TICK) => {}
                }
            }
            if let Some(frame) = frame {
                (liveness.last_received, liveness.reply_requested) = (Instant::now(), None);
                match report(&frame, &consumer)? {
                    Report::Done => return Ok(()),
                    Report::WantsReply => liveness.due = Instant::now(),
                    Report::Other => {}
                }
            }
            if cancel.is_cancelled() {
                self.handle.check().map_err(Close::from)?;
                return Err(Error::new(SqlState::QUERY_CANCELED, "canceling statement due to user request").into());
            }
            if let Some(wants_reply) = liveness.keepalive()? {
                self.send(&Downstream::Keepalive { sent, wants_reply })?;
                announced = sent;
            }
        }
    }

    fn send(&mut self, message: &Downstream) -> Result<(), Error> {
        let mut bytes = Vec::new();
        message.encode(timestamp_from_system(SystemTime::now()), &mut bytes);
        reply::copy_data(&bytes, &mut self.io.output)
    }
}

enum Report {
    Done,
    WantsReply,
    Other,
}

/// Handles a message from the consumer.
fn report(frame: &Frame, consumer: &Consumer) -> Result<Report, Close> {
    let status = match frame.kind {
        b'd' => Status::decode(&frame.body).map_err(|error| Close::Fatal(violation(error.to_string())))?,
        b'c' => return Ok(Report::Done),
        b'X' => return Err(Close::Disconnected),
        b'H' | b'S' => None,
        kind => {
            return Err(Close::Fatal(violation(format!("unexpected message type 0x{kind:02X} during replication"))));
        }
    };
    status.into_iter().for_each(|status| consumer.acknowledge(status));
    Ok(if status.is_some_and(|status| status.wants_reply) { Report::WantsReply } else { Report::Other })
}
