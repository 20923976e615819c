//! A leader's in-memory lock table: exclusive locks on keys, and shared locks on spans. Locks make transactions wait
//! instead of fail. A commit relies on a lock only if its request declares that (see [`key_shares`]).
//!
//! Each key has a holder and a queue in order of arrival. A shared span blocks later requests for its keys, and a
//! commit that writes into another transaction's span is refused. A request bypasses the waiters that are blocked by
//! its own transaction. As in PostgreSQL, FOR SHARE below SERIALIZABLE bypasses all waiters if the key has no holder.
//!
//! A span in [`LockMode::TableShare`] and the key locks of a transaction that *passes table shares* do not block each
//! other. Such a transaction waits for table locks at its gateway before it writes.
//!
//! Deadlocks end in one of two ways:
//!
//! - A waiter with `holds_locks` gives up if it is younger than the holder or an earlier waiter, and its queue has not
//!   moved for the deadlock timeout. The youngest transaction in a cycle always waits for an older one, so no deadlock
//!   lasts. A prepared or committing holder is in no cycle, so its waiters get the longer [`OUTCOME_TIMEOUT`].
//! - SQL sessions do not set `holds_locks`. They stay in their queues, and their gateway searches the
//!   [`LockTable::wait_graph`] of all sets for cycles.

mod bulk;
mod check;
mod key_shares;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeBounds;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use self::bulk::BulkLocks;
use self::key_shares::MovedKeys;
pub(super) use self::transfer::ExportedLocks;
use crate::protocol::{
    BACKGROUND_AGE, GatewayId, LockMode, LockSessionId, Span, TxnId, WaitEdge, WaitPolicy, is_system_key,
};

/// How long a transaction that holds locks waits for the outcome of a prepared transaction. The timeout is longer than
/// an outcome takes under load, or after the prepared transaction's gateway has died. It is short enough not to block
/// others for long when a set is down.
pub(crate) const OUTCOME_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a wait. The error names the blocking transaction, if it is known.
pub(crate) type GrantResult = Result<(), Option<TxnId>>;

/// The immediate result of a lock request.
#[derive(Debug)]
pub(crate) enum Acquisition {
    Granted,
    /// Resolves when the lock is granted or the wait times out. Closes if leadership is lost.
    Queued(oneshot::Receiver<GrantResult>),
}

#[derive(Debug, Default)]
pub(crate) struct LockTable {
    keys: BTreeMap<Bytes, KeyLock>,
    bulk_locks: BulkLocks,
    /// The keys with waiters. These are few, while `keys` can be very large.
    queued: BTreeSet<Bytes>,
    spans: Vec<SpanLock>,
    owners: BTreeMap<TxnId, Owner>,
    /// The keys in [`LockMode::Guard`], each with its holder.
    guards: BTreeSet<(Bytes, TxnId)>,
    moves: MovedKeys,
    arrivals: u64,
    /// Counts the locks that were released because their holder staged a write of the key (sent it before the commit).
    pub(crate) released_by_staging: u64,
}

#[derive(Debug, Default)]
struct KeyLock {
    holder: Option<(TxnId, u64)>,
    /// The holder has the key in [`LockMode::Removal`]. Meaningless without a holder.
    excludes_key_shares: bool,
    /// The holders in [`LockMode::KeyShare`].
    sharers: BTreeSet<TxnId>,
    queue: VecDeque<Waiter>,
}

impl KeyLock {
    /// The other transactions whose locks on this key conflict with `mode`, which must not be [`LockMode::Shared`].
    fn conflicts(&self, txn: TxnId, mode: LockMode) -> impl Iterator<Item = TxnId> + '_ {
        let holder = self.holder.filter(|_| mode.is_exclusive() || self.excludes_key_shares).map(|(holder, _)| holder);
        let sharers = self.sharers.iter().copied().take_while(move |_| mode.excludes_key_shares());
        holder.into_iter().chain(sharers).filter(move |other| *other != txn)
    }

    fn is_held_by(&self, txn: TxnId) -> bool {
        self.holder.is_some_and(|(holder, _)| holder == txn)
    }

    fn is_unused(&self) -> bool {
        self.holder.is_none() && self.sharers.is_empty() && self.queue.is_empty()
    }
}

