//! Advisory locks. Each holder is stored as a row, so a lock survives leader changes.
//!
//! A session registers the lock with its gateway before it inserts the lock's row, and unregisters it after it has
//! deleted the row. A session that finds a conflicting row asks the holder's gateway. It deletes the row if the lock is
//! not registered there, or if the gateway is presumed dead. That presumption can be wrong, so a writing transaction
//! also reads the rows of its session's locks, and fails if one was deleted. Nothing thus commits under a revoked lock.
//!
//! The SQL lock and unlock functions change the session's hold count for a lock, and do not wait. If a lock is
//! unavailable, the statement fails, and the session acquires the lock and retries the statement. The failed attempt's
//! changes to the counts are undone, so a retry never takes a lock twice. Locks whose count is zero are released
//! between statements. A routine that has committed cannot be retried, and waits inside the function instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Coordination;
use crate::cancel::with_timeout;
use crate::error::{Error, SqlState};
use crate::session_registry::{AdvisoryLock, RegistryRequest, RegistryResponse, SessionToken, Termination};
use crate::storage::system_rows::{LOCK_NAME_BYTES, SystemRow, decode, encode};
use crate::storage::{Durability, ReadMode, Scan, StoredRow, Transaction, with_retries};

/// The maximum number of advisory locks that a session holds.
const LOCKS_MAX: usize = 10_000;
/// How often a waiting session checks for a deadlock, and for a holder that no longer exists.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a read-only transaction waits for the check that its session still holds its locks.
const LOCK_CHECK_TIMEOUT: Duration = Duration::from_millis(300);

/// A session's advisory locks. Session-level locks are reentrant, and are counted.
#[derive(Default)]
pub(super) struct Locks {
    session_counts: BTreeMap<AdvisoryLock, u64>,
    /// The transaction-level locks, in the order in which they were first taken.
    transaction_locks: Vec<AdvisoryLock>,
    /// The previous values of the `session_counts` that the running statement has changed.
    counts_before_statement: BTreeMap<AdvisoryLock, u64>,
    /// How often `session_counts` has been changed.
    pub(super) changes: usize,
    /// The registered locks that may no longer be needed.
    release_candidates: BTreeSet<AdvisoryLock>,
    /// When the locks' rows were last checked, in Unix seconds.
    checked_at: i64,
}

impl Locks {
    fn count(&self, lock: AdvisoryLock) -> u64 {
        self.session_counts.get(&lock).copied().unwrap_or(0)
    }

    fn change(&mut self, lock: AdvisoryLock, count: u64) {
        let before = self.count(lock);
        self.counts_before_statement.entry(lock).or_insert(before);
        self.changes += 1;
        self.set(lock, count);
    }

    fn set(&mut self, lock: AdvisoryLock, count: u64) {
        if count > 0 {
            self.session_counts.insert(lock, count);
        } else {
            self.session_counts.remove(&lock);
            self.release_candidates.insert(lock);
        }
    }

    pub(super) fn mark(&self) -> usize {
        self.transaction_locks.len()
    }

    pub(super) fn restore(&mut self, mark: usize) {
        self.release_candidates.extend(self.transaction_locks.drain(mark.min(self.transaction_locks.len())..));
    }

    pub(super) fn undo_statement(&mut self) {
        std::mem::take(&mut self.counts_before_statement).into_iter().for_each(|(lock, count)| self.set(lock, count));
    }

    fn take_unused(&mut self) -> Vec<AdvisoryLock> {
        self.counts_before_statement.clear();
        let mut candidates = std::mem::take(&mut self.release_candidates);
        candidates.retain(|lock| !self.session_counts.contains_key(lock) && !self.transaction_locks.contains(lock));
        candidates.into_iter().collect()
    }
}

/// A session that is stored as a holder of a lock.
#[derive(Clone, Copy)]
struct Holder {
    gateway: u32,
    token: SessionToken,
    lock: AdvisoryLock,
}

impl Holder {
    fn of(row: &StoredRow, lock: AdvisoryLock) -> Result<Holder, Error> {
        let (gateway, token, shared) = decode(&row.value)?;
        Ok(Holder { gateway, token, lock: AdvisoryLock { shared, ..lock } })
    }
}

fn name(lock: AdvisoryLock) -> [u8; LOCK_NAME_BYTES] {
    let mut name = [u8::from(lock.is_pair); LOCK_NAME_BYTES];
    name[1..].copy_from_slice(&lock.number.to_be_bytes());
    name
}

/// A row that is never written. Transactions lock it to serialize changes to the holders of an advisory lock.
fn mutex_row(lock: AdvisoryLock) -> SystemRow {
    SystemRow::lock(&name(lock), &[])
}

