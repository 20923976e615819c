//! `START_REPLICATION`: a slot's changes as an endless stream, and the consumer's acknowledgements.
//!
//! Sending changes and storing acknowledgements both pause while a replica set is down. Neither waits for the other.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use quorate_replication::Lsn;
use quorate_replication::command::Options;
use quorate_replication::stream::Status;
use quorate_sql_catalog::replication::ConsumerProgress;

use super::decoder::Decoder;
use super::position::Position;
use super::reader::{Event, Reader};
use super::slots::{Holder, Lifetime, Slot, in_use_error, lost_error};
use super::{Feed, is_transient};
use crate::cancel::{with_timeout, yield_now};
use crate::context::EvalContext;
use crate::error::Error;
use crate::storage::ReadMode;
use crate::value::timestamp_from_system;

/// The pause between two polls for new changes. Each poll may create an epoch.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The interval at which acknowledgements are stored, and how long [`Consumer::release`] tries to store the last one.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// A batch ends at this size, or after this many events.
const BATCH_BYTES: usize = 64 << 10;
const BATCH_EVENTS: usize = 1000;
/// The maximum number of unacknowledged transaction boundaries kept as possible restart positions. Dropping some is
/// safe: a restarted reader only rereads more records.
const BOUNDARIES_MAX: usize = 4096;

/// The next messages of the output plugin, if any.
pub struct Batch {
    /// The messages, each with its LSN.
    pub messages: Vec<(Lsn, Bytes)>,
    /// All transactions that commit before this position are in this or an earlier batch.
    pub end: Lsn,
    /// There are no further changes for now.
    pub is_last: bool,
}

/// A slot that a session streams from.
pub struct Streaming {
    /// The stream of changes, which ends only after an error.
    pub batches: BoxStream<'static, Result<Batch, Error>>,
    /// Receives the acknowledgements.
    pub consumer: Arc<Consumer>,
}

/// The progress of a streaming consumer.
pub struct Consumer {
    feed: Feed,
    holder: Holder,
    state: Mutex<State>,
}

struct State {
    /// The slot's row, as the next call of `Consumer::store` will write it.
    slot: Slot,
    /// The end positions of the transactions that were sent but are not acknowledged yet, in order.
    boundaries: VecDeque<Position>,
    progress: ConsumerProgress,
}

impl State {
    fn note_boundary(&mut self, position: Position) {
        if self.boundaries.len() == BOUNDARIES_MAX {
            self.boundaries = self.boundaries.iter().copied().step_by(2).collect();
        }
        self.boundaries.push_back(position);
    }
}

impl Consumer {
    /// Records a status update. Positions that were not sent yet cannot be acknowledged.
    pub fn acknowledge(&self, status: Status) {
        let state = &mut *self.state.lock();
        let sent = state.progress.positions[0];
        state.progress.positions = [sent, status.written.0, status.flushed.0, status.applied.0];
        state.progress.replied = Some(timestamp_from_system(self.feed.timer.now().into()));
        state.slot.confirmed = state.slot.confirmed.max(status.flushed.0.min(sent));
    }

    /// Stores the acknowledgements periodically. Returns only when the slot is lost or was taken over.
    pub async fn store_periodically(&self) -> Error {
        loop {
            self.feed.timer.sleep(STORE_INTERVAL).await;
            match self.store(false).await {
                Err(error) if !is_transient(&error) => return error,
                _ => {}
            }
        }
    }

    /// Stores the last acknowledgement and frees the slot. If that fails, the slot is free once the session has ended.
    pub async fn release(&self) {
        with_timeout(&*self.feed.timer, RELEASE_TIMEOUT, self.feed.with_retries(|| self.store(true))).await;
    }

