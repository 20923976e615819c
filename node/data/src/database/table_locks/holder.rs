//! The table locks of one transaction, and its waits for them.
//!
//! ```text
//! claim at all gateways ─ no users anywhere ─────────────────────────────────→ granted
//!                       └ queue until the users have ended → claim again
//!                           └ if it yields, after a time slice: postpone until those users have ended → claim again
//! ```
//!
//! Every future here may be dropped: its wait and its request are then withdrawn.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_sql::storage::Gateways as _;
use quorate_txn::coordinator::{RetryCause, TxnError};
use quorate_txn::element::LOCK_SILENCE_MAX;
use quorate_txn::protocol::TxnId;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::{
    Blocker, DdlLock, DdlLocks, OwnerState, POLL_MAX, Request, Stage, Txn, Usage, Wait, covers, missing_ddl_locks,
};
use crate::database::gateways::REQUEST_TIMEOUT;
use crate::database::state::DatabaseState;
use crate::store::catalog::{UNPLANNED_TABLES, table_key};

/// How long a request that yields keeps new users waiting at its first attempt. The slice doubles with each further
/// one, so that the request gets past writers that always overlap.
const SLICE_FIRST: Duration = Duration::from_millis(200);
const SLICE_MAX: Duration = Duration::from_millis(3200);
/// How long a transaction waits for the gateways to remove its DDL locks.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);
/// The leaders have dropped the row locks of a gateway that has been silent for this long.
const ROW_LOCKS_GONE: Duration = LOCK_SILENCE_MAX.saturating_add(Duration::from_millis(500));

const UNPLANNED: (u32, Usage) = (UNPLANNED_TABLES, Usage::Read);

/// How a transaction waits.
#[derive(Clone, Copy)]
pub(crate) struct WaitPolicy {
    /// The wait then fails with [`TxnError::Busy`].
    pub(crate) timeout: Option<Duration>,
    /// A request for DDL locks postpones itself instead of keeping new users waiting for long.
    pub(crate) yields: bool,
    /// A gateway that stalls is skipped only once the leaders have dropped its row locks. No validation fails its
    /// holders of FOR SHARE instead.
    pub(crate) waits_out_stalls: bool,
}

/// The locks that a holder had at a savepoint.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct HolderMark {
    usages: usize,
    ddl_locks: usize,
}

/// Dropping it releases the locks.
pub(crate) struct TableHolder {
    database: Arc<DatabaseState>,
    txn: Txn,
    age: u64,
    usages: BTreeSet<(u32, Usage)>,
    /// The same in the order in which they were taken, without [`UNPLANNED`], which no savepoint releases.
    usage_log: Vec<(u32, Usage)>,
    granted: DdlLocks,
    /// The entries of `granted` in the order in which they were made. A later one replaces that of the same table.
    ddl_lock_log: Vec<(u32, DdlLock)>,
    /// The number of its last message about DDL locks; 0 if the other gateways know of none.
    messages: u64,
}

/// Shows a transaction as waiting until it is dropped.
struct WaitEntry<'a>(&'a DatabaseState, Txn);

impl Drop for WaitEntry<'_> {
    fn drop(&mut self) {
        self.0.table_locks.state.lock().waits.remove(&self.1);
    }
}

/// A request for DDL locks. It is withdrawn when it is dropped, unless it is empty by then.
struct DdlLockRequest<'a> {
    holder: &'a mut TableHolder,
    ddl_locks: DdlLocks,
    /// The gateways that have not responded since a message to them timed out, and when that message was sent.
    stalled_since: BTreeMap<u32, Instant>,
}

