//! How far the log of each instance has been written, as the others remember it: what tells a disk that was set back within one start.
//!
//! A [`LogMark`] counts what is durable in an instance's log, so it never falls. It travels with appends and with the answers to them and to votes, so
//! whoever counts on an instance knows what for; those who only share a group with it are told a little later. An introduction hands it back, and a
//! process whose log was shorter at the next start after that mark is *overtaken* before anything else is exchanged. So every majority that it is part of has confirmed
//! its log. Marks of others ride along with the next write of the own log: losing one loses a check, and never accuses anybody.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Class, Identity, Peers, Service, ServiceId};
use crate::log::LogStore;
use crate::types::InstanceId;
use crate::{aligned_tick, codec};

/// Tells a mark.
pub(crate) const SERVICE: ServiceId = 8;

/// Between two rounds of telling, which by default share their writes with heartbeats.
const BROADCAST_INTERVAL: Duration = Duration::from_millis(150);
/// How long a round waits for its answers.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// How much one start of an instance had in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogMark {
    incarnation: u32,
    written: u64,
}

/// The marks of this instance and of the others.
#[derive(Default)]
pub(crate) struct LogMarks {
    /// The log, and the incarnation that writes it.
    log: OnceLock<(Weak<LogStore>, u32)>,
    /// How much each start found in it, by incarnation.
    at_start: OnceLock<BTreeMap<u32, u64>>,
    pub(super) are_sent: AtomicBool,
    others: Mutex<BTreeMap<InstanceId, LogMark>>,
}

impl LogMarks {
    /// This instance's, to be sent.
    pub(crate) fn own(&self) -> Option<LogMark> {
        let (log, incarnation) = self.log.get().filter(|_| self.are_sent.load(Ordering::Relaxed))?;
        Some(LogMark { written: log.upgrade()?.durable_write_count()?, incarnation: *incarnation })
    }

    /// The highest that an instance has sent.
    pub(super) fn of(&self, instance: InstanceId) -> Option<LogMark> {
        self.others.lock().get(&instance).copied()
    }

    /// Takes note of what came with a message. It is durable with the next write of the log.
    pub(crate) fn note(&self, instance: InstanceId, mark: Option<LogMark>) {
        let Some(mark) = mark else { return };
        let log = self.log.get().and_then(|(log, _)| log.upgrade());
        let mut others = self.others.lock();
        if others.get(&instance) < Some(&mark) {
            others.insert(instance, mark);
            if let Some(log) = &log {
                log.save_marks(codec::to_bytes(&*others));
            }
        }
    }

    /// Whether a start had written more than the next one found. Later ones tell nothing: the log may have grown again.
    pub(super) fn is_rolled_back(&self, told: LogMark) -> bool {
        let next = self.at_start.get().and_then(|found| found.iter().find(|(start, _)| **start > told.incarnation));
        next.is_some_and(|(_, found)| told.written > *found)
    }
}

impl Service for LogMarks {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let noted = codec::from_bytes(&message, "mark").map(|mark| self.note(from.instance, Some(mark)));
        Box::pin(std::future::ready(noted.map(|()| Bytes::new()).map_err(|error| error.to_string())))
    }
}

impl Peers {
    /// Has others confirm that this log has not gone back, and recalls from it how far theirs were. Before [`Peers::check_startup`], and before it is written.
    /// `at_start` is how long it was at each start; this one is added, and has to be durable before the log is written too.
    pub fn attach_log(&self, log: &Arc<LogStore>, found: &mut BTreeMap<u32, u64>) -> Result<(), std::io::Error> {
        if let Some(kept) = log.load_marks()? {
            *self.marks().others.lock() = codec::from_bytes(&kept, "the marks in the log")?;
        }
        if let Some(written) = log.durable_write_count() {
            let incarnation = self.start().incarnation;
            found.entry(incarnation).or_insert(written);
            self.marks().at_start.get_or_init(|| found.clone());
            self.marks().log.get_or_init(|| (Arc::downgrade(log), incarnation));
        }
        Ok(())
    }

    pub(crate) fn marks(&self) -> &Arc<LogMarks> {
        &self.shared.registry.marks
    }
}

/// Tells this instance's mark to its `voter_instances` until it is dropped. Followers exchange nothing else before they elect one of them.
pub(crate) async fn broadcast(peers: Peers, voter_instances: impl Fn() -> BTreeSet<InstanceId>) {
    let marks = peers.marks();
    let mut incoming = peers.incoming();
    let mut confirmed = BTreeMap::new();
    loop {
        aligned_tick(BROADCAST_INTERVAL).await;
        // A peer that connects anew may have been started anew, and has forgotten what it had not written.
        if incoming.borrow_and_update().has_changed() {
            confirmed.clear();
        }
        let Some(mark) = marks.own() else { continue };
        let others = voter_instances().into_iter().filter(|instance| *instance != peers.identity().instance);
        let send_mark = async |other| {
            let told = peers.send(other, Class::Consensus, SERVICE, codec::to_bytes(&mark));
            // Whoever misses it is told again.
            matches!(tokio::time::timeout(RESPONSE_TIMEOUT, told).await, Ok(Ok(_))).then_some((other, mark))
        };
        let told = join_all(others.filter(|other| confirmed.get(other) != Some(&mark)).map(send_mark)).await;
        confirmed.extend(told.into_iter().flatten());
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
        let kept: BTreeMap<InstanceId, LogMark> =
            codec::from_bytes(&log.load_marks().unwrap().unwrap(), "marks").unwrap();
        assert_eq!(kept, [(3, LogMark { incarnation: 1, written: 9 })].into());
    }

    #[test]
    fn a_later_start_does_not_hide_a_log_rollback() {
        let marks = LogMarks { at_start: BTreeMap::from([(1, 0), (3, 50), (4, 200)]).into(), ..LogMarks::default() };
        let told = [(1, 50), (1, 51), (3, 200), (3, 201), (4, 999)];
        let short = told.map(|(incarnation, written)| marks.is_rolled_back(LogMark { incarnation, written }));
        assert_eq!(short, [false, true, false, true, false]);
    }
}
