//! The reads and locks of a transaction in one replica set, with an undo log for savepoints.
//!
//! Only transactions below SERIALIZABLE keep the log. They record reads only for constraints and locks, so a read needs
//! no validation once the writes that depend on it are rolled back. System keys never enter the log. An entry that is
//! not in the log is *permanent*: no rollback to a savepoint removes it. Making an entry permanent is always safe. A
//! key remains in the read set as long as it is locked for writing or in shared mode.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::spans::{SMALL_SPANS_MAX, SPANS_SEARCHED_MAX, SpanSet};
use crate::protocol::{LockMode, LockRelease, LockSessionId, PredicateRead, RequiredLocks, Span, is_system_key};

/// The most entries in the undo log. When it is full, its entries become permanent.
const LOG_MAX: usize = 32_768;
/// The most bytes of [`LockMode::KeyShare`] keys that a commit can *claim*, that is, list in its request.
const KEY_SHARE_BYTES_MAX: usize = 256 << 10;
/// The most bytes of key shares that the commit cannot list. For these, it checks that its lock session (an unbroken
/// period of holding locks in the set) is still current.
const UNCLAIMED_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Debug)]
enum Entry {
    Read(Span),
    /// A key that was read under a lock.
    Locked(Bytes),
    /// The first key share on a key.
    KeyShare(Bytes),
    /// The first [`LockMode::Guard`] lock on a key.
    Guard(Bytes),
    /// A request that may have locked a key.
    Requested(Bytes, LockMode),
    /// The first explicit lock.
    ExplicitLockSession,
}

