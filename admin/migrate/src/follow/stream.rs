//! The replication stream of a slot.
//!
//! Invariant: the server is told only the position that the caller has confirmed, so it keeps all later changes.

use std::time::{Duration, Instant};

use quorate_replication::Lsn;
use quorate_replication::pgoutput::Message;
use quorate_replication::stream::{Downstream, Status};
use quorate_shell::wire::Target;

use super::publisher::{self, Publisher};
use crate::error::Error;
use crate::session::{Session, identifier, literal};

/// The time without a message after which the source is asked for its position.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The source does not answer while it decodes a large transaction of other tables.
const SILENCE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Changes {
    session: Session,
    /// A message that was put back.
    held: Option<Downstream>,
    confirmed: Lsn,
    /// The time of the first poll since the last message.
    silent_since: Option<Instant>,
}

impl Changes {
    /// Takes the slot over from any other reader, and streams the transactions that commit from `position` on.
    pub(super) async fn open(
        (from, side): (&Target, &'static str),
        publisher: &mut Publisher,
        position: Lsn,
    ) -> Result<Changes, Error> {
        publisher.free_slot().await?;
        publisher.require_changes_from(position).await?;
        let (mut session, slot) = (publisher::open_replication(from, side).await?, identifier(&publisher.slot));
        let options = format!("proto_version '1', publication_names {}", literal(&slot));
        session.send(&format!("START_REPLICATION SLOT {slot} LOGICAL {position} ({options})")).await?;
        Ok(Changes { session, held: None, confirmed: position, silent_since: None })
    }

    pub(super) async fn close(self) {
        self.session.close().await;
    }

    /// Lets the server drop the changes before `position`.
    pub(super) async fn confirm(&mut self, position: Lsn) -> Result<(), Error> {
        self.confirmed = position;
        self.send_status(false).await
    }

    async fn send_status(&mut self, wants_reply: bool) -> Result<(), Error> {
        let position = self.confirmed;
        let status = Status { written: position, flushed: position, applied: position, wants_reply };
        self.session.send_copy_data(&status.encode()).await
    }

    /// `None` if no message comes for a moment. The server is then asked for its position.
    pub(super) async fn next(&mut self) -> Result<Option<Downstream>, Error> {
        if let Some(message) = self.held.take() {
            return Ok(Some(message));
        }
        let Ok(data) = tokio::time::timeout(POLL_INTERVAL, self.session.next_copy_row()).await else {
            if self.silent_since.get_or_insert_with(Instant::now).elapsed() > SILENCE_MAX {
                return Err(self.session.broken("the replication stream is silent"));
            }
            return self.send_status(true).await.map(|()| None);
        };
        self.silent_since = None;
        let data = data?.ok_or_else(|| self.session.broken("the replication stream has ended"))?;
        Ok(Some(Downstream::decode(data)?))
    }

    pub(super) fn put_back(&mut self, message: Downstream) {
        self.held = Some(message);
    }

    /// Reads on to `stop`, and returns the OID of the first table that has a change.
    pub(super) async fn first_changed_table(&mut self, stop: Lsn) -> Result<Option<u32>, Error> {
        let (mut received, mut is_in_transaction) = (self.confirmed, false);
        while is_in_transaction || received < stop {
            match self.next().await? {
                Some(Downstream::Keepalive { sent, .. }) if !is_in_transaction => received = received.max(sent),
                Some(Downstream::Data(_, data)) => match Message::decode(data)? {
                    Message::Begin { .. } => is_in_transaction = true,
                    Message::Commit { end, .. } => (received, is_in_transaction) = (received.max(end), false),
                    Message::Change { relation, .. } => return Ok(Some(relation)),
                    Message::Truncate { relations, .. } if !relations.is_empty() => return Ok(Some(relations[0])),
                    _ => {}
                },
                _ => {}
            }
        }
        Ok(None)
    }
}