#[derive(Debug)]
struct SpanLock {
    span: Span,
    txn: TxnId,
    age: u64,
    arrival: u64,
    /// The span is held in [`LockMode::TableShare`].
    is_table_share: bool,
    /// `None` once granted.
    waiting: Option<Waiter>,
}

impl SpanLock {
    /// Whether this lock blocks a request for a key in its span. `arrival` is the request's sequence number.
    fn blocks(&self, txn: TxnId, arrival: u64) -> bool {
        self.txn != txn && (self.waiting.is_none() || self.arrival < arrival)
    }
}

#[derive(Debug)]
struct Waiter {
    txn: TxnId,
    mode: LockMode,
    age: u64,
    arrival: u64,
    holds_locks: bool,
    until: Duration,
    /// When this waiter's queue last moved.
    last_progress: Duration,
    sender: oneshot::Sender<GrantResult>,
}

#[derive(Debug, Default)]
struct Owner {
    keys: BTreeSet<Bytes>,
    key_shares: BTreeSet<Bytes>,
    guards: BTreeSet<Bytes>,
    /// See [`LockTable::lock_session`].
    lock_session: Option<LockSessionId>,
    /// The sequence number of the last partial release that was executed. See [`LockTable::release_once`].
    last_release: u64,
    passes_table_shares: bool,
}

impl LockTable {
    /// Locks a key, or queues for it.
    pub(crate) fn lock_key(
        &mut self,
        now: Duration,
        txn: TxnId,
        wait_policy: &WaitPolicy,
        key: &Bytes,
        mode: LockMode,
    ) -> Acquisition {
        match mode {
            LockMode::Shared => return self.lock_shared(now, txn, wait_policy, &Span::key(key.clone())),
            LockMode::TableShare => return self.lock_span(now, txn, wait_policy, &Span::prefix(key.clone()), true),
            LockMode::Unlocked => return Acquisition::Granted,
            LockMode::Guard => {
                self.guard(txn, key);
                return Acquisition::Granted;
            }
            LockMode::Exclusive if self.bulk_locks.holder(key, None).is_some_and(|(holder, _)| holder == txn) => {
                return Acquisition::Granted;
            }
            _ => self.split_from_bulk_lock(key),
        }
        // An upgrade goes to the front of the queue, because the key's waiters may be blocked by this transaction's own
        // span lock or key share.
        let is_first = self.is_upgrade(txn, key);
        if self.blockers(key, txn, mode, if is_first { 0 } else { u64::MAX }).next().is_none() {
            self.grant(key, (txn, wait_policy.age), mode);
            return Acquisition::Granted;
        }
        self.arrivals += 1;
        let (waiter, grant) = waiter(now, txn, wait_policy, mode, if is_first { 0 } else { self.arrivals });
        let lock = self.keys.entry(key.clone()).or_default();
        lock.queue.insert(if is_first { 0 } else { lock.queue.len() }, waiter);
        self.queued.insert(key.clone());
        Acquisition::Queued(grant)
    }

    /// Moves a key out of its bulk lock (see [`bulk`]) into an entry of its own in `keys`.
    fn split_from_bulk_lock(&mut self, key: &Bytes) {
        let Some(holder) = self.bulk_locks.holder(key, None) else { return };
        let excludes_key_shares = self.bulk_locks.excludes_key_shares(key);
        self.bulk_locks.release_keys(holder.0, [key].into_iter());
        self.keys.insert(key.clone(), KeyLock { holder: Some(holder), excludes_key_shares, ..KeyLock::default() });
        self.owners.entry(holder.0).or_default().keys.insert(key.clone());
    }

