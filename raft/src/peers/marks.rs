//! How far the log of each instance has been written, as the others remember it: what tells a disk that was set back within one start.
//!
//! A [`Mark`] counts what is durable in an instance's log, so it never falls. It travels with appends and with the answers to them and to votes, so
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
use crate::{beat, codec};

/// Tells a mark.
pub(crate) const SERVICE: ServiceId = 8;

/// Between two rounds of telling, which by default share their writes with heartbeats.
const ROUND: Duration = Duration::from_millis(150);
/// How long a round waits for its answers.
const ANSWER_MAX: Duration = Duration::from_millis(250);

/// How much one start of an instance had in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mark {
    incarnation: u32,
    written: u64,
}

/// The marks of this instance and of the others.
#[derive(Default)]
pub(crate) struct Marks {
    /// The log, and the incarnation that writes it.
    log: OnceLock<(Weak<LogStore>, u32)>,
    /// How much each start found in it, by incarnation.
    found: OnceLock<BTreeMap<u32, u64>>,
    pub(super) are_sent: AtomicBool,
    others: Mutex<BTreeMap<InstanceId, Mark>>,
}

impl Marks {
    /// This instance's, to be sent.
    pub(crate) fn own(&self) -> Option<Mark> {
        let (log, incarnation) = self.log.get().filter(|_| self.are_sent.load(Ordering::Relaxed))?;
        Some(Mark { written: log.upgrade()?.written()?, incarnation: *incarnation })
    }

    /// The highest that an instance has sent.
    pub(super) fn of(&self, instance: InstanceId) -> Option<Mark> {
        self.others.lock().get(&instance).copied()
    }

    /// Takes note of what came with a message. It is durable with the next write of the log.
    pub(crate) fn note(&self, instance: InstanceId, mark: Option<Mark>) {
        let Some(mark) = mark else { return };
        let log = self.log.get().and_then(|(log, _)| log.upgrade());
        let mut others = self.others.lock();
        if others.get(&instance) < Some(&mark) {
            others.insert(instance, mark);
            if let Some(log) = &log {
                log.keep_marks(codec::to_bytes(&*others));
            }
        }
    }

    /// Whether a start had written more than the next one found. Later ones tell nothing: the log may have grown again.
    pub(super) fn falls_short_of(&self, told: Mark) -> bool {
        let next = self.found.get().and_then(|found| found.iter().find(|(start, _)| **start > told.incarnation));
        next.is_some_and(|(_, found)| told.written > *found)
    }
}

impl Service for Marks {
    fn call(&self, from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let noted = codec::from_bytes(&message, "mark").map(|mark| self.note(from.instance, Some(mark)));
        Box::pin(std::future::ready(noted.map(|()| Bytes::new()).map_err(|error| error.to_string())))
    }
}

impl Peers {
    /// Has others confirm that this log has not gone back, and recalls from it how far theirs were. Before [`Peers::enter`], and before it is written.
    /// `found` is how long it was at each start; this one is added, and has to be durable before the log is written too.
    pub fn answer_for(&self, log: &Arc<LogStore>, found: &mut BTreeMap<u32, u64>) -> Result<(), std::io::Error> {
        if let Some(kept) = log.marks()? {
            *self.marks().others.lock() = codec::from_bytes(&kept, "the marks in the log")?;
        }
        if let Some(written) = log.written() {
            let incarnation = self.start().incarnation;
            found.entry(incarnation).or_insert(written);
            self.marks().found.get_or_init(|| found.clone());
            self.marks().log.get_or_init(|| (Arc::downgrade(log), incarnation));
        }
        Ok(())
    }

    pub(crate) fn marks(&self) -> &Arc<Marks> {
        &self.shared.acquaintances.marks
    }
}

/// Tells this instance's mark to its `fellows` until it is dropped. Followers exchange nothing else before they elect one of them.
pub(crate) async fn spread(peers: Peers, fellows: impl Fn() -> BTreeSet<InstanceId>) {
    let marks = peers.marks();
    let mut incoming = peers.incoming();
    let mut confirmed = BTreeMap::new();
    loop {
        beat(ROUND).await;
        // A peer that connects anew may have been started anew, and has forgotten what it had not written.
        if incoming.borrow_and_update().has_changed() {
            confirmed.clear();
        }
        let Some(mark) = marks.own() else { continue };
        let others = fellows().into_iter().filter(|fellow| *fellow != peers.identity().instance);
        let tell = async |other| {
            let told = peers.send(other, Class::Consensus, SERVICE, codec::to_bytes(&mark));
            // Whoever misses it is told again.
            matches!(tokio::time::timeout(ANSWER_MAX, told).await, Ok(Ok(_))).then_some((other, mark))
        };
        let told = join_all(others.filter(|other| confirmed.get(other) != Some(&mark)).map(tell)).await;
        confirmed.extend(told.into_iter().flatten());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogOptions;
    use crate::types::GroupId;

    #[test]
    fn the_highest_mark_that_was_heard_is_kept_with_the_very_next_write() {
        let folder = tempfile::tempdir().unwrap();
        let log = LogStore::open(folder.path(), LogOptions::default()).unwrap();
        let marks = Marks { log: (Arc::downgrade(&log), 1).into(), ..Marks::default() };
        for written in [7, 9, 8] {
            marks.note(3, Some(Mark { incarnation: 1, written }));
        }
        log.remove_group(GroupId::MANAGEMENT).unwrap();
        let kept: BTreeMap<InstanceId, Mark> = codec::from_bytes(&log.marks().unwrap().unwrap(), "marks").unwrap();
        assert_eq!(kept, [(3, Mark { incarnation: 1, written: 9 })].into());
    }

    #[test]
    fn a_further_start_does_not_hide_that_the_log_went_back() {
        let marks = Marks { found: BTreeMap::from([(1, 0), (3, 50), (4, 200)]).into(), ..Marks::default() };
        let told = [(1, 50), (1, 51), (3, 200), (3, 201), (4, 999)];
        let short = told.map(|(incarnation, written)| marks.falls_short_of(Mark { incarnation, written }));
        assert_eq!(short, [false, true, false, true, false]);
    }
}