    async fn store(&self, releases: bool) -> Result<(), Error> {
        let mut new = {
            let State { slot, boundaries, progress } = &mut *self.state.lock();
            let acknowledged = boundaries.partition_point(|boundary| boundary.lsn <= slot.confirmed);
            slot.restart = boundaries.drain(..acknowledged).next_back().unwrap_or(slot.restart);
            Slot { progress: (!releases).then_some(*progress), ..slot.clone() }
        };
        new.holder.take_if(|_| releases && new.lifetime == Lifetime::Permanent);
        let mut transaction = self.feed.begin()?;
        let old = Slot::read(&new.name, ReadMode::Validated, &mut *transaction).await?;
        if old.holder != Some(self.holder) {
            return Err(in_use_error(&old.name, old.holder));
        }
        match old.loss {
            Some(loss) if !releases => return Err(lost_error(&old.name, loss)),
            _ if old == new => {}
            loss => Slot { loss, ..new }.write(&mut *transaction).await?,
        }
        transaction.commit().await
    }
}

struct Source {
    consumer: Arc<Consumer>,
    slot: Slot,
    /// `None` until the replica sets have responded.
    reader: Option<Reader>,
    decoder: Decoder,
    must_pause: bool,
}

impl Source {
    async fn next_batch(&mut self) -> Result<Batch, Error> {
        if std::mem::take(&mut self.must_pause) {
            self.consumer.feed.timer.sleep(POLL_INTERVAL).await;
        } else {
            yield_now().await;
        }
        let is_last = match self.decode_some().await {
            Err(error) if is_transient(&error) => {
                self.must_pause = true;
                false
            }
            result => result?,
        };
        self.must_pause |= is_last;
        let messages = std::mem::take(&mut self.decoder.output).messages;
        let end = self.reader.as_ref().map_or(0, |reader| reader.position.lsn).max(self.slot.confirmed);
        let progress = &mut self.consumer.state.lock().progress;
        progress.positions[0] = messages.iter().map(|(lsn, ..)| lsn.0).fold(progress.positions[0].max(end), u64::max);
        progress.is_caught_up |= is_last;
        Ok(Batch { messages: messages.into_iter().map(|(lsn, _, data)| (lsn, data)).collect(), end: Lsn(end), is_last })
    }

    /// Decodes the events of one batch. Returns whether the reader has reached the end of an epoch.
    async fn decode_some(&mut self) -> Result<bool, Error> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => none.insert(Reader::open(&self.consumer.feed, &self.slot).await?),
        };
        for _ in 0..BATCH_EVENTS {
            let Some(event) = reader.next().await? else { return Ok(true) };
            if matches!(event, Event::Commit) {
                self.consumer.state.lock().note_boundary(reader.position);
            }
            self.decoder.decode(event, &reader.catalog)?;
            if self.decoder.output.bytes >= BATCH_BYTES {
                break;
            }
        }
        Ok(false)
    }
}

impl Feed {
    /// Acquires a slot, and streams the transactions that commit from `start` on and are not acknowledged yet.
    pub(crate) async fn stream(
        &self,
        name: &str,
        start: Lsn,
        options: &Options,
        holder: Holder,
        context: Arc<dyn EvalContext>,
    ) -> Result<Streaming, Error> {
        let slot = self.acquire(name, holder).await?;
        let progress = ConsumerProgress { positions: [slot.confirmed, 0, 0, 0], replied: None, is_caught_up: false };
        let state = Mutex::new(State { slot: slot.clone(), boundaries: VecDeque::new(), progress });
        let consumer = Arc::new(Consumer { feed: self.clone(), holder, state });
        let decoder = match Decoder::new(self, context, &slot.plugin, options, start.max(Lsn(slot.confirmed))) {
            Ok(decoder) => decoder,
            Err(error) => {
                consumer.release().await;
                return Err(error);
            }
        };
        let source = Source { consumer: consumer.clone(), slot, reader: None, decoder, must_pause: false };
        let batches =
            stream::try_unfold(source, |mut source| async move { Ok(Some((source.next_batch().await?, source))) });
        Ok(Streaming { batches: batches.boxed(), consumer })
    }
}