    /// Records a granted lock. It must not conflict with any other lock.
    fn grant(&mut self, key: &Bytes, (txn, age): (TxnId, u64), mode: LockMode) {
        if mode == LockMode::Probe {
            return;
        }
        let (lock, owner) = (self.keys.entry(key.clone()).or_default(), self.owners.entry(txn).or_default());
        if mode == LockMode::KeyShare {
            lock.sharers.insert(txn);
            owner.key_shares.insert(key.clone());
            return;
        }
        lock.excludes_key_shares = mode.excludes_key_shares() || (lock.holder.is_some() && lock.excludes_key_shares);
        lock.holder = Some((txn, age));
        owner.keys.insert(key.clone());
        if mode == LockMode::Move {
            self.moves.record(key, txn);
        }
    }

    /// Whether the transaction already has a weaker lock on the key, so that the key's waiters may be waiting for it.
    fn is_upgrade(&self, txn: TxnId, key: &Bytes) -> bool {
        self.holds_span_containing(txn, key) || self.keys.get(key).is_some_and(|lock| lock.sharers.contains(&txn))
    }

    /// The transactions that block a request with the sequence number `arrival`. The key must not be in a bulk lock.
    fn blockers<'a>(
        &'a self,
        key: &'a Bytes,
        txn: TxnId,
        mode: LockMode,
        arrival: u64,
    ) -> impl Iterator<Item = TxnId> + 'a {
        let lock = self.keys.get(key);
        let spans_can_block = mode.is_exclusive() && !lock.is_some_and(|lock| lock.is_held_by(txn));
        let spans = spans_can_block.then(|| self.blocking_span_owners(key, txn, arrival));
        lock.into_iter().flat_map(move |lock| lock.conflicts(txn, mode)).chain(spans.into_iter().flatten())
    }

    /// Takes one bulk lock on these ascending keys. Returns false if their range has other locks.
    pub(crate) fn lock_in_bulk(&mut self, txn: TxnId, age: u64, keys: &[Bytes], mode: LockMode) -> bool {
        let Some(range) = Span::covering(keys).filter(|range| !is_system_key(&range.start)) else { return false };
        let is_free = keys_in(&self.keys, &range).next().is_none()
            && self.spans.iter().all(|lock| lock.txn == txn || !lock.span.overlaps(&range));
        let is_locked = is_free && self.bulk_locks.add((txn, age), keys, mode.excludes_key_shares());
        if is_locked {
            self.owners.entry(txn).or_default();
            keys.iter().take_while(|_| mode == LockMode::Move).for_each(|key| self.moves.record(key, txn));
        }
        is_locked
    }

    /// A transaction that [`LockTable::lock_key`] would wait for.
    pub(crate) fn first_blocker(&self, txn: TxnId, key: &Bytes, mode: LockMode) -> Option<TxnId> {
        match (mode, self.bulk_locks.holder(key, None)) {
            (LockMode::Unlocked | LockMode::Guard, _) => None,
            (LockMode::Shared, _) => self.span_blockers(&Span::key(key.clone()), txn, u64::MAX).next(),
            (_, Some((holder, _))) => {
                (holder != txn && (mode.is_exclusive() || self.bulk_locks.excludes_key_shares(key))).then_some(holder)
            }
            (_, None) => self.blockers(key, txn, mode, if self.is_upgrade(txn, key) { 0 } else { u64::MAX }).next(),
        }
    }

    pub(crate) fn holds_span_containing(&self, txn: TxnId, key: &Bytes) -> bool {
        self.spans.iter().any(|lock| lock.txn == txn && lock.waiting.is_none() && lock.span.contains(key))
    }

    /// Locks a span against writers, or queues for it.
    pub(crate) fn lock_shared(
        &mut self,
        now: Duration,
        txn: TxnId,
        wait_policy: &WaitPolicy,
        span: &Span,
    ) -> Acquisition {
        self.lock_span(now, txn, wait_policy, span, false)
    }

    /// Locks a key in [`LockMode::Shared`] ahead of its waiters, if it has any. Returns false if another transaction
    /// holds the key exclusively.
    pub(crate) fn share_before_waiters(&mut self, txn: TxnId, age: u64, key: &Bytes) -> bool {
        if self.holder_except(key, Some(txn)).is_some() {
            return false;
        }
        if self.queued.contains(key) && !self.holds(txn, key, LockMode::Shared) {
            self.arrivals += 1;
            let (span, arrival) = (Span::key(key.clone()), self.arrivals);
            self.owners.entry(txn).or_default();
            self.spans.push(SpanLock { span, txn, age, arrival, is_table_share: false, waiting: None });
        }
        true
    }

    /// From now on, the transaction's key locks and [`LockMode::TableShare`] do not block each other.
    pub(crate) fn pass_table_shares(&mut self, txn: TxnId) {
        self.owners.entry(txn).or_default().passes_table_shares = true;
    }

    fn admits(&self, lock: &SpanLock, txn: TxnId) -> bool {
        lock.is_table_share && self.owners.get(&txn).is_some_and(|owner| owner.passes_table_shares)
    }

    fn lock_span(
        &mut self,
        now: Duration,
        txn: TxnId,
        wait_policy: &WaitPolicy,
        span: &Span,
        is_table_share: bool,
    ) -> Acquisition {
        let is_enough = |lock: &SpanLock| lock.span == *span && (is_table_share || !lock.is_table_share);
        if self.spans.iter().any(|lock| lock.txn == txn && lock.waiting.is_none() && is_enough(lock)) {
            return Acquisition::Granted;
        }
        self.arrivals += 1;
        let arrival = self.arrivals;
        let mut lock =
            SpanLock { span: span.clone(), txn, age: wait_policy.age, arrival, is_table_share, waiting: None };
        self.owners.entry(txn).or_default();
        if self.can_grant_span(&lock) {
            self.spans.push(lock);
            return Acquisition::Granted;
        }
        let (waiter, grant) = waiter(now, txn, wait_policy, LockMode::Shared, arrival);
        lock.waiting = Some(waiter);
        self.spans.push(lock);
        Acquisition::Queued(grant)
    }

    /// The exclusive holder of a key.
    pub(crate) fn holder(&self, key: &Bytes) -> Option<TxnId> {
        self.holder_except(key, None)
    }

    /// Whether a backfill holds the key, and it has no waiters yet.
    pub(crate) fn is_held_only_by_backfill(&self, key: &Bytes) -> bool {
        let holder = self.keys.get(key).and_then(|lock| lock.holder).or_else(|| self.bulk_locks.holder(key, None));
        holder.is_some_and(|(_, age)| age == BACKGROUND_AGE) && !self.queued.contains(key)
    }

    fn holder_except(&self, key: &Bytes, except: Option<TxnId>) -> Option<TxnId> {
        let holder = self.keys.get(key).and_then(|lock| lock.holder).or_else(|| self.bulk_locks.holder(key, except));
        holder.map(|(holder, _)| holder).filter(|holder| Some(*holder) != except)
    }

    /// Whether the transaction has locked a system key. These sort before all other keys.
    pub(crate) fn holds_system_key(&self, txn: TxnId) -> bool {
        self.owners.get(&txn).and_then(|owner| owner.keys.first()).is_some_and(|key| is_system_key(key))
    }

    /// Another transaction whose lock forbids writing a key.
    pub(crate) fn write_blocker(&self, key: &Bytes, txn: TxnId) -> Option<TxnId> {
        self.holder_except(key, Some(txn)).or_else(|| {
            let held =
                self.spans.iter().find(|lock| lock.txn != txn && lock.waiting.is_none() && lock.span.contains(key));
            held.map(|lock| lock.txn)
        })
    }

    /// The span locks of other transactions that overlap `span`.
    pub(crate) fn overlapping_span_locks(&self, span: &Span, txn: TxnId) -> Vec<(Span, TxnId)> {
        let held =
            self.spans.iter().filter(|lock| lock.txn != txn && lock.waiting.is_none() && lock.span.overlaps(span));
        held.map(|lock| (lock.span.clone(), lock.txn)).collect()
    }

    /// Drops the locks and the waiting requests of a transaction, and grants what becomes free.
    pub(crate) fn release(&mut self, now: Duration, txn: TxnId) {
        let Some(owner) = self.owners.remove(&txn) else {
            self.cancel_waits(now, txn);
            return;
        };
        let bulk_locks = self.bulk_locks.release(txn);
        for key in &owner.keys {
            if let Some(lock) = self.keys.get_mut(key)
                && lock.holder.is_some_and(|(holder, _)| holder == txn)
            {
                lock.holder = None;
            }
        }
        self.drop_key_shares_and_guards(txn, owner.key_shares.iter(), owner.guards.iter());
        let spans: Vec<Span> = self.spans.iter().filter(|lock| lock.txn == txn).map(|lock| lock.span.clone()).collect();
        self.spans.retain(|lock| lock.txn != txn);
        self.cancel_waits(now, txn);
        for key in owner.keys.iter().chain(&owner.key_shares) {
            self.grant_key(now, key);
        }
        self.grant_in_spans(now, &spans);
        self.grant_spans(now, |span| {
            owner.keys.iter().any(|key| span.contains(key)) || bulk_locks.iter().any(|bulk| bulk.holds_any(span))
        });
    }

    /// Drops a transaction's locks on some keys, and grants what becomes free.
    pub(crate) fn release_keys(&mut self, now: Duration, txn: TxnId, keys: &[Bytes]) {
        self.bulk_locks.release_keys(txn, keys.iter());
        for key in keys {
            if self.owners.get_mut(&txn).is_some_and(|owner| owner.keys.remove(key))
                && let Some(lock) = self.keys.get_mut(key)
            {
                lock.holder = None;
                self.grant_key(now, key);
            }
        }
        self.grant_spans(now, |span| keys.iter().any(|key| span.contains(key)));
    }

    /// Releases the locks on keys that their holder has staged. `writes` has each key, and whether it is deleted.
    ///
    /// Locks on system keys and locks with waiters stay. So do locks that conflict with key shares, unless the staged
    /// write is a deletion: a staged deletion blocks key shares by itself, but other staged writes do not.
    pub(crate) fn release_staged<'k>(&mut self, txn: TxnId, writes: impl Iterator<Item = (&'k Bytes, bool)>) {
        let Some(owner) = self.owners.get_mut(&txn) else { return };
        if self.spans.iter().any(|lock| lock.waiting.is_some()) {
            return;
        }
        let excludes_key_shares = |key: &Bytes| match self.bulk_locks.holder(key, None) {
            Some(_) => self.bulk_locks.excludes_key_shares(key),
            None => self.keys.get(key).is_some_and(|lock| lock.excludes_key_shares),
        };
        let keys =
            Vec::from_iter(writes.filter_map(|(key, deletes)| (deletes || !excludes_key_shares(key)).then_some(key)));
        self.released_by_staging += self.bulk_locks.release_keys(txn, keys.iter().copied()) as u64;
        for key in keys.into_iter().filter(|key| !is_system_key(key) && !self.queued.contains(*key)) {
            if owner.keys.remove(key) {
                self.released_by_staging += 1;
                if let Some(lock) = self.keys.remove(key).filter(|lock| !lock.sharers.is_empty()) {
                    self.keys.insert(key.clone(), KeyLock { holder: None, ..lock });
                }
            }
        }
    }

    /// The transactions with locks, in the order of their ids.
    pub(crate) fn owners(&self) -> impl Iterator<Item = TxnId> + '_ {
        self.owners.keys().copied()
    }

    /// An edge from each waiting transaction to each transaction that blocks it.
    pub(crate) fn wait_graph(&self) -> Vec<WaitEdge> {
        let mut waits = Vec::new();
        let mut add_edge = |waiter: &Waiter, holder, key: &Bytes| {
            if waiter.txn != holder && !waiter.sender.is_closed() && waiter.last_progress < waiter.until {
                waits.push(WaitEdge {
                    txn: waiter.txn,
                    age: waiter.age,
                    holder,
                    key: Some(key.clone()),
                    in_doubt: false,
                });
            }
        };
        for key in &self.queued {
            for waiter in self.keys.get(key).into_iter().flat_map(|lock| &lock.queue) {
                let holders = self.blockers(key, waiter.txn, waiter.mode, waiter.arrival);
                holders.for_each(|holder| add_edge(waiter, holder, key));
            }
        }
        for lock in &self.spans {
            let Some(waiter) = &lock.waiting else { continue };
            self.blockers_of(lock).for_each(|holder| add_edge(waiter, holder, &lock.span.start));
        }
        waits.sort_unstable();
        waits.dedup();
        waits
    }

    /// Transactions of a gateway that hold locks and have a lower id than `below`.
    pub(crate) fn owners_below(&self, gateway: GatewayId, below: TxnId) -> Vec<TxnId> {
        let first = TxnId::new(gateway, 0);
        if below <= first {
            return Vec::new();
        }
        self.owners.range(first..below).map(|(txn, _)| *txn).collect()
    }

    /// Fails the waiters that have timed out or may be deadlocked, on all spans and on `keys`. A committing holder no
    /// longer waits for locks and so is in no deadlock. Its waiters therefore get more time.
    pub(crate) fn expire_within(
        &mut self,
        keys: impl RangeBounds<Bytes>,
        now: Duration,
        deadlock_timeout: Duration,
        is_committing: &dyn Fn(TxnId) -> bool,
    ) {
        let mut changed_queues = Vec::new();
        for key in self.queued.range(keys) {
            let lock = self.keys.get_mut(key).expect("a key with waiters has a lock");
            let before = lock.queue.len();
            let mut ahead: Vec<(u64, TxnId)> = lock.holder.iter().map(|(txn, age)| (*age, *txn)).collect();
            let shared: Vec<&SpanLock> = self.spans.iter().filter(|span| span.span.contains(key)).collect();
            let holder = lock.holder.map(|(txn, _)| txn);
            let holder = holder.or_else(|| shared.iter().find(|span| span.waiting.is_none()).map(|span| span.txn));
            let timeout = timeout_for(holder, deadlock_timeout, is_committing);
            let mut kept = VecDeque::with_capacity(before);
            for waiter in lock.queue.drain(..) {
                let spans = shared.iter().filter(|span| span.blocks(waiter.txn, waiter.arrival));
                let mut others = ahead.iter().copied().chain(spans.map(|span| (span.age, span.txn)));
                let younger = others.any(|other| (waiter.age, waiter.txn) > other);
                let may_be_deadlocked = waiter.holds_locks && younger && now >= waiter.last_progress + timeout;
                if waiter.sender.is_closed() {
                    continue;
                }
                if may_be_deadlocked || now >= waiter.until {
                    // Report the blocking transaction. The send fails if the request was cancelled.
                    let sharer = || lock.sharers.iter().copied().find(|sharer| *sharer != waiter.txn);
                    let holder = holder.filter(|holder| *holder != waiter.txn).or_else(sharer);
                    let _ = waiter.sender.send(Err(holder));
                    continue;
                }
                ahead.push((waiter.age, waiter.txn));
                kept.push_back(waiter);
            }
            lock.queue = kept;
            if lock.queue.len() < before {
                changed_queues.push(key.clone());
            }
        }
        let expired = self.expire_spans(now, deadlock_timeout, is_committing);
        for key in &changed_queues {
            self.grant_key(now, key);
        }
        self.grant_in_spans(now, &expired);
        self.grant_spans(now, |span| changed_queues.iter().any(|key| span.contains(key)));
    }

    /// Ends the timed-out waits for spans, and returns those spans. A span waits for the holders and earlier waiters of
    /// its keys, and gives up after the deadlock timeout if it is younger than one of them.
    fn expire_spans(
        &mut self,
        now: Duration,
        deadlock_timeout: Duration,
        is_committing: &dyn Fn(TxnId) -> bool,
    ) -> Vec<Span> {
        let mut expired = Vec::new();
        let (keys, bulk_locks) = (&self.keys, &self.bulk_locks);
        self.spans.retain_mut(|lock| {
            let Some(waiter) = &lock.waiting else { return true };
            let is_due = |holder| now >= waiter.last_progress + timeout_for(holder, deadlock_timeout, is_committing);
            let is_older = |(txn, age)| txn != lock.txn && (lock.age, lock.txn) > (age, txn);
            let may_be_deadlocked = waiter.holds_locks
                && (keys_in(keys, &lock.span).any(|(_, key)| {
                    let earlier = key.queue.iter().filter(|other| other.arrival < lock.arrival);
                    let mut others = key.holder.into_iter().chain(earlier.map(|other| (other.txn, other.age)));
                    is_due(key.holder.map(|(txn, _)| txn)) && others.any(is_older)
                }) || bulk_locks.holders_in(&lock.span).any(|holder| is_due(Some(holder.0)) && is_older(holder)));
            if !may_be_deadlocked && now < waiter.until && !waiter.sender.is_closed() {
                return true;
            }
            let holder = holders_in(keys, bulk_locks, &lock.span).map(|(txn, _)| txn).find(|txn| *txn != lock.txn);
            if let Some(waiter) = lock.waiting.take() {
                let _ = waiter.sender.send(Err(holder));
            }
            expired.push(lock.span.clone());
            false
        });
        expired
    }

    fn cancel_waits(&mut self, now: Duration, txn: TxnId) {
        let mut changed_queues = Vec::new();
        for key in &self.queued {
            let lock = self.keys.get_mut(key).expect("a key with waiters has a lock");
            let before = lock.queue.len();
            lock.queue.retain(|waiter| waiter.txn != txn);
            if lock.queue.len() < before {
                changed_queues.push(key.clone());
            }
        }
        let spans: Vec<Span> = self.spans.iter().filter(|lock| lock.txn == txn).map(|lock| lock.span.clone()).collect();
        self.spans.retain(|lock| lock.txn != txn);
        for key in changed_queues {
            self.grant_key(now, &key);
        }
        self.grant_in_spans(now, &spans);
    }

    /// The owners of the span locks that block a request for `key` with the sequence number `arrival`.
    fn blocking_span_owners<'a>(
        &'a self,
        key: &'a Bytes,
        txn: TxnId,
        arrival: u64,
    ) -> impl Iterator<Item = TxnId> + 'a {
        let waits_for_txn = move |lock: &SpanLock| {
            lock.waiting.is_some()
                && holders_in(&self.keys, &self.bulk_locks, &lock.span).any(|(holder, _)| holder == txn)
        };
        let containing = self.spans.iter().filter(move |lock| lock.blocks(txn, arrival) && lock.span.contains(key));
        containing.filter(move |lock| !self.admits(lock, txn) && !waits_for_txn(lock)).map(|lock| lock.txn)
    }

    /// Whether no other transaction holds a key of the span, or has queued for one earlier.
    fn can_grant_span(&self, lock: &SpanLock) -> bool {
        self.blockers_of(lock).next().is_none()
    }

    fn blockers_of<'a>(&'a self, lock: &'a SpanLock) -> impl Iterator<Item = TxnId> + 'a {
        self.span_blockers(&lock.span, lock.txn, lock.arrival).filter(move |other| !self.admits(lock, *other))
    }

    /// The transactions that hold a key of the span, or queued for one before `arrival` and are not blocked by `txn`.
    fn span_blockers<'a>(&'a self, span: &Span, txn: TxnId, arrival: u64) -> impl Iterator<Item = TxnId> + use<'a> {
        let other_locks =
            keys_in(&self.keys, span).filter(move |(_, lock)| lock.holder.is_none_or(|(by, _)| by != txn));
        let key_blockers = other_locks.flat_map(move |(key, lock)| {
            let earlier = lock.queue.iter().filter(move |waiter| waiter.txn != txn && waiter.arrival < arrival);
            let earlier = earlier.filter(move |waiter| waiter.mode.is_exclusive() && !self.is_upgrade(txn, key));
            let earlier = earlier.map(|waiter| waiter.txn);
            lock.holder.map(|(holder, _)| holder).into_iter().chain(earlier)
        });
        key_blockers
            .chain(self.bulk_locks.holders_in(span).map(|(holder, _)| holder).filter(move |holder| *holder != txn))
    }

    /// Grants the waiting requests for a key that are no longer blocked, in queue order. A transaction may be in the
    /// queue several times, after a broken connection or a cancelled statement.
    fn grant_key(&mut self, now: Duration, key: &Bytes) {
        let is_free = |table: &Self, it: &Waiter| table.blockers(key, it.txn, it.mode, it.arrival).next().is_none();
        while let Some(index) = self.keys.get(key).and_then(|lock| lock.queue.iter().position(|it| is_free(self, it))) {
            let lock = self.keys.get_mut(key).expect("it was there above");
            let Waiter { txn, age, mode, sender: grant, .. } = lock.queue.remove(index).expect("it was found above");
            if mode.is_exclusive() {
                lock.queue.iter_mut().for_each(|other| other.last_progress = now);
            }
            if grant.send(Ok(())).is_ok() {
                self.grant(key, (txn, age), mode);
            }
        }
        let Some(lock) = self.keys.get(key).filter(|lock| lock.queue.is_empty()) else { return };
        self.queued.remove(key);
        if lock.is_unused() {
            self.keys.remove(key);
        }
    }

    fn grant_in_spans(&mut self, now: Duration, spans: &[Span]) {
        for span in spans {
            let keys: Vec<Bytes> = keys_in(&self.keys, span).map(|(key, _)| key.clone()).collect();
            for key in keys {
                self.grant_key(now, &key);
            }
        }
    }

    /// Grants the waiting spans that are no longer blocked. A span that still waits counts as having made progress if
    /// `has_progressed` returns true for it.
    fn grant_spans(&mut self, now: Duration, has_progressed: impl Fn(&Span) -> bool) {
        for index in 0..self.spans.len() {
            if self.spans[index].waiting.is_some() && self.can_grant_span(&self.spans[index]) {
                let waiter = self.spans[index].waiting.take().expect("it waits");
                // If the request was cancelled, the lock ends with its transaction like any other.
                let _ = waiter.sender.send(Ok(()));
                continue;
            }
            let lock = &mut self.spans[index];
            if let Some(waiter) = &mut lock.waiting
                && has_progressed(&lock.span)
            {
                waiter.last_progress = now;
            }
        }
    }
}