impl DdlLockRequest<'_> {
    /// Returns the conflicting users at all gateways that respond.
    async fn send(&mut self, stage: Stage, awaited: &[Txn]) -> Vec<Txn> {
        let request = self.holder.next_message(self.ddl_locks.clone(), stage, awaited);
        let sent = Instant::now();
        let responses = self.holder.database.broadcast::<Vec<Txn>>(&request).await;
        if sent.elapsed() >= REQUEST_TIMEOUT {
            for gateway in self.holder.database.all_numbers() {
                self.stalled_since.entry(gateway).or_insert(sent);
            }
        }
        self.stalled_since.retain(|stalled, _| responses.iter().all(|(gateway, ..)| gateway != stalled));
        responses.into_iter().flat_map(|(.., users)| users).collect()
    }

    fn publish_blockers(&self, users: &[Txn]) {
        if let Some(wait) = self.holder.database.table_locks.state.lock().waits.get_mut(&self.holder.txn) {
            wait.blockers = users.iter().map(|txn| Blocker { txn: *txn, is_queued: false }).collect();
        }
    }

    /// Waits until these users have ended, and lets new ones pass.
    async fn await_end(&mut self, mut users: Vec<Txn>) {
        while !users.is_empty() {
            self.publish_blockers(&users);
            let remaining = self.send(Stage::Postponed, &users).await;
            users.retain(|user| remaining.contains(user));
        }
        self.publish_blockers(&[]);
    }

    /// Returns once a claim has succeeded.
    async fn acquire(&mut self, users: Vec<Txn>, policy: WaitPolicy) {
        self.await_no_users(users, policy.yields).await;
        // Claims go on meanwhile, because a gateway that recovers between two stalls keeps its row locks.
        while policy.waits_out_stalls && self.stalled_since.values().any(|since| since.elapsed() < ROW_LOCKS_GONE) {
            tokio::time::sleep(POLL_MAX).await;
            let users = self.send(Stage::Claimed, &[]).await;
            self.await_no_users(users, policy.yields).await;
        }
    }

    /// Returns once the gateways that respond have no users left.
    async fn await_no_users(&mut self, mut users: Vec<Txn>, yields: bool) {
        let (mut slice, mut since) = (SLICE_FIRST, Instant::now());
        while !users.is_empty() {
            self.publish_blockers(&users);
            if yields && since.elapsed() >= slice {
                let earliest = Instant::now() + slice;
                self.await_end(std::mem::take(&mut users)).await;
                tokio::time::sleep_until(earliest).await;
                (slice, since) = ((slice * 2).min(SLICE_MAX), Instant::now());
            } else {
                users = self.send(Stage::Queued, &users).await;
            }
            if users.is_empty() {
                users = self.send(Stage::Claimed, &[]).await;
            }
        }
    }
}

impl Drop for DdlLockRequest<'_> {
    fn drop(&mut self) {
        if !self.ddl_locks.is_empty() {
            let withdrawal = self.holder.next_message(DdlLocks::new(), Stage::Postponed, &[]);
            self.holder.send_to_others(withdrawal);
        }
    }
}

impl TableHolder {
    pub(crate) fn new(database: Arc<DatabaseState>, txn: TxnId, age: u64) -> TableHolder {
        TableHolder {
            database,
            txn: txn.0,
            age,
            usages: BTreeSet::new(),
            usage_log: Vec::new(),
            granted: DdlLocks::new(),
            ddl_lock_log: Vec::new(),
            messages: 0,
        }
    }

    pub(crate) fn mark(&self) -> HolderMark {
        HolderMark { usages: self.usage_log.len(), ddl_locks: self.ddl_lock_log.len() }
    }

    /// The usages, with those of each table together and the strongest last.
    pub(crate) fn usages(&self) -> impl Iterator<Item = (u32, Usage)> {
        self.usages.iter().copied()
    }

    /// The usages that it had at a mark.
    pub(crate) fn usages_at(&self, mark: HolderMark) -> &[(u32, Usage)] {
        &self.usage_log[..mark.usages]
    }

    fn record_usages(&mut self, granted: &[(u32, Usage)]) {
        self.usage_log.extend(granted.iter().filter(|usage| self.usages.insert(**usage) && **usage != UNPLANNED));
    }

