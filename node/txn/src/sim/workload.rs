//! The basic simulated clients. Each runs a few random transactions over a few keys.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;

use super::history::{ClientResult, Key, Value, matches_predicate};
use super::world::{Feature, KEYS_PER_SET, World, new_record, writer_of};
use super::{batches, guards, isolation, mutexes};
use crate::coordinator::{Options, RetryCause, ScanRange, Transaction, TxnError};
use crate::protocol::SetId;
use crate::protocol::stamped::unstamped_key;
use crate::traits::{PushdownEngine, PushdownRunner};

/// The only pushdown plan in the simulation. It matches the rows that odd-numbered transactions have written.
pub(super) struct OddWriterPredicate;

impl PushdownEngine for OddWriterPredicate {
    fn begin(&self, _: &[u8]) -> Result<Box<dyn PushdownRunner>, Bytes> {
        Ok(Box::new(OddWriterPredicate))
    }
}

impl PushdownRunner for OddWriterPredicate {
    fn matches(&mut self, value: &[u8]) -> bool {
        matches_predicate(writer_of(Some(&Bytes::copy_from_slice(value))))
    }

    fn push_row(&mut self, _: &[u8], _: &[u8]) -> Result<bool, Bytes> {
        Err(Bytes::from_static(b"it is only a condition"))
    }

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        Ok(Bytes::new())
    }
}

/// The replica set that stores a key, and the key's encoding. The first key of each set is a system key.
pub(crate) fn locate(key: Key) -> (SetId, Bytes) {
    let (set, number) = (key / KEYS_PER_SET, key % KEYS_PER_SET);
    let bytes = if number == 0 { vec![0, 0, 0, set as u8] } else { vec![b'k', set as u8, number as u8] };
    (set as SetId + 1, bytes.into())
}

fn value(txn: u32) -> Bytes {
    Bytes::copy_from_slice(&txn.to_be_bytes())
}

/// A transaction, and its record in the history.
pub(super) struct Session {
    pub(super) world: Arc<World>,
    history_index: usize,
    number: u32,
    pub(super) txn: Transaction,
    /// The transaction's writes so far, except those that were rolled back.
    pub(super) writes: Vec<(Key, Value)>,
    next_savepoint: u64,
    /// Set if no single database state explains the transaction's reads. The transaction must then not commit.
    inconsistency: Option<String>,
    /// The transaction reads at a global snapshot, so no writer may make it fail.
    has_global_snapshot: bool,
}

pub(crate) async fn client(world: Arc<World>, gateway: usize, transactions: usize) {
    // Run more transactions with these features, because bugs that involve old row versions show only after several
    // writes.
    let extra = usize::from(world.has(Feature::CrossSetSkew)) + 2 * usize::from(world.has(Feature::Gc));
    for _ in 0..transactions + extra {
        tokio::time::sleep(world.rng.ms(0, 10)).await;
        if world.has(Feature::Mutexes) {
            mutexes::transaction(&world, gateway).await;
        } else if world.has(Feature::Guards) {
            guards::transaction(&world, gateway).await;
        } else if world.has(Feature::IsolationLevels) && world.rng.chance(70) {
            isolation::transaction(&world, gateway).await;
        } else {
            transaction(&world, gateway).await;
        }
    }
}