impl Coordination {
    fn own_row(&self, lock: AdvisoryLock) -> SystemRow {
        SystemRow::lock(&name(lock), &[&self.registry_entry.token.to_be_bytes()[..], &[u8::from(lock.shared)]].concat())
    }

    /// Tries to take a lock, and returns whether it is held. If the caller `waits`, an unavailable lock fails with
    /// 55P03 instead, and becomes the [`Coordination::awaited_lock`].
    pub(super) async fn lock(&self, lock: AdvisoryLock, for_transaction: bool, waits: bool) -> Result<bool, Error> {
        // Calling `state()` sets `is_used`. That is needed because from here on the session may have a lock to release.
        drop(self.state());
        let is_held = self.registry_entry.shared().advisory_locks.get(&lock) == Some(&true);
        if !is_held && self.try_acquire(lock).await?.is_some() {
            if !waits {
                return Ok(false);
            }
            self.registry_entry.shared().waiting_for = Some(lock);
            return Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, "could not obtain an advisory lock").with_hint(
                "A statement cannot wait for an advisory lock after it has started returning rows. Take the lock \
                 in a separate statement.",
            ));
        }
        let locks = &mut self.state().locks;
        if !for_transaction {
            locks.change(lock, locks.count(lock) + 1);
        } else if !locks.transaction_locks.contains(&lock) {
            locks.transaction_locks.push(lock);
        }
        Ok(true)
    }

    pub(super) fn unlock(&self, lock: AdvisoryLock) -> bool {
        let left = self.state().locks.count(lock).checked_sub(1);
        match left {
            Some(left) => self.state().locks.change(lock, left),
            None => {
                let mode = if lock.shared { "ShareLock" } else { "ExclusiveLock" };
                self.warn(format!("you don't own a lock of type {mode}"));
            }
        }
        left.is_some()
    }

    /// Unlocks all session-level locks.
    pub(crate) fn unlock_all(&self) {
        let Some(mut state) = self.state_if_used() else { return };
        for lock in state.locks.session_counts.keys().copied().collect::<Vec<_>>() {
            state.locks.change(lock, 0);
        }
    }

    /// The unavailable lock that made the statement fail.
    pub(crate) fn awaited_lock(&self) -> Option<AdvisoryLock> {
        self.is_used().then(|| self.registry_entry.shared().waiting_for).flatten()
    }

    /// Waits for a lock inside a statement that is never retried.
    pub(super) async fn await_inline(&self, lock: AdvisoryLock, timeout: Option<Duration>) -> Result<(), Error> {
        if self.registry_entry.shared().advisory_locks.get(&lock) == Some(&true) {
            return Ok(());
        }
        // The holder of `lock` may be waiting for another lock, which this statement has unlocked but whose row is not
        // deleted yet.
        self.release_unused().await;
        self.registry_entry.shared().waiting_for = Some(lock);
        let ended = self.await_lock(lock, timeout).await;
        // An exception handler may catch the error and continue.
        self.registry_entry.shared().waiting_for = None;
        ended
    }

    /// Waits until the session has the lock. Errors: 40P01 in a deadlock, and 55P03 after `timeout`.
    pub(crate) async fn await_lock(&self, lock: AdvisoryLock, timeout: Option<Duration>) -> Result<(), Error> {
        let waiting = self.acquire_when_free(lock);
        let Some(limit) = timeout else { return waiting.await };
        let timed_out = || Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
        with_timeout(&*self.timer, limit, waiting).await.unwrap_or_else(timed_out)
    }

    async fn acquire_when_free(&self, lock: AdvisoryLock) -> Result<(), Error> {
        while let Some(holder) = self.try_acquire(lock).await? {
            let request = RegistryRequest::AwaitRelease(holder.token, holder.lock);
            let released = async {
                if self.request(holder.gateway, &request).await.is_none() {
                    std::future::pending::<()>().await;
                }
            };
            if with_timeout(&*self.timer, RECHECK_INTERVAL, released).await.is_none()
                && let Some(other) = self.wait_graph().await.find_deadlock(self.registry_entry.token)
            {
                return Err(Error::new(SqlState::DEADLOCK_DETECTED, "deadlock detected").with_detail(format!(
                    "Process {} waits for an advisory lock of process {other}, which waits for it in turn.",
                    self.registry_entry.process_id
                )));
            }
        }
        self.registry_entry.shared().waiting_for = None;
        Ok(())
    }

    /// Tries once to acquire a lock. Returns a conflicting holder if that fails.
    async fn try_acquire(&self, lock: AdvisoryLock) -> Result<Option<Holder>, Error> {
        self.database.require_feature("an advisory lock")?;
        if self.database.is_standby() {
            return Err(Error::new(
                SqlState::READ_ONLY_SQL_TRANSACTION,
                "cannot take an advisory lock during recovery",
            ));
        }
        if self.database.durability() == Durability::ReadOnly {
            return Err(Durability::read_only_error("pg_advisory_lock()"));
        }
        if self.registry_entry.shared().advisory_locks.len() >= LOCKS_MAX {
            let message = format!("a session may hold at most {LOCKS_MAX} advisory locks");
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        let holder = with_retries(|| self.write_row(lock)).await?;
        match holder {
            None => drop(self.registry_entry.shared().advisory_locks.insert(lock, true)),
            Some(_) => self.registry_entry.unregister_lock(lock),
        }
        Ok(holder)
    }

    async fn write_row(&self, lock: AdvisoryLock) -> Result<Option<Holder>, Error> {
        let (mut transaction, mutex, gateways) = (self.begin()?, mutex_row(lock), self.database.gateways());
        mutex.read::<()>(ReadMode::EXCLUSIVE, &mut *transaction).await?;
        let mut pages = Scan::of_prefix(mutex.placement, mutex.key.to_vec()).pages();
        while let Some(rows) = pages.next(&mut *transaction).await? {
            for row in rows {
                let holder = Holder::of(&row, lock)?;
                if holder.token == self.registry_entry.token || !holder.lock.conflicts_with(lock) {
                    continue;
                }
                match self.request(holder.gateway, &RegistryRequest::HoldsLock(holder.token, holder.lock)).await {
                    Some(RegistryResponse::No) => {}
                    None if gateways.is_presumed_dead(holder.gateway).await => {}
                    _ => return Ok(Some(holder)),
                }
                transaction.put(mutex.placement, row.key, None, false).await?;
            }
        }
        self.state().locks.release_candidates.insert(lock);
        self.registry_entry.shared().advisory_locks.insert(lock, false);
        let value = encode(&(gateways.own_number(), self.registry_entry.token, lock.shared));
        self.own_row(lock).write(Some(value), &mut *transaction).await?;
        transaction.commit().await.map(|()| None)
    }

    /// Releases the locks that are no longer needed. Called between statements.
    pub(crate) async fn release_unused(&self) {
        self.registry_entry.shared().waiting_for = None;
        let mut unused = self.state().locks.take_unused();
        unused.retain(|lock| self.registry_entry.shared().advisory_locks.contains_key(lock));
        if unused.is_empty() {
            return;
        }
        let rows: Vec<SystemRow> = unused.iter().map(|lock| self.own_row(*lock)).collect();
        let delete = || async {
            let mut transaction = self.begin()?;
            for row in &rows {
                row.write(None, &mut *transaction).await?;
            }
            transaction.commit().await
        };
        // If this fails, the next session that requests the lock deletes the row.
        drop(with_retries(delete).await);
        unused.into_iter().for_each(|lock| self.registry_entry.unregister_lock(lock));
    }

    /// Makes a transaction's commit depend on the session still holding its locks. Terminates the session if one was
    /// revoked.
    pub(super) async fn check_locks(&self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        self.check_rows(ReadMode::EXCLUSIVE, transaction).await
    }

    /// Like [`Self::check_locks`], but for read-only transactions, and at most once a second. A check that cannot
    /// complete is ignored.
    pub(super) async fn check_locks_periodically(&self) -> Result<(), Error> {
        let now = self.timer.now().timestamp();
        if std::mem::replace(&mut self.state().locks.checked_at, now) == now {
            return Ok(());
        }
        let mut transaction = self.begin()?;
        let checked =
            with_timeout(&*self.timer, LOCK_CHECK_TIMEOUT, self.check_rows(ReadMode::Validated, &mut *transaction));
        let checked = checked.await.unwrap_or(Ok(()));
        checked.or_else(|error| if error.code == SqlState::ADMIN_SHUTDOWN { Err(error) } else { Ok(()) })
    }

    async fn check_rows(&self, mode: ReadMode, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let keys: Vec<_> = {
            let shared = self.registry_entry.shared();
            let rows =
                shared.advisory_locks.iter().filter(|(_, is_held)| **is_held).map(|(lock, _)| self.own_row(*lock));
            rows.map(|row| (row.placement, row.key)).collect()
        };
        if keys.is_empty() || !transaction.get(&keys, mode).await?.contains(&None) {
            return Ok(());
        }
        transaction.validate().await?;
        self.registry_entry.request_termination(Termination::LockLost);
        Err(Error::new(SqlState::ADMIN_SHUTDOWN, "this session has lost an advisory lock that it held"))
    }
}
