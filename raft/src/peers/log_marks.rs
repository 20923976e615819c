//! Log marks, which detect that an instance's disk was rolled back to an earlier point of the same incarnation (one run
//! of the instance's process).
//!
//! A [`LogMark`] counts the durable writes in an instance's log, so it never decreases. An instance sends its mark with
//! appends, append responses and vote responses. So a peer that relies on its log always knows how much was written.
//! The other voters of its groups receive the mark shortly afterwards, by broadcast.
//!
//! In the handshake, a peer sends the instance the last mark that it received from that instance. The mark names the
//! incarnation that sent it. The instance looks up how many writes its log had when the next incarnation started. If
//! that is fewer than the mark counts, the instance runs on a stale copy of its disk, and exits before it exchanges
//! anything else. So an instance can form a quorum only with peers that have confirmed its log.
//!
//! Received marks are saved with the next write of the local log. If a mark is lost, a rollback may go undetected, but
//! there is never a false alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::{Class, Identity, Peers, Service, ServiceId};
use crate::codec;
use crate::log::LogStore;
use crate::tick::aligned_tick;
use crate::types::{InstanceId, LogMark};

/// The service that receives broadcast marks.
pub(crate) const SERVICE: ServiceId = 8;

/// The interval between broadcasts. It equals the default heartbeat interval, so both share their socket writes.
const BROADCAST_INTERVAL: Duration = Duration::from_millis(150);
/// How long a broadcast waits for responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// The log marks of this instance and of its peers.
#[derive(Default)]
pub(crate) struct LogMarks {
    /// The log, and the incarnation that writes it.
    log: OnceLock<(Weak<LogStore>, u32)>,
    /// The number of writes that each start found in the log, by incarnation.
    writes_at_start: OnceLock<BTreeMap<u32, u64>>,
    pub(super) is_enabled: AtomicBool,
    others: Mutex<BTreeMap<InstanceId, LogMark>>,
}

impl LogMarks {
    /// This instance's current mark, if marks are enabled.
    pub(crate) fn own(&self) -> Option<LogMark> {
        let (log, incarnation) = self.log.get().filter(|_| self.is_enabled.load(Ordering::Relaxed))?;
        Some(LogMark { written: log.upgrade()?.durable_write_count()?, incarnation: *incarnation })
    }

    pub(super) fn received_from(&self, instance: InstanceId) -> Option<LogMark> {
        self.others.lock().get(&instance).copied()
    }

    /// Records a received mark. It becomes durable with the next write of the log.
    pub(crate) fn note(&self, instance: InstanceId, mark: Option<LogMark>) {
        let Some(mark) = mark else { return };
        let log = self.log.get().and_then(|(log, _)| log.upgrade());
        let mut others = self.others.lock();
        if others.get(&instance) < Some(&mark) {
            others.insert(instance, mark);
            if let Some(log) = &log {
                log.save_log_marks(codec::to_bytes(&*others));
            }
        }
    }

    /// Whether the first start after the mark's incarnation found fewer writes than the mark counts. Later starts prove
    /// nothing, because the log may have grown again.
    pub(super) fn is_rolled_back(&self, mark: LogMark) -> bool {
        let next =
            self.writes_at_start.get().and_then(|found| found.iter().find(|(start, _)| **start > mark.incarnation));
        next.is_some_and(|(_, found)| mark.written > *found)
    }
}

impl Service for LogMarks {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let noted = codec::from_bytes(&message, "mark").map(|mark| self.note(from.instance, Some(mark)));
        Box::pin(std::future::ready(noted.map(|()| Bytes::new()).map_err(|error| error.to_string())))
    }
}

impl Peers {
    /// Enables log marks for `log`, and loads the peers' marks from it. Call it before [`Peers::check_startup`], and
    /// before writing to the log.
    ///
    /// `write_counts` maps each incarnation to the number of writes in the log at its start. This call adds the current
    /// incarnation, and the caller must make the map durable before the log is written.
    pub fn attach_log(&self, log: &Arc<LogStore>, write_counts: &mut BTreeMap<u32, u64>) -> Result<(), std::io::Error> {
        if let Some(saved) = log.load_log_marks()? {
            *self.log_marks().others.lock() = codec::from_bytes(&saved, "the marks in the log")?;
        }
        if let Some(written) = log.durable_write_count() {
            let incarnation = self.start().incarnation;
            write_counts.entry(incarnation).or_insert(written);
            self.log_marks().writes_at_start.get_or_init(|| write_counts.clone());
            self.log_marks().log.get_or_init(|| (Arc::downgrade(log), incarnation));
        }
        Ok(())
    }

    pub(crate) fn log_marks(&self) -> &Arc<LogMarks> {
        &self.shared.registry.marks
    }
}

/// Periodically sends this instance's mark to `voter_instances`. Followers otherwise exchange no messages until they
/// hold an election. Never returns.
pub(crate) async fn broadcast(peers: Peers, voter_instances: impl Fn() -> BTreeSet<InstanceId>) {
    let marks = peers.log_marks();
    let mut incoming = peers.incoming();
    let mut confirmed = BTreeMap::new();
    loop {
        aligned_tick(BROADCAST_INTERVAL).await;
        // A peer that reconnects may have restarted and lost the marks that it had not saved.
        if incoming.borrow_and_update().has_changed() {
            confirmed.clear();
        }
        let Some(mark) = marks.own() else { continue };
        let others = voter_instances().into_iter().filter(|instance| *instance != peers.identity().instance);
        let send_mark = async |other| {
            let response = peers.send(other, Class::Consensus, SERVICE, codec::to_bytes(&mark));
            // A peer that does not confirm the mark gets it again in the next broadcast.
            matches!(tokio::time::timeout(RESPONSE_TIMEOUT, response).await, Ok(Ok(_))).then_some((other, mark))
        };
        let responses = join_all(others.filter(|other| confirmed.get(other) != Some(&mark)).map(send_mark)).await;
        confirmed.extend(responses.into_iter().flatten());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogOptions;
    use crate::types::GroupId;

    #[test]
    fn the_highest_received_mark_is_saved_with_the_next_write() {
        let folder = tempfile::tempdir().unwrap();
        let log = LogStore::open(folder.path(), LogOptions::default()).unwrap();
        let marks = LogMarks { log: (Arc::downgrade(&log), 1).into(), ..LogMarks::default() };
        for written in [7, 9, 8] {
            marks.note(3, Some(LogMark { incarnation: 1, written }));
        }
        log.remove_group(GroupId::MANAGEMENT).unwrap();
        let saved: BTreeMap<InstanceId, LogMark> =
            codec::from_bytes(&log.load_log_marks().unwrap().unwrap(), "marks").unwrap();
        assert_eq!(saved, [(3, LogMark { incarnation: 1, written: 9 })].into());
    }

    #[test]
    fn a_later_start_does_not_hide_a_log_rollback() {
        let marks =
            LogMarks { writes_at_start: BTreeMap::from([(1, 0), (3, 50), (4, 200)]).into(), ..LogMarks::default() };
        let received = [(1, 50), (1, 51), (3, 200), (3, 201), (4, 999)];
        let short = received.map(|(incarnation, written)| marks.is_rolled_back(LogMark { incarnation, written }));
        assert_eq!(short, [false, true, false, true, false]);
    }
}