    /// Releases the usages that were taken since a mark, except those of the tables that it `keeps`.
    pub(crate) fn release_usages(&mut self, mark: HolderMark, keeps: impl Fn(u32) -> bool) {
        let released = Vec::from_iter(self.usage_log.extract_if(mark.usages.., |(table, _)| !keeps(*table)));
        if !released.is_empty() {
            self.usages.retain(|usage| !released.contains(usage));
            self.publish_usages();
        }
    }

    pub(crate) fn release_unplanned(&mut self) {
        if self.usages.remove(&UNPLANNED) {
            self.publish_usages();
        }
    }

    fn publish_usages(&self) {
        let kept = self.usage_log.iter().chain(self.usages.get(&UNPLANNED));
        self.database.table_locks.keep_usages(self.txn, kept.copied().collect());
    }

    /// Releases the DDL locks that were placed since a mark, or with `only_for_readers` lets readers pass them. Waits
    /// briefly for the other gateways to acknowledge that.
    pub(crate) async fn release_ddl_locks(&mut self, mark: HolderMark, only_for_readers: bool) {
        if only_for_readers {
            let newer = self.ddl_lock_log[mark.ddl_locks..].iter_mut();
            newer
                .filter(|(_, ddl_lock)| *ddl_lock == DdlLock::AllAndReaders)
                .for_each(|(_, ddl_lock)| *ddl_lock = DdlLock::All);
        } else {
            self.ddl_lock_log.truncate(mark.ddl_locks);
        }
        let mut remaining = DdlLocks::new();
        remaining.extend(self.ddl_lock_log.iter().copied());
        if remaining != self.granted {
            self.granted = remaining;
            let message = self.next_message(DdlLocks::new(), Stage::Postponed, &[]);
            await_delivery(self.send_to_others(message)).await;
        }
    }

    pub(crate) fn has_ddl_locks(&self) -> bool {
        !self.granted.is_empty()
    }

    /// Whether it has this usage of a table, or a stronger one.
    pub(crate) fn has(&self, table: u32, usage: Usage) -> bool {
        covers(&self.usages, table, usage)
    }

    /// Takes all of the usages, if that needs no wait.
    pub(crate) fn try_use(&mut self, wanted: &[(u32, Usage)]) -> bool {
        let is_granted = self.database.table_locks.try_use(self.txn, wanted);
        if is_granted {
            self.record_usages(wanted);
        }
        is_granted
    }

    /// Waits for the DDL locks that conflict with the `wanted` usages, and takes the `kept` ones among those usages.
    pub(crate) async fn await_use(
        &mut self,
        wanted: &[(u32, Usage)],
        kept: &[(u32, Usage)],
        timeout: Option<Duration>,
    ) -> Result<(), TxnError> {
        let (database, txn) = (self.database.clone(), self.txn);
        let wait = Wait { age: self.age, usages: wanted.to_vec(), ..Wait::default() };
        let granted = async {
            loop {
                let mut changed = pin!(database.table_locks.changed.notified());
                changed.as_mut().enable();
                if database.table_locks.try_use_keeping(txn, wanted, kept) {
                    self.record_usages(kept);
                    return;
                }
                changed.await;
            }
        };
        supervise(&database, txn, wait, table_to_report(wanted.iter().map(|(table, _)| *table)), timeout, granted).await
    }

    /// Places DDL locks at all gateways, and waits until their tables have no conflicting users.
    pub(crate) async fn acquire_ddl_locks(&mut self, ddl_locks: DdlLocks, policy: WaitPolicy) -> Result<(), TxnError> {
        let ddl_locks = missing_ddl_locks(&self.granted, ddl_locks);
        let Some(table) = table_to_report(ddl_locks.keys().copied()) else { return Ok(()) };
        let (database, txn, wait) = (self.database.clone(), self.txn, Wait { age: self.age, ..Wait::default() });
        let mut request = DdlLockRequest { holder: self, ddl_locks, stalled_since: BTreeMap::new() };
        let users = request.send(Stage::Claimed, &[]).await;
        if !users.is_empty() || !request.stalled_since.is_empty() {
            supervise(&database, txn, wait, Some(table), policy.timeout, request.acquire(users, policy)).await?;
        }
        request.holder.ddl_lock_log.extend(request.ddl_locks.iter().map(|(table, ddl_lock)| (*table, *ddl_lock)));
        request.holder.granted.append(&mut request.ddl_locks);
        Ok(())
    }

