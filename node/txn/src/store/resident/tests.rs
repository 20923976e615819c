//! Tests that resident rows agree with the store, and counts the reads that still reach it.

use std::path::Path;

use super::*;
use crate::clock::Timestamp;
use crate::protocol::TxnId;
use crate::rng::Rng;
use crate::store::kv::{BriefVisitor, Completion, EntryVisitor, FileRows, MemoryDisk, MemoryKv, SeparateScans};
use crate::store::record::VersionHead;
use crate::store::resolving::ResolvingKv;

type Hook = Mutex<Option<Box<dyn FnOnce() + Send>>>;
type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// A store that counts its reads, and lets a test act in the middle of a load or a write.
struct Observed {
    kv: MemoryKv,
    reads: AtomicUsize,
    loads: AtomicUsize,
    /// The number of entries after which a brief scan gives up.
    steps_max: AtomicUsize,
    during_load: Hook,
    during_write: Hook,
}

fn run(hook: &Hook) {
    let hook = hook.lock().take();
    hook.into_iter().for_each(|hook| hook());
}

impl Kv for Observed {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.kv.get(family, key, found)
    }

    fn scan(&self, family: Family, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.kv.scan(family, range, visit)
    }

    fn scan_rows_briefly(&self, range: KeyRange<'_>, visit: BriefVisitor<'_>) -> bool {
        self.loads.fetch_add(usize::from(!range.reverse), Ordering::Relaxed);
        let (mut left, mut has_given_up) = (self.steps_max.load(Ordering::Relaxed), false);
        self.kv.scan_rows_briefly(range, &mut |key, value| {
            (has_given_up, left) = (left == 0, left.saturating_sub(1));
            if has_given_up { ControlFlow::Break(()) } else { visit(key, value) }
        });
        if !range.reverse {
            run(&self.during_load);
        }
        !has_given_up
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        self.kv.write(batch).inspect(|()| run(&self.during_write))
    }

    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        self.kv.build_file(head, rows)
    }

    fn ingest(&self, keys: Range<&[u8]>, file: &Bytes) -> Result<(), StoreError> {
        self.kv.ingest(keys, file)
    }

    fn flush(&self) -> Result<(), StoreError> {
        self.kv.flush()
    }

    fn compact(&self) -> Result<(), StoreError> {
        self.kv.compact()
    }

    fn checkpoint(&self, target: &Path) -> Result<(), StoreError> {
        self.kv.checkpoint(target)
    }

    fn visit_snapshot(self: Arc<Self>, _: Family, _: Bytes, _: EntryVisitor, done: Completion) {
        done(Err(StoreError::Unsupported("resident rows take no snapshots")));
    }
}

#[derive(Clone)]
struct Fixture {
    kv: Arc<Observed>,
    rows: Arc<ResidentRows>,
}

fn key(table: u32, number: usize) -> Vec<u8> {
    [table.to_be_bytes(), (number as u32).to_be_bytes()].concat()
}

fn version(value: Option<&[u8]>) -> Vec<u8> {
    VersionHead::single(Timestamp(1), TxnId(1), value.is_none()).encode(value)
}

fn pool(limit: usize) -> Arc<ResidentPool> {
    Arc::new(ResidentPool::new(limit, |_| {}))
}

