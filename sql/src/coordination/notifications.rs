//! LISTEN and NOTIFY. The sending transaction locks a counter, and writes its notifications into a ring buffer of rows.
//! They are therefore delivered if and only if it commits, and in commit order.
//!
//! Each listener reads the ring from its own position: when a sender wakes it, and every second in case the wake-up was
//! lost. A listener whose position has been overwritten gets an error, and never skips notifications.

use std::collections::{BTreeSet, HashSet};
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::Coordination;
use crate::error::{Error, SqlState};
use crate::parse::MAX_NAME_BYTES;
use crate::session_registry::RegistryRequest;
use crate::storage::changes::Entry;
use crate::storage::system_rows::{SystemRow, decode, encode};
use crate::storage::{ReadMode, Transaction, with_retries};

const RING_BATCHES: u64 = 16_384;
/// The maximum size of a batch. Each row of the ring holds one batch of notifications.
const BATCH_BYTES: usize = 32 << 10;
const BATCHES_AT_ONCE: u64 = 128;
/// The maximum size of a payload, as in PostgreSQL.
const PAYLOAD_BYTES_MAX: usize = 7999;
/// The maximum size of one transaction's notifications, a small part of the ring.
const OUTBOX_BYTES_MAX: usize = 64 << 20;
/// The maximum number of channels that a sender names when it wakes listeners. With more, it wakes all listeners.
const NAMED_CHANNELS_MAX: usize = 100;
/// The maximum number of channels that one session listens on.
const CHANNELS_MAX: usize = 100_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A message sent by NOTIFY.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notification {
    /// The sender's process id.
    pub process_id: i32,
    /// The channel's name.
    pub channel: String,
    /// The payload; empty if there is none.
    pub payload: String,
}

impl Notification {
    fn bytes(&self) -> usize {
        size_of::<Notification>() + self.channel.len() + self.payload.len()
    }
}

enum Subscription {
    Listen(String),
    /// Stops listening on one channel, or on all channels if `None`.
    Unlisten(Option<String>),
}

/// The messages and subscription changes that take effect when the transaction commits.
#[derive(Default)]
pub(super) struct Outbox {
    notifications: Vec<Notification>,
    /// The same notifications as a set, to drop duplicates.
    seen: HashSet<Notification>,
    bytes: usize,
    subscriptions: Vec<Subscription>,
    /// The transactional messages for replication slots.
    pub messages: Vec<Entry>,
}

impl Outbox {
    pub(super) fn mark(&self) -> (usize, usize, usize) {
        (self.notifications.len(), self.subscriptions.len(), self.messages.len())
    }

    pub(super) fn restore(&mut self, (notifications, subscriptions, messages): (usize, usize, usize)) {
        for notification in self.notifications.drain(notifications.min(self.notifications.len())..) {
            self.seen.remove(&notification);
            self.bytes -= notification.bytes();
        }
        self.subscriptions.truncate(subscriptions);
        self.messages.truncate(messages);
    }
}

/// A listening session's position in the ring.
pub(super) struct Listener {
    /// The number of the next batch to read.
    batches_read: u64,
    next_poll: BoxFuture<'static, ()>,
}

fn ring_row(batch: u64) -> SystemRow {
    SystemRow::notifications((batch % RING_BATCHES) as u16)
}

async fn batches_sent(mode: ReadMode, transaction: &mut dyn Transaction) -> Result<u64, Error> {
    Ok(SystemRow::notifications_sent().read(mode, transaction).await?.unwrap_or(0))
}