/// How long a younger waiter that holds locks waits for `holder` without progress.
fn timeout_for(holder: Option<TxnId>, deadlock_timeout: Duration, is_committing: &dyn Fn(TxnId) -> bool) -> Duration {
    if holder.is_some_and(is_committing) { OUTCOME_TIMEOUT.max(deadlock_timeout) } else { deadlock_timeout }
}

fn waiter(
    now: Duration,
    txn: TxnId,
    wait_policy: &WaitPolicy,
    mode: LockMode,
    arrival: u64,
) -> (Waiter, oneshot::Receiver<GrantResult>) {
    let (grant, receiver) = oneshot::channel();
    let until = now + Duration::from_millis(u64::from(wait_policy.limit_ms));
    let holds_locks = wait_policy.holds_locks;
    (
        Waiter { txn, mode, age: wait_policy.age, arrival, holds_locks, until, last_progress: now, sender: grant },
        receiver,
    )
}

fn keys_in<'a>(
    keys: &'a BTreeMap<Bytes, KeyLock>,
    span: &Span,
) -> impl Iterator<Item = (&'a Bytes, &'a KeyLock)> + use<'a> {
    let end = span.end.clone().unwrap_or_else(|| crate::protocol::next_key(&span.start));
    let range = (span.start < end).then(|| keys.range(span.start.clone()..end));
    range.into_iter().flatten()
}

fn holders_in<'a>(
    keys: &'a BTreeMap<Bytes, KeyLock>,
    bulk_locks: &'a BulkLocks,
    span: &Span,
) -> impl Iterator<Item = (TxnId, u64)> + use<'a> {
    keys_in(keys, span).filter_map(|(_, lock)| lock.holder).chain(bulk_locks.holders_in(span))
}
