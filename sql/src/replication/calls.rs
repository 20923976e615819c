//! The SQL functions that read and advance replication slots, and that emit logical decoding messages.
//!
//! They do not acquire their slot, so a cancelled call leaves nothing behind. They advance the slot only if no other
//! session has changed it meanwhile.

use std::sync::Arc;

use quorate_replication::Lsn;
use quorate_sql_catalog::replication::ChangesRequest;
use quorate_sql_types::extended::xid::Xid;

use super::decoder::Decoder;
use super::position::Position;
use super::reader::{Event, Reader};
use super::slots::{Holder, Slot, in_use_error};
use super::{Feed, is_conflict};
use crate::cancel::yield_now;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::storage::changes::{Entry, append};
use crate::storage::{Transaction, current_catalog};
use crate::value::{Row, Value};

/// The number of transactions between two checks for a cancellation.
const YIELD_INTERVAL: u32 = 256;

impl Feed {
    async fn next_event(&self, reader: &mut Reader) -> Result<Option<Event>, Error> {
        let mut backoff = quorate_platform::Backoff::new(super::RETRIES);
        loop {
            match reader.next().await {
                Err(error) if is_conflict(&error) => self.timer.sleep(backoff.next_pause().ok_or(error)?).await,
                result => return result,
            }
        }
    }

    /// Reads the transactions that commit before `until`, while the decoder has fewer than `rows_max` rows. Returns the
    /// position where reading stopped, and the LSN up to which all transactions were read.
    async fn read_until(
        &self,
        slot: &Slot,
        until: Option<Lsn>,
        rows_max: Option<usize>,
        mut decoder: Option<&mut Decoder>,
    ) -> Result<(Position, u64), Error> {
        let mut reader = self.with_retries(|| Reader::open(self, slot)).await?;
        while let Some(event) = self.next_event(&mut reader).await? {
            if let Event::Begin(header) = &event {
                if rows_max.zip(decoder.as_ref()).is_some_and(|(max, it)| it.output.messages.len() >= max) {
                    break;
                }
                if let Some(until) = until.filter(|until| header.commit >= *until) {
                    return Ok((reader.position, until.0.max(reader.position.lsn)));
                }
                if header.xid.is_multiple_of(YIELD_INTERVAL) {
                    yield_now().await;
                }
            }
            if let Some(decoder) = &mut decoder {
                decoder.decode(event, &reader.catalog)?;
                quorate_budget::admit(decoder.output.bytes)?;
            }
        }
        Ok((reader.position, reader.position.lsn))
    }

    async fn move_slot(&self, old: &Slot, restart: Position, confirmed: u64) -> Result<Lsn, Error> {
        let holder = old.holder.filter(|_| old.lifetime != super::slots::Lifetime::Permanent);
        let new = Slot { restart, confirmed: confirmed.max(old.confirmed), holder, progress: None, ..old.clone() };
        let is_moved = new == *old || self.with_retries(|| self.replace_slot(old, Some(&new))).await?;
        if is_moved { Ok(Lsn(new.confirmed)) } else { Err(in_use_error(&old.name, None)) }
    }

    /// `pg_replication_slot_advance`.
    pub(crate) async fn advance(&self, name: &str, to: Lsn, caller: Holder) -> Result<Lsn, Error> {
        if to == Lsn(0) {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid target WAL LSN"));
        }
        let slot = self.with_retries(|| self.readable_slot(name, caller)).await?;
        if to.0 < slot.confirmed {
            let message = format!("cannot advance replication slot to {to}, minimum is {}", Lsn(slot.confirmed));
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let (restart, confirmed) = self.read_until(&slot, Some(to), None, None).await?;
        self.move_slot(&slot, restart, confirmed).await
    }

    /// `pg_logical_slot_get_changes` and its variants.
    pub(crate) async fn changes(
        &self,
        request: &ChangesRequest,
        caller: Holder,
        context: Arc<dyn EvalContext>,
    ) -> Result<Vec<Row>, Error> {
        let slot = self.with_retries(|| self.readable_slot(&request.slot, caller)).await?;
        let mut decoder = Decoder::new(self, context, &slot.plugin, &request.options, Lsn(slot.confirmed))?;
        if decoder.is_binary() && !request.is_binary {
            let message = format!("logical decoding output plugin \"{}\" produces binary output", slot.plugin);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Use pg_logical_slot_get_binary_changes or pg_logical_slot_peek_binary_changes."));
        }
        let (restart, confirmed) = self.read_until(&slot, request.until, request.rows_max, Some(&mut decoder)).await?;
        let row = |(lsn, xid, data): (Lsn, u32, bytes::Bytes)| {
            let text = || Value::text(String::from_utf8_lossy(&data).replace('\0', "\u{FFFD}"));
            let data = if request.is_binary { Value::Bytes(data.to_vec().into()) } else { text() };
            vec![Value::of(lsn), Value::of(Xid(xid)), data]
        };
        let rows = decoder.output.messages.into_iter().map(row).collect();
        if request.consumes {
            self.move_slot(&slot, restart, confirmed).await?;
        }
        Ok(rows)
    }

    async fn is_capturing(&self) -> Result<bool, Error> {
        let mut transaction = self.begin_reading()?;
        let is_capturing = current_catalog(&mut *transaction).await?.captures_changes();
        transaction.commit().await.map(|()| is_capturing)
    }

    /// Adds messages to the change record of a transaction that is about to commit, if any slot may need them.
    pub(crate) async fn log_messages(
        &self,
        messages: &[Entry],
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // Skipping the messages is safe: a slot that is created after this check starts at a later position than these
        // messages, and than any row changes that were not logged.
        if !transaction.change_log().is_empty() || self.with_retries(|| self.is_capturing()).await? {
            for message in messages {
                append(transaction, message).await?;
            }
        }
        Ok(())
    }

    /// Commits a record that contains only messages.
    pub(crate) async fn log_in_own_transaction(&self, messages: &[Entry]) -> Result<(), Error> {
        let attempt = || async {
            let mut transaction = self.begin()?;
            self.log_messages(messages, &mut *transaction).await?;
            transaction.commit().await
        };
        crate::storage::with_retries(attempt).await
    }

    /// The LSN that `pg_logical_emit_message` returns for a transactional message. It is a recent position of the feed,
    /// because the message's own position is not known before the commit.
    pub(crate) async fn message_position(&self) -> Result<Lsn, Error> {
        Ok(self.recent_position().await?.unwrap_or(Lsn(Position::FIRST.lsn)))
    }
}