    /// Waits until the present users of a table have ended, its readers included. Blocks no transaction.
    pub(crate) async fn await_current_users(&mut self, table: u32, timeout: Option<Duration>) -> Result<(), TxnError> {
        let (database, txn, wait) = (self.database.clone(), self.txn, Wait { age: self.age, ..Wait::default() });
        let ddl_locks = [(table, DdlLock::AllAndReaders)].into();
        let mut request = DdlLockRequest { holder: self, ddl_locks, stalled_since: BTreeMap::new() };
        let users = request.send(Stage::Postponed, &[]).await;
        supervise(&database, txn, wait, Some(table), timeout, request.await_end(users)).await
    }

    /// Releases the locks, and waits briefly for that, so that the client's next transaction does not meet them.
    pub(crate) async fn release(mut self) {
        await_delivery(self.begin_release()).await;
    }

    fn begin_release(&mut self) -> Option<JoinHandle<()>> {
        self.database.table_locks.release(self.txn);
        (std::mem::take(&mut self.messages) > 0).then(|| self.send_to_others(Request::Release { owner: self.txn }))?
    }

    /// The message takes effect at this gateway at once, whose copy tells others that the owner is alive.
    fn next_message(&mut self, requested: DdlLocks, stage: Stage, awaited: &[Txn]) -> Request {
        self.messages += 1;
        let state = OwnerState { number: self.messages, granted: self.granted.clone(), requested, stage };
        self.database.table_locks.place(self.txn, state.clone());
        Request::DdlLock { owner: self.txn, state, awaited: awaited.to_vec() }
    }

    /// Sends a message in the background. If it is lost, the first waiter at each gateway notices.
    fn send_to_others(&self, request: Request) -> Option<JoinHandle<()>> {
        let database = self.database.clone();
        let runtime = quorate_budget::serving_runtime()?;
        Some(runtime.spawn(async move { database.send_to_others(&request).await }))
    }
}

impl Drop for TableHolder {
    fn drop(&mut self) {
        self.begin_release();
    }
}

/// The table that the error of a wait names. A user's table says more than [`UNPLANNED_TABLES`].
fn table_to_report(tables: impl Iterator<Item = u32>) -> Option<u32> {
    tables.min_by_key(|table| *table == UNPLANNED_TABLES)
}

async fn await_delivery(delivery: Option<JoinHandle<()>>) {
    if let Some(delivery) = delivery {
        drop(tokio::time::timeout(RELEASE_TIMEOUT, delivery).await);
    }
}

/// Runs a wait until it is `granted`, times out, or is chosen to resolve a deadlock.
async fn supervise(
    database: &DatabaseState,
    txn: Txn,
    wait: Wait,
    table: Option<u32>,
    timeout: Option<Duration>,
    granted: impl Future<Output = ()>,
) -> Result<(), TxnError> {
    database.table_locks.state.lock().waits.insert(txn, wait);
    let (_entry, key) = (WaitEntry(database, txn), table.map(table_key));
    tokio::select! {
        biased;
        () = granted => Ok(()),
        () = tokio::time::sleep(timeout.unwrap_or_default()), if timeout.is_some() => {
            let state = database.table_locks.state.lock();
            let with = state.waits.get(&txn).and_then(|wait| wait.blockers.first()).map(|blocker| TxnId(blocker.txn));
            Err(TxnError::Busy { key, with })
        }
        with = database.watch_wait(txn) => {
            Err(TxnError::Retry { cause: RetryCause::Deadlock, key, with: Some(TxnId(with)) })
        }
    }
}