fn collect(limit: usize, scan: impl FnOnce(Visitor<'_>) -> Result<(), StoreError>) -> Entries {
    let mut entries = Vec::new();
    scan(&mut |key, value| {
        entries.push((key.to_vec(), value.to_vec()));
        Ok(if entries.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })
    .unwrap();
    entries
}

const TABLE: u32 = 1000;

impl Fixture {
    fn new(pool: &Arc<ResidentPool>) -> Self {
        let (reads, loads, during_load, during_write) = Default::default();
        let kv = MemoryKv::open(&MemoryDisk::new(), &Arc::default());
        kv.flush().unwrap();
        let kv = Observed { kv, reads, loads, steps_max: usize::MAX.into(), during_load, during_write };
        Fixture { kv: Arc::new(kv), rows: Arc::new(ResidentRows::new(pool)) }
    }

    fn put(&self, table: u32, numbers: impl IntoIterator<Item = usize>, value: &[u8]) {
        let mut batch = Batch::default();
        numbers.into_iter().for_each(|number| batch.put(Family::Rows, key(table, number), value));
        self.rows.write(&*self.kv, &batch).unwrap();
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        let mut value = None;
        let exists = self.rows.get(&*self.kv, key, &mut |found| value = Some(found.to_vec())).unwrap();
        assert_eq!(exists, value.is_some());
        value
    }

    fn scan(&self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        self.rows.scan(
            &*self.kv,
            (&mut SeparateScans(&*self.kv, Family::Rows), &mut CursorUse::default()),
            range,
            visit,
        )
    }

    /// The reads and loads that `work` sends to the store.
    fn count(&self, work: impl FnOnce()) -> (usize, usize) {
        let counts = || (self.kv.reads.load(Ordering::Relaxed), self.kv.loads.load(Ordering::Relaxed));
        let before = counts();
        work();
        (counts().0 - before.0, counts().1 - before.1)
    }
}

#[test]
fn random_reads_of_stores_that_share_a_pool_agree_with_the_stores() {
    for seed in 0..40 {
        let rng = Rng::new(seed);
        let pool = if seed % 2 == 0 { Arc::new(ResidentPool::tiny()) } else { pool(24 << 10) };
        let stores = [Fixture::new(&pool), Fixture::new(&pool)];
        let any_key = || key(*rng.pick(&[1, TABLE, TABLE + 1]), rng.below(*rng.pick(&[12, 300])));
        let any_range = || {
            let mut bounds = [any_key(), any_key()];
            bounds.iter_mut().filter(|_| rng.chance(20)).for_each(|bound| bound.truncate(4));
            bounds.sort();
            bounds
        };
        let (mut reads, mut misses) = (0, 0);
        for _ in 0..1500 {
            let store = rng.pick(&stores);
            let stored = &store.kv.kv;
            store.kv.steps_max.store(*rng.pick(&[0, 1, 3, usize::MAX, usize::MAX, usize::MAX]), Ordering::Relaxed);
            let mut batch = Batch::default();
            for _ in 0..rng.below(4) {
                match rng.below(100) {
                    0 => match any_range() {
                        [start, end] if start < end => batch.delete_range(Family::Rows, start, end),
                        _ => {}
                    },
                    1..10 => batch.delete(Family::Rows, any_key()),
                    10..30 => batch.put(Family::Rows, any_key(), version(None)),
                    _ => batch.put(Family::Rows, any_key(), version(Some(&vec![rng.next() as u8; rng.below(200)]))),
                }
            }
            store.rows.write(&*store.kv, &batch).unwrap();
            if rng.chance(2) {
                let (key, value) = (any_key(), rng.next().to_be_bytes());
                let (file, end) = (stored.build_file(&[], &mut [(&key[..], &value[..])].into_iter()), next_key(&key));
                store.rows.wrap_ingest(&key..&end, || stored.ingest(&key..&end, &file.unwrap())).unwrap();
            }
            let (key, mut expected) = (any_key(), None);
            stored.get(Family::Rows, &key, &mut |value| expected = Some(value.to_vec())).unwrap();
            reads += 1;
            misses += store.count(|| assert_eq!(store.get(&key), expected, "seed {seed}")).0;

            let ([start, end], limit) = (any_range(), *rng.pick(&[1, 5, usize::MAX]));
            let range = KeyRange { start: Some(&start), end: Some(&end), reverse: rng.chance(50) };
            let expected = collect(limit, |visit| stored.scan(Family::Rows, range, visit));
            assert_eq!(collect(limit, |visit| store.scan(range, visit)), expected, "seed {seed}: {range:?}");

            let keys = Vec::from_iter((0..rng.below(2 * SEPARATE_LOOKUPS_MAX)).map(|_| any_key()));
            let (keys, mut found, mut expected) = (Vec::from_iter(keys.iter().map(Vec::as_slice)), vec![], vec![]);
            store.rows.get_many(&*store.kv, &keys, &mut |at, value| found.push((at, value.to_vec()))).unwrap();
            stored.get_many(Family::Rows, &keys, &mut |at, value| expected.push((at, value.to_vec()))).unwrap();
            assert_eq!(found, expected, "seed {seed}");
            assert!(pool.bytes() <= if seed % 2 == 0 { 4 << 10 } else { 24 << 10 });
        }
        assert!(misses < reads * 9 / 10, "seed {seed}: {misses} of {reads} lookups have missed");
        drop(stores);
        assert_eq!(pool.bytes(), 0);
    }
}

#[test]
fn a_hot_table_serves_lookups_duplicate_checks_and_scans_without_the_store() {
    let (store, rng, row) = (Fixture::new(&pool(4 << 20)), Rng::new(1), version(Some(&[7; 100])));
    store.put(TABLE, (0..10_000).step_by(2), &row);
    for number in (0..5000).map(|_| rng.below(10_000)).chain(0..10_000) {
        store.get(&key(TABLE, number));
    }
    let counts = store.count(|| {
        for number in 0..20_000 {
            assert_eq!(store.get(&key(TABLE, number)).is_some(), number < 10_000 && number % 2 == 0);
            store.put(TABLE, [number], &row);
        }
        let (start, end) = (TABLE.to_be_bytes(), (TABLE + 1).to_be_bytes());
        for reverse in [false, true] {
            let range = KeyRange { start: Some(&start), end: Some(&end), reverse };
            assert_eq!(collect(usize::MAX, |visit| store.scan(range, visit)).len(), 20_000);
        }
    });
    assert_eq!(counts, (0, 0));
}

#[test]
fn a_system_row_is_resident_from_its_first_read() {
    let store = Fixture::new(&pool(1 << 20));
    store.put(1, [5], b"table");
    assert_eq!(store.count(|| assert!(store.get(&key(1, 5)).is_some() && store.get(&key(1, 6)).is_none())), (0, 1));
}

#[test]
fn a_system_row_that_is_too_large_is_rarely_tried_and_keeps_no_table_from_loading() {
    let store = Fixture::new(&pool(1 << 20));
    store.put(1, [5], &vec![7; VALUE_BYTES_MAX + 1]);
    store.put(TABLE, [5], b"row");
    let read = || (0..100).for_each(|_| assert!(store.get(&key(1, 5)).and(store.get(&key(TABLE, 5))).is_some()));
    assert_eq!(store.count(read).1, 2);
    assert_eq!(store.count(read), (100, 0));
}

#[test]
fn random_reads_of_a_large_table_load_rarely_and_leave_a_hot_table_resident() {
    let (store, rng, row) = (Fixture::new(&pool(256 << 10)), Rng::new(1), version(Some(&[7; 100])));
    store.put(TABLE, 0..200_000, &row);
    store.put(TABLE + 1, 0..100, &row);
    let read_large = || drop(store.get(&key(TABLE, rng.below(200_000))));
    assert!(store.count(|| (0..90).for_each(|_| read_large())).1 <= 10);
    (0..2000).for_each(|_| read_large());
    let (reads, loads) = store.count(|| (0..20_000).for_each(|_| read_large()));
    assert!(loads < reads / 200, "{loads} loads for {reads} lookups");
    let mut hot_misses = 0;
    for round in 0..6000 {
        read_large();
        let misses = store.count(|| drop(store.get(&key(TABLE + 1, rng.below(100))))).0;
        hot_misses += if round >= 3000 { misses } else { 0 };
    }
    assert!(hot_misses < 30, "{hot_misses} misses");
}

#[test]
fn the_lookups_of_a_large_join_leave_a_hot_table_resident() {
    let (store, row) = (Fixture::new(&pool(0)), version(Some(&[7; 100])));
    store.put(TABLE, 0..50_000, &row);
    store.put(TABLE + 1, 0..100, &row);
    let kv = ResolvingKv::new(store.kv.clone(), &pool(256 << 10), "store".into());
    let read_hot = || (0..100).for_each(|it| assert!(kv.get(Family::Rows, &key(TABLE + 1, it), &mut |_| {}).unwrap()));
    read_hot();
    read_hot();
    let mut cursor = kv.cursor(Family::Rows);
    let (_, loads) = store.count(|| {
        for number in 0..50_000 {
            // Each page of the join has a cursor of its own, and the hot table stays in use.
            if number % 5000 == 0 {
                read_hot();
                cursor = kv.cursor(Family::Rows);
            }
            let (start, end) = (key(TABLE, number), key(TABLE, number + 1));
            let range = KeyRange { start: Some(&start), end: Some(&end), reverse: false };
            assert_eq!(collect(usize::MAX, |visit| cursor.scan(range, visit)), [(start.clone(), row.clone())]);
        }
    });
    assert!(loads <= 70, "{loads} loads");
    assert_eq!(store.count(read_hot), (0, 0));
}

#[test]
fn a_busy_store_takes_the_memory_of_an_idle_one() {
    let pool = pool(256 << 10);
    let (rng, row) = (Rng::new(1), version(Some(&[7; 100])));
    let stores = [Fixture::new(&pool), Fixture::new(&pool)];
    for store in &stores {
        store.put(TABLE, 0..1500, &row);
        let read = || (0..5000).for_each(|_| drop(store.get(&key(TABLE, rng.below(1500)))));
        (0..3).for_each(|_| read());
        assert_eq!(store.count(read), (0, 0));
    }
}

#[test]
fn a_load_is_discarded_if_its_range_is_written_meanwhile() {
    for (written, is_kept) in [(49, false), (50, false), (51, false), (5000, true)] {
        let store = Fixture::new(&pool(1 << 20));
        store.put(1, 0..100, b"old");
        let writer = store.clone();
        *store.kv.during_load.lock() = Some(Box::new(move || writer.put(1, [written], b"new")));
        assert_eq!(store.count(|| drop(store.get(&key(1, 50)))), (usize::from(!is_kept), 1));
        assert_eq!(store.get(&key(1, written)).unwrap(), b"new");
    }
}

#[test]
fn a_load_is_discarded_if_its_range_is_deleted_meanwhile() {
    for (deleted, is_kept) in [(0..40, false), (45..55, false), (70..900, false), (0..5, true), (500..900, true)] {
        let store = Fixture::new(&pool(1 << 20));
        store.put(1, 0..1000, b"old");
        let (writer, mut batch) = (store.clone(), Batch::default());
        batch.delete_range(Family::Rows, key(1, deleted.start), key(1, deleted.end));
        *store.kv.during_load.lock() = Some(Box::new(move || writer.rows.write(&*writer.kv, &batch).unwrap()));
        assert_eq!(store.count(|| drop(store.get(&key(1, 50)))), (usize::from(!is_kept), 1));
        assert!((0..1000).all(|number| store.get(&key(1, number)).is_none() == deleted.contains(&number)));
    }
}

#[test]
fn a_load_is_discarded_if_it_ends_during_a_write() {
    let store = Fixture::new(&pool(1 << 20));
    let writer = store.clone();
    *store.kv.during_load.lock() = Some(Box::new(move || writer.rows.begin_write()));
    assert_eq!(store.count(|| drop(store.get(&key(1, 50)))), (1, 1));
}

#[test]
fn a_reader_sees_a_write_as_soon_as_the_store_has_it() {
    let store = Fixture::new(&pool(1 << 20));
    store.put(1, [5], b"old");
    store.get(&key(1, 5));
    let reader = store.clone();
    *store.kv.during_write.lock() = Some(Box::new(move || assert_eq!(reader.get(&key(1, 5)).unwrap(), b"new")));
    store.put(1, [5], b"new");
    assert!(store.kv.during_write.lock().is_none());
    assert_eq!(store.count(|| assert_eq!(store.get(&key(1, 5)).unwrap(), b"new")), (0, 0));
}

#[test]
fn a_scan_does_not_block_writes() {
    let store = Fixture::new(&pool(1 << 20));
    store.put(1, 0..10, b"old");
    let (start, end, mut visited) = (key(1, 0), key(1, 10), 0);
    let mut visit = |_: &[u8], _: &[u8]| {
        store.put(1, [visited], b"new");
        visited += 1;
        Ok(ControlFlow::Continue(()))
    };
    let range = KeyRange { start: Some(&start), end: Some(&end), reverse: false };
    assert_eq!(store.count(|| store.scan(range, &mut visit).unwrap()), (0, 1));
    assert!(visited == 10 && (0..10).all(|number| store.get(&key(1, number)).unwrap() == b"new"));
}

#[test]
fn large_values_large_batches_and_piles_of_deletions_are_not_kept() {
    let pool = pool(64 << 20);
    let store = Fixture::new(&pool);
    let (large, deletion) = (vec![7; VALUE_BYTES_MAX + 1], version(None));
    for (count, per_batch, value) in
        [(1, 1, &large), (4 * UPDATED_KEYS_MAX, usize::MAX, &vec![7]), (1000, 1, &deletion)]
    {
        store.rows.system_credit.store(0, Ordering::Relaxed);
        let mut clear = Batch::default();
        clear.delete_range(Family::Rows, key(1, 0), key(2, 0));
        store.rows.write(&*store.kv, &clear).unwrap();
        assert!(store.get(&key(1, 0)).is_none() && pool.bytes() > 0);
        Vec::from_iter(0..count).chunks(per_batch).for_each(|numbers| store.put(1, numbers.iter().copied(), value));
        assert_eq!(pool.bytes(), 0);
        assert_eq!(store.get(&key(1, 0)).as_ref(), Some(value));
    }
}

#[test]
fn concurrent_readers_never_see_a_value_older_than_the_last_finished_write() {
    let store = Fixture::new(&Arc::new(ResidentPool::tiny()));
    let (finished, rounds) = (AtomicUsize::new(0), 3000);
    store.put(1, 0..60, &0usize.to_be_bytes());
    std::thread::scope(|threads| {
        for seed in 0..2 {
            let (store, finished, rng) = (&store, &finished, Rng::new(seed));
            threads.spawn(move || {
                while let at_least = finished.load(Ordering::SeqCst)
                    && at_least < rounds
                {
                    let value = store.get(&key(1, rng.below(60))).unwrap();
                    assert!(usize::from_be_bytes(value.try_into().unwrap()) >= at_least);
                }
            });
        }
        for round in 1..=rounds {
            store.put(1, 0..60, &round.to_be_bytes());
            finished.store(round, Ordering::SeqCst);
        }
    });
}