impl Coordination {
    /// NOTIFY. Errors: 22023, 54000.
    pub(crate) fn notify(&self, channel: &str, payload: &str) -> Result<(), Error> {
        self.database.require_feature("NOTIFY")?;
        let invalid = |message| Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        match (channel.len(), payload.len()) {
            (0, _) => return invalid("channel name cannot be empty"),
            (bytes, _) if bytes > MAX_NAME_BYTES => return invalid("channel name too long"),
            (_, bytes) if bytes > PAYLOAD_BYTES_MAX => return invalid("payload string too long"),
            _ => {}
        }
        let (process_id, channel, payload) = (self.registry_entry.process_id, channel.to_owned(), payload.to_owned());
        let (notification, outbox) = (Notification { process_id, channel, payload }, &mut self.state().outbox);
        if outbox.bytes > OUTBOX_BYTES_MAX {
            let message = format!("a transaction may send at most {} MiB of notifications", OUTBOX_BYTES_MAX >> 20);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Split the notifications across several transactions."));
        }
        if outbox.seen.insert(notification.clone()) {
            outbox.bytes += notification.bytes();
            outbox.notifications.push(notification);
        }
        Ok(())
    }

    /// LISTEN. Errors: 53400.
    pub(crate) fn listen(&self, channel: &str) -> Result<(), Error> {
        self.database.require_feature("LISTEN")?;
        let subscriptions = &mut self.state().outbox.subscriptions;
        if subscriptions.len() + self.registry_entry.shared().channels.len() >= CHANNELS_MAX {
            let message = format!("a session may listen on at most {CHANNELS_MAX} channels");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        subscriptions.push(Subscription::Listen(channel.to_owned()));
        Ok(())
    }

    /// UNLISTEN; `None` for all.
    pub(crate) fn unlisten(&self, channel: Option<&str>) {
        self.state().outbox.subscriptions.push(Subscription::Unlisten(channel.map(str::to_owned)));
    }

    /// If `outbox` makes the session start listening, returns a listener at the ring's current end.
    pub(super) async fn new_listener(&self, outbox: &Outbox) -> Result<Option<Listener>, Error> {
        let listens = outbox.subscriptions.iter().any(|change| matches!(change, Subscription::Listen(_)));
        if !listens || self.is_listening() {
            return Ok(None);
        }
        let batches_read = with_retries(|| async {
            let mut transaction = self.begin()?;
            let sent = batches_sent(ReadMode::Validated, &mut *transaction).await?;
            transaction.commit().await.map(|()| sent)
        });
        Ok(Some(Listener { batches_read: batches_read.await?, next_poll: self.timer.sleep(POLL_INTERVAL) }))
    }

    pub(super) async fn send(&self, outbox: &Outbox, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let mut left = &outbox.notifications[..];
        if left.is_empty() {
            return Ok(());
        }
        let mut sent = batches_sent(ReadMode::EXCLUSIVE, transaction).await?;
        while !left.is_empty() {
            let mut bytes = 0;
            let fitting = left.iter().take_while(|notification| {
                bytes += notification.bytes();
                bytes <= BATCH_BYTES
            });
            let (batch, rest) = left.split_at(fitting.count());
            ring_row(sent).write(Some(encode(&(sent, batch))), transaction).await?;
            (sent, left) = (sent + 1, rest);
        }
        SystemRow::notifications_sent().write(Some(encode(&sent)), transaction).await
    }

    pub(super) async fn send_in_own_transaction(&self, outbox: &Outbox) -> Result<(), Error> {
        if outbox.notifications.is_empty() {
            return Ok(());
        }
        with_retries(|| async {
            let mut transaction = self.begin()?;
            self.send(outbox, &mut *transaction).await?;
            transaction.commit().await
        })
        .await
    }

    /// Applies the subscription changes, and wakes the listeners of the notified channels.
    pub(super) async fn after_commit(&self, outbox: Outbox, listener: Option<Listener>) {
        if !outbox.subscriptions.is_empty() {
            let mut state = self.state();
            let channels = &mut self.registry_entry.shared().channels;
            for change in outbox.subscriptions {
                match change {
                    Subscription::Listen(channel) => drop(channels.insert(channel)),
                    Subscription::Unlisten(Some(channel)) => drop(channels.remove(&channel)),
                    Subscription::Unlisten(None) => channels.clear(),
                }
            }
            state.listener = state.listener.take().or(listener).filter(|_| !channels.is_empty());
        }
        let channels: BTreeSet<String> = outbox.notifications.into_iter().map(|sent| sent.channel).collect();
        if !channels.is_empty() {
            self.broadcast(&RegistryRequest::Notified((channels.len() <= NAMED_CHANNELS_MAX).then_some(channels)))
                .await;
        }
    }

    pub(crate) fn is_listening(&self) -> bool {
        self.state_if_used().is_some_and(|state| state.listener.is_some())
    }

    /// Whether notifications may be waiting for this session.
    pub(crate) fn is_notified(&self) -> bool {
        self.registry_entry.notification_pending.load(Ordering::SeqCst) && self.is_listening()
    }

    /// Completes when the ring should be read.
    pub(crate) async fn wait_for_notifications(&self) {
        std::future::poll_fn(|context| {
            // Register before checking, or a wake-up between the two would be lost.
            self.registry_entry.waker.register(context.waker());
            if let Some(listener) = &mut self.state().listener
                && listener.next_poll.as_mut().poll(context).is_ready()
            {
                listener.next_poll = self.timer.sleep(POLL_INTERVAL);
                self.registry_entry.notification_pending.store(true, Ordering::SeqCst);
            }
            if self.is_notified() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// The next notifications for this session; none if they cannot be read now. Cancellation safe. Errors: 54000 if
    /// notifications were lost.
    pub(crate) async fn receive(&self) -> Result<Vec<Notification>, Error> {
        /// Marks notifications as pending again if the read is cancelled or incomplete.
        struct RearmOnDrop<'a>(Option<&'a Coordination>);
        impl Drop for RearmOnDrop<'_> {
            fn drop(&mut self) {
                if let Some(coordination) = self.0 {
                    coordination.registry_entry.notification_pending.store(true, Ordering::SeqCst);
                }
            }
        }

        let Some(batches_read) = self.state().listener.as_ref().map(|listener| listener.batches_read) else {
            return Ok(Vec::new());
        };
        self.registry_entry.notification_pending.store(false, Ordering::SeqCst);
        let mut rearm = RearmOnDrop(Some(self));
        let read = self.read_ring(batches_read).await;
        rearm.0 = None;
        let Ok((sent, batches)) = read else { return Ok(Vec::new()) };
        let is_expected =
            |(batch, number): (&Option<Batch>, u64)| batch.as_ref().is_some_and(|(stored, _)| *stored == number);
        if sent < batches_read || !batches.iter().zip(batches_read..).all(is_expected) {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "notifications for this session were lost")
                .with_detail(format!(
                    "Only the notifications of the last {RING_BATCHES} notifying transactions are retained, and they do \
                     not survive the loss of their replica set."
                ))
                .with_hint(
                    "Reconnect and run LISTEN again. Avoid long transactions in a listening session: \
                     notifications are delivered only between transactions.",
                ));
        }
        let batches_read = batches_read + batches.len() as u64;
        rearm.0 = (batches_read < sent).then_some(self);
        if let Some(listener) = &mut self.state().listener {
            listener.batches_read = batches_read;
        }
        let channels = &self.registry_entry.shared().channels;
        let all = batches.into_iter().flatten().flat_map(|(_, notifications)| notifications);
        Ok(all.filter(|notification| channels.contains(&notification.channel)).collect())
    }

    /// The number of batches sent, and the ring's contents at the next positions after `batches_read`.
    async fn read_ring(&self, batches_read: u64) -> Result<(u64, Vec<Option<Batch>>), Error> {
        let mut transaction = self.begin()?;
        let sent = batches_sent(ReadMode::Validated, &mut *transaction).await?;
        let keys: Vec<_> = (batches_read..sent.min(batches_read + BATCHES_AT_ONCE))
            .map(ring_row)
            .map(|row| (row.placement, row.key))
            .collect();
        let rows = transaction.get(&keys, ReadMode::Validated).await?;
        transaction.commit().await?;
        let batches = rows.into_iter().map(|row| row.map(|row| decode(&row)).transpose());
        Ok((sent, batches.collect::<Result<_, _>>()?))
    }
}

/// A batch's number and notifications.
type Batch = (u64, Vec<Notification>);