/// Reads all keys in one transaction, until it succeeds.
pub(crate) async fn read_everything(world: Arc<World>) {
    for attempt in 0.. {
        let options = Options { shared_locks: attempt > 3, ..Options::default() };
        let mut session = Session::begin(&world, 0, options);
        let mut keys = world.keys();
        if attempt % 2 == 1 {
            keys.reverse();
        }
        let mut ended = Ok(());
        for key in keys {
            ended = session.read(key).await;
            if ended.is_err() {
                break;
            }
        }
        if session.end(ended).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn transaction(world: &Arc<World>, gateway: usize) {
    let rng = &world.rng;
    let has_skew = world.has(Feature::CrossSetSkew);
    let read_only = rng.chance(40);
    let mut reads = rng.sample(&world.keys(), rng.within(1, 3));
    let mut writes = if read_only { Vec::new() } else { rng.sample(&world.keys(), rng.within(1, 2)) };
    let mut blind = !read_only && rng.chance(30);
    if has_skew {
        reads = if rng.chance(80) { vec![1, 0] } else { vec![0, 1] };
        blind = !read_only && rng.chance(80);
        if !read_only {
            writes = rng.pick(&[vec![0, 2], vec![0, 2], vec![1], vec![2]]).clone();
        }
    }
    if world.has(Feature::Gc) && rng.chance(30) {
        // Read only one set, so that nothing is validated at the end.
        let first = rng.below(world.sets.len()) * KEYS_PER_SET;
        reads = (first..first + KEYS_PER_SET).collect();
    }
    if blind {
        reads.clear();
    }
    let is_global = read_only && world.has(Feature::GlobalSnapshots) && rng.chance(80);
    if is_global {
        reads = rng.sample(&world.keys(), world.keys().len());
    }
    let mut sets: Vec<SetId> = world.sets.iter().map(|set| set.set).collect();
    let is_partial = is_global && world.has(Feature::PartialSnapshots) && rng.chance(80);
    if is_partial {
        sets = rng.sample(&sets, rng.within(1, sets.len().max(2) - 1));
    }
    // Sometimes also read sets that the partial snapshot does not cover. Batch reads can always do so, since they
    // choose their own keys.
    let leaves_snapshot = is_partial && (world.has(Feature::Batches) || rng.chance(10));
    reads.retain(|key| leaves_snapshot || sets.contains(&locate(*key).0));
    let locks = world.has(Feature::Locks);
    let predicate_reads = world.has(Feature::PredicateReads);
    let detects_deadlocks = predicate_reads || (world.has(Feature::IsolationLevels) && rng.chance(50));
    let options =
        Options { shared_locks: locks && !is_global && rng.chance(10), detects_deadlocks, ..Options::default() };
    let mut session = Session::begin(world, gateway, options);
    let mut ended = if is_global { session.take_global_snapshot(&sets, is_partial).await } else { Ok(()) };
    session.has_global_snapshot &= !leaves_snapshot;
    if let Some((set, _)) = reads.first().copied().map(locate).filter(|_| world.has(Feature::Local)) {
        let _ = if rng.chance(60) { session.txn.begin_by_lease(set) } else { session.txn.begin_optimistically(set) };
    }
    for key in reads {
        if ended.is_err() {
            break;
        }
        if (world.has(Feature::Slow) || world.has(Feature::Gc) || is_global) && rng.chance(30) {
            tokio::time::sleep(rng.ms(0, 60)).await;
        }
        ended = match rng.below(10) {
            _ if world.has(Feature::Batches) && rng.chance(50) => session.read_batch().await,
            0 | 1 => session.scan(key).await,
            6..=8 if predicate_reads => session.scan(key).await,
            _ if is_global => session.read(key).await,
            2..=4 if locks && detects_deadlocks && world.has(Feature::Batches) => {
                batches::lock(&mut session).await.map(drop)
            }
            2..=5 if locks && !read_only => session.lock(key).await,
            2 if locks => session.lock(key).await,
            _ => session.read(key).await,
        };
        if ended.is_err() {
            break;
        }
    }
    let insert = rng.chance(15);
    for key in writes {
        if ended.is_err() {
            break;
        }
        if locks && !blind && !insert && rng.chance(50) {
            ended = session.lock(key).await;
        }
        if ended.is_ok() {
            ended = session.write(key, insert).await;
        }
    }
    session.end(ended).await;
}

impl Session {
    pub(super) fn begin(world: &Arc<World>, gateway: usize, options: Options) -> Session {
        let id = Arc::new(AtomicU64::new(0));
        let lock_sessions = options.detects_deadlocks
            && [Feature::Guards, Feature::Mutexes, Feature::NewIds].iter().any(|it| world.has(*it));
        let options =
            Options { batches: world.has(Feature::Batches), lock_sessions, id: Some(Arc::clone(&id)), ..options };
        let txn = world.coordinator_of(gateway).begin(options);
        let mut history = world.history.lock();
        let number = history.len() as u32 + 1;
        history.push(new_record(number, world.next_event()));
        world.last_ids.lock().insert(number, id);
        super::trace(|| format!("transaction {number} begins at gateway {gateway}"));
        Session {
            world: Arc::clone(world),
            history_index: number as usize - 1,
            number,
            txn,
            writes: Vec::new(),
            next_savepoint: 1,
            inconsistency: None,
            has_global_snapshot: false,
        }
    }

    /// Records a read. A transaction that commits must have read the same value every time.
    pub(super) fn record_read(&mut self, key: Key, value: Value) {
        if let Some((_, own)) = self.writes.iter().rev().find(|(k, _)| *k == key) {
            if *own != value {
                self.inconsistency = Some(format!("transaction {} does not see its own write of {key}", self.number));
            }
            return;
        }
        let before = *self.world.history.lock()[self.history_index].reads.entry(key).or_insert(value);
        if before != value {
            self.inconsistency = Some(format!("transaction {} reads {before:?}, then {value:?} at {key}", self.number));
        }
    }

    pub(super) async fn read(&mut self, key: Key) -> Result<(), TxnError> {
        let (set, bytes) = locate(key);
        let values = self.txn.get(set, &[bytes]).await?;
        self.record_read(key, writer_of(values[0].as_ref()));
        Ok(())
    }

    pub(super) async fn read_batch(&mut self) -> Result<(), TxnError> {
        for (key, value) in batches::read(&self.world, &mut self.txn, None).await? {
            self.record_read(key, value);
        }
        Ok(())
    }

    async fn take_global_snapshot(&mut self, sets: &[SetId], is_partial: bool) -> Result<(), TxnError> {
        self.has_global_snapshot = if is_partial {
            self.txn.take_partial_snapshot(sets).await?
        } else {
            self.txn.take_global_snapshot(sets).await?
        };
        Ok(())
    }

    async fn lock(&mut self, key: Key) -> Result<(), TxnError> {
        let (set, bytes) = locate(key);
        let values = self.txn.lock_get(set, &[bytes]).await?;
        self.record_read(key, writer_of(values[0].as_ref()));
        Ok(())
    }

    /// Scans the whole replica set that stores `key`, in small pages.
    async fn scan(&mut self, key: Key) -> Result<(), TxnError> {
        let (set, _) = locate(key);
        let first = (set as usize - 1) * KEYS_PER_SET;
        let (start, end) = (locate(first).1, Bytes::from(vec![b'k', set as u8]));
        let reverse = self.world.rng.chance(50);
        let rows_max = self.world.rng.within(1, 3) as u32;
        let predicate = (self.world.has(Feature::PredicateReads) && self.world.rng.chance(90)).then(Bytes::new);
        let mut range = ScanRange { start, end, reverse, rows_max, bytes_max: 1 << 20, pushdown: None, predicate };
        let mut rows = Vec::new();
        loop {
            let page = self.txn.scan(set, &range).await?;
            rows.extend(page.rows);
            match page.resume {
                None => break,
                Some(resume) if reverse => range.end = resume,
                Some(resume) => range.start = resume,
            }
        }
        for key in first..first + KEYS_PER_SET {
            let found = writer_of(rows.iter().find(|(k, _)| *k == locate(key).1).map(|(_, v)| v));
            if range.predicate.is_some() && !matches_predicate(found) {
                self.world.history.lock()[self.history_index].non_matching.insert(key);
            } else {
                self.record_read(key, found);
            }
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, key: Key, insert: bool) -> Result<(), TxnError> {
        let world = Arc::clone(&self.world);
        let (set, bytes) = locate(key);
        if world.rng.chance(10) {
            self.write_and_roll_back(set, &bytes).await?;
        }
        let deleted = world.has(Feature::Gc) && !insert && world.rng.chance(40);
        let written = (!deleted).then_some(self.number);
        self.txn.put(set, bytes, written.map(value), insert).await?;
        self.writes.push((key, written));
        if world.rng.chance(20) {
            self.read(key).await?;
        }
        if world.has(Feature::Batches) && world.rng.chance(15) {
            self.read_batch().await?;
        }
        Ok(())
    }

    /// Writes a value that must never be seen, and rolls it back to a savepoint.
    async fn write_and_roll_back(&mut self, set: SetId, key: &Bytes) -> Result<(), TxnError> {
        let savepoint = self.next_savepoint;
        self.next_savepoint += 2;
        self.txn.savepoint(savepoint);
        for inner in [false, true] {
            if inner && self.world.rng.chance(50) {
                self.txn.savepoint(savepoint + 1);
            }
            self.txn.put(set, key.clone(), Some(value(0)), false).await?;
            if self.world.rng.chance(30) {
                self.txn.put(set, key.clone(), None, false).await?;
            }
        }
        if self.world.rng.chance(50) {
            self.txn.release(savepoint + 1);
        }
        self.txn.roll_back_to(savepoint)?;
        if self.world.rng.chance(50) {
            self.txn.release(savepoint);
        }
        Ok(())
    }

    /// Commits or rolls back, and records the client's result. Returns whether it committed.
    pub(super) async fn end(mut self, so_far: Result<(), TxnError>) -> bool {
        let world = Arc::clone(&self.world);
        let mut ended = match so_far {
            Ok(()) if world.rng.chance(3) => Err(TxnError::Cancelled),
            other => other,
        };
        if let (Ok(()), Some((key, _))) = (&ended, self.writes.first().filter(|_| world.has(Feature::Epochs))) {
            ended =
                self.txn.put(locate(*key).0, unstamped_key(&value(self.number)), Some(value(self.number)), false).await;
        }
        if ended.is_ok() {
            let id = (!self.writes.is_empty()).then(|| self.txn.id());
            world.ids.lock().extend(id.map(|id| (id, self.number)));
            world.history.lock()[self.history_index].writes = self.writes.iter().copied().collect();
            ended = self.txn.commit().await.map(drop);
        }
        super::trace(|| format!("transaction {} ends: {ended:?}", self.number));
        if let (true, Err(TxnError::Retry { cause: RetryCause::Conflict | RetryCause::Lock, .. })) =
            (self.has_global_snapshot, &ended)
        {
            world.report_failure(format!(
                "transaction {} reads at a global snapshot and conflicts with a writer",
                self.number
            ));
        }
        let mut history = world.history.lock();
        let record = &mut history[self.history_index];
        record.respond = world.next_event();
        record.result = match &ended {
            Ok(()) => ClientResult::Committed,
            Err(TxnError::Unknown { .. }) => ClientResult::Unknown,
            Err(TxnError::Duplicate { key }) => {
                // A duplicate key counts as a committed read: the row existed, and all other reads were valid.
                let key = world.keys().into_iter().find(|k| locate(*k).1 == *key).expect("it is one of the keys");
                record.writes.clear();
                record.exists.insert(key);
                ClientResult::Committed
            }
            Err(TxnError::Fatal(what)) => {
                world.report_failure(what.clone());
                ClientResult::Unknown
            }
            Err(_) => ClientResult::Refused,
        };
        if record.result == ClientResult::Committed
            && let Some(inconsistency) = self.inconsistency.take()
        {
            world.report_failure(inconsistency);
        }
        ended.is_ok()
    }
}