impl Entry {
    fn span(&self) -> Option<Span> {
        match self {
            Entry::Read(span) => Some(span.clone()),
            Entry::Locked(key) => Some(Span::key(key.clone())),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReadSet {
    permanent: SpanSet,
    /// The newest savepoint that can be rolled back to, if reads are logged.
    savepoint: Option<u64>,
    log: Vec<Entry>,
    /// Ascending savepoints, each with the position in `log` of the first entry after it.
    savepoint_starts: Vec<(u64, usize)>,
    /// The keys of the lock request that has no response yet.
    unanswered: Vec<(Bytes, LockMode)>,
    key_shares: BTreeSet<Bytes>,
    key_share_bytes: usize,
    /// Key share locks that do not fit into the commit request. No savepoint releases them.
    unclaimed: BTreeSet<Bytes>,
    unclaimed_bytes: usize,
    guards: BTreeSet<Bytes>,
    /// The lock session of the guards and the unclaimed key shares.
    pub(crate) lock_session: Option<LockSessionId>,
    /// The lock session of the oldest explicit lock that the transaction has not released.
    explicit_lock_session: Option<LockSessionId>,
}

impl ReadSet {
    pub(crate) fn with_savepoint(savepoint: Option<u64>) -> ReadSet {
        ReadSet { savepoint, ..ReadSet::default() }
    }

    /// Whether there are no spans to validate.
    pub(crate) fn is_empty(&self) -> bool {
        self.permanent.is_empty() && !self.log.iter().any(|entry| matches!(entry, Entry::Read(_) | Entry::Locked(_)))
    }

    /// False only if no span contains any of the keys. A large read set is not searched, and gives true.
    pub(crate) fn may_contain_any<'k>(&self, mut keys: impl Iterator<Item = &'k Bytes>) -> bool {
        keys.any(|key| self.may_contain(key, SPANS_SEARCHED_MAX))
    }

    pub(crate) fn may_contain(&self, key: &Bytes, searched_max: usize) -> bool {
        let contains = |entry: &Entry| match entry {
            Entry::Read(span) => span.contains(key),
            Entry::Locked(locked) => locked == key,
            _ => false,
        };
        self.permanent.may_contain(key, searched_max) || self.log.len() > searched_max || self.log.iter().any(contains)
    }

    pub(crate) fn is_small(&self) -> bool {
        self.permanent.is_small() && self.log.len() <= SMALL_SPANS_MAX
    }

    pub(crate) fn add_key(&mut self, key: Bytes) {
        self.add(is_system_key(&key), Entry::Read(Span::key(key)));
    }

    pub(crate) fn add_range(&mut self, start: Bytes, end: Bytes) {
        if start < end {
            self.add(is_system_key(&start), Entry::Read(Span::range(start, end)));
        }
    }

    pub(crate) fn add_span(&mut self, Span { start, end }: Span) {
        match end {
            Some(end) => self.add_range(start, end),
            None => self.add_key(start),
        }
    }

    pub(crate) fn add_locked_key(&mut self, key: Bytes) {
        self.add(is_system_key(&key), Entry::Locked(key));
    }

    pub(crate) fn add_predicate_read(&mut self, predicate_read: PredicateRead) {
        self.permanent.add_predicate_read(predicate_read);
    }

    pub(crate) fn predicate_reads(&self) -> &[PredicateRead] {
        self.permanent.predicate_reads()
    }

    /// See [`SpanSet::take_points`]. Ignores the undo log, because writes that can be rolled back are not staged.
    pub(crate) fn take_points<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) -> Vec<Span> {
        self.permanent.take_points(keys)
    }

    /// Stops validating these system keys, except those that have become part of a range.
    pub(crate) fn forget_system_keys(&mut self, keys: &BTreeSet<Bytes>) {
        self.permanent.take_points(keys.iter());
    }

    pub(crate) fn plain_spans(&mut self) -> Vec<Span> {
        let mut spans = self.permanent.plain_spans();
        spans.extend(self.log.iter().filter_map(Entry::span));
        spans
    }

    pub(crate) fn finalize(&mut self) -> Vec<Span> {
        self.make_permanent();
        self.permanent.finalize()
    }

    /// Whether the commit request has space to list key share locks on these keys too.
    pub(crate) fn can_claim_key_shares(&self, keys: &[Bytes]) -> bool {
        let new = keys.iter().filter(|key| !self.key_shares.contains(*key));
        self.key_share_bytes + new.map(Bytes::len).sum::<usize>() <= KEY_SHARE_BYTES_MAX
    }

    pub(crate) fn has_key_share(&self, key: &Bytes) -> bool {
        self.key_shares.contains(key) || self.unclaimed.contains(key)
    }

    pub(crate) fn add_key_share(&mut self, key: &Bytes) {
        if !self.can_claim_key_shares(std::slice::from_ref(key)) {
            self.unclaimed_bytes += if self.unclaimed.insert(key.clone()) { key.len() } else { 0 };
        } else if self.key_shares.insert(key.clone()) {
            self.key_share_bytes += key.len();
            self.add(false, Entry::KeyShare(key.clone()));
        }
    }

    /// Whether the commit relies on locks that no validation can replace.
    pub(crate) fn needs_locks(&self) -> bool {
        !self.guards.is_empty() || self.has_unclaimed_key_shares() || self.explicit_lock_session.is_some()
    }

    /// Whether some key share relies on the lock session alone.
    pub(crate) fn has_unclaimed_key_shares(&self) -> bool {
        !self.unclaimed.is_empty()
    }

    /// Whether further key shares would take too much of the leader's memory.
    pub(crate) fn has_too_many_key_shares(&self) -> bool {
        self.unclaimed_bytes >= UNCLAIMED_BYTES_MAX
    }

    pub(crate) fn add_guard(&mut self, key: &Bytes) {
        if self.guards.insert(key.clone()) {
            self.add(false, Entry::Guard(key.clone()));
        }
    }

    /// Makes the commit rely on the lock session of an explicit lock. If an earlier explicit lock's session is
    /// recorded, that one stays, so that the commit fails if the earlier lock was lost.
    pub(crate) fn add_explicit_lock(&mut self, lock_session: LockSessionId) {
        if self.explicit_lock_session.is_none() {
            self.explicit_lock_session = Some(lock_session);
            self.add(false, Entry::ExplicitLockSession);
        }
    }

    pub(crate) fn explicit_lock_session(&self) -> Option<LockSessionId> {
        self.explicit_lock_session
    }

    pub(crate) fn has_key_shares_or_guards(&self) -> bool {
        !self.key_shares.is_empty() || !self.guards.is_empty() || self.has_unclaimed_key_shares()
    }

    pub(crate) fn required_locks(&self) -> RequiredLocks {
        let lock_sessions = [self.lock_session.filter(|_| self.has_key_shares_or_guards()), self.explicit_lock_session];
        // Use the older session. If the two differ, it has ended, and the commit must fail.
        let lock_session =
            lock_sessions.into_iter().flatten().min_by_key(|lock_session| (lock_session.term, lock_session.number));
        RequiredLocks { lock_session, key_shares: self.key_shares.iter().cloned().collect() }
    }

    /// Must precede a lock request, so that a rollback to a savepoint releases the locks even if the request fails.
    pub(crate) fn record_request(&mut self, keys: &[Bytes], mode: LockMode) {
        self.log_pending_request();
        if self.savepoint.is_some() && !matches!(mode, LockMode::Unlocked | LockMode::Probe) {
            self.unanswered.extend(keys.iter().filter(|key| !is_system_key(key)).map(|key| (key.clone(), mode)));
        }
    }

    /// Must be called when the response to the last lock request is recorded.
    pub(crate) fn record_response(&mut self) {
        self.unanswered.clear();
    }

    fn log_pending_request(&mut self) {
        for (key, mode) in std::mem::take(&mut self.unanswered) {
            self.add(false, Entry::Requested(key, mode));
        }
    }

    fn add(&mut self, is_permanent: bool, entry: Entry) {
        let Some(savepoint) = self.savepoint.filter(|_| !is_permanent) else { return self.add_permanent(entry) };
        if self.log.len() == LOG_MAX {
            self.make_permanent();
        }
        if self.savepoint_starts.last().is_none_or(|(last, _)| *last != savepoint) {
            self.savepoint_starts.push((savepoint, self.log.len()));
        }
        self.log.push(entry);
    }

    fn add_permanent(&mut self, entry: Entry) {
        match entry {
            Entry::Read(Span { start, end: Some(end) }) => self.permanent.add_range(start, end),
            Entry::Read(Span { start, end: None }) => self.permanent.add_key(start),
            Entry::Locked(key) => self.permanent.add_locked_key(key),
            Entry::KeyShare(_) | Entry::Guard(_) | Entry::Requested(..) | Entry::ExplicitLockSession => {}
        }
    }

    fn make_permanent(&mut self) {
        self.savepoint_starts.clear();
        let mut log = std::mem::take(&mut self.log);
        log.drain(..).for_each(|entry| self.add_permanent(entry));
        self.log = log;
    }

    /// Sets the newest savepoint that can be rolled back to. The log entries of later savepoints now belong to this
    /// one.
    pub(crate) fn set_savepoint(&mut self, savepoint: Option<u64>) {
        self.log_pending_request();
        self.savepoint = savepoint;
        let Some(savepoint) = savepoint else { return self.make_permanent() };
        let first = self.savepoint_starts.partition_point(|(known, _)| *known < savepoint);
        self.savepoint_starts.truncate(first + 1);
        self.savepoint_starts.iter_mut().skip(first).for_each(|(known, _)| *known = savepoint);
    }

    /// Takes the entries since the newest savepoint out of the log.
    fn take_newest(&mut self) -> Vec<Entry> {
        self.log_pending_request();
        let start = self.savepoint_starts.last().filter(|(known, _)| Some(*known) == self.savepoint);
        self.log.split_off(start.map_or(self.log.len(), |(_, start)| *start))
    }

    /// Forgets what was read without a lock since the newest savepoint.
    pub(crate) fn forget_reads(&mut self) {
        let newest = self.take_newest();
        self.log.extend(newest.into_iter().filter(|entry| !matches!(entry, Entry::Read(_))));
    }

    /// Forgets everything since the newest savepoint, and returns the locks that were not held before it. These locks
    /// stay in `unanswered`, in case their release fails, until [`ReadSet::record_response`] is called.
    pub(crate) fn forget_locks(&mut self) -> LockRelease {
        let mut release = LockRelease::default();
        for entry in self.take_newest() {
            match entry {
                Entry::Read(_) => {}
                Entry::ExplicitLockSession => self.explicit_lock_session = None,
                Entry::KeyShare(key) => {
                    self.key_shares.remove(&key);
                    self.key_share_bytes -= key.len();
                    release.key_shares.push(key);
                }
                Entry::Guard(key) => {
                    self.guards.remove(&key);
                    release.guards.push(key);
                }
                Entry::Requested(key, LockMode::KeyShare) => release.key_shares.push(key),
                Entry::Requested(key, LockMode::Guard) => release.guards.push(key),
                Entry::Locked(key) | Entry::Requested(key, _) => release.keys.push(key),
            }
        }
        release.key_shares.retain(|key| !self.key_shares.contains(key) && !self.unclaimed.contains(key));
        release.guards.retain(|key| !self.guards.contains(key));
        if !release.keys.is_empty() {
            let mut keys = BTreeSet::from_iter(release.keys);
            for entry in &self.log {
                if let Entry::Locked(older) = entry {
                    keys.remove(older);
                }
            }
            release.keys = keys.into_iter().collect();
            self.permanent.retain_outside(&mut release.keys);
        }
        self.lock_session = self.lock_session.filter(|_| self.has_key_shares_or_guards());
        let kinds = [
            (&release.keys, LockMode::Exclusive),
            (&release.key_shares, LockMode::KeyShare),
            (&release.guards, LockMode::Guard),
        ];
        self.unanswered =
            kinds.into_iter().flat_map(|(keys, mode)| keys.iter().map(move |key| (key.clone(), mode))).collect();
        release
    }

    /// Panics if a byte counter is wrong, or if the savepoints are out of order in the log.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        assert_eq!(self.key_share_bytes, self.key_shares.iter().map(Bytes::len).sum::<usize>());
        assert_eq!(self.unclaimed_bytes, self.unclaimed.iter().map(Bytes::len).sum::<usize>());
        assert!(self.savepoint_starts.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "savepoints are out of order");
        assert!(self.savepoint_starts.last().is_none_or(|(_, start)| *start <= self.log.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn b(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[test]
    fn a_savepoint_releases_only_the_locks_that_were_first_taken_after_it() {
        let mut set = ReadSet::default();
        set.add_locked_key(b("permanent"));
        set.set_savepoint(Some(1));
        set.add_locked_key(b("outer"));
        set.add_key_share(&b("parent"));
        set.set_savepoint(Some(2));
        set.add_key(b("read"));
        set.set_savepoint(Some(3));
        ["permanent", "outer", "inner"].into_iter().for_each(|key| set.add_locked_key(b(key)));
        ["parent", "other"].into_iter().for_each(|key| set.add_key_share(&b(key)));
        set.record_request(&[b("unanswered"), b("outer")], LockMode::Removal);
        set.set_savepoint(Some(2));
        set.forget_reads();
        assert!(!set.may_contain(&b("read"), 99) && set.may_contain(&b("inner"), 99));
        let release = set.forget_locks();
        assert_eq!((release.keys, release.key_shares), (vec![b("inner"), b("unanswered")], vec![b("other")]));
        set.record_response();
        assert_eq!(set.forget_locks(), LockRelease::default());
        assert_eq!(set.required_locks().key_shares, [b("parent")]);
        assert_eq!(set.finalize(), [Span::key(b("outer")), Span::key(b("permanent"))]);
    }
}
